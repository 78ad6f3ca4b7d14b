//! `gamay simulate catalog`.

use super::seconds_since;
use super::source::Source;
use anyhow::{Result, ensure};
use cluster_base::gauges::process_bytes;
use cluster_catalog::log::FileDisk;
use cluster_consensus::Mode;
use cluster_consensus::protocol::{Config, Core};
use cluster_types::{ClusterId, NodeId};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Instant;

const NODE: NodeId = NodeId(1);

/// Measure the memory and the restart time of a controller's catalog, written to a temporary directory
#[derive(Debug, clap::Args)]
#[group(id = "catalog")]
pub(super) struct Args {
    #[command(flatten)]
    source: Source,
    /// The second half of the measurement, which needs a fresh process.
    #[arg(long, hide = true)]
    restart_from: Option<PathBuf>,
}

pub(super) fn run(args: &Args) -> Result<Value> {
    if let Some(folder) = &args.restart_from {
        return restart(folder);
    }
    let (folder, state) = (tempfile::tempdir()?, Arc::new(args.source.build()?.state));
    let (running_bytes, started) = (process_bytes("VmRSS"), Instant::now());
    cluster_consensus::create_with_state(&FileDisk::open(folder.path())?, NODE, state.clone())?;
    let snapshot_seconds = seconds_since(started);
    drop(state);
    let mut command = Command::new(std::env::current_exe()?);
    let child = command
        .args(["simulate", "catalog", "--json", "--restart-from"])
        .arg(folder.path())
        .stderr(Stdio::inherit())
        .output()?;
    ensure!(child.status.success(), "the restart ended with {}", child.status);
    let mut report: Value = serde_json::from_slice(&child.stdout)?;
    let sizes = std::fs::read_dir(folder.path())?.map(|entry| Ok(entry?.metadata()?.len()));
    report["memoryBytesAfterPushes"] = json!(running_bytes);
    report["snapshotSeconds"] = json!(snapshot_seconds);
    report["diskBytes"] = json!(sizes.sum::<Result<u64>>()?);
    Ok(report)
}

fn restart(folder: &Path) -> Result<Value> {
    let (started, config) = (Instant::now(), Config::new(NODE, Mode::Bootstrap { cluster: ClusterId([1; 16]) }, 0));
    let (core, _) = Core::open(Arc::new(FileDisk::open(folder)?), config)?;
    Ok(json!({
        "simulated": true,
        "restartSeconds": seconds_since(started),
        "segments": core.state().tables().map(|table| table.segment_count()).sum::<usize>(),
        "peakMemoryBytes": process_bytes("VmHWM"),
    }))
}
