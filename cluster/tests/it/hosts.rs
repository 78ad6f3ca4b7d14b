//! `Host` and `Origin` on both HTTP ports. Every connection goes to the test's own node.

use crate::harness::Node;
use serde_json::json;

#[track_caller]
fn assert_post(node: &Node, headers: &[(&str, &str)], status: u16) {
    for url in [format!("{}/sql", node.controller), format!("{}/query/sql", node.broker)] {
        assert_eq!(node.post_with(&url, headers, &json!({"sql": "SELECT 1"})).status, status, "{url} {headers:?}");
    }
}

#[test]
fn an_unknown_host_is_refused() {
    let node = Node::start();
    for host in ["other.example", "localhost.example:9000", "127.0.0.1.example", "a@localhost", "0.0.0.0"] {
        assert_post(&node, &[("Host", host), ("Origin", &format!("http://{host}"))], 403);
        for base in [&node.controller, &node.broker] {
            let reply = node.get_with(&format!("{base}/metrics"), &[("Host", host)]);
            assert!(reply.status == 403 && reply.body.contains("--allowed-host"), "{host}");
        }
    }
    for host in ["localhost", "LOCALHOST:1234", "127.0.0.1:80", "[::1]:9000"] {
        assert_post(&node, &[("Host", host), ("Origin", &format!("http://{host}"))], 200);
    }
}

#[test]
fn a_foreign_origin_is_refused() {
    let node = Node::start();
    for origin in ["http://other.example", "http://127.0.0.1:1", "null"] {
        assert_post(&node, &[("Origin", origin)], 403);
    }
    assert_post(&node, &[("Sec-Fetch-Site", "same-site")], 403);
    assert_post(&node, &[("Sec-Fetch-Site", "cross-site")], 403);
}

#[test]
fn a_proxy_name_can_be_allowed() {
    let node = Node::start_with(&["--allowed-host", "a.example,b.example:8443"]);
    assert_post(&node, &[("Host", "a.example:81"), ("Origin", "http://a.example:81")], 200);
    // A proxy may replace Host with the node's address.
    assert_post(&node, &[("Origin", "https://b.example:8443")], 200);
    assert_post(&node, &[("Origin", "https://b.example:8444")], 403);
    assert_post(&node, &[("Host", "c.example")], 403);
}
