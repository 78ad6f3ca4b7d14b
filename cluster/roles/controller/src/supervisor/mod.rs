//! The decisions of the Raft leader: which nodes are up, who leads which tables, and which replicas to add or release.
//! Pure, so that a simulator can run it.

mod leases;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster_catalog::topology::{TableAssignment, Topology, TopologyChange};
use cluster_catalog::{State, Table};
use cluster_placement::{Plan, Policy, Repair, plan_table};
use cluster_routing::observed::Observed;
use cluster_types::{NodeId, OperationId, TableIncarnation, TableVersion};

use crate::leads;
use crate::rebalance::moving_job;
use crate::settings::Settings;
use leases::Leases;

/// What a table's plan depends on besides the nodes: its version, its assignment's version and its staged pushes.
type TableInputs = (TableVersion, Option<u64>, Vec<(OperationId, u32)>);

/// A step ends after so many changes or planned segments, so that leases are not kept waiting in a large fleet.
const CHANGES_MAX: usize = 128;
const PLANNED_SEGMENTS_MAX: usize = 200_000;

/// A table that needs no planning until its inputs or its servers change.
struct Settled {
    inputs: TableInputs,
    policy: Policy,
    /// Those that it has, and those that it may be given.
    servers: BTreeSet<NodeId>,
}

/// Lives for one term of one leader. Times are monotonic milliseconds.
pub struct Supervisor {
    leader: NodeId,
    leases: Leases,
    settled: BTreeMap<TableIncarnation, Settled>,
    /// At which the tables were settled.
    feature_level: u32,
    /// As of the last step.
    topology: Topology,
    lost: BTreeSet<NodeId>,
    /// The table with which the next step starts, if the last one did not get to all.
    resume_at: Option<TableIncarnation>,
    sick: BTreeMap<NodeId, bool>,
}

impl Supervisor {
    pub fn new(leader: NodeId, now_ms: u64) -> Supervisor {
        let leases = Leases::new(now_ms);
        Supervisor {
            leader,
            leases,
            settled: BTreeMap::new(),
            feature_level: 0,
            topology: Topology::default(),
            lost: BTreeSet::new(),
            resume_at: None,
            sick: BTreeMap::new(),
        }
    }

    /// The leases of these nodes run out although they answer. The value says whether to replace a node's replicas.
    pub(crate) fn set_sick(&mut self, sick: BTreeMap<NodeId, bool>) {
        self.sick = sick;
    }

    /// Records that a node has answered.
    pub fn renew(&mut self, node: NodeId, now_ms: u64) {
        if !self.sick.contains_key(&node) {
            self.leases.renew(node, now_ms);
        }
    }

    /// The changes to propose, in order. Call it at least once a second; what was not applied is planned again.
    pub fn step(&mut self, state: &State, observed: &Observed, now_ms: u64) -> Vec<TopologyChange> {
        let settings = Settings::of(state.configs());
        for node in observed.servers.keys().copied().chain([self.leader]) {
            self.renew(node, now_ms);
        }
        let transitions = self.leases.step(state.topology(), settings.lease_ms, now_ms);
        if !transitions.is_empty() {
            // Everything else depends on which nodes are up.
            return vec![TopologyChange::SetUp(transitions)];
        }
        let expired = self.leases.down_for(settings.lead_move_delay_ms, 0);
        let moves = leads::plan(state.topology(), settings.lead_partitions_enabled, self.leader, &expired);
        let moves = (!moves.is_empty()).then_some(TopologyChange::SetLeads(moves));
        let mut lost = self.leases.down_for(settings.repair_delay_ms, settings.mass_failure_delay_ms);
        // A server under maintenance is expected back with its data.
        lost.retain(|node| !state.topology().is_claimed(*node) && self.sick.get(node) != Some(&false));
        moves.into_iter().chain(self.repair(state, observed, lost)).collect()
    }

    /// Forgets that tables are settled if one of their servers has changed.
    fn note_node_changes(&mut self, state: &State, lost: BTreeSet<NodeId>) {
        let (before, topology) = (std::mem::replace(&mut self.topology, state.topology().clone()), state.topology());
        let mut changed = topology.changed_nodes(&before);
        changed.extend(lost.symmetric_difference(&self.lost));
        self.lost = lost;
        // A single node stands in for every tenant.
        if before.nodes().len().min(topology.nodes().len()) <= 1 && !changed.is_empty() {
            self.settled.clear();
        }
        let mut tags = BTreeSet::new();
        for id in &changed {
            let [old, new] = [&before, topology].map(|of| of.node(*id).map(|node| (node.roles, &node.tags)));
            tags.extend(old.into_iter().chain(new).filter(|_| old != new).flat_map(|(_, tags)| tags));
        }
        if !changed.is_empty() {
            self.settled.retain(|_, settled| {
                settled.servers.is_disjoint(&changed) && !tags.iter().any(|tag| settled.policy.depends_on_tag(tag))
            });
        }
    }

    fn repair(&mut self, state: &State, observed: &Observed, lost: BTreeSet<NodeId>) -> Vec<TopologyChange> {
        self.note_node_changes(state, lost);
        // The level limits the replicas of dimension tables.
        if std::mem::replace(&mut self.feature_level, state.feature_level()) != state.feature_level() {
            self.settled.clear();
        }
        self.settled.retain(|table, _| state.table(*table).is_some());
        // A draining server is about to stop, so its copy justifies no release.
        let is_loaded = |node, table, ordinal, generation| {
            observed.servers.get(&node).is_some_and(|report| !report.draining && report.has(table, ordinal, generation))
        };
        let (mut changes, mut planned, first) = (Vec::new(), 0, self.resume_at.take());
        let is_earlier = |table: &&Arc<Table>| Some(table.incarnation) < first;
        for table in state.tables().skip_while(is_earlier).chain(state.tables().take_while(is_earlier)) {
            let assignment = state.topology().assignment(table.incarnation).map(TableAssignment::version);
            let inputs = (table.version, assignment, table.staged().map(|(id, push)| (*id, push.parts)).collect());
            if self.settled.get(&table.incarnation).is_some_and(|settled| settled.inputs == inputs) {
                continue;
            }
            if changes.len() >= CHANGES_MAX || planned >= PLANNED_SEGMENTS_MAX {
                self.resume_at = Some(table.incarnation);
                break;
            }
            planned += table.segment_count();
            if moving_job(state, table).is_some() {
                // The job decides which replicas are surplus. Repair only replaces those of lost servers.
                let repair = Repair { lost: &self.lost, is_loaded: &|_, _, _, _| false };
                let plan = plan_table(state, table, (!self.lost.is_empty()).then_some(repair));
                changes.extend(changes_of(table, plan));
                continue;
            }
            let plan = plan_table(state, table, Some(Repair { lost: &self.lost, is_loaded: &is_loaded }));
            if plan.commands.is_empty() && !plan.waiting {
                let (policy, mut servers) = (Policy::of_table(table), state.holders(table.incarnation));
                servers.extend(policy.eligible_servers(state.topology()));
                self.settled.insert(table.incarnation, Settled { inputs, policy, servers });
            }
            changes.extend(changes_of(table, plan));
        }
        changes
    }
}

fn changes_of(table: &Table, plan: Plan) -> impl Iterator<Item = TopologyChange> + use<> {
    if let Some(violation) = &plan.violation {
        tracing::error!(table = %table.name, %violation, "cannot place or repair a table");
    }
    plan.commands.into_iter().map(TopologyChange::Assign)
}
