//! `gamay simulate`: the shipped catalog, planners and job engine over simulated hosts.

mod catalog;
mod fleet;
mod migration;
mod rebalance;
mod source;
mod verdict;

use super::client::{self, Client};
use anyhow::Result;
use serde_json::json;
use std::path::PathBuf;

/// Rehearse an operation on simulated hosts, in a synthetic cluster or in the export of a real one
#[derive(Debug, clap::Args)]
pub(super) struct SimulateArgs {
    #[command(subcommand)]
    command: Command,
    /// Print JSON
    #[arg(long, global = true)]
    json: bool,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Save the nodes and the placement of a running cluster, for --from
    Export {
        file: PathBuf,
        /// Address of a controller; GAMAY_CONTROLLER sets the default
        #[arg(long, default_value_t = client::controller_address())]
        controller: String,
    },
    Rebalance(rebalance::Args),
    Migration(migration::Args),
    Verdict(verdict::Args),
    Catalog(catalog::Args),
}

pub(super) fn run(args: SimulateArgs) -> Result<()> {
    let report = match args.command {
        Command::Export { file, controller } => {
            Client::controller(&controller)?.get_file("/cluster/export", &file)?;
            json!({"file": file.to_string_lossy(), "bytes": std::fs::metadata(&file)?.len()})
        }
        Command::Rebalance(args) => rebalance::run(&args)?,
        Command::Migration(args) => migration::run(&args)?,
        Command::Verdict(args) => verdict::run(&args)?,
        Command::Catalog(args) => catalog::run(&args)?,
    };
    if args.json {
        println!("{report:#}");
    } else {
        report
            .as_object()
            .into_iter()
            .flatten()
            .for_each(|(name, value)| println!("{name:<24}{}", super::cluster::text(value)));
    }
    Ok(())
}

fn seconds_since(start: std::time::Instant) -> f64 {
    start.elapsed().as_millis() as f64 / 1000.0
}
