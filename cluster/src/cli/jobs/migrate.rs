//! `gamay migrate`.

use super::executor::{self, CONTROLLERS_VARIABLE, TASK_VARIABLE, Template};
use super::follow::{Controllers, POLL};
use super::{Common, change_query, job_path, outcome, print_action, print_job, print_outcome};
use crate::cli::client::{controller_address, encode};
use crate::cli::cluster::{items, print_fields, text};
use anyhow::{Context, Result, ensure};
use cluster_types::Roles;
use serde_json::{Value, json};

#[derive(Debug, clap::Subcommand)]
pub(in crate::cli) enum Command {
    /// Start a migration
    Start(StartArgs),
    /// Show the waves and the state of every host
    Status(Target),
    /// Carry out the host steps of a running migration
    #[command(mut_arg("exec", |exec| exec.required(true)))]
    Work(WorkArgs),
    /// Inside an --exec command: succeed only if its host may stop now
    MayStop(MayStopArgs),
    /// Let the running steps end, and start no others
    Pause(StopArgs),
    /// Continue; failed hosts are judged again without repeating their steps
    Resume(ProceedArgs),
    /// Repeat the steps of the failed hosts
    Retry(HostArgs),
    /// Go on without the failed hosts
    Skip(Forced<HostArgs>),
    /// Undo the migration, last wave first
    Rollback(ProceedArgs),
    /// Stop the migration; migrated hosts stay migrated
    Cancel(Forced<StopArgs>),
}

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Forced<T: clap::Args> {
    #[command(flatten)]
    args: T,
    /// Stop running commands instead of waiting for them
    #[arg(long)]
    force: bool,
}

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct MayStopArgs {
    /// Wait until it may, or until the step times out or is cancelled
    #[arg(long)]
    wait: bool,
    /// The step, as JOB/TOKEN (default: GAMAY_TASK, which the executor sets)
    #[arg(long)]
    task: Option<String>,
    /// Addresses of controllers (default: those of the executor)
    #[arg(long)]
    controller: Option<String>,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct StartArgs {
    /// in-place restarts each host with its data; out-of-place adds a new host before the old one goes
    #[arg(long, value_parser = ["in-place", "out-of-place"])]
    mode: String,
    /// Only nodes with one of these roles, comma-separated
    #[arg(long)]
    roles: Option<Roles>,
    /// Only nodes of these tenants
    #[arg(long, value_delimiter = ',')]
    tenants: Vec<String>,
    /// Only these instances, node ids or host ids
    #[arg(long, value_delimiter = ',')]
    instances: Vec<String>,
    /// The most hosts that are out of service together
    #[arg(long, default_value_t = 1000)]
    max_hosts_per_wave: usize,
    /// How long each wave is compared with its peers
    #[arg(long, default_value_t = 30)]
    observe_seconds: u32,
    /// How much slower a migrated host may be
    #[arg(long, default_value_t = 15)]
    latency_tolerance_percent: u32,
    /// A host that is still down this long after its step is replaced, and one that has not restarted fails
    #[arg(long, default_value_t = 900)]
    return_timeout_seconds: u32,
    /// A command that runs longer is stopped, and its host fails (default: 7200)
    #[arg(long)]
    step_timeout_seconds: Option<u32>,
    /// In place: what a step may stop. A host is claimed with every node on it (default: host)
    #[arg(long, value_parser = ["host", "instance"])]
    unit: Option<String>,
    /// In place: what the cluster must see before a step counts (default: restart)
    #[arg(long, value_parser = ["restart", "nothing"])]
    expect: Option<String>,
    /// Let the only replica, broker or controller stop
    #[arg(long)]
    allow_downtime: bool,
    /// Show the waves and change nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    work: Work,
    #[command(flatten)]
    common: Common,
}

#[derive(Debug, Default, clap::Args)]
struct Work {
    /// Run this for each host, on this machine and without a shell; implies --wait. Placeholders: {instance}, {host},
    /// {hostId}, {nodeId}, {zone}, {role}, {tenant} and {action}
    #[arg(long, value_name = "COMMAND")]
    exec: Option<Template>,
    /// The most commands that run at once
    #[arg(long, default_value_t = 16, requires = "exec", value_parser = clap::value_parser!(u16).range(1..=256))]
    parallel: u16,
    /// Show progress until the migration ends or halts; fails unless it succeeds
    #[arg(long)]
    wait: bool,
}

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Target {
    /// Job id (default: the latest migration)
    #[arg(long)]
    job: Option<String>,
    #[command(flatten)]
    common: Common,
}

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct WorkArgs {
    #[command(flatten)]
    work: Work,
    #[command(flatten)]
    target: Target,
}

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct StopArgs {
    /// Run the checks and change nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    target: Target,
}

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct ProceedArgs {
    #[command(flatten)]
    work: Work,
    #[command(flatten)]
    change: StopArgs,
}

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct HostArgs {
    /// These instances instead
    instances: Vec<String>,
    #[command(flatten)]
    proceed: ProceedArgs,
}

pub(super) fn run(command: Command) -> Result<()> {
    let stop = |change| ProceedArgs { work: Work::default(), change };
    let force =
        matches!(command, Command::Cancel(Forced { force: true, .. }) | Command::Skip(Forced { force: true, .. }));
    let (action, instances, ProceedArgs { work, change: StopArgs { dry_run, target } }) = match command {
        Command::Start(args) => return start(&args),
        Command::Status(target) => return target.common.print(&target.common.get(&path(&target.id()?))?, print_status),
        Command::Work(args) => return args.work.finish(&args.target.common, &args.target.id()?),
        Command::MayStop(args) => return may_stop(args),
        Command::Pause(args) => ("pause", Vec::new(), stop(args)),
        Command::Cancel(Forced { args, .. }) => ("cancel", Vec::new(), stop(args)),
        Command::Resume(args) => ("resume", Vec::new(), args),
        Command::Rollback(args) => ("rollback", Vec::new(), args),
        Command::Retry(args) => ("retry", args.instances, args.proceed),
        Command::Skip(Forced { args, .. }) => ("skip", args.instances, args.proceed),
    };
    let id = target.id()?;
    let query = change_query(&instances, dry_run) + if force { "&force=true" } else { "" };
    let response = target.common.post(&format!("{}/{action}{query}", job_path(&id)), &json!({}))?;
    if work.waits() && !dry_run {
        return work.finish(&target.common, &id);
    }
    target.common.print(&response, |response| print_action(action, response))
}

fn may_stop(args: MayStopArgs) -> Result<()> {
    let task = args.task.or_else(|| std::env::var(TASK_VARIABLE).ok());
    let task = task.context("run this inside an --exec command, or pass --task JOB/TOKEN")?;
    let (job, token) = task.split_once('/').with_context(|| format!("`{task}` is not JOB/TOKEN"))?;
    let urls = args.controller.or_else(|| std::env::var(CONTROLLERS_VARIABLE).ok()).unwrap_or_else(controller_address);
    let (mut controllers, path) =
        (Controllers::new(&urls)?, format!("{}/tasks/{}/heartbeat", path(job), encode(token)));
    let mut ask = || controllers.call(&path, Some(&json!({})))?.success();
    let mut answer = ask()?;
    if args.wait && answer["mayStop"] != true {
        eprintln!("waiting until the host may stop; `gamay migrate status` says why");
        while answer["mayStop"] != true {
            std::thread::sleep(4 * POLL);
            answer = ask()?;
        }
    }
    if args.json {
        println!("{answer:#}");
    }
    ensure!(answer["mayStop"] == true, "the host must not stop now; `gamay migrate status` says why");
    Ok(())
}

fn start(args: &StartArgs) -> Result<()> {
    let mut request = json!({
        "mode": args.mode,
        "roles": args.roles.unwrap_or_default(),
        "tenants": args.tenants,
        "instances": args.instances,
        "maxHostsPerWave": args.max_hosts_per_wave,
        "observeSeconds": args.observe_seconds,
        "latencyTolerancePercent": args.latency_tolerance_percent,
        "returnTimeoutSeconds": args.return_timeout_seconds,
        "allowDowntime": args.allow_downtime,
        "dryRun": args.dry_run,
    });
    // An older controller refuses keys that it does not know.
    let steps = [
        ("unit", json!(args.unit)),
        ("expect", json!(args.expect)),
        ("stepTimeoutSeconds", json!(args.step_timeout_seconds)),
    ];
    steps.into_iter().filter(|(_, value)| !value.is_null()).for_each(|(key, value)| request[key] = value);
    let plan = args.common.post("/migrations", &request)?;
    match plan["jobId"].as_str() {
        Some(id) if args.work.waits() => {
            eprintln!("started {id}; if this command is interrupted, continue with `gamay migrate work`");
            return args.work.finish(&args.common, id);
        }
        Some(id) => eprintln!("started {id}; it needs an executor, such as `gamay migrate work --exec COMMAND`"),
        None => {}
    }
    let columns = [("wave", "/wave"), ("zone", "/zone"), ("canaries", "/canaries"), ("instances", "/instances")];
    args.common.print(&plan, |plan| print_fields(&plan["waves"], &columns))
}

impl Work {
    fn waits(&self) -> bool {
        self.wait || self.exec.is_some()
    }

    fn finish(&self, common: &Common, id: &str) -> Result<()> {
        let (mut controllers, path) = (common.controllers()?, path(id));
        let rollback = controllers.call(&path, None)?.success()?["rollback"] == true;
        match &self.exec {
            Some(template) => executor::run(&mut controllers, id, template, self.parallel, rollback)?,
            None => drop(controllers.follow(id)?),
        }
        let job = controllers.call(&path, None)?.success()?;
        for host in items(&job["hosts"]).filter(|host| host["message"] != "" && host["phase"] != "failed") {
            eprintln!("warning: {} is {}: {}", text(&host["instance"]), text(&host["phase"]), text(&host["message"]));
        }
        let succeeded = job["status"] == if rollback { "CANCELLED" } else { "DONE" } && job["done"] == job["total"];
        if succeeded || common.json {
            common.print(&job, print_outcome)?;
        }
        ensure!(succeeded, "{}", outcome(&job));
        Ok(())
    }
}

impl Target {
    fn id(&self) -> Result<String> {
        if let Some(id) = &self.job {
            return Ok(id.clone());
        }
        let list = self.common.get("/jobs?kind=migration")?;
        let latest = items(&list["jobs"]).max_by_key(|job| job["updatedAtMs"].as_i64());
        latest.map(|job| text(&job["jobId"])).context("there is no migration; `gamay migrate start` begins one")
    }
}

pub(super) fn path(id: &str) -> String {
    format!("/migrations/{}", encode(id))
}

fn print_status(job: &Value) -> Result<()> {
    print_job(job)?;
    print_fields(
        &job["hosts"],
        &[
            ("wave", "/wave"),
            ("zone", "/zone"),
            ("tenant", "/tenant"),
            ("host", "/hostId"),
            ("instance", "/instance"),
            ("selected", "/selected"),
            ("phase", "/phase"),
            ("rollback", "/rollback"),
            ("may stop", "/mayStop"),
            ("replacement", "/replacement"),
            ("message", "/message"),
        ],
    )
}
