//! The `deleted` and `undelete` subcommands of `gamay table` and `gamay segment`.

use super::answer::table::{self, Rows};
use super::client::{self, Client, encode};
use super::sql::counted;
use anyhow::{Context, Result};
use serde_json::Value;
use std::io;

#[derive(Debug, clap::Args)]
pub(super) struct CommonArgs {
    /// Address of the controller; GAMAY_CONTROLLER sets the default
    #[arg(long, default_value_t = client::controller_address())]
    controller: String,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(Debug, clap::Subcommand)]
pub(super) enum TableRecovery {
    /// List dropped tables that can be restored
    Deleted(CommonArgs),
    /// Free the disk space of a dropped table, or of a table's deleted segments; they can then not be restored
    Purge {
        /// The table
        table: String,
        /// Skip the confirmation prompt
        #[arg(long, short)]
        yes: bool,
        /// Report what would be deleted, without changing anything
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        common: CommonArgs,
    },
    /// Restore a dropped table with its config, schema and rows
    Undelete {
        /// The dropped table
        table: String,
        /// Which deletion to undo, from `gamay table deleted`; the latest by default
        #[arg(long)]
        id: Option<u64>,
        /// Run the checks and change nothing
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        common: CommonArgs,
    },
}

#[derive(Debug, clap::Subcommand)]
pub(super) enum SegmentRecovery {
    /// List deleted and replaced segments that can be restored
    Deleted {
        /// The table they belonged to
        table: String,
        #[command(flatten)]
        common: CommonArgs,
    },
    /// Restore deleted segments
    Undelete {
        /// The table they belonged to
        table: String,
        /// Segment names
        #[arg(required_unless_present_any = ["id", "all"], conflicts_with_all = ["id", "all"])]
        segments: Vec<String>,
        /// An id from `gamay segment deleted`; may be repeated
        #[arg(long, conflicts_with = "all")]
        id: Vec<u64>,
        /// Every deleted segment whose name is free, except replaced ones
        #[arg(long)]
        all: bool,
        /// Run the checks and change nothing
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        common: CommonArgs,
    },
}

impl TableRecovery {
    pub(super) fn run(self) -> Result<()> {
        match self {
            Self::Deleted(common) => list(&common, "/deleted/tables", "rows"),
            Self::Purge { table, yes, dry_run, common } => {
                if !dry_run && !yes && !super::table::confirmed(&format!("the deleted data of `{table}` for good"))? {
                    anyhow::bail!("nothing was purged; --yes skips the question");
                }
                let path = format!("/deleted/tables/{}?dryRun={dry_run}", encode(&table));
                let purged = Client::controller(&common.controller)?.delete(&path)?.success()?;
                if common.json {
                    println!("{purged}");
                } else {
                    println!(
                        "{} {} bytes of `{table}`",
                        if dry_run { "would purge" } else { "purged" },
                        purged["bytes"]
                    );
                }
                Ok(())
            }
            Self::Undelete { table, id, dry_run, common } => {
                let mut path = format!("/deleted/tables/{}/undelete?dryRun={dry_run}", encode(&table));
                path.extend(id.map(|id| format!("&id={id}")));
                undelete(&common, &path)
            }
        }
    }
}

impl SegmentRecovery {
    pub(super) fn run(self) -> Result<()> {
        match self {
            Self::Deleted { table, common } => {
                list(&common, &format!("/deleted/segments/{}", encode(&table)), "reason")
            }
            Self::Undelete { table, segments, id, all, dry_run, common } => {
                let mut path = format!("/deleted/segments/{}/undelete?dryRun={dry_run}&all={all}", encode(&table));
                path.extend(segments.iter().map(|name| format!("&segments={}", encode(name))));
                path.extend(id.iter().map(|id| format!("&id={id}")));
                undelete(&common, &path)
            }
        }
    }
}

fn list(args: &CommonArgs, path: &str, extra_column: &str) -> Result<()> {
    let response = Client::controller(&args.controller)?.get(path)?.success()?;
    let entries = response.as_array().context("the controller did not return a list")?;
    if args.json {
        println!("{response:#}");
    } else if let Some(first) = entries.first() {
        let names = ["id", "name", extra_column, "bytes", "deletedAt", "recoverableUntil"].map(str::to_owned);
        let types = names.each_ref().map(|name| if first[name].is_number() { "LONG" } else { "STRING" }.to_owned());
        let rows: Vec<Vec<Value>> =
            entries.iter().map(|entry| names.iter().map(|name| entry[name].clone()).collect()).collect();
        table::table(Rows { names: &names, types: &types, rows: &rows }, &mut io::stdout().lock())?;
    } else {
        println!("nothing to restore");
    }
    Ok(())
}

fn undelete(args: &CommonArgs, path: &str) -> Result<()> {
    let response = Client::controller(&args.controller)?.post(path, &Value::Null)?.success()?;
    if response["schema"] == "rebuilt" {
        eprintln!(
            "warning: no schema was saved with this table. The one rebuilt from its segments has column names and types \
             only; apply the original with `gamay AddSchema -force` before loading more rows"
        );
    }
    if args.json {
        println!("{response:#}");
        return Ok(());
    }
    let count = |key: &str, noun| counted(response[key].as_u64().unwrap_or(0), noun);
    let verb = if response["restored"] == true { "restored" } else { "would restore" };
    let table = response["table"].as_str().unwrap_or_default();
    println!("{verb} {} in {} of table `{table}`", count("rows", "row"), count("segments", "segment"));
    Ok(())
}
