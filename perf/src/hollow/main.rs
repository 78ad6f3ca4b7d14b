//! `gamay-hollow`: thousands of brokers and servers in one process, for tests of real controllers.
//!
//! They run the shipped QUIC, subscription, health, report and reconciliation code. They hold no rows: a segment counts
//! as loaded once it is assigned, and their catalogs are not saved. `cluster/tests/system/fleet/hollow_fleet.py` drives it.

mod disk;
mod fleet;
mod node;
mod tables;

use anyhow::{Context, Result};
use clap::Parser;
use fleet::Fleet;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde::Deserialize;
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::PathBuf;

/// Unlike the node's allocator, it leaves zeroed memory untouched, such as the 3 MB receive buffer of each socket.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Runs brokers and servers without rows against a test cluster
#[derive(Parser)]
#[command(name = "gamay-hollow")]
struct Options {
    /// The data directory of a controller of a test cluster with subscriptions. Its CA signs the nodes' certificates.
    #[arg(long)]
    controller_dir: PathBuf,
    /// The Unix socket to create. It takes one line of JSON for each connection, and answers with one.
    #[arg(long)]
    socket: PathBuf,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
enum Request {
    /// Adds tenants with so many nodes each, spread over three zones.
    AddTenants {
        tenants: usize,
        servers: usize,
        brokers: usize,
    },
    /// Spreads these over the tenants that have none yet.
    AddTables {
        tables: usize,
        segments: usize,
    },
    /// By host id or zone.
    Stop(String),
    Start(String),
    Status,
    /// Counts the segments for which a broker knows no live replica.
    Unserved,
    /// Returns how long each new segment has taken to reach each of its brokers since the last such request.
    Delays,
}

fn main() -> Result<()> {
    let options = Options::parse();
    // Each node has three sockets.
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit })?;
    rustix::thread::disable_transparent_huge_pages(true)?;
    let fleet = Fleet::new(&options.controller_dir)?;
    let listener = UnixListener::bind(&options.socket).with_context(|| format!("bind {}", options.socket.display()))?;
    std::thread::scope(|scope| {
        for connection in listener.incoming() {
            let (fleet, mut connection) = (&fleet, connection?);
            scope.spawn(move || {
                let response =
                    respond(fleet, &connection).unwrap_or_else(|error| json!({"error": format!("{error:#}")}));
                writeln!(connection, "{response}")
            });
        }
        Ok(())
    })
}

fn respond(fleet: &Fleet, connection: &UnixStream) -> Result<Value> {
    let mut line = String::new();
    BufReader::new(connection).read_line(&mut line)?;
    match serde_json::from_str(&line)? {
        Request::AddTenants { tenants, servers, brokers } => fleet.add_tenants(tenants, servers, brokers)?,
        Request::AddTables { tables, segments } => fleet.add_tables(tables, segments)?,
        Request::Stop(name) => fleet.stop(&name)?,
        Request::Start(name) => fleet.start(&name)?,
        Request::Status => {}
        Request::Unserved => return Ok(fleet.unserved()),
        Request::Delays => return Ok(json!({"delaysMs": fleet.take_delays()})),
    }
    Ok(fleet.status())
}
