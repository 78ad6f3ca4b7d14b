//! A single node runs table configs that were written for a cluster.

use crate::harness::Node;
use serde_json::json;

#[test]
fn unknown_tenants_and_high_replication_work_and_are_reported() {
    let node = Node::start();
    node.post("/schemas", &json!({"schemaName": "t", "dimensionFieldSpecs": [{"name": "id", "dataType": "INT"}]})).ok();
    let groups = json!({"replicaGroupBased": true, "numInstancesPerReplicaGroup": 8, "numPartitions": "many"});
    let config = json!({"tableName": "t", "tenants": {"broker": "ads", "server": "ads"}, "quota": {"storage": "lots"},
        "segmentsConfig": {"replication": "1000"},
        "instanceAssignmentConfigMap": {"OFFLINE": {"replicaGroupPartitionConfig": groups}}});
    node.post("/tables", &config).ok();
    node.ingest(&node.file("t.csv", "id\n1\n2\n"), "t", &[]);
    assert_eq!(node.count("t"), Some(2));
    assert_eq!(
        node.get("/segments/t/servers").ok()[0]["serverToSegmentsCountMap"],
        json!({"Server_127.0.0.1_8098": 1})
    );
    assert_eq!(node.get("/brokers/tables/t").ok(), json!([node.get("/instances").ok()["instances"][0]]));
    assert_eq!(node.get("/tenants/DefaultTenant/tables").ok()["tables"], json!(["t_OFFLINE"]));
    assert_eq!(node.get("/tables/t/segmentsStatus").ok()[0]["segmentStatus"], "GOOD");
    let status = node.get("/cluster/status").ok();
    assert_eq!(status["underReplicatedTables"], json!(["t_OFFLINE"]));
    for cause in ["ads_OFFLINE", "ads_BROKER", "numPartitions", "quota.storage", "replication 1000"] {
        assert!(status["tables"][0]["warnings"].to_string().contains(cause), "{status}");
    }
    let brief = node.get("/cluster/status?nodesOnly=true").ok();
    assert_eq!(brief["nodes"][0]["instance"], status["nodes"][0]["instance"]);
    assert!(status["nodes"][0]["assignedReplicas"].is_number(), "{status}");
    assert!(brief["nodes"][0]["assignedReplicas"].is_null() && brief["tables"].is_null(), "{brief}");
}
