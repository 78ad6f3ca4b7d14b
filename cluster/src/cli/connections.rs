//! `gamay connection`.

use super::client::{Client, encode};
use super::users::{Change, Target};
use anyhow::{Context, Result};
use clap::Subcommand;
use serde_json::{Value, json};
use std::io::{self, Read};

const SETTINGS_BYTES_MAX: u64 = 128 << 10;

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// List connections and the tables that use them
    List(Target),
    /// Create or replace a connection; reads its stream or object store settings as a JSON object from standard input
    Set {
        name: String,
        /// The tables that may use it: comma-separated names, `DATABASE.*` or `*`
        #[arg(long, value_delimiter = ',', required = true)]
        tables: Vec<String>,
        #[command(flatten)]
        change: Change,
    },
    /// Delete a connection that no table uses
    Delete {
        name: String,
        #[command(flatten)]
        change: Change,
    },
}

pub(super) fn run(command: Command) -> Result<()> {
    let path = |name: &str, change: &Change| format!("/connections/{}?dryRun={}", encode(name), change.dry_run);
    match command {
        Command::List(target) => {
            target.print(&target.list("/connections", "connections")?, &["name", "tables", "usedBy"])
        }
        Command::Set { name, tables, change } => {
            let settings: Value = serde_json::from_reader(io::stdin().take(SETTINGS_BYTES_MAX))
                .context("standard input must be a JSON object of settings")?;
            let body = json!({"tables": tables, "settings": settings});
            change.report(|client: &Client| client.put(&path(&name, &change), &body)?.success())
        }
        Command::Delete { name, change } => {
            change.report(|client: &Client| client.delete(&path(&name, &change))?.success())
        }
    }
}
