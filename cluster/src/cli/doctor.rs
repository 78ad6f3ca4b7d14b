//! `gamay doctor`.

use anyhow::{Context, Result, ensure};
use hwprofiles::doctor::{Check, Status, examine};
use serde_json::json;
use std::path::{Path, PathBuf};

/// Check this host's kernel settings and limits, and print a fix for each problem
#[derive(Debug, clap::Args)]
pub(super) struct DoctorArgs {
    /// Also check the file system of this directory
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Check the limits of this running node (default: those of this shell)
    #[arg(long, value_name = "PID")]
    pid: Option<u32>,
    /// Exit with 1 on warnings too
    #[arg(long)]
    strict: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

pub(super) fn run(args: DoctorArgs) -> Result<()> {
    let resolve = |dir: &Path| dir.canonicalize().with_context(|| format!("open {}", dir.display()));
    let data_dir = args.data_dir.as_deref().map(resolve).transpose()?;
    if let Some(pid) = args.pid {
        std::fs::read(format!("/proc/{pid}/limits")).with_context(|| format!("read the limits of process {pid}"))?;
    }
    let checks = examine(Path::new("/"), args.pid, hwprofiles::detect(None)?.shards, data_dir.as_deref());
    let count = |status| checks.iter().filter(|check| check.status == status).count();
    let (failures, warnings) = (count(Status::Fail), count(Status::Warn));
    let ok = failures == 0 && !(args.strict && warnings > 0);
    if args.json {
        let object = |Check { name, status, found, expected, why, fix, .. }: &Check| json!({"name": name, "status": word(*status), "found": found, "expected": expected, "why": why, "fix": fix});
        println!("{:#}", json!({"ok": ok, "checks": checks.iter().map(object).collect::<Vec<_>>()}));
    } else {
        for check in &checks {
            println!("{:8}{:26}{}", word(check.status), check.name, check.found.as_deref().unwrap_or("not available"));
            if matches!(check.status, Status::Warn | Status::Fail) {
                println!("{:10}should be {}, or {}\n{:10}fix: {}", "", check.expected, check.why, "", check.fix);
            }
        }
        println!("\nfailures: {failures}, warnings: {warnings}");
    }
    ensure!(ok, "this host needs the fixes above");
    Ok(())
}

fn word(status: Status) -> &'static str {
    match status {
        Status::Ok => "ok",
        Status::Warn => "warn",
        Status::Fail => "fail",
        _ => "unknown",
    }
}
