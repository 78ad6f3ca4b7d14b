//! `gamay rebalance`.

use super::client::{self, Client, encode};
use super::cluster::{items, print_table, text};
use super::jobs::follow::Controllers;
use anyhow::{Result, bail};
use indicatif::HumanBytes;
use serde_json::{Value, json};

/// Move segments after a change of servers, replication, tags, tiers or strategy
///
/// New replicas serve before old ones are released. `gamay jobs` pauses, cancels, resumes and retries the job.
#[derive(Debug, clap::Args)]
pub(super) struct RebalanceArgs {
    /// The table; for a hybrid table, add _OFFLINE or _REALTIME
    #[arg(required_unless_present = "tenant", conflicts_with = "tenant")]
    table: Option<String>,
    /// Rebalance all tables of this tenant
    #[arg(long)]
    tenant: Option<String>,
    /// Show the plan and the pre-checks, and change nothing
    #[arg(long, conflicts_with = "wait")]
    dry_run: bool,
    /// Show progress until the job ends; fail unless it succeeds
    #[arg(long)]
    wait: bool,
    /// Start even if a pre-check reports an error
    #[arg(long)]
    force: bool,
    /// Start only if the plan is still the one that a dry run showed
    #[arg(long, conflicts_with = "tenant")]
    plan_id: Option<String>,
    /// A rebalance option under Pinot's name, such as batchSizePerServer=10; may be repeated
    #[arg(long = "option", short, value_name = "NAME=VALUE", value_parser = name_and_value)]
    options: Vec<(String, String)>,
    /// Address of a controller; GAMAY_CONTROLLER sets the default
    #[arg(long, default_value_t = client::controller_address())]
    controller: String,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

fn name_and_value(option: &str) -> Result<(String, String), &'static str> {
    option.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned())).ok_or("expected NAME=VALUE")
}

pub(super) fn run(args: RebalanceArgs) -> Result<()> {
    let (client, table) = (Client::controller(&args.controller)?, args.table.unwrap_or_default());
    let flags = [("dryRun", args.dry_run), ("force", args.force)].into_iter().filter(|(_, set)| *set);
    let options = (args.options.iter().map(|(name, value)| (name.as_str(), value.as_str())))
        .chain(flags.map(|(name, _)| (name, "true")))
        .chain(args.plan_id.as_deref().map(|id| ("planId", id)));
    for (name, _) in options.clone().filter(|(name, _)| cluster_controller::rebalance::Options::IGNORED.contains(name))
    {
        eprintln!("warning: {name} has no effect");
    }
    let response = if let Some(tenant) = &args.tenant {
        client.post(&format!("/tenants/{}/rebalance", encode(tenant)), &options.collect())
    } else {
        let query: Vec<_> = options.map(|(name, value)| format!("{}={}", encode(name), encode(value))).collect();
        client.post(&format!("/tables/{}/rebalance?{}", encode(&table), query.join("&")), &json!({}))
    };
    let mut answer = response?.success()?;
    let results =
        answer["rebalanceTableResults"].as_object().map_or(vec![(&table, &answer)], |all| all.iter().collect());
    if !args.json {
        results.iter().try_for_each(|(table, result)| print_result(table, result))?;
    }
    let refusal = results.iter().find(|(_, result)| result["status"] == "FAILED").map(|(_, r)| text(&r["description"]));
    match answer["jobId"].as_str() {
        Some(id) if args.wait => {
            let job = Controllers::new(&args.controller)?.wait(id)?;
            eprintln!("{id} is done: {}", text(&job["message"]));
            (answer["status"], answer["description"]) = (job["status"].clone(), job["message"].clone());
        }
        Some(id) if !args.json => println!("started {id}; follow it with `gamay jobs wait {id}`"),
        _ => {}
    }
    if args.json {
        println!("{answer:#}");
    }
    refusal.map_or(Ok(()), |refusal| bail!("{refusal}"))
}

fn entries(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

fn print_result(table: &str, result: &Value) -> Result<()> {
    if result["status"] == "NO_OP" {
        println!("{table}: {}", text(&result["description"]));
        return Ok(());
    }
    println!("{table}, plan {}", text(&result["planId"]));
    result.get("rebalanceSummaryResult").map_or(Ok(()), print_summary)?;
    println!();
    for (_, check) in entries(&result["preChecksResult"]) {
        println!("{:<6} {}", text(&check["preCheckStatus"]), text(&check["message"]));
    }
    println!();
    Ok(())
}

fn print_summary(summary: &Value) -> Result<()> {
    let size = |bytes: &Value| HumanBytes(bytes.as_u64().unwrap_or(0)).to_string();
    let segments = &summary["segmentInfo"];
    let (added, removed) = (&segments["totalSegmentsToBeMoved"], &segments["totalSegmentsToBeDeleted"]);
    println!(
        "{added} replicas to add ({}), {removed} to remove",
        size(&segments["totalEstimatedDataToBeMovedInBytes"])
    );
    let servers = entries(&summary["serverInfo"]["serverSegmentChangeInfo"]).map(|(name, change)| {
        let (before, after) = (&change["totalSegmentsBeforeRebalance"], &change["totalSegmentsAfterRebalance"]);
        json!([
            name,
            change["zone"],
            before,
            after,
            change["segmentsAdded"],
            change["segmentsDeleted"],
            size(&change["bytesAdded"])
        ])
    });
    print_table(&["server", "zone", "before", "after", "added", "removed", "download"], servers)?;
    let tags = items(&summary["tagsInfo"]).map(|tag| {
        json!([tag["tagName"], tag["numServerParticipants"], tag["numSegmentsUnchanged"], tag["numSegmentsToDownload"]])
    });
    print_table(&["tag", "servers", "unchanged", "added"], tags)?;
    let consuming =
        entries(&segments["consumingSegmentToBeMovedSummary"]["serverConsumingSegmentSummary"]).map(|(name, to)| {
            json!([name, to["numConsumingSegmentsToBeAdded"], to["totalOffsetsToCatchUpAcrossAllConsumingSegments"]])
        });
    print_table(&["server", "new partitions", "offsets to catch up"], consuming)
}
