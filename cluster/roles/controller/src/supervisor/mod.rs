//! The decisions of the Raft leader: which nodes are up, who leads which tables, and which replicas to add or release.
//! Pure, so that a simulator can run it.

mod leases;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use cluster_catalog::topology::{Node, TableAssignment, TopologyChange};
use cluster_catalog::{State, Table};
use cluster_placement::{Plan, Repair, plan_table};
use cluster_routing::observed::Observed;
use cluster_types::{NodeId, OperationId, TableIncarnation, TableVersion};

use crate::leads;
use crate::rebalance::moving_job;
use crate::settings::Settings;
use leases::Leases;

/// What a table's plan depends on besides the nodes: its version, its assignment's version and its staged pushes.
type TableInputs = (TableVersion, Option<u64>, Vec<(OperationId, u32)>);

/// Lives for one term of one leader. Times are monotonic milliseconds.
pub struct Supervisor {
    leader: NodeId,
    leases: Leases,
    /// Tables that need no planning until their inputs, `nodes`, `lost` or `claimed` change.
    settled: BTreeMap<TableIncarnation, TableInputs>,
    nodes: Vec<Node>,
    lost: BTreeSet<NodeId>,
    claimed: Vec<NodeId>,
    sick: BTreeMap<NodeId, bool>,
}

impl Supervisor {
    pub fn new(leader: NodeId, now_ms: u64) -> Supervisor {
        let leases = Leases::new(now_ms);
        Supervisor {
            leader,
            leases,
            settled: BTreeMap::new(),
            nodes: Vec::new(),
            lost: BTreeSet::new(),
            claimed: Vec::new(),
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

    fn repair(&mut self, state: &State, observed: &Observed, lost: BTreeSet<NodeId>) -> Vec<TopologyChange> {
        let claimed: Vec<NodeId> = state.topology().claimed().collect();
        if lost != self.lost || claimed != self.claimed || !state.topology().nodes().eq(&self.nodes) {
            self.settled.clear();
            self.nodes = state.topology().nodes().cloned().collect();
            self.lost = lost;
            self.claimed = claimed;
        }
        self.settled.retain(|table, _| state.table(*table).is_some());
        // A draining server is about to stop, so its copy justifies no release.
        let is_loaded = |node, table, ordinal, generation| {
            observed.servers.get(&node).is_some_and(|report| !report.draining && report.has(table, ordinal, generation))
        };
        let mut changes = Vec::new();
        for table in state.tables() {
            let assignment = state.topology().assignment(table.incarnation).map(TableAssignment::version);
            let inputs = (table.version, assignment, table.staged().map(|(id, push)| (*id, push.parts)).collect());
            if self.settled.get(&table.incarnation) == Some(&inputs) {
                continue;
            }
            if moving_job(state, table).is_some() {
                // The job decides which replicas are surplus. Repair only replaces those of lost servers.
                let repair = Repair { lost: &self.lost, is_loaded: &|_, _, _, _| false };
                let plan = plan_table(state, table, (!self.lost.is_empty()).then_some(repair));
                changes.extend(changes_of(table, plan));
                continue;
            }
            let plan = plan_table(state, table, Some(Repair { lost: &self.lost, is_loaded: &is_loaded }));
            if plan.commands.is_empty() && !plan.waiting {
                self.settled.insert(table.incarnation, inputs);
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
