//! `gamay import-pinot`.

mod args;
mod data;
mod definitions;
mod offsets;
mod present;
mod removed_rows;
mod report;
mod segments;
mod transfer;
mod verify;

pub(super) use args::ImportArgs;

use super::client::Client;
use anyhow::{Result, bail, ensure};
use cluster_ingest::Cancel;
use data::DataImport;
use definitions::Definitions;
use serde_json::{Value, json};

pub(super) fn run(args: ImportArgs) -> Result<()> {
    let (args, gamay) = (&args, &Client::controller(&args.to)?);
    // Both listen on port 9000 by default, and nothing may be written to Pinot.
    let response = gamay.get("/cluster/info")?;
    let info = if response.status == 404 { Value::Null } else { response.success()? };
    ensure!(info["clusterId"].is_string(), "{} is not a Gamay controller; set --to", gamay.base());
    if args.data || args.verify {
        let source = args.pinot(&args.controller, "")?.get(&["cluster", "info"]);
        let is_same = source.is_ok_and(|source| source["clusterId"] == info["clusterId"]);
        ensure!(!is_same, "--controller and --to are the same cluster; --controller must be Pinot's");
    }
    let mut listed = definitions::list(args)?;
    if let Some(unknown) = args.tables.iter().find(|name| listed.iter().all(|(_, entry)| entry.name != **name)) {
        bail!("Pinot has no table `{unknown}`; names are without _OFFLINE and _REALTIME");
    }
    listed.retain(|(_, entry)| args.tables.is_empty() || args.tables.contains(&entry.name));
    if args.verify {
        return verify::run(args, gamay, &listed);
    }

    let (cancel, mut entries) = (&Cancel::new(), Vec::new());
    if args.data {
        super::signals::cancel_on_signal(cancel.clone());
    }
    for (database, mut entry) in listed {
        let pinot = &args.pinot(&args.controller, &database)?;
        let mut outcome = Definitions { args, gamay }.copy(pinot, &mut entry);
        if args.data && entry.kind == "table" && entry.action != "skip" {
            outcome = DataImport { args, pinot, gamay, cancel }.copy_table(&mut entry);
        }
        ensure!(!cancel.is_cancelled(), "cancelled; run the same command to resume");
        if let Err(error) = outcome {
            entry.find("failed", format!("{error:#}"));
        }
        if !args.json {
            entry.print();
        }
        entries.push(entry);
    }
    if args.json {
        println!("{:#}", json!({"dryRun": args.dry_run, "entries": entries}));
    } else {
        let done = match (args.dry_run, args.data) {
            (true, _) => "This was a dry run, and nothing was changed",
            (false, true) => "Repeat this command to catch up, and compare with --verify",
            (false, false) => "No rows were copied",
        };
        eprintln!("\n{done}.");
        if info["dialect"] != "pinot" {
            eprintln!("For Pinot's handling of nulls and LIKE, start Gamay with --dialect pinot.");
        }
    }
    let failed = entries.iter().filter(|entry| entry.action == "skip" || entry.status == "failed").count();
    let what = if args.data { "tables and schemas" } else { "definitions" };
    ensure!(failed == 0, "{failed} of {} {what} cannot be imported", entries.len());
    Ok(())
}
