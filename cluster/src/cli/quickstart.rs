//! `gamay quickstart`: a node with real data in it and something to ask.

use super::answer::print::{Format, Look};
use super::client::Client;
use super::sql::{Asker, Output};
use super::start::{NodeArgs, print_doors, serve};
use super::{ingest, live_sample};
use anyhow::{Context, Result, bail};
use clap::parser::ValueSource;
use std::io::ErrorKind;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::time::Instant;

/// Start a node, load the sample data (nycflights13) and show three queries
///
/// Flights are also replayed into the real-time table flights_live until it is dropped.
/// Later starts reuse the loaded tables. If the default controller or broker port is in use, a free port is chosen.
#[derive(Debug, clap::Args)]
pub struct QuickstartArgs {
    /// Directory with flights.parquet, airlines.parquet, airports.parquet, planes.parquet and weather.parquet
    /// (default: the copy embedded in this binary)
    #[arg(long, value_name = "DIR")]
    sample_data: Option<PathBuf>,
    /// Data directory; created if missing
    #[arg(long, default_value = "gamay-quickstart", value_name = "DIR")]
    data_dir: PathBuf,
    // Must come before `node`, which removes its arguments from clap's matches.
    #[command(flatten)]
    default_ports: DefaultPorts,
    #[command(flatten)]
    node: NodeArgs,
}

/// Which HTTP ports the user left at their defaults. Adds no options of its own.
#[derive(Debug)]
struct DefaultPorts {
    controller: bool,
    broker: bool,
}

impl DefaultPorts {
    /// The Debian package starts a service on the default ports, and the quickstart must work next to it.
    fn avoid_conflicts(&self, options: &mut NodeArgs) {
        let listen = options.listen;
        let in_use = |port| TcpListener::bind((listen, port)).is_err_and(|error| error.kind() == ErrorKind::AddrInUse);
        for (role, is_default, port) in [
            ("controller", self.controller, &mut options.controller_port),
            ("broker", self.broker, &mut options.broker_port),
        ] {
            if is_default && in_use(*port) {
                let variable = format!("GAMAY_{}", role.to_uppercase());
                eprintln!("port {port} is in use, so the {role} gets a free port; set {variable} for other commands");
                *port = 0;
            }
        }
    }
}

impl clap::FromArgMatches for DefaultPorts {
    fn from_arg_matches(matches: &clap::ArgMatches) -> Result<Self, clap::Error> {
        let is_default = |id| matches.value_source(id) != Some(ValueSource::CommandLine);
        Ok(Self { controller: is_default("controller_port"), broker: is_default("broker_port") })
    }

    fn update_from_arg_matches(&mut self, matches: &clap::ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|new| *self = new)
    }
}

impl clap::Args for DefaultPorts {
    fn augment_args(command: clap::Command) -> clap::Command {
        command
    }

    fn augment_args_for_update(command: clap::Command) -> clap::Command {
        command
    }
}

struct Sample {
    table: &'static str,
    sort: Option<&'static str>,
    time_column: Option<&'static str>,
    parquet: &'static [u8],
}

macro_rules! sample {
    ($table:literal) => {
        Sample {
            table: $table,
            sort: None,
            time_column: None,
            parquet: include_bytes!(concat!("../../../perf/data/nycflights13/", $table, ".parquet")),
        }
    };
}

/// Embedded (5 MB), because `cargo install` installs nothing but the binary.
static TABLES: [Sample; 5] = [
    Sample { sort: Some("carrier"), time_column: Some("time_hour"), ..sample!("flights") },
    sample!("airlines"),
    sample!("airports"),
    sample!("planes"),
    Sample { time_column: Some("time_hour"), ..sample!("weather") },
];

const QUERIES: [&str; 3] = [
    "SELECT carrier, count(*) AS flights, avg(arr_delay) AS mean_delay FROM flights GROUP BY carrier ORDER BY 2 DESC LIMIT 5",
    "SELECT a.name, count(*) AS late FROM flights f JOIN airlines a ON f.carrier = a.carrier WHERE f.arr_delay > 60 GROUP BY a.name ORDER BY late DESC LIMIT 5",
    "SELECT month, count(*) AS flights, max(dep_delay) AS longest FROM flights WHERE origin = 'JFK' AND dest IN ('LAX', 'SFO') GROUP BY month ORDER BY month LIMIT 12",
];

pub fn run(mut args: QuickstartArgs) -> Result<()> {
    args.default_ports.avoid_conflicts(&mut args.node);
    let node = args.node.start(args.data_dir.clone())?;
    if node.secure {
        super::connection::use_admin_of(&args.data_dir);
    }
    let controller = node.url(node.controller_address());
    let broker = node.url(node.broker_address());
    for sample in &TABLES {
        load(args.sample_data.as_deref(), &controller, sample)?;
    }
    let asker = Asker::new(Client::broker(&broker)?, Vec::new());
    for query in QUERIES {
        show(&asker, query)?;
    }
    match live_sample::start(Client::controller(&controller)?, &Client::broker(&broker)?) {
        Ok(()) => println!(
            "\nflights are streaming into {0}; repeat `SELECT count(*) FROM {0}` to watch it grow",
            live_sample::TABLE
        ),
        Err(error) => eprintln!("warning: no live table: {error:#}"),
    }
    println!("\ncontroller {controller}   (open it in a browser; its paths: {controller}/help)");
    println!("broker     {broker}   (POST {broker}/query/sql with {{\"sql\": \"...\"}})");
    print_doors(&node);
    let signals = node.watch_signals()?;
    println!("ready; `gamay sql --broker {broker}` opens a prompt, Ctrl-C stops the node");
    serve(node, signals)
}

fn load(folder: Option<&Path>, controller: &str, sample: &Sample) -> Result<()> {
    let &Sample { table, sort, time_column, parquet } = sample;
    let known = Client::controller(controller)?.get(&format!("/tables/{table}/metadata"))?;
    if known.status == 200 && known.body["numRows"].as_u64().unwrap_or(0) > 0 {
        return Ok(());
    }
    let name = format!("{table}.parquet");
    let temporary;
    let file = match folder {
        Some(folder) => folder.join(name),
        None => {
            temporary = tempfile::tempdir().context("create a directory for the sample data; check TMPDIR")?;
            let file = temporary.path().join(name);
            std::fs::write(&file, parquet).with_context(|| format!("write {}", file.display()))?;
            file
        }
    };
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
