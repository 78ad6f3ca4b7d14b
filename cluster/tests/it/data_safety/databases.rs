//! The `Database` header and the `database` query option.

use super::*;

const SALES: &[(&str, &str)] = &[("Database", "sales")];

#[test]
fn queries_and_cached_plans_stay_in_their_database() {
    let node = Node::start();
    create(&node, "t", &[1]);
    create(&node, "sales.t", &[2]);
    let query = |headers: &[(&str, &str)], options: &str, sql: &str| {
        let response = node.post_with("/sql", headers, &json!({"sql": sql, "queryOptions": options})).ok();
        response["exceptions"][0]["errorCode"].as_i64().map_or(Ok(response["resultTable"]["rows"].clone()), Err)
    };
    let (sql, set) = ("SELECT t.age FROM t", "SET database = 'sales'; SELECT t.age FROM t");
    // The second round uses cached plans.
    for _ in 0..2 {
        assert_eq!(query(&[], "", sql), Ok(json!([[1]])));
        assert_eq!(query(SALES, "", sql), Ok(json!([[2]])));
        assert_eq!(query(&[("Database", "hr")], "", set), Err(700));
        assert_eq!(query(&[], "database=sales", sql), Ok(json!([[2]])));
        assert_eq!(query(&[], "", set), Ok(json!([[2]])));
        assert_eq!(query(&[], "database=DEFAULT", sql), Ok(json!([[1]])));
        assert_eq!(query(&[], "database=hr", sql), Err(190));
        assert_eq!(query(SALES, "database=hr", sql), Err(700));
        assert_eq!(query(SALES, "", "SELECT age FROM \"default\".t"), Err(700));
        assert_eq!(query(SALES, "", "SELECT a.age FROM t a JOIN sales.t b ON a.age = b.age"), Ok(json!([[2]])));
    }
    assert_eq!(query(SALES, "", "SHOW TABLES"), Ok(node.rows("SHOW TABLES FROM sales")));
    assert_eq!(query(SALES, "", "SHOW SEGMENTS FROM t").unwrap()[0][0], "sales.t");
}

#[test]
fn documents_and_segments_go_to_the_selected_database() {
    let node = Node::start();
    let segment = download(&node, "t", &create(&node, "t", &[1])[0]);
    let call =
        |method, path: &str, body: Value| send(method, &format!("{}{path}", node.controller), SALES, body.to_string());
    let both = |name| json!({"tableName": name, "schema": schema(name), "offline": config(name)});
    call("POST", "/schemas", schema("t")).ok();
    call("POST", "/tables", config("t")).ok();
    call("POST", "/tableConfigs", both("u")).ok();
    call("PUT", "/schemas/t", schema("t")).ok();
    call("PUT", "/tables/t", config("t")).ok();
    call("PUT", "/tableConfigs/u", both("u")).ok();
    assert_error(call("POST", "/schemas", schema("hr.t")), 400, "not in database");
    assert_eq!(node.get("/tables").ok()["tables"], json!(["sales.t", "sales.u", "t"]));
    assert_eq!(node.get_with("/schemas", SALES).ok(), json!(["sales.t", "sales.u"]));
    send("POST", &format!("{}/v2/segments", node.controller), SALES, segment).ok();
    assert_eq!(ages(&node, "sales.t"), [1]);
    let validate = format!("{}/query/sql/validateSyntax", node.broker);
    assert_eq!(node.post_with(&validate, SALES, &json!({"sql": "SELECT 1 FROM u"})).ok()["validationResult"], true);
    let routing = format!("{}/debug/routingTable/sql?query=SELECT+age+FROM+t", node.broker);
    assert!(node.get_with(&routing, SALES).ok()["sales.t_OFFLINE"].is_object());
    assert_error(
        send("DELETE", &format!("{}/tables/t", node.controller), &[("Database", "größe")], ""),
        404,
        "größe.t",
    );
}

/// These describe the whole cluster, and need access to all tables.
const CLUSTER_WIDE: [&str; 5] =
    ["/metrics", "/cluster/export", "/cluster/catalog", "/cluster/status", "/safety/zoneLoss"];

#[test]
fn no_route_reaches_a_table_of_another_database() {
    let node = Node::start();
    create(&node, "hr.payroll", &[1]);
    create(&node, "hr.payroll_old", &[]);
    node.delete("/tables/hr.payroll_old").ok();
    for (method, template, _) in routes(&node) {
        let url = template.replace("{tableName}", "hr.payroll").replace("{schemaName}", "hr.payroll");
        let mut url = url.replace("{tenantName}", "DefaultTenant").replace(['{', '}'], "");
        if url.ends_with("/state") {
            url.push_str("?state=disable");
        } else if url.contains("/deleted/segments/") {
            url.push_str("?all=true");
        }
        if url.contains("payroll") {
            let reply = send(&method, &url, SALES, "{}");
            assert!(reply.status == 400 && reply.body.contains("not in database"), "{method} {url}: {reply:?}");
        } else if method == "GET" && !CLUSTER_WIDE.iter().any(|path| url.ends_with(path)) {
            assert!(!send(&method, &url, SALES, "").body.contains("payroll"), "{url}");
        }
    }
}
