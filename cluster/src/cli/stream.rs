//! `gamay stream`: the state of real-time tables, and pause, resume, force commit and offset reset.

use super::client::{self, Client, encode};
use super::look::{ask, literal};
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::time::{Duration, Instant};

const WAIT_SECONDS: u64 = 300;

/// Inspect and control the consumption of real-time tables
#[derive(Debug, clap::Args)]
pub(super) struct StreamArgs {
    #[command(subcommand)]
    command: StreamCommand,
}

#[derive(Debug, clap::Subcommand)]
enum StreamCommand {
    /// Show the offset, lag and state of every partition replica
    Status {
        /// Only this table
        table: Option<String>,
        /// Address of the broker; GAMAY_BROKER sets the default
        #[arg(long, default_value_t = client::broker_address())]
        broker: String,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Commit the consumed rows and stop consuming
    Pause {
        #[command(flatten)]
        change: Change,
        /// Shown in the pause status
        #[arg(long)]
        comment: Option<String>,
    },
    /// Continue where consumption stopped
    Resume(Change),
    /// Commit the consumed rows now, and wait for it
    Commit {
        #[command(flatten)]
        change: Change,
        /// Only these partitions
        #[arg(long, value_delimiter = ',', value_name = "ID,...")]
        partitions: Vec<u32>,
    },
    /// Commit the consumed rows and continue at other offsets; going back reads messages a second time
    Reset {
        #[command(flatten)]
        change: Change,
        /// smallest, largest, an offset, a period such as 2h, or a time such as 2026-01-31T08:00:00Z
        #[arg(long)]
        to: String,
        /// Only these partitions
        #[arg(long, value_delimiter = ',', value_name = "ID,...")]
        partitions: Vec<u32>,
        /// Drop the uncommitted rows, for when neither a server nor the stream has them any more
        #[arg(long)]
        discard: bool,
    },
}

#[derive(Debug, clap::Args)]
struct Change {
    /// The table
    table: String,
    /// Report what would be done, without changing anything
    #[arg(long)]
    dry_run: bool,
    /// Address of a controller; GAMAY_CONTROLLER sets the default
    #[arg(long, default_value_t = client::controller_address())]
    controller: String,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

pub(super) fn run(args: StreamArgs) -> Result<()> {
    match args.command {
        StreamCommand::Status { table, broker, json } => status(&Client::broker(&broker)?, table.as_deref(), json),
        StreamCommand::Pause { change, comment } => change.apply(("pause", "paused"), |controller, table| {
            post(controller, table, &format!("pauseConsumption?comment={}", encode(&comment.unwrap_or_default())))?;
            wait_until_empty(controller, &path(table, "pauseStatus"), "consumingSegments", WAIT_SECONDS)
        }),
        StreamCommand::Resume(change) => {
            change.apply(("resume", "resumed"), |controller, table| post(controller, table, "resumeConsumption"))
        }
        StreamCommand::Commit { change, partitions } => change
            .apply(("commit", "committed"), |controller, table| commit(controller, table, &partitions, WAIT_SECONDS)),
        StreamCommand::Reset { change, to, partitions, discard } => reset(&change, &to, &partitions, discard),
    }
}

impl Change {
    fn apply(&self, (verb, done): (&str, &str), action: impl FnOnce(&Client, &str) -> Result<Value>) -> Result<()> {
        let controller = Client::controller(&self.controller)?;
        let mut response = match self.dry_run {
            true => controller.get(&path(&self.table, "pauseStatus"))?.success()?,
            false => action(&controller, &self.table)?,
        };
        response["dryRun"] = json!(self.dry_run);
        match (self.json, self.dry_run) {
            (true, _) => println!("{response}"),
            (false, true) => println!("would {verb} `{}`", self.table),
            (false, false) => println!("{done} `{}`", self.table),
        }
        Ok(())
    }
}

fn status(broker: &Client, table: Option<&str>, json: bool) -> Result<()> {
    let columns = "table_name, partition_id, server, state, current_offset, offset_lag, delay_ms, consuming_rows";
    let raw = table.map(|name| name.strip_suffix("_REALTIME").unwrap_or(name));
    let filter = raw.map(|name| format!("WHERE lower(table_name) = lower({})", literal(name))).unwrap_or_default();
    let select =
        |columns: &str| ask(broker, &format!("SELECT {columns} FROM system.partitions {filter} ORDER BY 1, 2, 3"));
    let all = select("*")?;
    ensure!(raw.is_none() || !all.is_empty(), "`{}` is not a table with stream partitions", raw.unwrap_or_default());
    if json {
        return all.print(true);
    }
    select(columns)?.print(false)?;
    problems(&all.objects()).iter().for_each(|problem| println!("{problem}"));
    Ok(())
}

/// The rows of `system.partitions`. A node without real-time tables may be too old to have it.
pub(super) fn partitions(broker: &Client, tables: &[Value]) -> Result<Vec<Value>> {
    if tables.iter().all(|table| table["type"] != "REALTIME") {
        return Ok(Vec::new());
    }
    Ok(ask(broker, "SELECT * FROM system.partitions ORDER BY 1, 2, 3")?.objects())
}

/// One line for each partition, with the figures of its most advanced replica.
pub(super) fn summaries(replicas: &[Value]) -> impl Iterator<Item = String> {
    let partitions = replicas.chunk_by(|a, b| label(a) == label(b));
    partitions.filter_map(|replicas| replicas.iter().max_by_key(|row| row["current_offset"].as_u64())).map(|row| {
        let number = |key: &str| row[key].as_u64().map_or_else(|| "unknown".to_owned(), |value| value.to_string());
        let (offset, lag) = (number("current_offset"), number("offset_lag"));
        let delay = row["delay_ms"].as_u64().map_or_else(|| "unknown".to_owned(), |ms| format!("{ms} ms"));
        format!("{}: {} at offset {offset}, lag {lag}, delay {delay}", label(row), text(&row["state"]))
    })
}

pub(super) fn problems(replicas: &[Value]) -> Vec<String> {
    let errors = replicas.iter().filter_map(|row| {
        let server = row["server"].as_str().map(|name| format!(" on {name}")).unwrap_or_default();
        Some(format!("{}{server}: {}", label(row), row["error"].as_str()?))
    });
    let warnings = replicas.iter().filter_map(|row| Some(format!("{}: {}", label(row), row["warning"].as_str()?)));
    // A reason may quote a message from the stream.
    let mut lines: Vec<_> = errors.chain(warnings).map(|line| line.replace(char::is_control, " ")).collect();
    lines.dedup();
    lines
}

fn label(row: &Value) -> String {
    format!("`{}` partition {}", text(&row["table_name"]), row["partition_id"])
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(super) fn commit(controller: &Client, table: &str, partitions: &[u32], seconds: u64) -> Result<Value> {
    let started = post(controller, table, &format!("forceCommit?{}", selection(partitions)))?;
    let job = started["forceCommitJobId"].as_str().context("the controller started no force commit")?;
    wait_until_empty(
        controller,
        &format!("/tables/forceCommitStatus/{}", encode(job)),
        "segmentsYetToBeCommitted",
        seconds,
    )
}

fn reset(change: &Change, to: &str, partitions: &[u32], discard: bool) -> Result<()> {
    let Change { table, dry_run, .. } = change;
    let action = format!("resetOffsets?to={}&discard={discard}&dryRun={dry_run}&{}", encode(to), selection(partitions));
    let response = post(&Client::controller(&change.controller)?, table, &action)?;
    if change.json {
        println!("{response}");
        return Ok(());
    }
    let verb = if *dry_run { "would continue" } else { "continues" };
    for (partition, offset) in response["offsets"].as_object().into_iter().flatten() {
        println!("`{table}` partition {partition} {verb} at offset {offset}");
    }
    Ok(())
}

fn selection(partitions: &[u32]) -> String {
    let ids: Vec<_> = partitions.iter().map(u32::to_string).collect();
    if ids.is_empty() { String::new() } else { format!("partitions={}", ids.join(",")) }
}

fn path(table: &str, action: &str) -> String {
    format!("/tables/{}/{action}", encode(table))
}

fn post(controller: &Client, table: &str, action: &str) -> Result<Value> {
    controller.post(&path(table, action), &Value::Null)?.success()
}

fn wait_until_empty(controller: &Client, path: &str, list: &str, seconds: u64) -> Result<Value> {
    let deadline = Instant::now() + Duration::from_secs(seconds);
    loop {
        let response = controller.get(path)?.success()?;
        let Some(segment) = response[list].get(0) else { return Ok(response) };
        ensure!(
            Instant::now() < deadline,
            "segment {segment} is not committed after {seconds} s; the request stands, and `gamay stream status` says why"
        );
        std::thread::sleep(Duration::from_millis(50));
    }
}
