//! `gamay task`. A task is a job, so `gamay jobs` waits for it, cancels it and retries it.

use super::{Common, JobArgs, print_jobs, print_outcome, time};
use crate::cli::client::encode;
use crate::cli::cluster::{items, print_fields, print_table, text};
use crate::cli::sql::counted;
use anyhow::Result;
use cluster_minion::config::TaskKind;
use serde_json::{Value, json};

#[derive(Debug, clap::Subcommand)]
pub(in crate::cli) enum Command {
    /// Run a task on a table and wait for it
    Run(RunArgs),
    /// List the tasks, newest first
    List(Common),
    /// Show the subtasks of a task
    Show(JobArgs),
    /// List the schedules of all tables
    Schedules(Common),
    /// Start no more subtasks of a type
    Stop(TypeArgs),
    /// Run subtasks of a type again
    Resume(TypeArgs),
}

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct TypeArgs {
    /// Task type
    #[arg(value_name = "TYPE", value_parser = TaskKind::names())]
    kind: String,
    /// Show what would be done and change nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    common: Common,
}

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct RunArgs {
    #[command(flatten)]
    task: TypeArgs,
    /// Table name
    table: String,
    /// A task setting, in addition to those of the table config
    #[arg(long = "set", value_name = "KEY=VALUE", value_parser = parse_setting)]
    settings: Vec<(String, String)>,
    /// Return once the task is queued
    #[arg(long)]
    no_wait: bool,
}

fn parse_setting(text: &str) -> Result<(String, String), &'static str> {
    text.split_once('=').map(|(key, value)| (key.to_owned(), value.to_owned())).ok_or("expected KEY=VALUE")
}

pub(super) fn run(command: Command) -> Result<()> {
    match command {
        Command::Run(args) => start(args),
        Command::List(common) => {
            let jobs = common.get("/jobs")?;
            let tasks: Value =
                items(&jobs["jobs"]).filter(|job| TaskKind::named(&text(&job["kind"])).is_some()).cloned().collect();
            common.print(&json!({"tasks": tasks}), |list| print_jobs(&list["tasks"]))
        }
        Command::Show(JobArgs { job, common }) => {
            let fields = [("subtask", "/taskId"), ("state", "/state"), ("worker", "/participant"), ("result", "/info")];
            let task = common.get(&format!("/tasks/task/{}/debug?verbosity=1", encode(&job)))?;
            common.print(&task, |task| print_fields(&task["subtaskInfos"], &fields))
        }
        Command::Schedules(common) => common.print(&common.get("/tasks/scheduler/information")?, print_schedules),
        Command::Stop(args) => change_queue(&args, "stop"),
        Command::Resume(args) => change_queue(&args, "resume"),
    }
}

fn start(RunArgs { task: TypeArgs { kind, dry_run, common }, table, settings, no_wait }: RunArgs) -> Result<()> {
    let body = json!({"taskType": kind, "tableName": table, "taskConfigs": settings.into_iter().collect::<Value>()});
    let response = common.post(&format!("/tasks/execute?dryRun={dry_run}"), &body)?;
    if dry_run {
        return common.print(&response, |plan| {
            println!("would run {}", counted(items(&plan["subtasks"]).count() as u64, "subtask"));
            items(&plan["subtasks"]).for_each(|subtask| println!("  {}", subtask["configs"]));
            Ok(())
        });
    }
    match response.as_object().and_then(|started| started.values().next()?.as_str()) {
        Some(job) if !no_wait => common.print(&common.controllers()?.wait(job)?, print_outcome),
        job => print_line(&common, &json!({"jobId": job}), job.unwrap_or("nothing to do")),
    }
}

fn change_queue(TypeArgs { kind, dry_run, common }: &TypeArgs, action: &str) -> Result<()> {
    let response = common.client()?.put(&format!("/tasks/{kind}/{action}?dryRun={dry_run}"), &json!({}))?.success()?;
    print_line(common, &response, &text(&response["status"]))
}

fn print_line(common: &Common, json: &Value, line: &str) -> Result<()> {
    common.print(json, |_| {
        println!("{line}");
        Ok(())
    })
}

fn print_schedules(information: &Value) -> Result<()> {
    let row = |job: &Value| {
        let next = if job["Enabled"] == true { time(&job["NextFireTime"]) } else { "disabled".to_owned() };
        json!([job["JobKey"]["name"], job["JobKey"]["group"], text(&job["CronExpression"]), next, text(&job["Error"])])
    };
    print_table(&["table", "type", "schedule", "next run (UTC)", "error"], items(&information["JobDetails"]).map(row))
}
