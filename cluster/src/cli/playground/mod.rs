//! `gamay playground`: a cluster of real processes on this machine.

mod process;

use super::client::Client;
use super::join_token;
use crate::roles::removal::REMOVED;
use anyhow::{Context, Result, bail, ensure};
use cluster_types::NodeRole;
use process::{POLL, Process};
use rustix::process::Signal;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const FILE: &str = "playground.json";
const NODES_MAX: usize = 100;
const HEALTH_TIMEOUT: Duration = Duration::from_secs(120);

/// Run a cluster of real processes on loopback ports, for demos, tests and rehearsals
#[derive(Debug, clap::Args)]
pub(super) struct PlaygroundArgs {
    #[command(subcommand)]
    action: Action,
    /// Folder for the data and logs of all nodes
    #[arg(long, global = true, default_value = "gamay-playground")]
    dir: PathBuf,
    /// Print JSON
    #[arg(long, global = true)]
    json: bool,
    /// Show the nodes that would be affected and change nothing
    #[arg(long, global = true)]
    dry_run: bool,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Create the cluster, or start its stopped nodes; returns when it is healthy
    Up(UpArgs),
    /// List the nodes in creation order; needs no controller
    Status,
    /// Add a node
    Add {
        /// controller, broker or server
        #[arg(long)]
        role: NodeRole,
        /// Availability zone
        #[arg(long, value_parser = cluster_controller::join::parse_label)]
        zone: String,
        /// Further flags of `gamay start`
        #[arg(last = true)]
        flags: Vec<String>,
    },
    /// Start a stopped node on its old ports
    Start(StartNodeArgs),
    /// Stop a node with SIGTERM
    Stop {
        /// Instance name, or a short name such as server-1
        instance: String,
    },
    /// Stop a node and start it again
    Restart(StartNodeArgs),
    /// Stop all nodes; the data stays
    Down,
}

#[derive(Debug, clap::Args)]
struct UpArgs {
    /// Number of controllers (default: 3)
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=16))]
    controllers: Option<u8>,
    /// Number of brokers (default: 1)
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=16))]
    brokers: Option<u8>,
    /// Number of servers (default: 3)
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=64))]
    servers: Option<u8>,
    /// Number of zones, named a, b, c and so on (default: 3)
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=26))]
    zones: Option<u8>,
    /// Further flags of `gamay start`, for every node
    #[arg(last = true)]
    flags: Vec<String>,
}

#[derive(Debug, clap::Args)]
struct StartNodeArgs {
    /// Instance name, or a short name such as server-1
    instance: String,
    /// Further flags of `gamay start`
    #[arg(last = true)]
    flags: Vec<String>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Playground {
    /// Controllers, brokers, servers and zones that `up` creates.
    shape: [u8; 4],
    flags: Vec<String>,
    nodes: Vec<Process>,
    #[serde(skip)]
    dir: PathBuf,
    #[serde(skip)]
    dry_run: bool,
}

pub(super) fn run(args: PlaygroundArgs) -> Result<()> {
    let creates = matches!(args.action, Action::Up(_));
    if creates && !args.dry_run {
        fs::create_dir_all(&args.dir).with_context(|| format!("create {}", args.dir.display()))?;
    }
    let dir = args.dir.canonicalize().or_else(|_| std::path::absolute(&args.dir))?;
    // Only `up` and `add` write the list of nodes.
    let writes = creates || matches!(args.action, Action::Add { .. });
    let lock = File::open(&dir).ok().filter(|_| writes);
    lock.as_ref().map(File::lock).transpose()?;
    let mut playground = Playground { dry_run: args.dry_run, dir: dir.clone(), ..Playground::load(&dir, creates)? };
    match args.action {
        Action::Up(up) => playground.up(up)?,
        Action::Status => {}
        Action::Add { role, zone, flags } => playground.add(role, zone, &flags)?,
        Action::Start(node) => playground.start(playground.find(&node.instance)?, &node.flags)?,
        Action::Stop { instance } => playground.stop(&[playground.find(&instance)?])?,
        Action::Restart(StartNodeArgs { instance, flags }) => {
            playground.stop(&[playground.find(&instance)?])?;
            playground.start(playground.find(&instance)?, &flags)?;
        }
        Action::Down => playground.stop(&playground.nodes.iter().collect::<Vec<_>>())?,
    }
    playground.print(args.json);
    if creates && !args.json && !args.dry_run {
        let urls = |role| playground.with_role(role).map(Process::url).collect::<Vec<_>>().join(",");
        println!("\nexport GAMAY_CONTROLLER={} GAMAY_BROKER={}", urls(NodeRole::Controller), urls(NodeRole::Broker));
    }
    Ok(())
}

impl Playground {
    fn load(dir: &Path, may_create: bool) -> Result<Playground> {
        let path = dir.join(FILE);
        if path.exists() {
            return serde_json::from_slice(&fs::read(&path)?).with_context(|| format!("read {}", path.display()));
        }
        ensure!(may_create, "{} holds no playground; `gamay playground up` creates one", dir.display());
        Ok(Playground::default())
    }

    fn up(&mut self, args: UpArgs) -> Result<()> {
        let given = [args.controllers, args.brokers, args.servers, args.zones];
        if self.nodes.is_empty() {
            self.shape = std::array::from_fn(|i| given[i].unwrap_or([3, 1, 3, 3][i]));
            self.flags.clone_from(&args.flags);
        }
        let [controllers, brokers, servers, zones] = self.shape;
        ensure!(
            given.iter().zip(self.shape).all(|(given, present)| given.is_none_or(|given| given == present))
                && (args.flags.is_empty() || args.flags == self.flags),
            "this playground was created with other settings; leave them out, use `gamay playground add`, or choose another --dir"
        );
        for node in &self.nodes {
            match self.start(node, &[]) {
                Err(error) if error.to_string().contains(REMOVED) => {
                    eprintln!("{} was removed from the cluster", node.name)
                }
                started => started?,
            }
        }
        for (role, count) in
            [(NodeRole::Controller, controllers), (NodeRole::Broker, brokers), (NodeRole::Server, servers)]
        {
            for number in self.with_role(role).count() as u8..count {
                self.add(role, char::from(b'a' + number % zones).to_string(), &[])?;
            }
        }
        if self.dry_run { Ok(()) } else { self.await_health() }
    }

    fn add(&mut self, role: NodeRole, zone: String, flags: &[String]) -> Result<()> {
        ensure!(self.nodes.len() < NODES_MAX, "a playground has at most {NODES_MAX} nodes");
        let node = Process::new(role, zone, &self.nodes)?;
        let data = self.dir.join(&node.name);
        ensure!(!data.exists(), "{} is in the way; move it or choose another --dir", data.display());
        if self.announce("add", &node) {
            let request = json!({"roles": [role], "zone": node.zone});
            let token = if self.nodes.is_empty() {
                Value::Null
            } else {
                self.any_controller(|url| join_token::create(url, &request))?
            };
            let mut flags = [&self.flags, flags].concat();
            // Nodes that are given one host id stand for a shared host.
            let has_host = flags.iter().any(|flag| flag.starts_with("--host-id"));
            flags.splice(
                ..0,
                node.first_flags().into_iter().filter(|flag| !(has_host && flag.starts_with("--host-id"))),
            );
            // The folder was created just now and holds no table yet.
            node.start(&self.dir, &flags, token["token"].as_str()).inspect_err(|_| drop(fs::remove_dir_all(&data)))?;
        }
        self.nodes.push(node);
        if self.dry_run {
            Ok(())
        } else {
            crate::roles::replace_file(&self.dir.join(FILE), &serde_json::to_string_pretty(self)?)
        }
    }

    fn start(&self, node: &Process, flags: &[String]) -> Result<()> {
        // A process that was killed a moment ago may still be listed.
        let running = (0..10).all(|_| node.pid(&self.dir).inspect(|_| std::thread::sleep(POLL)).is_some());
        if running && !self.dry_run {
            ensure!(flags.is_empty(), "{} is running; use `gamay playground restart` to change its flags", node.name);
            return Ok(());
        }
        // Without its data directory the node would found a new cluster on the default ports.
        ensure!(
            self.dir.join(&node.name).join("lock").exists(),
            "the data of {} is gone; use `gamay playground add`",
            node.name
        );
        if self.announce("start", node) { node.start(&self.dir, flags, None) } else { Ok(()) }
    }

    fn stop(&self, nodes: &[&Process]) -> Result<()> {
        let running: Vec<_> =
            nodes.iter().filter(|node| node.pid(&self.dir).is_some() && self.announce("stop", node)).collect();
        for signal in [Signal::TERM, Signal::CONT] {
            running.iter().try_for_each(|node| node.signal(&self.dir, signal))?;
        }
        for node in running.iter().filter(|node| !node.await_exit(&self.dir)) {
            eprintln!("{} did not stop in time; killing it", node.name);
            node.signal(&self.dir, Signal::KILL)?;
        }
        Ok(())
    }

    /// Prints a step, and returns whether to take it.
    fn announce(&self, step: &str, node: &Process) -> bool {
        eprintln!("{}{step} {} in zone {}", if self.dry_run { "would " } else { "" }, node.name, node.zone);
        !self.dry_run
    }

    /// Healthy: every controller sees a leader, the full set of voters and all nodes up, and every node is ready.
    fn await_health(&self) -> Result<()> {
        let check = |node: &Process| {
            let client = Client::controller(&node.url())?;
            client.get("/health/readiness")?.success()?;
            if node.role == NodeRole::Controller {
                let status = client.get("/cluster/status")?.success()?;
                let nodes = status["nodes"].as_array().context("the status lists no nodes")?;
                let voters = nodes.iter().filter(|node| node["raft"] == "leader" || node["raft"] == "voter").count();
                let controllers = nodes.iter().filter(|node| !node["raft"].is_null()).count();
                ensure!(
                    !status["leader"].is_null() && (controllers < 3 || voters >= 3),
                    "the Raft group is still forming"
                );
                ensure!(nodes.iter().all(|node| node["state"] == "up"), "not all nodes are up");
            }
            Ok(())
        };
        let started = Instant::now();
        loop {
            match self
                .nodes
                .iter()
                .filter(|node| node.pid(&self.dir).is_some())
                .try_for_each(|node| check(node).with_context(|| node.name.clone()))
            {
                Err(_) if started.elapsed() < HEALTH_TIMEOUT => std::thread::sleep(5 * POLL),
                checked => {
                    return checked
                        .context("the nodes run but are not healthy; see their logs, or run `gamay playground down`");
                }
            }
        }
    }

    fn any_controller(&self, request: impl Fn(&str) -> Result<Value>) -> Result<Value> {
        let mut result = Err(anyhow::anyhow!("no controller is running; start one with `gamay playground start`"));
        for node in self.with_role(NodeRole::Controller).filter(|node| node.pid(&self.dir).is_some()) {
            result = result.or_else(|_| request(&node.url()));
        }
        result
    }

    fn with_role(&self, role: NodeRole) -> impl Iterator<Item = &Process> {
        self.nodes.iter().filter(move |node| node.role == role)
    }

    fn find(&self, instance: &str) -> Result<&Process> {
        match self.nodes.iter().find(|node| node.name == instance || node.instance() == instance) {
            Some(node) => Ok(node),
            None => bail!("there is no node `{instance}`; `gamay playground status` lists them"),
        }
    }

    fn print(&self, json: bool) {
        if json {
            return println!(
                "{}",
                json!({"nodes": self.nodes.iter().map(|node| node.describe(&self.dir)).collect::<Vec<_>>()})
            );
        }
        println!("{:<14} {:<27} {:<5} {:<8} url", "name", "instance", "zone", "pid");
        for node in &self.nodes {
            let pid = node.pid(&self.dir).map_or_else(|| "stopped".to_owned(), |pid| pid.as_raw_nonzero().to_string());
            println!("{:<14} {:<27} {:<5} {pid:<8} {}", node.name, node.instance(), node.zone, node.url());
        }
    }
}
