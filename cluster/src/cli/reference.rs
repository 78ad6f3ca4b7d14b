//! `gamay reference`: the pages of `cluster/docs` that are made from the program itself.

mod metrics;
mod settings;

use anyhow::{Context, Result};
use clap::{Arg, Command, CommandFactory};
use cluster_types::ErrorCode;
use std::fmt::Write;
use std::path::PathBuf;

/// Write the generated documentation pages
#[derive(Debug, clap::Args)]
pub struct ReferenceArgs {
    /// Output directory
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
}

pub fn run(args: ReferenceArgs) -> Result<()> {
    for (name, page) in [
        ("errors.md", errors()),
        ("commands.md", commands()),
        ("settings.md", settings::page()?),
        ("metrics.md", metrics::page()),
    ] {
        let path = args.out.join(name);
        std::fs::write(&path, page).with_context(|| format!("write {}", path.display()))?;
    }
    Ok(())
}

fn errors() -> String {
    let mut page = "# Query errors\n\n\
        A failed query returns HTTP 200 with `exceptions: [{\"errorCode\", \"message\"}]`, as Pinot's clients expect. With \
        the header\n`Pinot-Use-Http-Status-For-Errors: true` it returns the status below. Every response carries the code in \
        `X-Pinot-Error-Code`, or -1 on success.\n`make docs` generates this page.\n\n\
        | Code | Name | Status | Cause and remedy |\n|---|---|---|---|\n"
        .to_owned();
    for code in ErrorCode::ALL {
        let _ = writeln!(page, "| {} | {} | {} | {} |", code.code(), code.name(), code.http_status(), code.help());
    }
    page
}

fn commands() -> String {
    let mut page = "# Commands\n\n\
        Exit codes: 0 success, 1 failure, 2 usage error. Data goes to stdout and diagnostics to stderr.\n\
        `make docs` generates this page from the text of `gamay COMMAND --help`.\n"
        .to_owned();
    for command in super::Cli::command().get_subcommands() {
        describe(&mut page, "gamay", command);
    }
    page
}

fn describe(page: &mut String, before: &str, command: &Command) {
    if command.is_hide_set() {
        return;
    }
    let name = format!("{before} {}", command.get_name());
    let places: String = command.get_positionals().map(|arg| format!(" {}", value(arg))).collect();
    let about = command.get_long_about().or_else(|| command.get_about()).map(ToString::to_string).unwrap_or_default();
    let _ = write!(page, "\n## {name}{places}\n\n{about}\n");
    let options: Vec<&Arg> = command.get_opts().filter(|arg| !arg.is_hide_set()).collect();
    if !options.is_empty() {
        page.push_str("\n| Option | Description | Default |\n|---|---|---|\n");
    }
    for option in options {
        let short = option.get_short().map_or_else(String::new, |short| format!("`-{short}`, "));
        let takes = if option.get_action().takes_values() { format!(" {}", value(option).replace('|', "\\|")) } else { String::new() };
        let help = option.get_help().map(ToString::to_string).unwrap_or_default().replace('|', "\\|");
        let default: Vec<_> = option.get_default_values().iter().map(|v| v.to_string_lossy()).collect();
        let default = if default.is_empty() { String::new() } else { format!("`{}`", default.join(",")) };
        let long = option.get_long().unwrap_or_default();
        let _ = writeln!(page, "| {short}`--{long}{takes}` | {help} | {} |", default.replace('|', "\\|"));
    }
    command.get_subcommands().for_each(|inner| describe(page, &name, inner));
}

fn value(arg: &Arg) -> String {
    let names = arg.get_value_names().map(|names| names.iter().map(ToString::to_string).collect::<Vec<_>>().join(" "));
    names.unwrap_or_else(|| arg.get_id().to_string().to_uppercase())
}
