//! Bad input, unwelcome peers and restarts.

use super::*;
use crate::{outbound, tls, wire};
use proptest::prelude::any;
use proptest::strategy::{Strategy, ValueTree};
use proptest::test_runner::TestRunner;
use quinn::Connection;
use std::io::{BufRead, BufReader, Read};
use std::net::SocketAddr;
use std::process::{Child, Command, Stdio};

async fn connect(authority: &Authority, to: &QuicLink, plane: Plane, credentials: Option<&Credentials>) -> Connection {
    let mut endpoint = quinn::Endpoint::client(FREE_PORTS.socket(plane)).unwrap();
    endpoint.set_default_client_config(tls::client(vec![authority.fingerprint().to_owned()], credentials).unwrap());
    outbound::connect(endpoint, to.local(), to.address().socket(plane), PATIENCE).await.unwrap()
}

async fn send_bytes(connection: &Connection, bytes: &[u8]) -> Result<Option<Bytes>, RpcError> {
    let (mut send, mut receive) = connection.open_bi().await.unwrap();
    send.write_all(bytes).await.unwrap();
    drop(send);
    wire::read_response(&mut receive).await
}

async fn send_call(connection: &Connection, method: &str) -> Result<Option<Bytes>, RpcError> {
    wire::read_response(&mut wire::send_request(connection, method, "x".into(), None).await?).await
}

#[tokio::test]
async fn a_bad_frame_fails_only_its_own_call() {
    let (authority, _, controller) = pair();
    let member = issue(&authority, BROKER, Roles::BROKER);
    let connection = connect(&authority, &controller, Plane::Query, Some(&member)).await;
    let valid = b"\x01\0\0\0\x0d\0\0\0\0\0\0\0\0query\x02\0\0\0\x02hi";
    assert_refused(send_bytes(&connection, b"\x09\0\0\0\0").await, "frame kind 9");
    assert_refused(send_bytes(&connection, b"\x01\xff\xff\xff\xff").await, "larger than 256");
    assert_refused(send_bytes(&connection, b"\x01\0\0\0\0").await, "malformed");
    assert_refused(send_bytes(&connection, &[&valid[..19], &[0xff; 4]].concat()).await, "larger than 33554432");
    assert_refused(send_call(&connection, "bulk").await, "unknown method");
    for length in 0..valid.len() {
        assert!(send_bytes(&connection, &valid[..length]).await.is_err(), "a request cut at {length} ran");
    }
    let mut runner = TestRunner::deterministic();
    for _ in 0..200 {
        let (at, byte) = (0..valid.len(), any::<u8>()).new_tree(&mut runner).unwrap().current();
        let mut damaged = *valid;
        damaged[at] = byte;
        let outcome = send_bytes(&connection, &damaged).await;
        assert!(!matches!(outcome, Err(RpcError::Failed(_))), "{damaged:?}: {outcome:?}");
    }
    assert_eq!(send_bytes(&connection, valid).await.unwrap().unwrap(), "hi");
}

#[tokio::test]
async fn foreign_and_missing_certificates_are_refused() {
    let (authority, broker, controller) = pair();
    let foreign = issue(&Authority::generate("test").unwrap(), BROKER, Roles::ALL);
    for method in [&QUERY, &CONTROL, &BULK] {
        for credentials in [Some(&foreign), None] {
            let connection = connect(&authority, &controller, method.plane, credentials).await;
            assert_refused(send_call(&connection, method.name).await, "certificate");
        }
        assert_eq!(call(&*broker, method, "fine").await.unwrap(), ["fine"]);
    }
    let stranger = QuicLink::bind(&foreign, FREE_PORTS, None).unwrap();
    stranger.set_addresses([(CONTROLLER, controller.address())]);
    assert_refused(call(&*stranger, &QUERY, "").await, "same cluster");
}

#[tokio::test]
async fn another_node_at_the_address_does_not_get_the_call() {
    let (_, broker, controller) = pair();
    broker.set_addresses([(NodeId(3), controller.address())]);
    assert_refused(broker.call(NodeId(3), &QUERY, Bytes::new(), None).try_next().await, "not valid for name");
}

/// Forwards datagrams between `server` and one client, and delays those of the server.
async fn slow_proxy(server: SocketAddr, delay: Duration) -> u16 {
    let socket = Arc::new(tokio::net::UdpSocket::bind((FREE_PORTS.ip, 0)).await.unwrap());
    let port = socket.local_addr().unwrap().port();
    tokio::spawn(async move {
        let (mut buffer, mut client) = (vec![0; 1 << 16], server);
        while let Ok((length, from)) = socket.recv_from(&mut buffer).await {
            client = if from == server { client } else { from };
            let (to, delay) = if from == server { (client, delay) } else { (server, Duration::ZERO) };
            let (socket, datagram) = (socket.clone(), buffer[..length].to_vec());
            tokio::spawn(async move {
                tokio::time::sleep(delay).await;
                socket.send_to(&datagram, to).await
            });
        }
    });
    port
}

#[tokio::test]
async fn a_quiet_node_gives_a_slow_peer_more_time_to_connect() {
    let (_, broker, controller) = pair();
    let control = slow_proxy(controller.address().socket(Plane::Control), Duration::from_millis(1_200)).await;
    broker.set_addresses([(CONTROLLER, NodeAddress { control, ..controller.address() })]);
    broker.set_quiet(Some(Duration::from_secs(20)));
    assert_eq!(call(&*broker, &CONTROL, "a").await.unwrap(), ["a"]);
}

#[tokio::test]
async fn a_removed_node_loses_open_and_new_calls() {
    let (_, broker, controller) = pair();
    controller.serve(&CONTROL, Arc::new(|request| stream::iter([Ok(request.body)]).chain(stream::pending()).boxed()));
    let mut subscription = broker.call(CONTROLLER, &CONTROL, Bytes::new(), None);
    subscription.try_next().await.unwrap();
    controller.set_removed([BROKER]);
    assert_refused(subscription.try_next().await, "node 1 was removed");
    assert_refused(call(&*broker, &QUERY, "").await, "node 1 was removed");
}

#[tokio::test]
async fn a_blocked_or_panicking_handler_leaves_other_planes_working() {
    let (_, broker, controller) = pair();
    let gate = Arc::new(std::sync::Barrier::new(2));
    let held = gate.clone();
    controller.serve(
        &CONTROL,
        Arc::new(move |_| {
            held.wait();
            held.wait();
            panic!("expected by the test")
        }),
    );
    let mut blocked = broker.call(CONTROLLER, &CONTROL, Bytes::new(), None);
    let blocked = broker.control_runtime().unwrap().spawn(async move { blocked.try_next().await });
    gate.wait();
    assert_eq!(call(&*broker, &QUERY, "a").await.unwrap(), ["a"]);
    assert_eq!(call(&*broker, &BULK, "b").await.unwrap(), ["b"]);
    gate.wait();
    assert_eq!(blocked.await.unwrap(), Err(RpcError::Failed("the handler panicked".to_owned())));
}

#[tokio::test]
async fn close_drops_handlers_and_frees_the_ports() {
    let (authority, broker, _) = pair();
    let credentials = issue(&authority, CONTROLLER, Roles::CONTROLLER);
    let controller = QuicLink::bind(&credentials, FREE_PORTS, Some(tokio::runtime::Handle::current())).unwrap();
    broker.set_addresses([(CONTROLLER, controller.address())]);
    let state = Arc::new(Bytes::new());
    let held = state.clone();
    controller.serve(&QUERY, Arc::new(move |_| stream::iter([Ok((*held).clone())]).chain(stream::pending()).boxed()));
    let mut subscription = broker.call(CONTROLLER, &QUERY, Bytes::new(), None);
    subscription.try_next().await.unwrap();
    controller.close().await;
    assert_eq!(Arc::strong_count(&state), 1);
    assert!(matches!(subscription.try_next().await, Err(RpcError::Unreachable(reason)) if reason.contains("stopping")));
    let restarted = QuicLink::bind(&credentials, controller.address(), None).unwrap();
    serve_echo(&*restarted);
    assert_eq!(call(&*broker, &QUERY, "again").await.unwrap(), ["again"]);
}

/// Runs the next test in a child process, as an echo server that ends with its standard input.
fn spawn_peer(dir: &std::path::Path, address: NodeAddress) -> (Child, NodeAddress) {
    let mut child = Command::new(std::env::current_exe().unwrap())
        .args(["a_killed_peer_resets_old_connections_after_its_restart", "--nocapture"])
        .env("ECHO_PEER", serde_json::to_string(&(dir, address)).unwrap())
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let line = BufReader::new(child.stderr.as_mut().unwrap()).lines().next().unwrap().unwrap();
    (child, serde_json::from_str(&line).unwrap())
}

#[tokio::test]
async fn a_killed_peer_resets_old_connections_after_its_restart() {
    if let Ok(settings) = std::env::var("ECHO_PEER") {
        let (dir, address): (std::path::PathBuf, NodeAddress) = serde_json::from_str(&settings).unwrap();
        let link = QuicLink::bind(&Credentials::load(&dir).unwrap().unwrap(), address, None).unwrap();
        link.serve(&QUERY, Arc::new(|request| stream::iter([Ok(request.body)]).chain(stream::pending()).boxed()));
        eprintln!("{}", serde_json::to_string(&link.address()).unwrap());
        std::io::stdin().read_to_end(&mut Vec::new()).unwrap();
        return;
    }
    let (authority, broker, _) = pair();
    let dir = tempfile::tempdir().unwrap();
    issue(&authority, CONTROLLER, Roles::CONTROLLER).save(dir.path()).unwrap();
    let (mut peer, address) = spawn_peer(dir.path(), FREE_PORTS);
    broker.set_addresses([(CONTROLLER, address)]);
    for _ in 0..2 {
        let mut subscription = broker.call(CONTROLLER, &QUERY, "up".into(), None);
        assert_eq!(subscription.try_next().await.unwrap().unwrap(), "up");
        peer.kill().unwrap();
        peer.wait().unwrap();
        peer = spawn_peer(dir.path(), address).0;
        // The idle timeout would report "timed out".
        assert_eq!(subscription.try_next().await, Err(RpcError::Unreachable("reset by peer".to_owned())));
    }
    peer.wait().unwrap();
}

#[test]
fn only_one_call_meets_the_dead_connections_of_a_killed_peer() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let authority = Authority::generate("test").unwrap();
    let broker = QuicLink::bind_sharded(&issue(&authority, BROKER, Roles::BROKER), FREE_PORTS, |_| None, 4).unwrap();
    // No keep-alive finds them first.
    broker.set_quiet(Some(PATIENCE));
    let dir = tempfile::tempdir().unwrap();
    issue(&authority, CONTROLLER, Roles::CONTROLLER).save(dir.path()).unwrap();
    let (mut peer, address) = spawn_peer(dir.path(), FREE_PORTS);
    broker.set_addresses([(CONTROLLER, address)]);
    let fails =
        || runtime.block_on(async { broker.call(CONTROLLER, &QUERY, "a".into(), None).try_next().await.is_err() });
    let failures = || std::thread::scope(|scope| (0..16).filter(|_| scope.spawn(fails).join().unwrap()).count());
    assert_eq!(failures(), 0);
    // Nor does a repeated packet.
    std::thread::sleep(Duration::from_millis(200));
    peer.kill().unwrap();
    peer.wait().unwrap();
    peer = spawn_peer(dir.path(), address).0;
    assert!(failures() <= 1);
    peer.wait().unwrap();
}
