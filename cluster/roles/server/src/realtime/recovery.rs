//! What a partition remembers of earlier queries, so that a consumer can tell when it has all the rows that they saw.

use super::journal::History;
use super::partition::Partition;
use super::peers::{Bound, PeerOffset};
use cluster_catalog::realtime::ReadOffset;
use cluster_types::sync::lock;

#[derive(Default)]
pub(super) struct Visibility {
    /// `None` until the journal is loaded.
    pub before_start: Option<History>,
    /// The offset of the last view. It outlasts a reload of the partition.
    pub published: Option<ReadOffset>,
}

impl Partition {
    /// How far queries on this replica may have read. `None` while that is being found out.
    pub fn peer_offset(&self) -> Option<PeerOffset> {
        let may_be_behind = self.last_check.is_overdue() || !lock(&self.peer_offsets).is_empty();
        let visibility = lock(&self.visibility);
        if let Some(published) = visibility.published {
            let bound = if may_be_behind { Bound::OwnQueries } else { Bound::AllReplicas };
            return Some(PeerOffset { visible: Some(published), bound });
        }
        let history = visibility.before_start.as_ref()?;
        // A replica that has left since cannot be asked how far it went.
        let state = self.services.state();
        let consumers = state.consumers(self.table, self.id);
        let is_trusted = history.replicas.as_ref().is_some_and(|all| all.iter().all(|node| consumers.contains(node)));
        Some(PeerOffset { visible: history.end, bound: if is_trusted { Bound::OwnQueries } else { Bound::Unknown } })
    }
}
