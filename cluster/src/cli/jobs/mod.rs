//! `gamay jobs`, and the commands that take hosts out of service.

mod executor;
pub(super) mod follow;
mod maintenance;
mod migrate;
mod process_group;
mod task;

use super::client::{self, Client, encode};
use super::cluster::{items, print_fields, print_table, text};
use anyhow::Result;
use follow::Controllers;
use serde_json::{Value, json};

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    /// Ask which hosts may stop, and claim them for maintenance
    #[command(subcommand)]
    Maintenance(maintenance::Command),
    /// Short for `gamay maintenance begin`
    Drain(maintenance::BeginArgs),
    Decommission(maintenance::DecommissionArgs),
    ReplaceHost(maintenance::ReplaceArgs),
    /// Migrate hosts wave by wave without downtime
    #[command(subcommand)]
    Migrate(migrate::Command),
    /// Inspect and control rebalances, migrations, tasks and other jobs
    #[command(subcommand)]
    Jobs(JobsCommand),
    /// Run and inspect minion tasks, such as merges and compactions
    #[command(subcommand)]
    Task(task::Command),
}

#[derive(Debug, clap::Subcommand)]
pub(super) enum JobsCommand {
    /// List the jobs, newest first
    List(Common),
    /// Show a job with its children and history
    Show(JobArgs),
    /// Show a job's progress until it ends; fails unless it succeeds
    Wait(JobArgs),
    /// Start no further steps
    Pause(ActionArgs),
    /// Continue a paused or cancelled job
    Resume(ActionArgs),
    /// Run a failed job again
    Retry(ActionArgs),
    /// Stop a job; what it has done stays done
    Cancel(ActionArgs),
}

#[derive(Debug, clap::Args)]
pub(super) struct Common {
    /// Addresses of controllers; GAMAY_CONTROLLER sets the default
    #[arg(long, default_value_t = client::controller_address())]
    controller: String,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(Debug, clap::Args)]
pub(super) struct JobArgs {
    /// Job id
    job: String,
    #[command(flatten)]
    common: Common,
}

#[derive(Debug, clap::Args)]
pub(super) struct ActionArgs {
    #[command(flatten)]
    target: JobArgs,
    /// Run the checks and change nothing
    #[arg(long)]
    dry_run: bool,
}

pub(super) fn run(command: Command) -> Result<()> {
    match command {
        Command::Maintenance(command) => maintenance::run(command),
        Command::Drain(args) => maintenance::begin(args),
        Command::Decommission(args) => maintenance::decommission(args),
        Command::ReplaceHost(args) => maintenance::replace(args),
        Command::Migrate(command) => migrate::run(command),
        Command::Jobs(command) => run_jobs(command),
        Command::Task(command) => task::run(command),
    }
}

fn run_jobs(command: JobsCommand) -> Result<()> {
    let (action, ActionArgs { target: JobArgs { job, common }, dry_run }) = match command {
        JobsCommand::List(common) => return common.print(&common.get("/jobs")?, |list| print_jobs(&list["jobs"])),
        JobsCommand::Show(JobArgs { job, common }) => return common.print(&common.get(&job_path(&job))?, print_job),
        JobsCommand::Wait(JobArgs { job, common }) => {
            return common.print(&common.controllers()?.wait(&job)?, print_outcome);
        }
        JobsCommand::Pause(args) => ("pause", args),
        JobsCommand::Resume(args) => ("resume", args),
        JobsCommand::Retry(args) => ("retry", args),
        JobsCommand::Cancel(args) => ("cancel", args),
    };
    common.print(&common.act(&job, action, dry_run)?, |response| print_action(action, response))
}

impl Common {
    fn client(&self) -> Result<Client> {
        Client::controller(&self.controller)
    }

    fn controllers(&self) -> Result<Controllers> {
        Controllers::new(&self.controller)
    }

    fn get(&self, path: &str) -> Result<Value> {
        self.client()?.get(path)?.success()
    }

    fn post(&self, path: &str, body: &Value) -> Result<Value> {
        let response = self.client()?.post(path, body)?.success()?;
        items(&response["warnings"]).for_each(|warning| eprintln!("warning: {}", text(warning)));
        Ok(response)
    }

    fn act(&self, job: &str, action: &str, dry_run: bool) -> Result<Value> {
        self.post(&format!("{}/{action}{}", job_path(job), change_query(&[], dry_run)), &json!({}))
    }

    fn print(&self, value: &Value, print: impl FnOnce(&Value) -> Result<()>) -> Result<()> {
        if !self.json {
            return print(value);
        }
        println!("{value:#}");
        Ok(())
    }
}

fn job_path(id: &str) -> String {
    format!("/jobs/{}", encode(id))
}

fn change_query(instances: &[String], dry_run: bool) -> String {
    let instances = (!instances.is_empty()).then(|| format!("&instances={}", encode(&instances.join(","))));
    format!("?dryRun={dry_run}{}", instances.unwrap_or_default())
}

fn print_action(action: &str, response: &Value) -> Result<()> {
    let verb = if response["dryRun"] == true { "would" } else { "will" };
    println!("{}", format!("{} {verb} {action} {}", text(&response["jobId"]), text(&response["instances"])).trim_end());
    Ok(())
}

fn print_outcome(job: &Value) -> Result<()> {
    println!("{}", outcome(job));
    Ok(())
}

fn outcome(job: &Value) -> String {
    let line = format!("{} is {}: {}", text(&job["jobId"]), text(&job["status"]).to_lowercase(), text(&job["message"]));
    line.trim_end_matches([':', ' ']).to_owned()
}

pub(super) fn print_jobs(jobs: &Value) -> Result<()> {
    print_fields(
        jobs,
        &[
            ("job", "/jobId"),
            ("title", "/title"),
            ("status", "/status"),
            ("done", "/done"),
            ("of", "/total"),
            ("message", "/message"),
        ],
    )
}

fn print_job(job: &Value) -> Result<()> {
    println!("{}, {} of {} done\n{}", text(&job["title"]), job["done"], job["total"], outcome(job));
    print_jobs(&job["children"])?;
    print_table(
        &["time (UTC)", "event"],
        items(&job["history"]).map(|event| json!([time(&event["timeMs"]), event["text"]])),
    )
}

fn time(millis: &Value) -> String {
    let time = millis.as_i64().and_then(chrono::DateTime::from_timestamp_millis);
    time.map(|time| time.format("%F %T").to_string()).unwrap_or_default()
}
