//! `gamay table`: what tables there are, what one is made of, and its end.

use super::client::{self, Client, encode};
use super::look::{Found, ask, literal};
use super::sql::counted;
use anyhow::{Context, Result, bail};
use serde_json::json;
use std::io::{self, BufRead, IsTerminal, Write};

/// List, show and drop tables
#[derive(Debug, clap::Args)]
pub struct TableArgs {
    #[command(subcommand)]
    command: TableCommand,
}

#[derive(Debug, clap::Subcommand)]
enum TableCommand {
    List(ListArgs),
    Show(ShowArgs),
    Drop(DropArgs),
    SetReplication(super::replication::ReplicationArgs),
    #[command(flatten)]
    Recovery(super::undelete::TableRecovery),
}

/// List tables with their committed rows, segments and bytes
#[derive(Debug, clap::Args)]
pub struct ListArgs {
    /// Address of the broker; GAMAY_BROKER sets the default
    #[arg(long, default_value_t = client::broker_address())]
    broker: String,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// Show a table's columns: type, encodings, bytes, distinct values, indexes
#[derive(Debug, clap::Args)]
struct ShowArgs {
    table: String,
    /// Address of the broker; GAMAY_BROKER sets the default
    #[arg(long, default_value_t = client::broker_address())]
    broker: String,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// Drop a table with its schema and all of its rows
#[derive(Debug, clap::Args)]
struct DropArgs {
    /// The table; `gamay table undelete` restores it within its recovery window
    table: String,
    /// Skip the confirmation prompt
    #[arg(long, short)]
    yes: bool,
    /// Report what would be dropped, without changing anything
    #[arg(long)]
    dry_run: bool,
    /// Address of the controller; GAMAY_CONTROLLER sets the default
    #[arg(long, default_value_t = client::controller_address())]
    controller: String,
    /// Address of the broker; GAMAY_BROKER sets the default
    #[arg(long, default_value_t = client::broker_address())]
    broker: String,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

pub fn run(args: TableArgs) -> Result<()> {
    match args.command {
        TableCommand::List(args) => list(args),
        TableCommand::Show(args) => show(args),
        TableCommand::Drop(args) => drop(args),
        TableCommand::SetReplication(args) => super::replication::run(args),
        TableCommand::Recovery(command) => command.run(),
    }
}

pub fn list(args: ListArgs) -> Result<()> {
    let tables = ask(&Client::broker(&args.broker)?, "SHOW TABLES")?;
    tables.print(args.json)?;
    if !args.json {
        note_uncommitted_rows(&tables);
    }
    Ok(())
}

fn note_uncommitted_rows(tables: &Found) {
    if tables.objects().iter().any(|table| table["type"] == "REALTIME") {
        eprintln!("note: these figures leave out rows that a stream has not committed yet; queries see those too");
    }
}

/// The table's name as the node spells it.
fn known(broker: &Client, table: &str) -> Result<String> {
    let quoted: Vec<String> = table.split('.').map(|part| format!("\"{}\"", part.replace('"', "\"\""))).collect();
    // A name that is missing is an error here, with one that is like it.
    ask(broker, &format!("DESCRIBE {}", quoted.join(".")))?;
    let sql = format!("SELECT name FROM system.tables WHERE lower(name) = lower({})", literal(table));
    let found = ask(broker, &sql)?;
    found.texts(0).next().map(str::to_owned).with_context(|| format!("`{table}` is a table of the node's own"))
}

fn show(args: ShowArgs) -> Result<()> {
    let broker = Client::broker(&args.broker)?;
    let name = known(&broker, &args.table)?;
    let (table, unused) = (literal(&name), super::unused_settings::of_table(&broker, &name)?);
    let columns = ask(
        &broker,
        &format!(
            "SELECT name, min(type) AS type, sum(bytes) AS bytes, sum(index_bytes) AS index_bytes, \
             max(distinct_values) AS most_distinct, sum(null_rows) AS null_rows, max(encoding) AS encoding, \
             max(indexes) AS indexes FROM system.columns WHERE table_name = {table} GROUP BY name ORDER BY 3 DESC, 1"
        ),
    )?;
    if args.json {
        let mut table = ask(&broker, &format!("SELECT * FROM system.tables WHERE name = {table}"))?.objects();
        let mut table = table.pop().context("the table has just been dropped")?;
        table["unusedSettings"] = json!(unused);
        table["columns"] = columns.objects().into();
        println!("{}", serde_json::to_string_pretty(&table)?);
        return Ok(());
    }
    let halves = ask(
        &broker,
        &format!(
            "SELECT name, type, \"rows\", segments, bytes, start_time, end_time FROM system.tables WHERE name = {table}"
        ),
    )?;
    halves.print(false)?;
    note_uncommitted_rows(&halves);
    println!();
    super::unused_settings::warn(&unused);
    columns.print(false)
}

fn drop(args: DropArgs) -> Result<()> {
    let broker = Client::broker(&args.broker)?;
    let controller = Client::controller(&args.controller);
    // A dry run needs no controller.
    if let Ok(controller) = &controller
        && (!args.dry_run || controller.get("/cluster/info").is_ok_and(|info| info.status == 200))
    {
        client::check_same_cluster(controller, &broker)?;
    }
    let name = known(&broker, &args.table)?;
    let sql = format!(
        "SELECT sum(\"rows\") AS r, sum(segments) AS s, max(type) AS t FROM system.tables WHERE name = {}",
        literal(&name)
    );
    let found = ask(&broker, &sql)?.objects().pop().unwrap_or_default();
    let number = |key: &str| found[key].as_u64().unwrap_or(0);
    let (rows, segments) = (number("r"), number("s"));
    let what = format!("table `{name}` with {} in {}", counted(rows, "row"), counted(segments, "segment"));
    let what = if found["t"] == "REALTIME" { format!("{what}, and its uncommitted rows") } else { what };
    if !args.dry_run {
        if !args.yes && !confirmed(&what)? {
            bail!("{what} was not dropped; --yes drops it without a question");
        }
        controller?.delete(&format!("/tableConfigs/{}", encode(&name)))?.success()?;
    }
    if args.json {
        println!("{}", json!({"table": name, "rows": rows, "segments": segments, "dropped": !args.dry_run}));
    } else if args.dry_run {
        println!("would drop {what}");
    } else {
        println!("dropped {what}");
    }
    Ok(())
}

/// Asks whoever sits at the terminal; without one the answer is no.
pub(super) fn confirmed(what: &str) -> Result<bool> {
    if !io::stdin().is_terminal() {
        return Ok(false);
    }
    eprint!("Drop {what}? [y/N] ");
    io::stderr().flush()?;
    let mut line = String::new();
    io::stdin().lock().read_line(&mut line).context("read the answer")?;
    Ok(matches!(line.trim(), "y" | "Y" | "yes"))
}
