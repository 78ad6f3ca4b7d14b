//! `gamay maintenance`, `gamay decommission` and `gamay replace-host`.

use super::follow::POLL;
use super::{Common, change_query, print_outcome, time};
use crate::cli::client::encode;
use crate::cli::cluster::{items, print_table, text};
use anyhow::{Result, bail, ensure};
use serde_json::{Value, json};

const CLAIMS: &str = "/maintenance/claims";

#[derive(Debug, clap::Subcommand)]
pub(in crate::cli) enum Command {
    /// Show which of the instances may stop together; fails if any may not
    Check(CheckArgs),
    /// Claim the instances that may stop, after moving queries and sole replicas away; fails if any may not
    Begin(BeginArgs),
    /// Extend a claim
    Renew(RenewArgs),
    /// Return instances to service
    End(EndArgs),
    /// List the claims
    List(Common),
}

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct CheckArgs {
    /// Instance names, node ids or host ids
    #[arg(required_unless_present = "deploy")]
    instances: Vec<String>,
    /// Let the only replica, broker or controller stop
    #[arg(long)]
    allow_downtime: bool,
    /// The stop changes software or configuration, which is refused during a migration
    #[arg(long)]
    deploy: bool,
    #[command(flatten)]
    common: Common,
}

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct BeginArgs {
    #[command(flatten)]
    check: CheckArgs,
    /// Shown to other operators
    #[arg(long)]
    reason: Option<String>,
    /// The claim expires after this time
    #[arg(long, default_value_t = 600)]
    ttl_seconds: u32,
    /// Run the checks and change nothing
    #[arg(long)]
    dry_run: bool,
}

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct RenewArgs {
    /// Claim id
    claim: String,
    /// The claim expires this long from now
    #[arg(long, default_value_t = 600)]
    ttl_seconds: u32,
    /// Show the claim and change nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    common: Common,
}

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct EndArgs {
    /// Instance names, node ids, host ids or claim ids
    #[arg(required = true)]
    instances: Vec<String>,
    /// Run the checks and change nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    common: Common,
}

/// Move all data off instances, shut them down and remove them
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct DecommissionArgs {
    /// Instance names, node ids or host ids
    #[arg(required = true)]
    instances: Vec<String>,
    #[command(flatten)]
    removal: Removal,
}

/// Give an instance's tags and replicas to another one, then decommission it
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct ReplaceArgs {
    /// The instance to remove; it may be down
    old: String,
    /// The instance that takes over; it must have joined
    new: String,
    #[command(flatten)]
    removal: Removal,
}

#[derive(Debug, clap::Args)]
struct Removal {
    /// Show what would move and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Show progress until the job ends (the default)
    #[arg(long, conflicts_with = "no_wait")]
    wait: bool,
    /// Return once the job has started
    #[arg(long)]
    no_wait: bool,
    #[command(flatten)]
    common: Common,
}

pub(super) fn run(command: Command) -> Result<()> {
    match command {
        Command::Check(args) => args.report(&args.request(json!({"dryRun": true}))?),
        Command::Begin(args) => begin(args),
        Command::Renew(RenewArgs { claim, ttl_seconds, dry_run, common }) => {
            let claim = if dry_run { common.get(&path(&claim))? } else { renew(&common, &claim, ttl_seconds)? };
            common.print(&claim, |claim| print_claims(&json!([claim])))
        }
        Command::End(args) => end(&args),
        Command::List(common) => common.print(&common.get(CLAIMS)?, |list| print_claims(&list["claims"])),
    }
}

pub(super) fn begin(BeginArgs { check, reason, ttl_seconds, dry_run }: BeginArgs) -> Result<()> {
    let mut verdict =
        check.request(json!({"reason": reason, "ttlSeconds": ttl_seconds, "dryRun": dry_run, "drain": true}))?;
    if !dry_run && verdict["draining"] != json!([]) {
        let claim = await_drain(&check.common, &text(&verdict["claimId"]), ttl_seconds)?;
        verdict["approved"] = items(&verdict["approved"]).chain(items(&verdict["draining"])).cloned().collect();
        verdict["draining"] = json!([]);
        verdict["expiresAtMs"] = claim["expiresAtMs"].clone();
    }
    check.report(&verdict)
}

impl CheckArgs {
    fn request(&self, mut body: Value) -> Result<Value> {
        body["instances"] = json!(self.instances);
        body["allowDowntime"] = self.allow_downtime.into();
        body["deploy"] = self.deploy.into();
        self.common.post(CLAIMS, &body)
    }

    fn report(&self, verdict: &Value) -> Result<()> {
        self.common.print(verdict, |verdict| {
            items(&verdict["approved"]).for_each(|instance| println!("approved  {}", text(instance)));
            items(&verdict["draining"])
                .for_each(|instance| println!("approved  {}, once its sole replicas have moved", text(instance)));
            items(&verdict["denied"])
                .for_each(|denied| println!("denied    {}: {}", text(&denied["instance"]), text(&denied["reason"])));
            if let Some(id) = verdict["claimId"].as_str() {
                println!("{id} expires at {} UTC; `gamay maintenance end {id}` ends it", time(&verdict["expiresAtMs"]));
            }
            Ok(())
        })?;
        ensure!(verdict["denied"] == json!([]), "not every instance may stop");
        Ok(())
    }
}

fn await_drain(common: &Common, id: &str, ttl_seconds: u32) -> Result<Value> {
    let mut controllers = common.controllers()?;
    loop {
        let claim = controllers.call(&path(id), None)?.success()?;
        if items(&claim["instances"]).all(|instance| instance["waitingFor"].is_null()) {
            return renew(common, id, ttl_seconds);
        }
        if let Some(job) = claim["drainJobId"].as_str()
            && let Err(error) = controllers.wait(job)
        {
            bail!("{error:#}; retry that job, or run `gamay maintenance end {id}`");
        }
        std::thread::sleep(POLL);
    }
}

fn renew(common: &Common, id: &str, ttl_seconds: u32) -> Result<Value> {
    common.client()?.put(&path(id), &json!({"ttlSeconds": ttl_seconds}))?.success()
}

fn end(args: &EndArgs) -> Result<()> {
    let (claims, mut released) = (args.common.get(CLAIMS)?, Vec::new());
    let is_named = |name: &Value| args.instances.contains(&text(name));
    for claim in items(&claims["claims"]) {
        let named = items(&claim["instances"]).filter(|node| {
            [&claim["claimId"], &node["nodeId"], &node["hostId"]].into_iter().chain(items(&node["names"])).any(is_named)
        });
        let nodes: Vec<String> = named.map(|node| text(&node["nodeId"])).collect();
        if !nodes.is_empty() {
            let path = path(&text(&claim["claimId"])) + &change_query(&nodes, args.dry_run);
            released.extend(items(&args.common.client()?.delete(&path)?.success()?["released"]).cloned());
        }
    }
    ensure!(
        !released.is_empty(),
        "none of these is claimed, so the claim may have expired; see `gamay maintenance list`"
    );
    args.common.print(&json!({"released": released, "dryRun": args.dry_run}), |response| {
        println!("{} {}", if args.dry_run { "would release" } else { "released" }, text(&response["released"]));
        Ok(())
    })
}

fn path(claim: &str) -> String {
    format!("{CLAIMS}/{}", encode(claim))
}

fn print_claims(claims: &Value) -> Result<()> {
    if items(claims).next().is_none() {
        println!("no maintenance claims");
        return Ok(());
    }
    let rows = items(claims).flat_map(|claim| {
        items(&claim["instances"]).map(|node| {
            json!([
                claim["claimId"],
                claim["reason"],
                time(&claim["expiresAtMs"]),
                node["instance"],
                node["phase"],
                node["waitingFor"]
            ])
        })
    });
    print_table(&["claim", "reason", "expires (UTC)", "instance", "phase", "waiting for"], rows)
}

pub(super) fn decommission(args: DecommissionArgs) -> Result<()> {
    args.removal.run(&args.instances, None)
}

pub(super) fn replace(args: ReplaceArgs) -> Result<()> {
    args.removal.run(&[args.old], Some(args.new))
}

impl Removal {
    fn run(&self, instances: &[String], replacement: Option<String>) -> Result<()> {
        let request = json!({"instances": instances, "replacement": replacement, "dryRun": self.dry_run});
        let plan = self.common.post("/maintenance/decommissions", &request)?;
        let (moves, job) = (&plan["moves"], plan["jobId"].as_str());
        let summary = format!(
            "{} copy {} replicas ({}) of {} tables and remove {}",
            job.map_or_else(|| "would".to_owned(), |job| format!("{job} will")),
            moves["segments"],
            indicatif::HumanBytes(moves["bytes"].as_u64().unwrap_or(0)),
            moves["tables"],
            text(&plan["instances"])
        );
        let Some(job) = job.filter(|_| self.wait || !self.no_wait) else {
            println!("{}", if self.common.json { format!("{plan:#}") } else { summary });
            return Ok(());
        };
        eprintln!("{summary}");
        self.common.print(&self.common.controllers()?.wait(job)?, print_outcome)
    }
}
