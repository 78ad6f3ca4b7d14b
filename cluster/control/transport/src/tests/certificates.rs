//! Joining, storing and renewing.

use super::*;
use crate::{Admission, Error, JoinRequest, JoinToken, Signer, TrustPolicy, join, renewal};
use std::os::unix::fs::PermissionsExt;
use std::sync::Mutex;

async fn try_join(token: &JoinToken, payload: &str) -> Result<(Credentials, String), Error> {
    join(&token.to_string().parse()?, NodeKey::generate()?, &payload).await
}

#[tokio::test]
async fn a_token_admits_one_node_to_its_own_cluster() {
    let (authority, broker, controller) = pair();
    // The first address is stale: another node has it now.
    let addresses = [&broker, &controller].map(|link| (CONTROLLER, link.address().socket(Plane::Control))).to_vec();
    let token = JoinToken::generate(&authority, addresses.clone());
    assert!(matches!(try_join(&token, "").await, Err(Error::JoinUnavailable(_))));
    let unused = Mutex::new(Some(token.secret().digest()));
    controller.serve_join(move |request: JoinRequest<String>| {
        let valid = unused.lock().unwrap().take_if(|digest| *digest == request.secret.digest());
        std::future::ready(valid.ok_or(RpcError::Refused("already used".to_owned())).map(|_| Admission {
            certificate: authority.sign(&request.public_key, NodeId(7), Roles::SERVER, &[]).unwrap(),
            payload: request.payload.to_uppercase(),
        }))
    });
    let foreign = JoinToken::generate(&Authority::generate("test").unwrap(), addresses);
    assert!(try_join(&foreign, "").await.unwrap_err().to_string().contains("another cluster"));
    assert!(try_join(&token, &"x".repeat(200_000)).await.unwrap_err().to_string().contains("larger than 65536"));

    let (credentials, payload) = try_join(&token, "zone b").await.unwrap();
    let identity = credentials.identity();
    assert_eq!((&*identity.cluster, identity.node, identity.roles), ("test", NodeId(7), Roles::SERVER));
    assert_eq!(payload, "ZONE B");
    assert!(matches!(try_join(&token, "").await, Err(Error::JoinRefused(reason)) if reason == "already used"));
    let server = QuicLink::bind(&credentials, FREE_PORTS, None).unwrap();
    server.set_addresses([(CONTROLLER, controller.address())]);
    assert_eq!(call(&*server, &BULK, "member").await.unwrap(), ["member"]);

    let written = token.to_string();
    assert!((0..written.len()).all(|length| written[..length].parse::<JoinToken>().is_err()));
}

#[test]
fn a_node_cannot_claim_the_name_of_another() {
    let (authority, key) = (Authority::generate("test").unwrap(), NodeKey::generate().unwrap());
    for host in ["n2.node.gamay.internal", "N2.NODE.gamay.internal.", "*.example.com", "two words", ""] {
        assert!(authority.sign(&key.public_key(), BROKER, Roles::BROKER, &[host.to_owned()]).is_err(), "{host}");
    }
}

#[tokio::test]
async fn renewal_keeps_the_identity_and_saves_private_files() {
    let (authority, broker, controller) = pair();
    let dir = tempfile::tempdir().unwrap();
    authority.save(dir.path()).unwrap();
    renewal::serve(&*controller, Signer::load(dir.path()).unwrap().unwrap());
    let credentials = issue(&authority, BROKER, Roles::BROKER);
    let hosts = vec!["127.0.0.1".to_owned(), "broker.example".to_owned()];
    assert!(!credentials.needs_renewal(&hosts[..1]) && credentials.needs_renewal(&hosts));
    let task = renewal::Renewal {
        link: broker,
        credentials: credentials.clone(),
        signer: None,
        dir: dir.path().into(),
        hosts: hosts.clone(),
    };
    tokio::spawn(task.run(|| (vec![CONTROLLER], None)));
    eventually(|| !credentials.needs_renewal(&hosts)).await;

    let saved = Credentials::load(dir.path()).unwrap().unwrap();
    assert!(!saved.needs_renewal(&hosts));
    assert_eq!((saved.identity().node, saved.identity().roles), (BROKER, Roles::BROKER));
    let restarted = QuicLink::bind(&saved, FREE_PORTS, None).unwrap();
    restarted.set_addresses([(CONTROLLER, controller.address())]);
    assert_eq!(call(&*restarted, &QUERY, "renewed").await.unwrap(), ["renewed"]);
    let modes =
        std::fs::read_dir(dir.path()).unwrap().map(|file| file.unwrap().metadata().unwrap().permissions().mode());
    assert_eq!(modes.map(|mode| mode & 0o777).collect::<Vec<_>>(), [0o600; 4]);
}

#[tokio::test]
async fn a_retired_ca_is_refused_on_open_connections_too() {
    let (old, broker, controller) = pair();
    let new = Authority::generate("test").unwrap();
    let policy = |previous| TrustPolicy { current: new.certificate().to_owned(), previous, ..TrustPolicy::default() };
    let credentials = issue(&new, CONTROLLER, Roles::CONTROLLER);
    assert!(call(&*broker, &QUERY, "before").await.is_ok());
    controller.use_credentials(&credentials.with_policy(policy(Some(old.certificate().to_owned()))).unwrap()).unwrap();
    assert!(call(&*broker, &QUERY, "during").await.is_ok());
    controller.use_credentials(&credentials).unwrap();
    assert!(call(&*broker, &QUERY, "after").await.unwrap_err().to_string().contains("retired"));
    broker.use_credentials(&issue(&old, BROKER, Roles::BROKER).with_policy(policy(None)).unwrap()).unwrap();
    assert!(call(&*broker, &QUERY, "new connection").await.is_err());
    broker.use_credentials(&issue(&new, BROKER, Roles::BROKER)).unwrap();
    broker.reconnect().await;
    assert!(call(&*broker, &QUERY, "renewed").await.is_ok());
}

#[test]
fn an_interrupted_key_change_leaves_a_matching_pair() {
    let authority = Authority::generate("test").unwrap();
    let [(old, dir), (new, source)] = [(); 2].map(|()| {
        let (credentials, dir) = (issue(&authority, BROKER, Roles::BROKER), tempfile::tempdir().unwrap());
        credentials.save(dir.path()).unwrap();
        (credentials.key().public_key(), dir)
    });
    for (from, to, expected) in [("node-key.pem", "node-key-next.pem", old), ("node.pem", "node.pem", new)] {
        std::fs::copy(source.path().join(from), dir.path().join(to)).unwrap();
        assert_eq!(Credentials::load(dir.path()).unwrap().unwrap().key().public_key(), expected);
    }
}
