//! The command line: what each command takes, and how its outcome becomes an exit code.
//!
//! Data goes to stdout, everything else to stderr. Exit codes: 0 done, 1 failed, 2 the command line is wrong.

pub mod answer;
pub mod backup;
mod backup_folder;
mod backup_stream;
mod backup_tables;
mod certificates;
pub mod client;
mod cluster;
mod connection;
mod connections;
mod doctor;
pub mod health;
mod identity_provider;
mod import_pinot;
pub mod ingest;
mod jobs;
mod join_token;
mod kubernetes;
mod live_sample;
pub mod local_files;
mod local_member;
pub mod look;
pub mod pinot_admin;
mod playground;
mod profile;
pub mod prompt;
pub mod quickstart;
pub mod reading;
mod rebalance;
mod recover;
pub mod reference;
mod reload;
mod replication;
pub mod segment;
pub mod shell;
pub mod signals;
mod simulate;
pub mod sql;
mod sql_quic;
pub mod start;
mod start_flags;
pub mod status;
mod status_hybrid;
mod stream;
mod support_bundle;
pub mod table;
mod undelete;
mod unused_settings;
mod users;
pub mod work_folder;

use clap::{Parser, Subcommand};
use std::io::IsTerminal;
use std::process::ExitCode;

/// A columnar OLAP database that implements Apache Pinot's API
///
/// Exit codes: 0 success, 1 failure, 2 usage error.
#[derive(Debug, Parser)]
#[command(name = "gamay", version, max_term_width = 100)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    Start(start::StartArgs),
    Quickstart(quickstart::QuickstartArgs),
    Sql(sql::SqlArgs),
    Ingest(ingest::IngestArgs),
    ImportPinot(import_pinot::ImportArgs),
    Segment(segment::SegmentArgs),
    Stream(stream::StreamArgs),
    Table(table::TableArgs),
    /// Short for `gamay table list`
    Tables(table::ListArgs),
    Status(status::StatusArgs),
    Cluster(cluster::ClusterArgs),
    Catalog(cluster::CatalogArgs),
    Playground(playground::PlaygroundArgs),
    Kubernetes(kubernetes::KubernetesArgs),
    Rebalance(rebalance::RebalanceArgs),
    Reload(reload::ReloadArgs),
    Profile(profile::ProfileArgs),
    Doctor(doctor::DoctorArgs),
    SupportBundle(support_bundle::BundleArgs),
    Simulate(simulate::SimulateArgs),
    Health(health::HealthArgs),
    #[command(flatten)]
    Jobs(jobs::Command),
    Backup(backup::BackupArgs),
    Restore(backup::RestoreArgs),
    #[command(flatten)]
    Users(users::Command),
    Completions(shell::CompletionsArgs),
    Man(shell::ManArgs),
    #[command(hide = true)]
    Reference(reference::ReferenceArgs),
    #[command(flatten)]
    Pinot(pinot_admin::Verb),
}

/// Runs the command line of this process.
pub fn main() -> ExitCode {
    let panicked = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        // `println!` panics when the reader of our output has seen enough.
        let text = panic.payload().downcast_ref::<String>();
        if text.is_some_and(|text| text.starts_with("failed printing to stdout: Broken pipe")) {
            std::process::exit(0);
        }
        panicked(panic);
    }));
    let mut arguments: Vec<_> = std::env::args_os().collect();
    if let Some(said) = pinot_admin::instead_of(&arguments) {
        eprintln!("error: {said}");
        return ExitCode::from(2);
    }
    let start_flags = match start_flags::expand(&mut arguments) {
        Ok(flags) => flags,
        Err(error) => {
            eprintln!("error: {}", chain(&error));
            return ExitCode::from(2);
        }
    };
    let cli = Cli::parse_from(pinot_admin::with_two_dashes(arguments));
    // A query may start a node of its own, which has nothing to say unless it fails.
    start_log(if matches!(cli.command, Command::Sql(_)) { "error" } else { "warn,h2=error,cluster=info" });
    let done = match cli.command {
        Command::Start(args) => start::run_with_flags(args, start_flags),
        Command::Quickstart(args) => quickstart::run(args),
        Command::Sql(args) => sql::run(args),
        Command::Ingest(args) => ingest::run(args),
        Command::ImportPinot(args) => import_pinot::run(args),
        Command::Segment(args) => segment::run(args),
        Command::Stream(args) => stream::run(args),
        Command::Table(args) => table::run(args),
        Command::Tables(args) => table::list(args),
        Command::Status(args) => status::run(args),
        Command::Cluster(args) => cluster::run(args),
        Command::Catalog(args) => cluster::run_catalog(args),
        Command::Playground(args) => playground::run(args),
        Command::Kubernetes(args) => kubernetes::run(args),
        Command::Rebalance(args) => rebalance::run(args),
        Command::Reload(args) => reload::run(args),
        Command::Profile(args) => profile::run(args),
        Command::Doctor(args) => doctor::run(args),
        Command::SupportBundle(args) => support_bundle::run(args),
        Command::Simulate(args) => simulate::run(args),
        Command::Health(args) => health::run(args),
        Command::Jobs(command) => jobs::run(command),
        Command::Backup(args) => backup::backup(args),
        Command::Restore(args) => backup::restore(args),
        Command::Users(command) => users::run(command),
        Command::Completions(args) => shell::completions(args),
        Command::Man(args) => shell::man(args),
        Command::Reference(args) => reference::run(args),
        Command::Pinot(verb) => pinot_admin::run(verb),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) if is_broken_pipe(&error) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {}", chain(&error));
            ExitCode::FAILURE
        }
    }
}

/// The reader of our output has seen enough (`gamay sql ... | head`).
fn is_broken_pipe(error: &anyhow::Error) -> bool {
    error
        .chain()
        .any(|cause| cause.downcast_ref::<std::io::Error>().is_some_and(|e| e.kind() == std::io::ErrorKind::BrokenPipe))
}

/// An error and its causes, on one line, none twice.
fn chain(error: &anyhow::Error) -> String {
    crate::error_chain(error.as_ref())
}

/// Log lines go to stderr; `GAMAY_LOG` chooses which (`info`, `debug`, `cluster=debug`).
fn start_log(default: &str) {
    use tracing_subscriber::EnvFilter;
    use tracing_subscriber::prelude::*;
    let filter = EnvFilter::try_from_env("GAMAY_LOG").unwrap_or_else(|_| EnvFilter::new(default));
    let directives = filter.to_string();
    let (filter, handle) = tracing_subscriber::reload::Layer::new(filter);
    cluster_api::logs::control(&directives, move |directives| {
        // Fails only if the subscriber is gone.
        let _ = handle.reload(EnvFilter::new(directives));
    });
    tracing_subscriber::registry()
        .with(filter)
        .with(tracing_subscriber::fmt::layer().with_writer(std::io::stderr).with_ansi(std::io::stderr().is_terminal()))
        .with(tracing_subscriber::fmt::layer().with_writer(|| cluster_api::logs::Recent).with_ansi(false))
        .with(crate::roles::vitals::LogCounter)
        .init();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        use clap::CommandFactory;
        Cli::command().debug_assert();
    }
}
