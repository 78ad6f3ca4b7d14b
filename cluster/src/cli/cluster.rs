//! `gamay cluster` and `gamay catalog`.

use super::answer::table::{self, Rows};
use super::client::{self, Client, encode};
use anyhow::Result;
use serde_json::{Value, json};

/// Inspect and change the nodes of a cluster
#[derive(Debug, clap::Args)]
pub(super) struct ClusterArgs {
    #[command(subcommand)]
    command: ClusterCommand,
}

#[derive(Debug, clap::Subcommand)]
enum ClusterCommand {
    /// Show the nodes by zone, the leader, missing replicas and the cost of losing each zone
    Status(CommonArgs),
    /// Remove a node for good; other servers take over its replicas at once
    Remove(RemoveArgs),
    /// Show the feature level and the version of each node
    Versions(CommonArgs),
    /// End an upgrade: turn on the new features; older versions cannot run afterwards
    Finalize(ChangeArgs),
    Token(super::join_token::JoinTokenArgs),
    #[command(flatten)]
    Certificates(super::certificates::Command),
}

/// Inspect and recover the replicated catalog
#[derive(Debug, clap::Args)]
pub(super) struct CatalogArgs {
    #[command(subcommand)]
    command: CatalogCommand,
}

#[derive(Debug, clap::Subcommand)]
enum CatalogCommand {
    /// Show a controller's copy of the catalog, without credentials
    Show(CommonArgs),
    Recover(super::recover::RecoverArgs),
    /// Let deletion and jobs run again after a recovery
    Resume(ChangeArgs),
}

#[derive(Debug, clap::Args)]
pub(super) struct CommonArgs {
    /// Address of a controller; GAMAY_CONTROLLER sets the default
    #[arg(long, default_value_t = client::controller_address())]
    pub controller: String,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

#[derive(Debug, clap::Args)]
struct RemoveArgs {
    /// Instance name or node id
    instance: String,
    /// Run the checks and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Remove it even if it is running, may run behind a partition, or has the last online replica of a segment
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Debug, clap::Args)]
struct ChangeArgs {
    /// Run the checks and change nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    common: CommonArgs,
}

pub(super) fn run(args: ClusterArgs) -> Result<()> {
    match args.command {
        ClusterCommand::Status(args) => args.show("/cluster/status", print_status),
        ClusterCommand::Remove(args) => remove(args),
        ClusterCommand::Finalize(args) => change("/cluster/finalize", args),
        ClusterCommand::Versions(args) => args.show("/cluster/versions", print_versions),
        ClusterCommand::Certificates(command) => super::certificates::run(command),
        ClusterCommand::Token(args) => super::join_token::run(args),
    }
}

pub(super) fn run_catalog(args: CatalogArgs) -> Result<()> {
    match args.command {
        CatalogCommand::Show(args) => args.show("/cluster/catalog", print_catalog),
        CatalogCommand::Recover(args) => super::recover::run(args),
        CatalogCommand::Resume(args) => change("/cluster/catalog/resume", args),
    }
}

impl CommonArgs {
    pub fn show(&self, path: &str, print: fn(&Value) -> Result<()>) -> Result<()> {
        let answer = Client::controller(&self.controller)?.get(path)?.success()?;
        if !self.json {
            return print(&answer);
        }
        println!("{answer:#}");
        Ok(())
    }
}

fn remove(args: RemoveArgs) -> Result<()> {
    let path = format!("/instances/{}?dryRun={}&force={}", encode(&args.instance), args.dry_run, args.force);
    let answer = Client::controller(&args.common.controller)?.delete(&path)?.success()?;
    items(&answer["warnings"]).for_each(|warning| eprintln!("warning: {}", text(warning)));
    println!("{}", if args.common.json { format!("{answer:#}") } else { text(&answer["status"]) });
    Ok(())
}

fn change(path: &str, args: ChangeArgs) -> Result<()> {
    let path = format!("{path}?dryRun={}", args.dry_run);
    let answer = Client::controller(&args.common.controller)?.post(&path, &Value::Null)?.success()?;
    println!("{}", if args.common.json { format!("{answer:#}") } else { text(&answer["status"]) });
    Ok(())
}

fn print_versions(versions: &Value) -> Result<()> {
    let advice = if versions["canFinalize"] == true { "; `gamay cluster finalize` raises it" } else { "" };
    println!("feature level {}{advice}", versions["featureLevel"]);
    let columns = [("instance", "/instance"), ("version", "/version"), ("supports level", "/supportedLevel")];
    print_fields(&versions["nodes"], &columns)
}

fn print_status(status: &Value) -> Result<()> {
    println!(
        "cluster  {}, {}",
        text(&status["clusterId"]),
        if status["healthy"] == true { "healthy" } else { "degraded" }
    );
    match status["leader"].as_str() {
        Some(leader) => println!("leader   {leader}, term {}", status["term"]),
        None => println!("leader   none: changes are refused, and the node states below may be out of date"),
    }
    let [missing, misplaced] = ["missingReplicas", "misplacedReplicas"].map(|key| status[key].as_u64().unwrap_or(0));
    if missing + misplaced > 0 {
        let remedy = if misplaced > 0 { "; `gamay rebalance` moves the misplaced ones" } else { "" };
        println!("replicas {missing} missing, {misplaced} misplaced{remedy}");
    }
    if let Some(error) = status["catalogError"].as_str() {
        println!("error    {error}");
    }
    if status["frozen"] == true {
        println!("frozen   deletion and jobs wait after a recovery; check the data, then run `gamay catalog resume`");
    }
    let nodes = items(&status["nodes"]).map(|node| {
        let state = format!("{}{}", text(&node["state"]), if node["enabled"] == true { "" } else { ", disabled" });
        let state = if node["claimId"].is_null() { state } else { format!("{state}, {}", text(&node["claimId"])) };
        let is_server = items(&node["roles"]).any(|role| role == "server");
        let replicas = is_server.then(|| format!("{} of {}", node["onlineReplicas"], node["assignedReplicas"]));
        json!([
            node["zone"],
            node["instance"],
            node["roles"],
            state,
            node["raft"],
            replicas,
            node["sku"],
            node["id"],
            node["hostId"]
        ])
    });
    print_table(
        &["zone", "instance", "roles", "state", "raft", "replicas online", "sku", "node id", "host id"],
        nodes,
    )?;
    for node in items(&status["nodes"]) {
        for problem in items(&node["problems"]) {
            println!("problem  {}: {}", text(&node["instance"]), text(&problem["message"]));
        }
    }
    super::jobs::print_jobs(&status["jobs"])?;
    let zones = status["zones"].as_object().into_iter().flatten().map(|(zone, loss)| {
        let quorum = if loss["keepsQuorum"] == true { "kept" } else { "lost" };
        json!([zone, quorum, loss["remainingBrokers"], loss["unavailableSegments"], loss["tables"]])
    });
    print_table(&["without zone", "quorum", "brokers left", "unavailable segments", "in tables"], zones)?;
    print_fields(
        &status["tables"],
        &[
            ("table", "/table"),
            ("replication", "/replication"),
            ("segments", "/segments"),
            ("under-replicated", "/underReplicatedSegments"),
            ("unavailable", "/unavailableSegments"),
            ("in too few zones", "/poorlySpreadSegments"),
            ("missing replicas", "/missingReplicas"),
            ("misplaced replicas", "/misplacedReplicas"),
        ],
    )?;
    for table in items(&status["tables"]) {
        let reasons = table["misplacedBy"].as_object().into_iter().flatten().filter(|(_, count)| **count != 0);
        let reasons: Vec<_> = reasons.map(|(reason, count)| format!("{count} by {reason}")).collect();
        if !reasons.is_empty() {
            println!("misplaced {}: {}", text(&table["table"]), reasons.join(", "));
        }
        items(&table["warnings"]).for_each(|warning| println!("warning  {}: {}", text(&table["table"]), text(warning)));
    }
    Ok(())
}

fn print_catalog(catalog: &Value) -> Result<()> {
    for (label, pointer) in [
        ("cluster", "/clusterId"),
        ("log index", "/appliedIndex"),
        ("epoch", "/recoveryEpoch"),
        ("archive", "/archive"),
        ("digest", "/digest"),
        ("leader", "/raft/leader"),
        ("voters", "/raft/voters"),
        ("tombstones", "/tombstones"),
        ("config keys", "/configKeys"),
        ("records", "/recordCounts"),
    ] {
        println!("{label:<13}{}", catalog.pointer(pointer).map(text).unwrap_or_default());
    }
    print_fields(
        &catalog["nodes"],
        &[
            ("node id", "/spec/id"),
            ("roles", "/spec/roles"),
            ("zone", "/spec/zone"),
            ("host", "/spec/host_id"),
            ("up", "/up"),
            ("tags", "/tags"),
        ],
    )?;
    print_fields(
        &catalog["tables"],
        &[
            ("table", "/name"),
            ("incarnation", "/incarnation"),
            ("version", "/version"),
            ("segments", "/segmentCount"),
            ("rows", "/rows"),
            ("staged pushes", "/stagedPushes"),
        ],
    )
}

/// Each column is a heading and a JSON pointer.
pub(super) fn print_fields(objects: &Value, columns: &[(&str, &str)]) -> Result<()> {
    let rows = items(objects).map(|object| columns.iter().map(|(_, pointer)| json!(object.pointer(pointer))).collect());
    print_table(&columns.iter().map(|(heading, _)| *heading).collect::<Vec<_>>(), rows)
}

pub(super) fn print_table(headings: &[&str], rows: impl Iterator<Item = Value>) -> Result<()> {
    let rows: Vec<Value> = rows.collect();
    let Some(first) = rows.first() else { return Ok(()) };
    let names: Vec<String> = headings.iter().map(ToString::to_string).collect();
    let types: Vec<String> =
        items(first).map(|cell| if cell.is_number() { "LONG" } else { "STRING" }.to_owned()).collect();
    let rows: Vec<Vec<Value>> = rows.iter().map(|row| items(row).map(|cell| text(cell).into()).collect()).collect();
    println!();
    table::table(Rows { names: &names, types: &types, rows: &rows }, &mut std::io::stdout().lock())?;
    Ok(())
}

pub(super) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// Control characters from configs must not reach the terminal.
pub(super) fn text(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.replace(char::is_control, " "),
        Value::Array(items) => items.iter().map(text).collect::<Vec<_>>().join(", "),
        other => other.to_string(),
    }
}
