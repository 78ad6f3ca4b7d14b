//! Builds catalog states through real commands, so that every plan also passes the catalog's checks.

use cluster_catalog::command::{CreateTable, PushSegments, PutSchema, ROWS_MAX};
use cluster_catalog::topology::{NodeSpec, TopologyChange};
use cluster_catalog::{Body, Command, Outcome, PushMode, State};
use cluster_types::{ClusterId, NodeAddress, NodeId, OperationId, Roles, TableIncarnation};
use serde_json::{Value, json};

pub const PARTITIONS: usize = 4;

pub fn server(id: usize, zone: usize) -> NodeSpec {
    let address = NodeAddress { ip: [127, 0, 0, 1].into(), query: id as u16, control: 0, bulk: 0 };
    NodeSpec::new(NodeId(id as u64 + 1), Roles::SERVER, format!("z{zone}"), address)
}

pub struct Cluster(pub State);

impl Cluster {
    pub fn new(servers: impl IntoIterator<Item = NodeSpec>) -> Cluster {
        let mut cluster = Cluster(State::new(ClusterId([1; 16])));
        cluster.apply(Body::PutSchema(PutSchema { name: "s".into(), document: "{}".into(), if_version: None }));
        servers.into_iter().for_each(|spec| cluster.change(TopologyChange::RegisterNode(spec)));
        cluster
    }

    pub fn apply(&mut self, body: Body) -> Outcome {
        let index = self.0.applied_index() + 1;
        let entry = Command::new(OperationId { session: 1, sequence: index }, body).encode(0).unwrap();
        self.0.apply(index, 0, &Command::decode(index, &entry).unwrap().1).unwrap()
    }

    pub fn change(&mut self, change: TopologyChange) {
        self.apply(Body::Topology(change));
    }

    pub fn table(&mut self, replication: usize, mut config: Value) -> TableIncarnation {
        let name = format!("t{}_OFFLINE", self.0.tables().len());
        config["tableName"] = json!(name);
        config["segmentsConfig"]["replication"] = json!(replication);
        config["tableIndexConfig"]["segmentPartitionConfig"]["columnPartitionMap"]["k"] =
            json!({"functionName": "Modulo", "numPartitions": PARTITIONS});
        self.apply(Body::CreateTable(CreateTable { name, schema: "s".into(), document: config.to_string() }));
        self.0.tables().last().unwrap().incarnation
    }

    /// Runs of three segments share a partition of column `k`.
    pub fn push(&mut self, table: TableIncarnation, count: usize) {
        self.push_sized(table, count, |_| 1);
    }

    pub fn push_sized(&mut self, table: TableIncarnation, count: usize, bytes: impl Fn(usize) -> u64) {
        let first = self.0.table(table).unwrap().segment_count();
        let segment = |n: &usize| {
            let partition =
                json!({"column": "k", "function": "Modulo", "partitions": PARTITIONS, "ids": [n / 3 % PARTITIONS]});
            let row = json!({"name": format!("s{n}"), "key": format!("{table}/{n}"), "rows": 1, "bytes": bytes(*n),
                "digest": "00", "partition": partition, "schema_version": 1, "index_version": 1});
            serde_json::from_value(row).unwrap()
        };
        for numbers in (first..first + count).collect::<Vec<_>>().chunks(ROWS_MAX) {
            let (push, mode) = (OperationId { session: 2, sequence: 0 }, PushMode::Append);
            let segments = numbers.iter().map(segment).collect();
            self.apply(Body::PushSegments(PushSegments {
                table,
                push,
                part: 0,
                last: true,
                mode,
                segments,
                window_ms: 0,
            }));
        }
    }
}
