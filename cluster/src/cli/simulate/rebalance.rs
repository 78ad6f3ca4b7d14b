//! `gamay simulate rebalance`.

use super::fleet::Fleet;
use super::seconds_since;
use super::source::Source;
use anyhow::{Context, Error, Result, ensure};
use cluster_catalog::jobs::{JobSpec, JobStatus};
use cluster_catalog::topology::{Node, TopologyChange};
use cluster_controller::jobs::Engine;
use cluster_controller::rebalance::{GROUP_KIND, GroupParams, Options, Previewer, runners};
use cluster_placement::rebalance::Goal;
use cluster_types::{NodeRole, Roles};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Instant;

const JOB: &str = "simulated";
/// The job engine's interval.
const STEP_MS: u64 = 250;
const PARALLEL_TABLES: usize = 16;

/// Add or remove servers, then plan and run the rebalance of all tables
#[derive(Debug, clap::Args)]
#[group(id = "rebalance")]
pub(super) struct Args {
    #[command(flatten)]
    source: Source,
    /// Servers to add, spread over the zones and tags
    #[arg(long, default_value_t = 0)]
    add_servers: usize,
    /// Servers to empty, spread over the zones and tags
    #[arg(long, default_value_t = 0)]
    remove_servers: usize,
    /// What each server downloads per second
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u64).range(1..=100_000))]
    download_mib: u64,
    /// Stop after planning
    #[arg(long)]
    plan_only: bool,
}

pub(super) fn run(args: &Args) -> Result<Value> {
    let mut fleet = args.source.build()?;
    change_servers(&mut fleet, args)?;
    fleet.start_servers();
    let (options, started) = (Options::default(), Instant::now());
    let tables: Vec<_> = fleet.state.tables().map(|table| &**table).collect();
    let mut previewer = Previewer::new(fleet.context(), Goal::Balance, &options).across(&tables, None);
    let (mut copies, mut bytes, mut lower_bound) = (0, 0, 0);
    for table in tables {
        let preview = previewer.preview(table).map_err(Error::msg)?;
        preview.check().map_err(Error::msg)?;
        copies += preview.counts().additions;
        bytes += preview.counts().bytes;
        lower_bound += preview.lower_bound();
    }
    let mut report = json!({
        "simulated": true,
        "planSeconds": seconds_since(started),
        "servers": fleet.state.topology().nodes_with(NodeRole::Server).filter(|node| node.enabled).count(),
        "segments": fleet.state.tables().map(|table| table.segment_count()).sum::<usize>(),
        "plannedCopies": copies,
        "lowerBound": lower_bound,
        "plannedBytes": bytes,
    });
    if !args.plan_only {
        let (started, started_ms) = (Instant::now(), fleet.now_ms);
        execute(&mut fleet, args.download_mib << 20)?;
        report["copies"] = json!(fleet.copies);
        report["earlyReleases"] = json!(fleet.unsafe_releases);
        report["simulatedSeconds"] = json!((fleet.now_ms - started_ms) / 1000);
        report["wallSeconds"] = json!(seconds_since(started));
    }
    Ok(report)
}

fn change_servers(fleet: &mut Fleet, args: &Args) -> Result<()> {
    let (state, mut seen) = (fleet.state.clone(), BTreeMap::new());
    let mut servers: Vec<&Node> = state.topology().nodes_with(NodeRole::Server).filter(|node| node.enabled).collect();
    ensure!(args.remove_servers <= servers.len(), "the cluster has only {} enabled servers", servers.len());
    // Takes one server of each kind in turn.
    servers
        .sort_by_cached_key(|&node| *seen.entry((&node.tags, &node.zone)).and_modify(|count| *count += 1).or_insert(0));
    for model in servers.iter().cycle().take(args.add_servers) {
        fleet.add_node(Roles::SERVER, &model.zone, model.tags.clone())?;
    }
    let mut removed = servers.iter().rev().take(args.remove_servers);
    removed.try_for_each(|node| fleet.change(TopologyChange::SetEnabled { node: node.id, enabled: false }))
}

fn execute(fleet: &mut Fleet, bytes_per_second: u64) -> Result<()> {
    let params = GroupParams { parallelism: PARALLEL_TABLES, ..GroupParams::default() };
    let tables: Vec<_> = fleet.state.tables().map(|table| table.incarnation).collect();
    fleet.commit(GroupParams::start(JobSpec::new(JOB, GROUP_KIND, "rebalance all tables", &params), &tables))?;
    // Relocation would compete with the job for its tables.
    let key = "controller.segment.relocator.frequencyPeriod".to_owned();
    fleet.apply(cluster_catalog::Body::SetConfig(cluster_catalog::command::SetConfig {
        key,
        value: Some("-1".to_owned()),
    }))?;
    let mut engine = Engine::new(runners());
    loop {
        engine.step(fleet.context()).into_iter().try_for_each(|changes| fleet.commit(changes))?;
        let job = fleet.state.jobs().get(JOB).context("the job has disappeared")?;
        if job.status.is_finished() {
            ensure!(job.status == JobStatus::Done, "{}", job.message);
            return Ok(());
        }
        // Skips the steps during which no server runs out of work.
        fleet.advance(
            fleet.shortest_queue_bytes().saturating_mul(1000).div_ceil(bytes_per_second).max(STEP_MS),
            bytes_per_second,
        );
    }
}
