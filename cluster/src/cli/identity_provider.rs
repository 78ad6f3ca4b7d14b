//! `gamay oidc`.

use super::client::Client;
use super::users::{Change, Target};
use anyhow::{Context, Result};
use clap::Subcommand;
use serde_json::Value;
use std::io::{self, Read};

const PATH: &str = "/identityProvider";
const SETTINGS_BYTES_MAX: u64 = 128 << 10;

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Print the provider's settings and rules as JSON
    Show(Target),
    /// Set the provider; reads its settings and rules as a JSON object from standard input
    Set(Change),
    /// Remove the provider, which logs its users out
    Delete(Change),
}

pub(super) fn run(command: Command) -> Result<()> {
    let path = |change: &Change| format!("{PATH}?dryRun={}", change.dry_run);
    match command {
        Command::Show(target) => {
            println!("{:#}", target.get(PATH)?);
            Ok(())
        }
        Command::Set(change) => {
            let settings: Value = serde_json::from_reader(io::stdin().take(SETTINGS_BYTES_MAX))
                .context("standard input must be a JSON object")?;
            change.report(|client: &Client| client.put(&path(&change), &settings)?.success())
        }
        Command::Delete(change) => change.report(|client: &Client| client.delete(&path(&change))?.success()),
    }
}
