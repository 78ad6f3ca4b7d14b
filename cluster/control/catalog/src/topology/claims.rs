//! The ledger of nodes that are taken out of service on purpose.
//!
//! A claim has two phases. Once it is granted, brokers avoid its nodes and no replica that stands in for them can be
//! released. The controller then checks safety again, and only after that marks the nodes as stoppable.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster_types::NodeId;
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::{Assign, TableAssignment, Topology};
use crate::check::{check_count, check_text, invalid};
use crate::{Rejection, State};

pub const CLAIM_NODES_MAX: usize = 2_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ClaimPhase {
    Draining,
    Stoppable,
    /// A failure elsewhere made the stop unsafe. The node still counts as unavailable, since it may be stopping.
    Suspended,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Claim {
    pub id: String,
    pub reason: String,
    /// A job's claims end with the job.
    pub job: Option<String>,
    pub allow_downtime: bool,
    /// The nodes leave for good: a controller gives up its vote, and each shuts down once it is stoppable.
    pub retire: bool,
    pub nodes: BTreeMap<NodeId, ClaimPhase>,
    /// The log index of the grant, which brokers acknowledge.
    pub index: u64,
    pub created_ms: i64,
    pub expires_ms: Option<i64>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Grant {
    pub id: String,
    pub reason: String,
    pub job: Option<String>,
    pub allow_downtime: bool,
    pub retire: bool,
    pub nodes: BTreeSet<NodeId>,
    /// Required without a job.
    pub ttl_ms: Option<i64>,
    /// The log index of the state that the verdict was computed from. A claim granted since then is a conflict.
    pub planned_at: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub enum ClaimChange {
    Grant(Grant),
    Renew {
        id: String,
        ttl_ms: i64,
    },
    /// Ignores nodes that are no longer in the claim, as does `Release`.
    SetPhase {
        id: String,
        nodes: Vec<NodeId>,
        phase: ClaimPhase,
    },
    /// A claim ends with its last node.
    Release {
        id: String,
        nodes: Vec<NodeId>,
    },
    /// Ends the claims whose time has passed.
    Expire,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Claims {
    by_id: OrdMap<String, Arc<Claim>>,
    by_node: OrdMap<NodeId, String>,
}

impl Claims {
    pub(super) fn insert(&mut self, claim: Claim) {
        self.by_node.extend(claim.nodes.keys().map(|node| (*node, claim.id.clone())));
        self.by_id.insert(claim.id.clone(), Arc::new(claim));
    }

    /// Adds nodes to a claim that may have others.
    pub(super) fn merge(&mut self, mut claim: Claim) {
        self.by_node.extend(claim.nodes.keys().map(|node| (*node, claim.id.clone())));
        if let Some(old) = self.by_id.remove(&claim.id) {
            let added = std::mem::replace(&mut claim.nodes, Arc::unwrap_or_clone(old).nodes);
            claim.nodes.extend(added);
        }
        self.by_id.insert(claim.id.clone(), Arc::new(claim));
    }

    pub(super) fn is_same(&self, other: &Claims) -> bool {
        self.by_id.ptr_eq(&other.by_id)
    }

    pub(super) fn release(&mut self, node: NodeId) {
        if let Some(id) = self.by_node.remove(&node)
            && let Some(claim) = self.by_id.get_mut(&id).map(Arc::make_mut)
        {
            claim.nodes.remove(&node);
            if claim.nodes.is_empty() {
                self.by_id.remove(&id);
            }
        }
    }

    fn release_where(&mut self, ended: impl Fn(&Claim) -> bool) {
        let ended = self.by_id.values().filter(|claim| ended(claim));
        let nodes: Vec<NodeId> = ended.flat_map(|claim| claim.nodes.keys().copied()).collect();
        nodes.into_iter().for_each(|node| self.release(node));
    }
}

impl Topology {
    /// Removes the nodes that a recovery gives up, and voids the claims that no job holds.
    pub(crate) fn recover(&mut self, lost: &BTreeSet<NodeId>) {
        for node in lost {
            self.take_node(*node);
            self.removed.insert(*node);
            self.claims.release(*node);
        }
        self.claims.release_where(|claim| claim.job.is_none());
    }

    pub fn claims(&self) -> impl Iterator<Item = &Claim> {
        self.claims.by_id.values().map(|claim| &**claim)
    }

    pub fn claim(&self, id: &str) -> Option<&Claim> {
        self.claims.by_id.get(id).map(|claim| &**claim)
    }

    pub fn claim_on(&self, node: NodeId) -> Option<&Claim> {
        self.claim(self.claims.by_node.get(&node)?)
    }

    /// A claimed node may stop at any moment: give it no new work, and do not rely on its replicas.
    pub fn is_claimed(&self, node: NodeId) -> bool {
        self.claims.by_node.contains_key(&node)
    }

    pub fn is_stoppable(&self, node: NodeId) -> bool {
        self.claim_on(node).is_some_and(|claim| claim.nodes[&node] == ClaimPhase::Stoppable)
    }

    pub fn is_retiring(&self, node: NodeId) -> bool {
        self.claim_on(node).is_some_and(|claim| claim.retire)
    }

    pub fn claimed(&self) -> impl Iterator<Item = NodeId> {
        self.claims.by_node.keys().copied()
    }

    /// The claim that forbids this change of a replica list: one was granted because the other replicas serve, so
    /// none of those can go while a claimed server stays in the list.
    pub fn claim_against(&self, before: &[NodeId], after: &[NodeId]) -> Option<&Claim> {
        let claim = after.iter().find_map(|node| self.claim_on(*node))?;
        let serves = |id: NodeId| !self.is_claimed(id) && self.node(id).is_some_and(|node| node.up);
        before.iter().any(|id| !after.contains(id) && serves(*id)).then_some(claim)
    }

    pub(super) fn check_claims(
        &self,
        old: &TableAssignment,
        new: &TableAssignment,
        change: &Assign,
    ) -> Result<(), Rejection> {
        if self.claims.by_node.is_empty() {
            return Ok(());
        }
        let slots = change.slots.iter().filter_map(|(slot, after)| Some((&old.slots.get(slot)?[..], &after[..])));
        let segments = change.segments.iter().map(|(ordinal, _)| (old.replicas(*ordinal), new.replicas(*ordinal)));
        let claim = slots.chain(segments).find_map(|(before, after)| self.claim_against(before, after));
        claim.map_or(Ok(()), |claim| Err(Rejection::Claimed { claim: claim.id.clone() }))
    }
}

impl State {
    pub(crate) fn change_claims(&mut self, change: &ClaimChange) -> Result<(), Rejection> {
        let (claims, now_ms) = (&mut self.topology.claims, self.log_time_ms);
        let expired = |claim: &Claim| claim.expires_ms.is_some_and(|expires_ms| expires_ms <= now_ms);
        match change {
            ClaimChange::Grant(grant) => self.grant(grant)?,
            ClaimChange::Renew { id, ttl_ms } => {
                let claim = claims.by_id.get_mut(id).filter(|claim| !expired(claim));
                let claim = claim.ok_or_else(|| invalid(format!("claim `{id}`"), "it has ended; request a new one"))?;
                Arc::make_mut(claim).expires_ms = Some(now_ms.saturating_add(*ttl_ms));
            }
            ClaimChange::SetPhase { id, nodes, phase } => {
                if let Some(claim) = claims.by_id.get_mut(id).map(Arc::make_mut) {
                    for node in nodes {
                        claim.nodes.entry(*node).and_modify(|old| *old = *phase);
                    }
                }
            }
            ClaimChange::Release { id, nodes } => {
                for node in nodes {
                    if claims.by_node.get(node) == Some(id) {
                        claims.release(*node);
                    }
                }
            }
            ClaimChange::Expire => claims.release_where(expired),
        }
        Ok(())
    }

    pub(crate) fn release_claims_of(&mut self, job: &str) {
        self.topology.claims.release_where(|claim| claim.job.as_deref() == Some(job));
    }

    fn grant(&mut self, grant: &Grant) -> Result<(), Rejection> {
        check_text("claim id", &grant.id)?;
        check_text("reason", &grant.reason)?;
        check_count("the number of nodes in a claim", grant.nodes.len(), CLAIM_NODES_MAX)?;
        let has_job = grant.job.as_ref().and_then(|id| self.jobs.get(id)).is_some_and(|job| !job.status.is_finished());
        if grant.nodes.is_empty() || !(has_job || grant.ttl_ms.is_some()) {
            return Err(invalid("claim", "it needs a node, and either a time to live or an unfinished job"));
        }
        let (topology, index) = (&mut self.topology, self.applied_index);
        // The grants of one transaction come from one verdict.
        let unseen = |claim: &&Claim| claim.id == grant.id || (claim.index > grant.planned_at && claim.index != index);
        if let Some(newer) = topology.claims().find(unseen) {
            let what = "the claims ledger".to_owned();
            return Err(Rejection::Conflict { what, expected: grant.planned_at, found: newer.index });
        }
        let mut zone = topology.claimed().next().and_then(|id| topology.node(id)).map(|node| &node.zone);
        for id in &grant.nodes {
            let node = topology.node(*id).ok_or(Rejection::NoNode { node: *id })?;
            if let Some(other) = topology.claim_on(*id) {
                return Err(invalid("claim", format!("node {id} is already in claim `{}`", other.id)));
            }
            if *zone.get_or_insert(&node.zone) != &node.zone {
                return Err(invalid("claim", "claims cover one zone at a time"));
            }
        }
        topology.claims.insert(Claim {
            id: grant.id.clone(),
            reason: grant.reason.clone(),
            job: grant.job.clone(),
            allow_downtime: grant.allow_downtime,
            retire: grant.retire,
            nodes: grant.nodes.iter().map(|node| (*node, ClaimPhase::Draining)).collect(),
            index,
            created_ms: self.log_time_ms,
            expires_ms: grant.ttl_ms.map(|ttl_ms| self.log_time_ms.saturating_add(ttl_ms)),
        });
        Ok(())
    }
}
