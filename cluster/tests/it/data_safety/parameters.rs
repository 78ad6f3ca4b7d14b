//! Every query parameter is applied, refused or reported.

use super::*;

const IGNORED: &str = "x-gamay-ignored-parameters";

#[test]
fn delete_removes_only_the_named_segments() {
    let node = Node::start();
    let names = create(&node, "t", &[0, 1, 2, 3]);
    assert_eq!(node.delete("/segments/t/?type=OFFLINE").status, 404);
    node.delete(&format!("/segments/t?type=OFFLINE&segments={}", names[0])).ok();
    assert_eq!(ages(&node, "t"), [1, 2, 3]);
    for query in ["segments=", "segments", "segments=%FF", &format!("segments={}&segments=missing", names[1])] {
        assert_error(node.delete(&format!("/segments/t?{query}")), 404, "no segment");
    }
    for query in ["segment=x", "Segments=x", "endTimestamp=1", "%FF=1", "=x", "reload=true"] {
        assert_error(node.delete(&format!("/segments/t?{query}")), 400, "nothing was changed");
    }
    assert_error(send("DELETE", &format!("{}/segments/t", node.controller), &[], r#"["x"]"#), 400, "request body");
    node.delete(&format!("/segments/t?segments={}&segments={}", names[1], names[3])).ok();
    assert_eq!(ages(&node, "t"), [2]);
}

#[test]
fn every_route_refuses_or_reports_an_unknown_parameter() {
    let node = Node::start();
    let names = create(&node, "t", &[9]);
    let replacing = ["/schemas", "/segments", "/delete", "/retention", "/pushes", "/commit", "Name}", "/tableConfigs"];
    for (method, template, operation) in routes(&node) {
        let url = template.replace("{tableName}", "t").replace("{segmentName}", &names[0]).replace(['{', '}'], "");
        let reply = send(&method, &format!("{url}?bogus=1"), &[], "");
        let refused = reply.status == 400 && reply.body.contains("`bogus`");
        assert_ne!(refused, reply.header(IGNORED) == Some("bogus"), "{method} {url}: {reply:?}");
        if template.ends_with("/periodictask/run") {
            assert!(refused, "{method} {url}");
        } else if method == "GET" || operation["tags"][0] == "Query" {
            assert!(!refused, "{method} {url}");
        } else if method == "DELETE" || replacing.iter().any(|end| template.ends_with(end)) {
            assert!(refused, "{method} {url}");
        }
    }
    assert_eq!(ages(&node, "t"), [9]);
    assert_eq!(node.get("/tables?a%0D%0Ab=1&type=OFFLINE&c").header(IGNORED), Some(r"a\r\nb, c"));
    let cursor = node.post(&format!("{}/query/sql?getCursor=true&numRows=1", node.broker), &json!({"sql": "SELECT 1"}));
    assert_eq!(cursor.header(IGNORED), None);
}

#[test]
fn lists_apply_their_filters() {
    let node = Node::start();
    let names = create(&node, "t", &[0, 2, 4]);
    create(&node, "a", &[]);
    let get = |path: &str| {
        let reply = node.get(path);
        assert_eq!(reply.header(IGNORED), None, "{path}");
        reply.ok()
    };
    let keys = |value: &Value| value.as_object().unwrap().keys().cloned().collect::<Vec<_>>();
    let range = format!("startTimestamp={}&endTimestamp={}", days_ago(3), days_ago(1));
    assert_eq!(get(&format!("/segments/t?{range}")), json!([{"OFFLINE": [names[1]]}]));
    assert_eq!(keys(&get(&format!("/segments/t/metadata?segments={}", names[0]))), names[..1]);
    for view in ["idealstate", "externalview"] {
        assert_eq!(keys(&get(&format!("/tables/t/{view}?segmentNames={},x", names[0]))["OFFLINE"]), names[..1]);
        assert_eq!(get(&format!("/tables/t/{view}?tableType=realtime"))["OFFLINE"], Value::Null);
    }
    assert_eq!(keys(&get("/tenants?type=server")), ["SERVER_TENANTS"]);
    assert_eq!(get("/instances?tag=DefaultTenant_BROKER")["instances"], get("/brokers/tables/t?state=ONLINE"));
    assert_eq!(get("/v2/brokers/tables?state=OFFLINE")["t"], json!([]));
    assert_eq!(get("/tables?sortAsc=false")["tables"], json!(["t", "a"]));
    assert_eq!(get("/tables?sortType=creationTime")["tables"], json!(["t_OFFLINE", "a_OFFLINE"]));
    assert_eq!(node.get("/tables?sortType=lastModifiedTime").header(IGNORED), Some("sortType"));
    let mut dimension = config("a");
    dimension["isDimTable"] = json!(true);
    dimension["task"] = json!({"taskTypeConfigsMap": {"PurgeTask": {}}});
    let mut keyed = schema("a");
    keyed["primaryKeyColumns"] = json!(["age"]);
    node.put("/tableConfigs/a?forceTableSchemaUpdate=true", &json!({"schema": keyed, "offline": dimension})).ok();
    for filter in ["type=dimension", "taskType=PurgeTask"] {
        assert_eq!(get(&format!("/tables?{filter}"))["tables"], json!(["a_OFFLINE"]));
    }
}

#[test]
fn conditions_on_a_replacement_are_never_dropped() {
    let node = Node::start();
    let segment = download(&node, "t", &create(&node, "t", &[0])[0]);
    let push = |query: &str, headers: &[(&str, &str)]| {
        send("POST", &format!("{}/v2/segments?tableName=t&{query}", node.controller), headers, &segment)
    };
    assert_error(push("allowRefresh=False", &[]), 409, "has a segment");
    assert_error(push("allowRefresh=no", &[]), 400, "true or false");
    assert_error(push("", &[("If-Match", "1")]), 400, "If-Match");
    assert_error(push("", &[("REFRESH_ONLY", "true")]), 400, "REFRESH_ONLY");
    assert_error(node.post("/schemas?override=False", &schema("t")), 409, "exists");
    for (reply, parameter) in [
        (push("enableParallelPushProtection=true", &[]), "enableParallelPushProtection"),
        (node.put("/tables/t?validationTypesToSkip=ALL", &config("t")), "validationTypesToSkip"),
        (node.delete("/tables/t?ignoreActiveTasks=true"), "ignoreActiveTasks"),
    ] {
        assert_eq!((reply.status, reply.header(IGNORED)), (200, Some(parameter)));
    }
}

#[test]
fn force_flags_replace_an_incompatible_schema() {
    let node = Node::start();
    create(&node, "t", &[]);
    let age_type = || node.get("/schemas/t").ok()["metricFieldSpecs"][0]["dataType"].clone();
    let mut changed = json!({"schema": schema("t"), "offline": config("t")});
    changed["schema"]["metricFieldSpecs"][0]["dataType"] = json!("FLOAT");
    assert_error(node.put("/tableConfigs/t", &changed), 400, "cannot change");
    node.put("/tableConfigs/t?forceTableSchemaUpdate=true", &changed).ok();
    node.file("t.json", schema("t").to_string());
    assert!(!node.gamay(&["AddSchema", "-schemaFile", "t.json", "-override", "-exec"]).status.success());
    assert_eq!(age_type(), "FLOAT");
    cli(&node, &["AddSchema", "-schemaFile", "t.json", "-force", "-exec"]);
    assert_eq!(age_type(), "INT");
}
