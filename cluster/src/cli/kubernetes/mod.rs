//! `gamay kubernetes`: the two programs that the Helm chart runs.

mod admission;
mod api_server;
mod controllers;
mod enrollment;
mod entrypoint;
mod https;
mod objects;
mod operator;
mod reconciler;

use anyhow::Result;

/// Commands that the Helm chart runs in its pods
#[derive(Debug, clap::Args)]
pub(super) struct KubernetesArgs {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    Operator(operator::OperatorArgs),
    Start(entrypoint::EntrypointArgs),
}

pub(super) fn run(args: KubernetesArgs) -> Result<()> {
    match args.command {
        Command::Operator(args) => operator::run(args),
        Command::Start(args) => entrypoint::run(args),
    }
}
