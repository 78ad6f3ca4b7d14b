//! The leader keeps the Raft group in line with the controllers registered in the catalog, one change at a time.

use std::collections::BTreeSet;

use cluster_catalog::Rejection;
use cluster_catalog::topology::ControllerMode;
use cluster_types::{NodeId, NodeRole};
use raft::eraftpb::{ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2};

use super::Core;
use super::config::TICKS_PER_SECOND;
use crate::membership::{Candidate, choose_voters};

/// A peer that has answered within this time counts as responsive.
const RESPONSIVE_TICKS: u64 = 6;
/// A learner can become a voter when it is at most this many entries behind.
const LAG_MAX: u64 = 100;
const LEAVING_TICKS: u64 = 3 * TICKS_PER_SECOND;

impl Core {
    pub(super) fn reconfigure(&mut self) {
        let Some(leadership) = &mut self.leadership else { return };
        leadership.leaving.retain(|_, until| *until > self.ticks);
        let knows_peers = self.ticks >= leadership.since + RESPONSIVE_TICKS;
        if self.raft.raft.has_pending_conf() {
            return;
        }
        if self.is_joint() {
            // An empty change ends joint consensus.
            self.propose_members(ConfChangeTransition::Auto, Vec::new());
        } else if self.resigning {
            self.transfer_to_any(&self.applied.voters());
        } else if let Some(change) = self.next_learner_change() {
            self.propose_members(ConfChangeTransition::Auto, vec![change]);
        } else if knows_peers {
            self.adjust_voters();
        }
    }

    /// Whether a node's removal can be logged now. A voter first loses its vote, so that it can be switched off as soon
    /// as the removal is acknowledged.
    pub(super) fn prepare_removal(&mut self, node: NodeId) -> Result<bool, Rejection> {
        if !self.is_registered_controller(node) {
            return Ok(true);
        }
        let others = self.head().topology().nodes_with(NodeRole::Controller).any(|other| other.id != node && other.up);
        if node == self.config.node && !others {
            let reason = "it is the last running controller; add another controller first".to_owned();
            return Err(Rejection::Invalid { what: format!("node {node}"), reason });
        }
        if let Some(leadership) = &mut self.leadership {
            leadership.leaving.insert(node, self.ticks + LEAVING_TICKS);
        }
        Ok(!self.raft.raft.has_pending_conf() && !self.applied.voters().contains(&node))
    }

    /// Hands leadership to the most current of `nodes` that is a responsive voter.
    fn transfer_to_any(&mut self, nodes: &[NodeId]) {
        let eligible = |node: &NodeId| {
            *node != self.config.node && self.applied.members.voters.contains(&node.0) && self.is_current(*node)
        };
        if self.raft.raft.lead_transferee.is_none()
            && let Some(node) = nodes.iter().copied().filter(eligible).max_by_key(|node| self.matched(*node))
        {
            self.raft.transfer_leader(node.0);
        }
    }

    fn next_learner_change(&self) -> Option<(ConfChangeType, NodeId)> {
        let mut controllers = self.head().topology().nodes_with(NodeRole::Controller);
        if let Some(new) = controllers.find(|node| self.matched(node.id).is_none()) {
            return Some((ConfChangeType::AddLearnerNode, new.id));
        }
        let gone = self.applied.learners().into_iter().find(|node| !self.is_registered_controller(*node))?;
        Some((ConfChangeType::RemoveNode, gone))
    }

    fn adjust_voters(&mut self) {
        let voters: BTreeSet<NodeId> = self.applied.voters().into_iter().collect();
        let mut wanted = choose_voters(self.candidates(&voters));
        if wanted == voters && self.is_pinot_only(self.config.node) {
            let successors: Vec<_> = voters.into_iter().filter(|id| !self.is_pinot_only(*id)).collect();
            return self.transfer_to_any(&successors);
        }
        if wanted == voters || 2 * wanted.iter().filter(|node| self.is_current(**node)).count() <= wanted.len() {
            return;
        }
        // A leader never demotes itself. It promotes a successor if it has to, and hands over.
        if !wanted.contains(&self.config.node) {
            let successors: Vec<_> = wanted.intersection(&voters).copied().filter(|id| self.is_current(*id)).collect();
            if !successors.is_empty() {
                return self.transfer_to_any(&successors);
            }
            wanted.insert(self.config.node);
        }
        let promoted = wanted.difference(&voters).map(|node| (ConfChangeType::AddNode, *node));
        let demoted = voters.difference(&wanted).map(|node| (ConfChangeType::AddLearnerNode, *node));
        self.propose_members(ConfChangeTransition::Explicit, promoted.chain(demoted).collect());
    }

    fn candidates(&self, voters: &BTreeSet<NodeId>) -> Vec<Candidate<'_>> {
        let topology = self.head().topology();
        let leaving = |id: &NodeId| self.leadership.as_ref().is_some_and(|own| own.leaving.contains_key(id));
        let learners = self.applied.learners().into_iter().filter(|id| self.is_current(*id));
        let staying = voters.iter().copied().chain(learners).filter(|id| !leaving(id) && !topology.is_removed(*id));
        let describe = |id| {
            // The founder votes before it has registered.
            let (zone, host, up) =
                topology.node(id).map_or(("", "", true), |node| (&node.zone, &node.host_id, node.up));
            let (leader, voter) = (id == self.config.node, voters.contains(&id));
            Candidate {
                id,
                zone,
                host,
                up: up || self.is_current(id),
                pinot_only: self.is_pinot_only(id),
                leader,
                voter,
            }
        };
        staying.filter(|id| !topology.is_retiring(*id)).map(describe).collect()
    }

    fn propose_members(&mut self, transition: ConfChangeTransition, changes: Vec<(ConfChangeType, NodeId)>) {
        let changes =
            changes.into_iter().map(|(kind, id)| ConfChangeSingle { change_type: kind as i32, node_id: id.0 });
        let change = ConfChangeV2 { transition: transition as i32, changes: changes.collect(), context: Vec::new() };
        if let Err(error) = self.raft.propose_conf_change(Vec::new(), change) {
            tracing::debug!(%error, "postponed a membership change");
        }
    }

    fn is_pinot_only(&self, id: NodeId) -> bool {
        self.head().topology().node(id).is_some_and(|node| node.mode == ControllerMode::PinotOnly)
    }

    fn is_joint(&self) -> bool {
        !self.applied.members.voters_outgoing.is_empty()
    }

    fn is_registered_controller(&self, id: NodeId) -> bool {
        self.head().topology().node(id).is_some_and(|node| node.roles.contains(NodeRole::Controller))
    }

    /// Whether a member is responsive and caught up.
    fn is_current(&self, node: NodeId) -> bool {
        let heard = self.leadership.as_ref().and_then(|leadership| leadership.last_heard.get(&node));
        let responsive = heard.is_some_and(|tick| self.ticks <= tick + RESPONSIVE_TICKS);
        let caught_up = self.matched(node).is_some_and(|index| index > 0 && index + LAG_MAX >= self.applied.index);
        node == self.config.node || (responsive && caught_up)
    }

    fn matched(&self, node: NodeId) -> Option<u64> {
        self.raft.raft.prs().get(node.0).map(|progress| progress.matched)
    }
}
