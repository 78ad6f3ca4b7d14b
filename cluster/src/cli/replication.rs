//! `gamay table set-replication`.

use super::client::{self, Client, encode};
use super::cluster::{items, text};
use anyhow::{Result, ensure};
use serde_json::json;

/// Set how many servers hold each segment; missing replicas are then created in the background
#[derive(Debug, clap::Args)]
pub(super) struct ReplicationArgs {
    /// The table
    table: String,
    /// Number of replicas
    #[arg(value_parser = clap::value_parser!(u32).range(1..=100))]
    replicas: u32,
    /// Validate the new config and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Address of a controller; GAMAY_CONTROLLER sets the default
    #[arg(long, default_value_t = client::controller_address())]
    controller: String,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

pub(super) fn run(args: ReplicationArgs) -> Result<()> {
    let (controller, path) = (Client::controller(&args.controller)?, format!("/tables/{}", encode(&args.table)));
    let mut halves = controller.get(&path)?.success()?;
    ensure!(halves.is_object(), "there is no table `{}`; `gamay tables` lists them", args.table);
    let mut jobs = Vec::new();
    for config in halves.as_object_mut().into_iter().flat_map(|halves| halves.values_mut()) {
        config["segmentsConfig"]["replication"] = args.replicas.to_string().into();
        if let Some(count) = config["segmentsConfig"].get_mut("replicasPerPartition") {
            *count = args.replicas.to_string().into();
        }
        let response =
            if args.dry_run { controller.post("/tables/validate", config) } else { controller.put(&path, config) };
        let response = response?.success()?;
        items(&response["warnings"]).for_each(|warning| eprintln!("warning: {}", text(warning)));
        jobs.extend(response["waitsForJob"].as_str().map(str::to_owned));
    }
    if args.json {
        println!(
            "{}",
            json!({"table": args.table, "replication": args.replicas, "dryRun": args.dry_run, "waitsForJobs": jobs})
        );
    } else {
        let verb = if args.dry_run { "would set" } else { "set" };
        println!("{verb} the replication of `{}` to {}", args.table, args.replicas);
    }
    Ok(())
}
