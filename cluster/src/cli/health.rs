//! `gamay health`: whether a node serves.

use super::client::{self, Client};
use anyhow::{Result, bail};
use serde_json::json;

/// Check that a node is serving; exit code 1 if it is not
#[derive(Debug, clap::Args)]
pub struct HealthArgs {
    /// Address of the controller; GAMAY_CONTROLLER sets the default
    #[arg(long, default_value_t = client::controller_address())]
    controller: String,
    /// Address of the broker; GAMAY_BROKER sets the default
    #[arg(long, default_value_t = client::broker_address())]
    broker: String,
    /// If this directory belongs to a cluster member, check that node's own ports instead, trusting its CA
    #[arg(long, value_name = "DIR")]
    data_dir: Option<std::path::PathBuf>,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

pub fn run(args: HealthArgs) -> Result<()> {
    let clients = match args.data_dir.as_deref().map(super::local_member::clients).transpose()?.flatten() {
        Some(clients) => clients,
        None => vec![("controller", Client::controller(&args.controller)?), ("broker", Client::broker(&args.broker)?)],
    };
    let mut lines = Vec::new();
    for (role, client) in &clients {
        let said = client.get("/health/readiness").and_then(|answer| answer.success());
        let (healthy, text) = match said {
            Ok(text) => (true, text.as_str().unwrap_or("OK").to_owned()),
            Err(error) => (false, format!("{error:#}")),
        };
        lines.push((role, client.base(), healthy, text));
    }
    if args.json {
        let roles = lines
            .iter()
            .map(|(role, url, healthy, text)| json!({"role": role, "url": url, "healthy": healthy, "message": text}));
        println!("{}", serde_json::to_string_pretty(&roles.collect::<Vec<_>>())?);
    } else {
        for (role, url, _, text) in &lines {
            text.split('\n').for_each(|line| println!("{role} {url}: {line}"));
        }
    }
    if lines.iter().all(|(_, _, healthy, _)| *healthy) {
        Ok(())
    } else {
        bail!("the node does not answer or is not ready; the output above gives the reason")
    }
}
