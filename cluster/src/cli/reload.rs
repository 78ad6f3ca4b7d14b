//! `gamay reload`.

use super::client::{self, Client, encode};
use super::cluster::{items, print_table, text};
use super::jobs::follow::Controllers;
use anyhow::{Result, bail};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

/// Apply a table's schema and config to its existing segments
///
/// Builds and drops indexes and star-trees, fills derived columns and converts types, while queries go on.
/// `gamay jobs` pauses, cancels, resumes and retries the job.
#[derive(Debug, clap::Args)]
pub(super) struct ReloadArgs {
    /// The table; without _OFFLINE or _REALTIME, both halves of a hybrid table
    table: String,
    /// Reload only this segment
    #[arg(long)]
    segment: Option<String>,
    /// Rewrite up-to-date segments too
    #[arg(long, conflicts_with = "dry_run")]
    force: bool,
    /// Show what would change, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Start the job and return, instead of showing its progress
    #[arg(long)]
    no_wait: bool,
    /// Address of a controller; GAMAY_CONTROLLER sets the default
    #[arg(long, default_value_t = client::controller_address())]
    controller: String,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

pub(super) fn run(args: ReloadArgs) -> Result<()> {
    let client = Client::controller(&args.controller)?;
    let segment = args.segment.as_ref().map(|name| format!("/{}", encode(name))).unwrap_or_default();
    let path = format!("/segments/{}{segment}", encode(&args.table));
    if args.dry_run {
        if args.segment.is_some() {
            client.get(&format!("{path}/metadata"))?.success()?;
        }
        return show_changes(&args, &client);
    }
    let answer = client.post(&format!("{path}/reload?forceDownload={}", args.force), &Value::Null)?.success()?;
    let mut jobs: Map<String, Value> = match args.segment {
        Some(_) => Map::from_iter([(args.table.clone(), answer)]),
        None => serde_json::from_str(&text(&answer["status"]))?,
    };
    for (table, job) in &mut jobs {
        if let Some(warning) = job["warning"].as_str() {
            bail!("{warning}");
        }
        let id = text(&job["reloadJobId"]);
        *job = match args.no_wait {
            true => json!({"jobId": id, "message": format!("started; follow it with `gamay jobs wait {id}`")}),
            false => Controllers::new(&args.controller)?.wait(&id)?,
        };
        if !args.json {
            println!("{table}: {}", text(&job["message"]));
        }
    }
    if args.json {
        println!("{:#}", Value::Object(jobs));
    }
    Ok(())
}

fn show_changes(args: &ReloadArgs, client: &Client) -> Result<()> {
    let servers = client.get(&format!("/segments/{}/isStale", encode(&args.table)))?.success()?;
    let stale = servers.as_object().into_iter().flatten().flat_map(|(_, server)| items(&server["staleSegmentList"]));
    let mut changes: BTreeMap<_, _> = stale.map(|of| (text(&of["segmentName"]), text(&of["reason"]))).collect();
    changes.retain(|name, _| args.segment.as_ref().is_none_or(|only| only == name));
    if args.json {
        println!("{:#}", json!(changes));
    } else if changes.is_empty() {
        println!("{}: no segment needs a reload", args.table);
    } else {
        let mut counts = BTreeMap::<&str, u64>::new();
        changes.values().flat_map(|all| all.split("; ")).for_each(|change| *counts.entry(change).or_default() += 1);
        print_table(&["change", "segments"], counts.iter().map(|row| json!(row)))?;
    }
    Ok(())
}
