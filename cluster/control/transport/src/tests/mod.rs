//! Tests over real loopback sockets.

mod certificates;
mod contract;
mod faults;
mod sharded;

use crate::{Authority, Credentials, NodeKey, QuicLink};
use bytes::Bytes;
use cluster_base::rpc::{Link, Method, RpcError};
use cluster_types::{NodeAddress, NodeId, Plane, Roles};
use futures_util::{StreamExt, TryStreamExt, stream};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::{Duration, Instant};

const PATIENCE: Duration = Duration::from_secs(60);
const FREE_PORTS: NodeAddress = NodeAddress { ip: IpAddr::V4(Ipv4Addr::LOCALHOST), query: 0, control: 0, bulk: 0 };
const BROKER: NodeId = NodeId(1);
const CONTROLLER: NodeId = NodeId(2);
static QUERY: Method = Method { name: "query", plane: Plane::Query, callers: Roles::ALL };
static CONTROL: Method = Method { name: "control", plane: Plane::Control, callers: Roles::ALL };
static BULK: Method = Method { name: "bulk", plane: Plane::Bulk, callers: Roles::ALL };

fn issue(authority: &Authority, node: NodeId, roles: Roles) -> Credentials {
    let key = NodeKey::generate().unwrap();
    let certificate = authority.sign(&key.public_key(), node, roles, &["127.0.0.1".to_owned()]).unwrap();
    Credentials::new(key, certificate).unwrap()
}

fn serve_echo(link: &dyn Link) {
    for method in [&QUERY, &CONTROL, &BULK] {
        link.serve(method, Arc::new(|request| stream::iter([Ok(request.body)]).boxed()));
    }
}

/// A broker that knows the address of a controller that echoes.
fn pair() -> (Authority, Arc<QuicLink>, Arc<QuicLink>) {
    let authority = Authority::generate("test").unwrap();
    let broker = QuicLink::bind(&issue(&authority, BROKER, Roles::BROKER), FREE_PORTS, None).unwrap();
    let controller = QuicLink::bind(&issue(&authority, CONTROLLER, Roles::CONTROLLER), FREE_PORTS, None).unwrap();
    broker.set_addresses([(CONTROLLER, controller.address())]);
    serve_echo(&*controller);
    (authority, broker, controller)
}

async fn call(link: &dyn Link, method: &'static Method, body: impl Into<Bytes>) -> Result<Vec<Bytes>, RpcError> {
    link.call(CONTROLLER, method, body.into(), Some(PATIENCE)).try_collect().await
}

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(outcome: Result<T, RpcError>, expected: &str) {
    assert!(matches!(&outcome, Err(RpcError::Refused(reason)) if reason.contains(expected)), "{outcome:?}");
}

async fn eventually(condition: impl Fn() -> bool) {
    let started = Instant::now();
    while !condition() {
        assert!(started.elapsed() < PATIENCE, "the condition never held");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}
