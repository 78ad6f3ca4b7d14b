//! Flags of `gamay start` from files. The command line overrides `--config`, which overrides the saved flags.

use anyhow::{Context, Result, bail};
use clap::parser::ValueSource;
use clap::{ArgMatches, Command, CommandFactory};
use std::ffi::OsString;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use toml::{Table, Value};

/// In the data directory of a cluster member, so that later starts need only `--data-dir`.
const SAVED: &str = "saved-flags.toml";
const NEVER_SAVED: [&str; 4] = ["config", "data-dir", "join", "reset-admin"];
pub(super) const COMMAND_LINE_ONLY: [&str; 3] = ["check", "config", "json"];
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Appends the flags from files to the arguments of `gamay start`, and returns all flags in effect.
pub(super) fn expand(arguments: &mut Vec<OsString>) -> Result<Table> {
    if arguments.get(1).is_none_or(|command| command != "start") {
        return Ok(Table::new());
    }
    let start = super::Cli::command().find_subcommand("start").context("no start command")?.clone();
    let start = start.mut_arg("data_dir", |flag| flag.required(false));
    // The real parse reports a wrong command line.
    let Ok(matches) = start.clone().try_get_matches_from(&arguments[1..]) else { return Ok(Table::new()) };
    let mut flags = given(&start, &matches);
    if let Some(config) = matches.get_one::<PathBuf>("config") {
        add_file(&start, config, &mut flags, arguments)?;
    }
    let data_dir =
        matches.get_one::<PathBuf>("data_dir").cloned().or_else(|| Some(flags.get("data-dir")?.as_str()?.into()));
    if let Some(saved) = data_dir.map(|dir| dir.join(SAVED)).filter(|saved| saved.exists()) {
        add_file(&start, &saved, &mut flags, arguments)?;
    }
    Ok(flags)
}

/// Saves `flags` with the ports that were bound.
pub(super) fn save(data_dir: &Path, mut flags: Table, ports: &[(&str, u16)]) -> Result<()> {
    flags.retain(|name, _| !NEVER_SAVED.contains(&name));
    flags.extend(ports.iter().map(|(name, port)| (format!("{name}-port"), Value::Integer((*port).into()))));
    if let Some(Value::String(path)) = flags.get_mut("profile")
        && Path::new(path.as_str()).is_file()
    {
        *path = std::path::absolute(&*path)?.display().to_string();
    }
    for name in ["tls-cert", "tls-key", "query-log"] {
        if let Some(Value::String(path)) = flags.get_mut(name) {
            *path = std::path::absolute(&*path)?.display().to_string();
        }
    }
    let header = "# Defaults for the next `gamay start` in this directory. Delete a line to reset that flag.";
    let is_full = |error: &io::Error| matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded);
    match crate::roles::replace_file(&data_dir.join(SAVED), &format!("{header}\n{flags}")) {
        // The node must run for its data to be deleted or moved.
        Err(error) if error.downcast_ref().is_some_and(is_full) => {
            tracing::warn!("{error:#}; the next start needs the same flags again");
            Ok(())
        }
        saved => saved,
    }
}

/// The flags of a cluster member's last start.
pub(super) fn saved(data_dir: &Path) -> Result<Option<Table>> {
    let path = data_dir.join(SAVED);
    let exists = path.try_exists().with_context(|| format!("read {}", path.display()))?;
    exists.then(|| read(&path).with_context(|| format!("read {}", path.display()))).transpose()
}

/// A start compares the deep store with the catalog, which only the running node can read.
pub(super) fn check_deep_store(data_dir: &Path, url: Option<&str>) -> Result<()> {
    if let Some(url) = url
        && let Some(Value::String(present)) = saved(data_dir)?.unwrap_or_default().get("deep-store")
        && present != url
    {
        bail!("the cluster's deep store is {present}, and cannot change; correct --deep-store");
    }
    Ok(())
}

fn given(start: &Command, matches: &ArgMatches) -> Table {
    let flag = |flag: &clap::Arg| {
        let id = flag.get_id().as_str();
        matches.value_source(id).filter(|source| *source == ValueSource::CommandLine)?;
        let values: Vec<_> = matches.get_raw(id)?.map(|value| value.to_string_lossy()).collect();
        let value = if flag.get_action().takes_values() { values.join(",").into() } else { true.into() };
        Some((flag.get_long()?.to_owned(), value))
    };
    start.get_arguments().filter_map(flag).collect()
}

fn add_file(start: &Command, path: &Path, flags: &mut Table, arguments: &mut Vec<OsString>) -> Result<()> {
    let shown = path.display();
    let known =
        || start.get_arguments().filter_map(clap::Arg::get_long).filter(|name| !COMMAND_LINE_ONLY.contains(name));
    for (key, value) in read(path).with_context(|| format!("read {shown}"))? {
        let name = key.replace('_', "-");
        if !known().any(|known| known == name) {
            let hint = cluster_types::did_you_mean(&name, known()).map(|hint| format!("; did you mean `{hint}`?"));
            bail!("{shown}: `{key}` is not a flag of `gamay start`{}", hint.unwrap_or_default());
        }
        if flags.contains_key(&name) {
            continue;
        }
        let plain = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let is_switch =
            start.get_arguments().any(|flag| flag.get_long() == Some(&name) && !flag.get_action().takes_values());
        let argument = match &value {
            Value::Boolean(on) if is_switch => on.then(|| format!("--{name}")),
            Value::Array(list) if list.is_empty() => None,
            Value::Array(list) => Some(format!("--{name}={}", list.iter().map(plain).collect::<Vec<_>>().join(","))),
            value => Some(format!("--{name}={}", plain(value))),
        };
        // A flag may need another, which only the whole command line can show.
        if let Some(Err(error)) =
            argument.as_deref().map(|argument| start.clone().try_get_matches_from(["start", argument]))
            && error.kind() != clap::error::ErrorKind::MissingRequiredArgument
        {
            bail!("{shown}: {}", error.to_string().lines().next().unwrap_or_default().trim_start_matches("error: "));
        }
        arguments.extend(argument.map(OsString::from));
        flags.insert(name, value);
    }
    Ok(())
}

fn read(path: &Path) -> Result<Table> {
    use std::io::Read;
    let mut bytes = Vec::new();
    std::fs::File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    anyhow::ensure!(bytes.len() as u64 <= FILE_BYTES_MAX, "the file is larger than 1 MiB");
    // A byte order mark selects UTF-16.
    let (text, _, malformed) = encoding_rs::UTF_8.decode(&bytes);
    anyhow::ensure!(!malformed, "the file is not UTF-8");
    Ok(text.parse()?)
}
