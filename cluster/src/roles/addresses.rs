//! Finds nodes whose address has changed, and keeps this node's own address registered.
//!
//! The catalog has the addresses, but changing it needs a quorum. So a node that does not respond at its registered
//! address is also tried where it last connected from, where other nodes have seen it, and at the seeds.

use anyhow::{Context, Result};
use cluster_base::rpc::{Link, Method};
use cluster_base::tasks::report_join;
use cluster_catalog::topology::{NodeSpec, TopologyChange};
use cluster_catalog::{Body, CatalogClient, Command, State};
use cluster_consensus::ReplicatedCatalog;
use cluster_transport::QuicLink;
use cluster_types::{NodeAddress, NodeId, NodeRole, Plane, Roles};
use futures_util::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

static SEEN: Method = Method { name: "node.seenControllers", plane: Plane::Control, callers: Roles::ANY };

pub(super) const CONTROL_PORT: u16 = 8095;
const SEEDS_MAX: usize = 16;
const INTERVAL: Duration = Duration::from_millis(500);
/// With subscriptions and a leader, where a controller has thousands of peers.
const SETTLED_INTERVAL: Duration = Duration::from_secs(2);
const SWEEP_INTERVAL: Duration = Duration::from_secs(10);
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);
/// How many nodes are asked where the controllers are.
const ASKED_MAX: usize = 8;
/// Bounds the handshakes of one connection attempt.
const ALTERNATIVES_MAX: usize = 32;

type Sightings = Vec<(NodeId, SocketAddr)>;

/// Parses `HOST` or `HOST:PORT`, and returns the latter.
pub(super) fn parse_seed(seed: &str) -> Result<String, String> {
    if let Ok(ip) = seed.parse::<IpAddr>() {
        return Ok(SocketAddr::new(ip, CONTROL_PORT).to_string());
    }
    let name: cluster_api::allowed_hosts::HostName = seed.parse()?;
    let has_port = seed.trim_matches(['[', ']']) != name.host();
    Ok(if has_port { seed.to_owned() } else { format!("{seed}:{CONTROL_PORT}") })
}

pub(crate) fn check_seeds(seeds: &[String]) -> Result<()> {
    anyhow::ensure!(seeds.len() <= SEEDS_MAX, "--seeds takes at most {SEEDS_MAX}");
    Ok(())
}

/// The address at which others reach this node. A name that has both kinds resolves to that of `listen`.
pub(crate) fn advertised(listen: IpAddr, advertise: &str) -> Result<IpAddr> {
    let found =
        (advertise, 0).to_socket_addrs().with_context(|| format!("--advertise: cannot resolve `{advertise}`"))?;
    let mut usable =
        found.map(|address| address.ip()).filter(|ip| !ip.is_unspecified() && ip.is_ipv4() == listen.is_ipv4());
    usable
        .next()
        .with_context(|| format!("--advertise: `{advertise}` has no specific address of the IP version of --listen"))
}

/// Gives the link further addresses to try. Runs until it is dropped.
pub(super) async fn discover(quic: Arc<QuicLink>, catalog: Arc<ReplicatedCatalog>, seeds: Vec<String>) {
    let (link, weak, states): (Arc<dyn Link>, _, _) = (quic.clone(), Arc::downgrade(&quic), catalog.watch());
    link.serve_json(&SEEN, move |_, (): ()| {
        let state = states.borrow().clone();
        let seen = weak.upgrade().map(|quic| quic.seen_addresses()).unwrap_or_default();
        let controllers = state.topology().nodes_with(NodeRole::Controller);
        std::future::ready(Ok(Sightings::from_iter(
            controllers.filter_map(|node| Some((node.id, *seen.get(&node.id)?))),
        )))
    });
    let mut hints = Sightings::new();
    loop {
        let (state, seen) = (catalog.snapshot(), quic.seen_addresses());
        quic.set_alternatives(&alternatives(&state, seen.clone().into_iter().chain(hints)));
        let is_settled = state.has_subscriptions() && catalog.status().leader.is_some();
        tokio::time::sleep(if is_settled { SETTLED_INTERVAL } else { INTERVAL }).await;
        hints = match catalog.status().leader {
            Some(_) => Sightings::new(),
            None => {
                let (mut found, reported) = tokio::join!(resolve(&state, &seeds), ask(&link, &seen));
                found.extend(reported);
                found
            }
        };
    }
}

/// With subscriptions, a node keeps only the connections that it uses, and keeps those quiet. Runs until it is dropped.
pub(super) async fn keep_quiet(quic: Arc<QuicLink>, mut states: watch::Receiver<Arc<State>>) {
    let lease_of = |state: &Arc<State>| state.has_subscriptions().then(|| state.lease());
    loop {
        let lease = lease_of(&states.borrow());
        quic.set_quiet(lease);
        let changed = tokio::time::timeout(SWEEP_INTERVAL, states.wait_for(|state| lease_of(state) != lease));
        match changed.await.map(|changed| changed.is_ok()) {
            Ok(false) => return,
            Err(_) if lease.is_some() => quic.close_unused(),
            _ => {}
        }
    }
}

/// Any controller may be at any seed.
async fn resolve(state: &State, seeds: &[String]) -> Sightings {
    let lookups: Vec<_> =
        seeds.iter().map(|seed| tokio::time::timeout(LOOKUP_TIMEOUT, tokio::net::lookup_host(seed.clone()))).collect();
    let mut addresses = Vec::new();
    for (seed, found) in seeds.iter().zip(join_all(lookups).await) {
        match found.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            Ok(found) => addresses.extend(found),
            Err(error) => tracing::warn!(seed, %error, "cannot resolve a seed"),
        }
    }
    let controllers = state.topology().nodes_with(NodeRole::Controller);
    controllers.flat_map(|node| addresses.iter().map(|address| (node.id, *address))).collect()
}

async fn ask(link: &Arc<dyn Link>, seen: &BTreeMap<NodeId, SocketAddr>) -> Sightings {
    let nodes = seen.keys().take(ASKED_MAX);
    let calls: Vec<_> = nodes.map(|node| link.call_json::<(), Sightings>(*node, &SEEN, &(), LOOKUP_TIMEOUT)).collect();
    join_all(calls).await.into_iter().flatten().flatten().collect()
}

/// Assumes that a node has kept its query and bulk ports. If not, they are learnt once it has registered.
fn alternatives(
    state: &State,
    sightings: impl Iterator<Item = (NodeId, SocketAddr)>,
) -> BTreeMap<NodeId, Vec<NodeAddress>> {
    let (mut all, mut known) = (BTreeMap::<_, Vec<_>>::new(), BTreeSet::new());
    for (id, socket) in sightings.filter(|sighting| known.insert(*sighting)) {
        if let Some(node) = state.topology().node(id).filter(|node| node.address.socket(Plane::Control) != socket) {
            let addresses = all.entry(id).or_default();
            if addresses.len() < ALTERNATIVES_MAX {
                addresses.push(NodeAddress { ip: socket.ip(), control: socket.port(), ..node.address });
            }
        }
    }
    all
}

/// Fails if the catalog has another address for this node, and a process with its identity runs there.
pub(super) async fn check_not_duplicate(quic: &QuicLink, state: &State, own: NodeAddress) -> Result<()> {
    let registered = state.topology().node(quic.local()).map(|node| node.address.socket(Plane::Control));
    if let Some(other) = registered.filter(|other| *other != own.socket(Plane::Control))
        && state.topology().nodes().len() > 1
    {
        anyhow::ensure!(
            !quic.has_duplicate_at(other).await,
            "this node is already running at {other}, so one of the two data directories is a copy; stop that process, or \
             join with an empty --data-dir"
        );
    }
    Ok(())
}

/// Registers the node again if a copy of it has taken its place and stopped. Ends the process if the copy still runs.
pub(super) async fn keep_registered(quic: Arc<QuicLink>, catalog: Arc<ReplicatedCatalog>, spec: NodeSpec) {
    let mut states = catalog.watch();
    loop {
        let is_displaced =
            |state: &Arc<State>| state.topology().node(spec.id).is_some_and(|node| node.address != spec.address);
        let Ok(state) = states.wait_for(is_displaced).await.map(|state| state.clone()) else { return };
        if let Err(error) = check_not_duplicate(&quic, &state, spec.address).await {
            tracing::error!("{error}");
            std::process::exit(1);
        }
        let (catalog, body) = (catalog.clone(), Body::Topology(TopologyChange::RegisterNode(spec.clone())));
        let proposal = tokio::task::spawn_blocking(move || catalog.propose(Command::new(catalog.operation(), body)));
        if let Some(Err(error)) = report_join("node-registration", proposal.await) {
            tracing::warn!(%error, "this node's address is not registered yet");
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_gets_the_default_port() {
        for (seed, expected) in [
            ("a.example", "a.example:8095"),
            ("a:1", "a:1"),
            ("::1", "[::1]:8095"),
            ("[::1]", "[::1]:8095"),
            ("[::1]:2", "[::1]:2"),
        ] {
            assert_eq!(parse_seed(seed).as_deref(), Ok(expected));
        }
        assert!(["", "http://a", "a:b"].into_iter().all(|seed| parse_seed(seed).is_err()));
    }

    #[test]
    fn an_advertised_address_is_specific_and_of_the_listening_version() {
        let any = IpAddr::from([0, 0, 0, 0]);
        assert_eq!(advertised(any, "localhost").unwrap(), IpAddr::from([127, 0, 0, 1]));
        assert!(advertised(any, "0.0.0.0").is_err() && advertised(any, "::1").is_err());
    }
}
