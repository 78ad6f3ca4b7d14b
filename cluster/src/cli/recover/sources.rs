//! Finds the newest copy of the catalog, and makes sure that the quorum really is lost.
//!
//! Committed copies of one epoch are prefixes of one history, so the one with the highest index contains all others.
//! The exception is a controller that was restored from an old copy and went on from there.

use super::{RecoverArgs, is_other_store};
use crate::roles::identity::Identity;
use anyhow::{Context, Result, bail, ensure};
use cluster_base::data_dir::DataDir;
use cluster_base::rpc::{Link, RpcError};
use cluster_catalog::log::FileDisk;
use cluster_catalog::topology::Node;
use cluster_catalog::{LogPosition, State};
use cluster_consensus::{Salvaged, salvage};
use cluster_controller::recovery::Archive;
use cluster_controller::recovery::peers::{self, Position};
use cluster_deepstore::{SharedStore, shared_store_url};
use cluster_transport::{Credentials, QuicLink};
use cluster_types::{NodeId, NodeRole};
use futures_util::stream::{self, StreamExt};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;

const OWN: &str = "this data directory";
const CALLS_MAX: usize = 512;
/// Nodes remember a leader for a few seconds after it has failed.
const LEADER_CHECKS: u32 = 7;

pub(super) struct Sources {
    pub state: State,
    /// Where `state` comes from.
    pub name: String,
    /// The highest one that was ever used.
    pub epoch: u64,
    pub store: Option<SharedStore>,
    pub warnings: Vec<String>,
    own: Option<Salvaged>,
    archive_end: (u64, u64),
    /// A running controller has stopped its catalog, as a leader does that finds changes which it lacks.
    has_halted_controller: bool,
}

struct Archived {
    store: SharedStore,
    end: (u64, u64),
    state: Option<State>,
}

fn position(state: &State) -> (u64, u64) {
    (state.recovery_epoch(), state.applied_index())
}

impl Sources {
    /// Reads the directory's catalog and the archive.
    pub async fn read(args: &RecoverArgs, survivor: Option<(&Identity, &DataDir)>) -> Result<Sources> {
        let mut warnings = Vec::new();
        let own = survivor.map(|(_, dir)| FileDisk::open(&dir.catalog()).and_then(|disk| salvage(&disk)));
        let damage =
            own.as_ref().and_then(|own| own.as_ref().map_or_else(|e| Some(e.chain()), |own| own.damage.clone()));
        warnings.extend(damage.map(|damage| format!("the catalog of {OWN} is incomplete: {damage}")));
        let own = own.and_then(Result::ok).filter(|own| own.committed.applied_index() > 0);
        let mut copies: Vec<_> = own.iter().map(|own| (own.committed.clone(), OWN)).collect();

        let (mut store, mut archive_end) = (None, (0, 0));
        if let Some(url) = args.deep_store.as_deref().or_else(|| shared_store_url(&own.as_ref()?.committed)) {
            let cluster = survivor.map(|(identity, _)| identity.cluster.to_string()).or(args.cluster_id.clone());
            match read_archive(url, cluster, &mut warnings).await.with_context(|| format!("read the archive in {url}"))
            {
                Ok(archived) => {
                    copies.extend(archived.state.map(|state| (state, "the deep store")));
                    (store, archive_end) = (Some(archived.store), archived.end);
                }
                Err(error) if own.is_none() => return Err(error),
                Err(error) if args.allow_data_loss => warnings.push(format!("{error:#}")),
                Err(error) => bail!("{error:#}; --allow-data-loss goes on without it"),
            }
        }
        let Some((state, name)) = copies.into_iter().max_by_key(|(state, _)| position(state)) else {
            warnings.push("check --data-dir and --deep-store".to_owned());
            bail!("no readable catalog was found; {}", warnings.join("; "));
        };
        Ok(Sources {
            state,
            name: name.to_owned(),
            epoch: 0,
            store,
            warnings,
            own,
            archive_end,
            has_halted_controller: false,
        })
    }

    /// Takes a newer copy from a running node, if there is one. Returns the nodes that answered.
    pub async fn compare_with_nodes(
        &mut self,
        args: &RecoverArgs,
        credentials: &Credentials,
    ) -> Result<BTreeSet<NodeId>> {
        let (node, other_store) = (credentials.identity().node, is_other_store(args, &self.state));
        // A new cluster on a copy of the store has nothing to do with the old nodes.
        let alive = if args.new_ca && other_store { BTreeMap::new() } else { self.poll(args, credentials).await? };
        ensure!(
            alive.is_empty() || !other_store,
            "the running nodes use {}; correct --deep-store",
            shared_store_url(&self.state).unwrap_or("no shared deep store")
        );
        ensure!(
            !self.state.topology().is_removed(node),
            "this controller was removed; use another, or an empty directory"
        );
        if let Some(own) = self.own.take() {
            // Unconfirmed commands count only if they continue the committed history.
            let mut states = [&own.committed].into_iter().chain(&own.unconfirmed);
            let continues =
                states.any(|own| position(own) == position(&self.state) && own.digest() == self.state.digest());
            let intact = || own.voters.iter().filter_map(|id| alive.get(id)).filter(|peer| peer.intact);
            let others = intact().count();
            // Another voter may hold the missing changes without having applied them. That is ruled out once a leader
            // has halted, and with two voters, which both log every change.
            let may_catch_up = intact().any(|peer| (peer.epoch, peer.index) >= position(&self.state))
                || (others > 0 && own.voters.len() > 2 && !self.has_halted_controller);
            let votes = own.voters.contains(&node) && own.damage.is_none() && (continues || may_catch_up);
            ensure!(
                2 * (others + usize::from(votes)) <= own.voters.len(),
                "the quorum is not lost; start this controller as usual"
            );
            if continues {
                (self.state, self.name) = (own.unconfirmed.last().unwrap_or(&own.committed).clone(), OWN.to_owned());
            }
        }
        if position(&self.state) < self.archive_end {
            let (read, end) = (self.state.applied_index(), self.archive_end.1);
            self.warnings.push(format!("the archive reaches change {end}, but can only be read up to {read}"));
            ensure!(args.allow_data_loss, "{}; --allow-data-loss drops the rest", self.warnings.join("; "));
        }
        self.epoch = self.state.recovery_epoch().max(self.archive_end.0);
        Ok(alive.into_keys().collect())
    }

    async fn poll(&mut self, args: &RecoverArgs, credentials: &Credentials) -> Result<BTreeMap<NodeId, Position>> {
        let ip: IpAddr = match self.state.topology().nodes().next().map(|node| node.address.ip) {
            Some(ip) if ip.is_loopback() => ip,
            Some(IpAddr::V6(_)) => Ipv6Addr::UNSPECIFIED.into(),
            _ => Ipv4Addr::UNSPECIFIED.into(),
        };
        let quic = QuicLink::bind_client(credentials, ip)?;
        let link: Arc<dyn Link> = quic.clone();
        // A restored controller may have logged more commands than it lost.
        quic.set_addresses(self.state.topology().nodes().map(|node| (node.id, node.address)));
        let first_source = self.name.clone();
        if let Some((id, name)) = find_other_history(&link, &self.state).await {
            self.warnings.push(format!("{} has another history than {name}; its own changes are dropped", self.name));
            self.state = peers::copy(&link, id).await.with_context(|| format!("copy the catalog of {name}"))?;
            self.name = name;
        }
        // A newer copy may list further nodes.
        loop {
            quic.set_addresses(self.state.topology().nodes().map(|node| (node.id, node.address)));
            let alive = positions(args, &link, &self.state).await?;
            let newest = alive.iter().map(|(id, peer)| ((peer.epoch, peer.index), *id)).max();
            let Some((_, id)) = newest.filter(|(reached, _)| *reached > position(&self.state)) else {
                if self.name != first_source
                    && let Some((_, other)) = find_other_history(&link, &self.state).await
                {
                    bail!(
                        "{} and {other} have different histories; stop the nodes whose changes are to be dropped",
                        self.name
                    );
                }
                let is_ahead = |position| self.state.lacks(position);
                if let Some((_, name)) =
                    find_node(&link, &self.state, |node| self.state.is_subscriber(node.roles), is_ahead).await
                {
                    self.warnings.push(format!("{name} has seen later changes, but holds only a part of the catalog"));
                    ensure!(
                        args.allow_data_loss,
                        "{}; start a controller that has them, or drop them with --allow-data-loss",
                        self.warnings.join("; ")
                    );
                }
                let controllers = self.state.topology().nodes_with(NodeRole::Controller).map(|node| node.id);
                for id in controllers.filter(|id| alive.contains_key(id)) {
                    self.has_halted_controller |= cluster_health::is_halted(&link, id).await == Ok(true);
                }
                return Ok(alive);
            };
            self.name = self.state.topology().node(id).map(|node| node.name()).unwrap_or_default();
            self.state = peers::copy(&link, id).await.with_context(|| format!("copy the catalog of {}", self.name))?;
        }
    }
}

async fn read_archive(url: &str, cluster: Option<String>, warnings: &mut Vec<String>) -> Result<Archived> {
    let store = SharedStore::open(url)?;
    let clusters = Archive::clusters(&store).await?;
    let cluster = match (cluster, &clusters[..]) {
        (Some(cluster), _) if clusters.contains(&cluster) => cluster,
        (None, [only]) => only.clone(),
        (Some(_), _) | (None, []) => bail!("it holds no archive of the cluster"),
        (None, several) => bail!("it holds several clusters; pick one of {} with --cluster-id", several.join(", ")),
    };
    let archive = Archive::of(store.clone(), cluster);
    Ok(Archived { store, end: archive.end().await?.unwrap_or_default(), state: archive.read(warnings).await? })
}

/// A running node with a whole catalog that has applied other commands than `state`.
async fn find_other_history(link: &Arc<dyn Link>, state: &State) -> Option<(NodeId, String)> {
    find_node(link, state, |node| !state.is_subscriber(node.roles), |position| state.contradicts(position)).await
}

async fn find_node(
    link: &Arc<dyn Link>,
    state: &State,
    is_asked: impl Fn(&Node) -> bool,
    is_wanted: impl Fn(LogPosition) -> bool,
) -> Option<(NodeId, String)> {
    let others = state.topology().nodes().filter(|node| node.id != link.local() && is_asked(node));
    let calls = others.map(|node| async move { (node, cluster_health::log_position(link, node.id).await) });
    let mut answers = stream::iter(calls).buffer_unordered(CALLS_MAX);
    while let Some((node, position)) = answers.next().await {
        if position.is_ok_and(&is_wanted) {
            return Some((node.id, node.name()));
        }
    }
    None
}

/// Fails if a node still has a leader, or runs but cannot be asked.
async fn positions(args: &RecoverArgs, link: &Arc<dyn Link>, state: &State) -> Result<BTreeMap<NodeId, Position>> {
    let others = state.topology().nodes().filter(|node| node.id != link.local());
    let calls = others.map(|node| async move { (node, position_without_leader(link, node.id).await) });
    let (mut answers, mut alive) = (stream::iter(calls).buffer_unordered(CALLS_MAX), BTreeMap::new());
    while let Some((node, answer)) = answers.next().await {
        let name = node.name();
        match answer {
            Ok(peer) if peer.has_leader => bail!("the quorum is not lost: {name} has a leader"),
            Ok(peer) => alive.extend([(node.id, peer)]),
            Err(RpcError::Refused(_)) if args.new_ca => bail!("{name} is running; stop all nodes, or use --ca-key"),
            Err(RpcError::Refused(reason)) => {
                bail!("the process at the address of {name} refuses the call ({reason}); upgrade or stop it")
            }
            Err(_) => {}
        }
    }
    Ok(alive)
}

async fn position_without_leader(link: &Arc<dyn Link>, node: NodeId) -> Result<Position, RpcError> {
    for _ in 1..LEADER_CHECKS {
        match peers::position(link, node).await {
            Ok(peer) if peer.has_leader => tokio::time::sleep(Duration::from_secs(1)).await,
            answer => return answer,
        }
    }
    peers::position(link, node).await
}
