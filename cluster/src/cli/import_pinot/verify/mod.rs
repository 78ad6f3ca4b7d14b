//! `--verify`: asks both systems the same questions.

mod engines;
mod queries;
mod totals;

use super::args::ImportArgs;
use super::report::Entry;
use crate::cli::client::Client;
use anyhow::{Result, ensure};
use engines::{Engines, Status};
use serde_json::json;

/// `listed` has Pinot's definitions with their databases.
pub(super) fn run(args: &ImportArgs, controller: &Client, listed: &[(String, Entry)]) -> Result<()> {
    let statements = args.queries.as_deref().map(queries::read).transpose()?.unwrap_or_default();
    let (mut tables, mut replayed) = (Vec::new(), Vec::new());
    for (database, entry) in listed.iter().filter(|(_, entry)| entry.kind == "table") {
        let report = totals::compare(&Engines::new(args, controller, database)?, controller, &entry.name, args.until);
        if !args.json {
            report.print();
        }
        tables.push(report);
    }
    // Queries name their own databases.
    let engines = Engines::new(args, controller, "")?;
    for sql in statements {
        let report = queries::compare(&engines, sql);
        if !args.json {
            report.print();
        }
        replayed.push(report);
    }
    if args.json {
        println!("{:#}", json!({"tables": tables, "queries": replayed}));
    }

    let statuses: Vec<_> = tables.iter().map(|of| of.status).chain(replayed.iter().map(|of| of.status)).collect();
    ensure!(!statuses.is_empty(), "there is nothing to compare");
    let unequal = statuses.iter().filter(|status| **status != Status::Equal).count();
    let advice = match statuses.contains(&Status::Changing) {
        true => "; where rows are changing, set --until or stop the producers",
        false => "",
    };
    ensure!(unequal == 0, "{unequal} of {} tables and queries are not equal{advice}", statuses.len());
    let has_rows = tables.iter().any(totals::TableReport::has_rows);
    ensure!(has_rows || args.until.is_none(), "no table has rows before --until, so none were compared");
    Ok(())
}
