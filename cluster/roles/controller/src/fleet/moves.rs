//! Moves data off servers by means of rebalance jobs.

use std::collections::BTreeSet;

use cluster_catalog::jobs::{JobSpec, Transaction};
use cluster_catalog::{Body, Command};
use cluster_deepstore::SHARED_STORE_RECORD;
use cluster_placement::rebalance::{Evacuation, Goal};
use cluster_types::{NodeId, OperationId};

use super::{Gate, some_names};
use crate::jobs::Context;
use crate::rebalance::{GROUP_KIND, GroupParams, Totals, preview_evacuation};

const TABLES_AT_ONCE: usize = 16;

pub(super) fn drain(servers: &BTreeSet<NodeId>) -> Evacuation {
    Evacuation { servers: servers.clone(), sole_replicas_only: true, ..Evacuation::default() }
}

/// What would move once `preparation` is applied, or the cause and the remedy if it cannot.
pub(super) fn preview(gate: &Gate<'_>, preparation: Transaction, evacuation: &Evacuation) -> Result<Totals, String> {
    let mut state = gate.context.state.clone();
    let command = Command::new(OperationId { session: u64::MAX, sequence: u64::MAX }, Body::Transaction(preparation));
    state.apply(state.applied_index() + 1, state.log_time_ms(), &command).map_err(|rejection| rejection.to_string())?;
    let target = evacuation.replacements.first().map(|(_, new)| *new);
    preview_evacuation(
        Context { state: &state, ..gate.context },
        &evacuation.servers,
        target,
        evacuation.sole_replicas_only,
    )
}

pub(super) fn start(
    gate: &Gate<'_>,
    id: &str,
    parent: Option<&str>,
    evacuation: Evacuation,
    changes: &mut Transaction,
) {
    let what = if evacuation.sole_replicas_only { "sole replicas" } else { "replicas" };
    let title = format!("Move the {what} off {}", some_names(gate.topology, evacuation.servers.iter().copied()));
    let params =
        GroupParams { goal: Goal::Evacuate(evacuation), parallelism: TABLES_AT_ONCE, ..GroupParams::default() };
    let spec = JobSpec { parent: parent.map(str::to_owned), ..JobSpec::new(id, GROUP_KIND, title, &params) };
    changes.ops.extend(GroupParams::start(spec, &[]).ops);
}

/// For operations that remove a controller.
pub(super) fn local_store_warning(gate: &Gate<'_>) -> Option<String> {
    let state = gate.context.state;
    (state.record(SHARED_STORE_RECORD.0, SHARED_STORE_RECORD.1).is_none() && state.tables().next().is_some()).then(|| {
        "without a shared --deep-store, a controller's copies of segments leave with it; the other controllers copy them again from the servers".to_owned()
    })
}
