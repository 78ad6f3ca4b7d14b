//! Runs a query on Pinot and on Gamay.

use crate::cli::client::Client;
use crate::cli::cluster::{items, text};
use crate::cli::import_pinot::args::ImportArgs;
use anyhow::{Context, Result, bail, ensure};
use cluster_api::source_cluster::SourceCluster;
use serde::Serialize;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

pub(super) const TIMEOUT: Duration = Duration::from_secs(300);
/// Floating-point sums depend on the order of their rows.
pub(super) const RELATIVE_TOLERANCE: f64 = 1e-9;
const MESSAGE_CHARS_MAX: usize = 300;

/// From best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Status {
    Equal,
    /// Unequal, and a side's own result changed between two runs.
    Changing,
    Differs,
    Failed,
}

pub(super) struct QueryResult {
    pub rows: Vec<Value>,
    pub latency: Duration,
}

pub(super) struct Engines {
    pinot: SourceCluster,
    pinot_path: &'static [&'static str],
    gamay: Client,
    gamay_path: &'static str,
}

impl Engines {
    pub fn new(args: &ImportArgs, controller: &Client, database: &str) -> Result<Engines> {
        Ok(Engines {
            pinot: args.pinot(args.broker.as_ref().unwrap_or(&args.controller), database)?,
            pinot_path: if args.broker.is_some() { &["query", "sql"] } else { &["sql"] },
            gamay: args.to_broker.as_deref().map_or_else(|| Ok(controller.clone()), Client::broker)?,
            gamay_path: if args.to_broker.is_some() { "/query/sql" } else { "/sql" },
        })
    }

    pub fn pinot(&self, request: &Value) -> Result<QueryResult> {
        timed(|| Ok(self.pinot.query(self.pinot_path, request, TIMEOUT)?)).context("Pinot")
    }

    pub fn gamay(&self, request: &Value) -> Result<QueryResult> {
        let call = || {
            let response = self.gamay.call_within(self.gamay_path, Some(request), TIMEOUT)?;
            if response.body["exceptions"].is_array() { Ok(response.body) } else { response.success() }
        };
        timed(call).context("Gamay")
    }
}

fn timed(call: impl FnOnce() -> Result<Value>) -> Result<QueryResult> {
    let started = Instant::now();
    let response = call()?;
    let latency = started.elapsed();
    if let Some(error) = response["exceptions"].as_array().context("this is not a query response")?.first() {
        bail!("{}", shorten(&text(&error["message"])));
    }
    ensure!(
        response["partialResult"] != true
            && response["numGroupsLimitReached"] != true
            && response["numServersResponded"].as_u64() >= response["numServersQueried"].as_u64(),
        "the result is partial: a server did not answer, or a limit such as numGroupsLimit was reached"
    );
    // Older versions of Pinot send no table if they have pruned every segment.
    Ok(QueryResult { rows: items(&response["resultTable"]["rows"]).cloned().collect(), latency })
}

pub(super) fn shorten(message: &str) -> String {
    message.replace(char::is_control, " ").chars().take(MESSAGE_CHARS_MAX).collect()
}

pub(super) fn print_line(status: Status, line: &str) {
    println!("{:<10}{}", text(&json!(status)), line.replace(char::is_control, " "));
}
