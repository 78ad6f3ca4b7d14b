//! `gamay quickstart`: a node with real data in it and something to ask.

use super::answer::print::{Format, Look};
use super::client::Client;
use super::ingest;
use super::sql::{Asker, Output};
use super::start::{NodeArgs, print_doors, serve};
use anyhow::{Context, Result, bail};
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::time::Instant;

/// Start a node, load the sample data (nycflights13) and show three queries
///
/// A second start finds the data in the folder and loads nothing.
#[derive(Debug, clap::Args)]
pub struct QuickstartArgs {
    /// Folder with flights.parquet, airlines.parquet, airports.parquet, planes.parquet, weather.parquet
    #[arg(long, value_name = "DIR")]
    sample_data: PathBuf,
    /// Data directory; created if missing
    #[arg(long, default_value = "gamay-quickstart", value_name = "DIR")]
    data_dir: PathBuf,
    #[command(flatten)]
    node: NodeArgs,
}

/// Tables of the sample, with the column by which their rows are sorted and their time column.
const TABLES: [(&str, Option<&str>, Option<&str>); 5] = [
    ("flights", Some("carrier"), Some("time_hour")),
    ("airlines", None, None),
    ("airports", None, None),
    ("planes", None, None),
    ("weather", None, Some("time_hour")),
];

const QUERIES: [&str; 3] = [
    "SELECT carrier, count(*) AS flights, avg(arr_delay) AS mean_delay FROM flights GROUP BY carrier ORDER BY 2 DESC LIMIT 5",
    "SELECT a.name, count(*) AS late FROM flights f JOIN airlines a ON f.carrier = a.carrier WHERE f.arr_delay > 60 GROUP BY a.name ORDER BY late DESC LIMIT 5",
    "SELECT month, count(*) AS flights, max(dep_delay) AS longest FROM flights WHERE origin = 'JFK' AND dest IN ('LAX', 'SFO') GROUP BY month ORDER BY month LIMIT 12",
];

pub fn run(args: QuickstartArgs) -> Result<()> {
    let node = args.node.start(args.data_dir)?;
    let controller = format!("http://{}", node.controller_address());
    let broker = format!("http://{}", node.broker_address());
    for (table, sort, time_column) in TABLES {
        load(&args.sample_data, &controller, table, sort, time_column)?;
    }
    let asker = Asker::new(Client::broker(&broker)?, Vec::new());
    for query in QUERIES {
        show(&asker, query)?;
    }
    println!("\ncontroller {controller}   (open it in a browser; its paths: {controller}/help)");
    println!("broker     {broker}   (POST {broker}/query/sql with {{\"sql\": \"...\"}})");
    print_doors(&node);
    let signals = node.watch_signals()?;
    println!("ready; `gamay sql --broker {broker}` opens a prompt, Ctrl-C stops the node");
    serve(node, signals)
}

fn load(folder: &Path, controller: &str, table: &str, sort: Option<&str>, time_column: Option<&str>) -> Result<()> {
    let known = Client::controller(controller)?.get(&format!("/tables/{table}/metadata"))?;
    if known.status == 200 && known.body["numRows"].as_u64().unwrap_or(0) > 0 {
        return Ok(());
    }
    let file = folder.join(format!("{table}.parquet"));
    if !file.is_file() {
        bail!("{} is missing; --sample-data names the folder with the sample's Parquet files", file.display());
    }
    let file = file.display().to_string();
    let mut line = vec![file.as_str(), "--table", table, "--controller", controller, "--json"];
    for (option, value) in [("--sort", sort), ("--time-column", time_column)] {
        line.extend(value.into_iter().flat_map(|value| [option, value]));
    }
    let args = ingest::arguments(&line)?;
    let started = Instant::now();
    let outcome = ingest::ingest(&args).with_context(|| format!("load the sample table {table}"))?;
    eprintln!("loaded {table}: {} rows in {:.2} s", super::sql::grouped(outcome.rows), started.elapsed().as_secs_f64());
    Ok(())
}

fn show(asker: &Asker, query: &str) -> Result<()> {
    println!("\n{query}");
    let answer = asker
        .ask(query, "quickstart", &Output::Print(Format::Table(Look::of_screen())), &AtomicBool::new(false))
        .context("the example query failed")?;
    println!("{}", answer.counts());
    Ok(())
}
