//! Times the maintenance gate.

use super::source::Source;
use anyhow::Result;
use cluster_catalog::State;
use cluster_controller::fleet::{Gate, ReplicaSets, Waivers};
use cluster_types::{NodeId, NodeRole};
use serde_json::{Value, json};
use std::time::Instant;

const RUNS: usize = 11;

/// Ask the maintenance gate about many hosts at once
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    #[command(flatten)]
    source: Source,
    /// How many hosts to ask about, taken zone by zone
    #[arg(long, default_value_t = 1000)]
    hosts: usize,
}

pub(super) fn run(args: &Args) -> Result<Value> {
    let mut fleet = args.source.build()?;
    fleet.start_servers();
    let mut hosts: Vec<_> = fleet.state.topology().nodes().collect();
    hosts.sort_by_key(|node| &node.zone);
    hosts.truncate(args.hosts);
    let (mut sets, voters) = (ReplicaSets::default(), voters(&fleet.state));
    let mut ask = || {
        let started = Instant::now();
        let verdict = Gate::new(fleet.context(), &mut sets, &voters)
            .verdict(hosts.iter().map(|node| node.id), Waivers::default());
        (started.elapsed().as_micros() as f64 / 1000.0, verdict)
    };
    // The first verdict of a controller groups all segments by their servers.
    let (first_ms, verdict) = ask();
    let mut times: Vec<f64> = (0..RUNS).map(|_| ask().0).collect();
    times.sort_by(f64::total_cmp);
    Ok(json!({
        "simulated": true,
        "hosts": hosts.len(),
        "approved": verdict.approved.len(),
        "denied": verdict.denied.len(),
        "firstVerdictMs": first_ms,
        "verdictMs": times[RUNS / 2],
    }))
}

/// One, three or five of the controllers.
pub(super) fn voters(state: &State) -> Vec<NodeId> {
    let controllers = || state.topology().nodes_with(NodeRole::Controller).map(|node| node.id);
    controllers().take((controllers().count().clamp(1, 5) - 1) | 1).collect()
}
