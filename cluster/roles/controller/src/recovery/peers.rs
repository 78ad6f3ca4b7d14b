//! Every node offers its copy of the catalog to a recovery, and is told afterwards where the new controllers are.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cluster_base::rpc::{Link, Method, RpcError, to_json};
use cluster_catalog::snapshot::Decoder;
use cluster_catalog::{CatalogClient, State};
use cluster_consensus::ReplicatedCatalog;
use cluster_types::{NodeAddress, NodeId, Plane, Roles};
use futures_util::future::join_all;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, watch};

use crate::join::controllers;

static POSITION: Method = Method { name: "recovery.position", plane: Plane::Control, callers: Roles::CONTROLLER };
static COPY: Method = Method { name: "recovery.copy", plane: Plane::Bulk, callers: Roles::CONTROLLER };
static ANNOUNCE: Method = Method { name: "recovery.announce", plane: Plane::Control, callers: Roles::CONTROLLER };

const CALL_TIMEOUT: Duration = Duration::from_secs(5);
const COPY_TIMEOUT: Duration = Duration::from_secs(1800);
const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(1);

/// A recovery epoch and its controllers.
pub type Announcement = (u64, Vec<(NodeId, NodeAddress)>);

/// How far a node's copy reaches.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct Position {
    pub epoch: u64,
    pub index: u64,
    pub has_leader: bool,
    /// It has lost no entries and has not halted, so it can vote.
    pub intact: bool,
}

/// Returns the controllers that a later epoch announces, for the address book.
pub fn serve(link: &Arc<dyn Link>, catalog: &Arc<ReplicatedCatalog>) -> watch::Receiver<Announcement> {
    let own = catalog.clone();
    link.serve_json(&POSITION, move |_, (): ()| {
        let (state, status) = (own.snapshot(), own.status());
        let (has_leader, intact) = (status.leader.is_some(), !status.recovering && !status.halted);
        // A partial copy is no source.
        let (epoch, index) = if state.is_partial() { (0, 0) } else { state.progress() };
        async move { Ok(Position { epoch, index, has_leader, intact }) }
    });
    let own = catalog.clone();
    link.serve(
        &COPY,
        Arc::new(move |_| {
            let (state, (chunks, mut queued)) = (own.snapshot(), mpsc::channel::<Vec<u8>>(2));
            if state.is_partial() {
                return stream::iter([Err(RpcError::Failed("the node has only a part of the catalog".to_owned()))])
                    .boxed();
            }
            // An empty chunk marks the end.
            tokio::task::spawn_blocking(move || {
                state.encode().chain([Vec::new()]).try_for_each(|chunk| chunks.blocking_send(chunk))
            });
            stream::poll_fn(move |context| queued.poll_recv(context)).map(|chunk| Ok(chunk.into())).boxed()
        }),
    );
    let (own, (announce, announced)) = (catalog.clone(), watch::channel(Announcement::default()));
    // The link owns its handlers.
    let weak_link = Arc::downgrade(link);
    link.serve_json(&ANNOUNCE, move |leader, (epoch, controllers): Announcement| {
        let follows = own.snapshot().recovery_epoch() >= epoch;
        if !follows && let Some(link) = weak_link.upgrade() {
            // The fetch may start before the address book is updated, and would then move on to a lost controller.
            controllers.iter().for_each(|(node, address)| link.introduce(*node, *address));
            announce.send_replace((epoch, controllers));
            own.end_halt();
            own.fetch_from(leader);
        }
        async move { Ok(follows) }
    });
    announced
}

pub async fn position(link: &Arc<dyn Link>, node: NodeId) -> Result<Position, RpcError> {
    link.call_json(node, &POSITION, &(), CALL_TIMEOUT).await
}

pub async fn copy(link: &Arc<dyn Link>, node: NodeId) -> Result<State, RpcError> {
    let (mut chunks, mut decoder) = (link.call(node, &COPY, to_json(&()), Some(COPY_TIMEOUT)), Decoder::default());
    while let Some(chunk) = chunks.try_next().await? {
        if chunk.is_empty() {
            return decoder.finish().map_err(RpcError::Failed);
        }
        decoder.add(&chunk).map_err(RpcError::Failed)?;
    }
    Err(RpcError::Failed("the copy is cut short".to_owned()))
}

/// On the leader of a recovered cluster: calls each node until it follows this epoch. Runs until it is dropped.
pub(crate) async fn announce(link: &Arc<dyn Link>, catalog: &ReplicatedCatalog) {
    let mut following = BTreeSet::from([link.local()]);
    while catalog.snapshot().recovery_epoch() > 0 {
        let state = catalog.snapshot();
        let message = (state.recovery_epoch(), controllers(&state));
        let nodes: Vec<_> = state.topology().nodes().map(|node| node.id).filter(|id| !following.contains(id)).collect();
        let calls: Vec<_> = nodes.iter().map(|id| link.call_json(*id, &ANNOUNCE, &message, CALL_TIMEOUT)).collect();
        let answers: Vec<Result<bool, _>> = join_all(calls).await;
        following.extend(nodes.into_iter().zip(answers).filter(|(_, follows)| *follows == Ok(true)).map(|(id, _)| id));
        tokio::time::sleep(ANNOUNCE_INTERVAL).await;
    }
    std::future::pending().await
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_catalog::log::FileDisk;
    use cluster_consensus::Mode;
    use cluster_transport::{Authority, Credentials, NodeKey, QuicLink};
    use cluster_types::ClusterId;

    #[test]
    fn an_announced_controller_can_be_called_at_once() {
        let (authority, dir) = (Authority::generate("test").unwrap(), tempfile::tempdir().unwrap());
        let bind = |node, roles| -> (NodeAddress, Arc<dyn Link>) {
            let key = NodeKey::generate().unwrap();
            let certificate = authority.sign(&key.public_key(), NodeId(node), roles, &[]).unwrap();
            let free_ports = NodeAddress { ip: [127, 0, 0, 1].into(), query: 0, control: 0, bulk: 0 };
            let link = QuicLink::bind(&Credentials::new(key, certificate).unwrap(), free_ports, None).unwrap();
            (link.address(), link)
        };
        let ((follower_at, follower), (leader_at, leader)) = (bind(1, Roles::CONTROLLER), bind(2, Roles::CONTROLLER));
        let disk = Arc::new(FileDisk::open(dir.path()).unwrap());
        let mode = Mode::Join { cluster: ClusterId([1; 16]), seeds: Vec::new() };
        let catalog = ReplicatedCatalog::open(disk, follower.clone(), mode).unwrap();
        serve(&follower, &catalog);
        leader.introduce(follower.local(), follower_at);
        leader.serve_json(&POSITION, |_, (): ()| async { Ok(()) });

        tokio::runtime::Runtime::new().unwrap().block_on(async {
            let announcement: Announcement = (1, vec![(leader.local(), leader_at)]);
            assert_eq!(leader.call_json(follower.local(), &ANNOUNCE, &announcement, COPY_TIMEOUT).await, Ok(false));
            assert_eq!(follower.call_json(leader.local(), &POSITION, &(), COPY_TIMEOUT).await, Ok(()));
        });
        catalog.stop();
    }
}
