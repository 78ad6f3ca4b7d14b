//! `gamay completions` and `gamay man`: what shells and `man` know of the command line.

use anyhow::{Context, Result};
use clap::CommandFactory;
use clap_complete::Shell;
use std::io;
use std::path::PathBuf;

/// Print a shell completion script
///
/// For bash: `gamay completions bash > ~/.local/share/bash-completion/completions/gamay`.
#[derive(Debug, clap::Args)]
pub struct CompletionsArgs {
    shell: Shell,
}

/// Write manual pages, one for each command
#[derive(Debug, clap::Args)]
pub struct ManArgs {
    /// Output directory; created if missing
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
}

pub fn completions(args: CompletionsArgs) -> Result<()> {
    // Written at once: the shell that reads it may end early.
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut super::Cli::command(), "gamay", &mut script);
    Ok(io::Write::write_all(&mut io::stdout(), &script)?)
}

pub fn man(args: ManArgs) -> Result<()> {
    let folder = || args.out.display().to_string();
    std::fs::create_dir_all(&args.out).with_context(folder)?;
    clap_mangen::generate_to(super::Cli::command(), &args.out).with_context(folder)
}
