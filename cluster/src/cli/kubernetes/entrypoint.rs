//! `gamay kubernetes start`: prepares a pod's volume, and then becomes `gamay start`.

use super::api_server::Credentials;
use super::enrollment::{Action, Enrollment, HostLabels, Request};
use super::https::{Https, read};
use crate::roles::identity::Identity;
use crate::roles::{replace_file, security};
use anyhow::{Context, Result, ensure};
use cluster_base::data_dir::{DataDir, sync_dir};
use rustix::process::{Pid, Signal, kill_process};
use std::io::{self, BufRead, BufReader};
use std::net::IpAddr;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// The host's labels at the last start. It also marks a directory that a pod has used.
const LABELS_FILE: &str = "kubernetes-labels.json";
const PROFILE_FILE: &str = "kubernetes-profile.toml";
/// Exists until the operator has the new cluster's credentials.
const FOUNDING_FILE: &str = "kubernetes-founding";
const PASSWORD_FILE: &str = "admin.password";
const FLAGS_FILE: &str = "saved-flags.toml";
/// The saved flags from before the node moved into a pod. A rollback restores them.
const HOST_FLAGS_FILE: &str = "saved-flags.host.toml";
/// Those of a host's flags that do not depend on its addresses, files or resources.
const INHERITED_FLAGS: [&str; 10] = [
    "caller-micros",
    "controller-mode",
    "dialect",
    "disk-reserve-mib",
    "queries-max",
    "query-timeout-ms",
    "residency",
    "sku",
    "spill-mib",
    "weight",
];

/// Start a node in a pod, with the zone, SKU and join token that the operator gives it
#[derive(Debug, clap::Args)]
pub(super) struct EntrypointArgs {
    /// Data directory
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// IP address of the pod
    #[arg(long, value_name = "ADDRESS")]
    address: IpAddr,
    /// Address of the operator
    #[arg(long, value_name = "URL")]
    operator: String,
    /// Directory with the operator's ca.crt and the pod's token
    #[arg(long, value_name = "DIR")]
    credentials: PathBuf,
    /// Hardware profile: a built-in name, or the text of a TOML file
    #[arg(long, value_name = "PROFILE")]
    profile: String,
    /// The profile on hosts of one SKU; may be repeated
    #[arg(long, value_name = "SKU=PROFILE", value_parser = parse_sku_profile)]
    sku_profile: Vec<(String, String)>,
    /// Further flags of `gamay start`, after --
    #[arg(last = true)]
    flags: Vec<String>,
}

fn parse_sku_profile(text: &str) -> Result<(String, String), &'static str> {
    text.split_once('=').map(|(sku, profile)| (sku.to_owned(), profile.to_owned())).ok_or("expected SKU=PROFILE")
}

pub(super) fn run(args: EntrypointArgs) -> Result<()> {
    let dir = &args.data_dir;
    // The host's own service may still be running in this directory.
    let lock = DataDir::open(dir)?;
    let Enrollment { labels, action } = args.enrollment()?;
    if !dir.join(LABELS_FILE).try_exists()? && dir.join(FLAGS_FILE).try_exists()? {
        replace_file(&dir.join(HOST_FLAGS_FILE), &read(&dir.join(FLAGS_FILE))?)?;
    }
    replace_file(&dir.join(LABELS_FILE), &serde_json::to_string(&labels)?)?;
    drop(lock);

    if action == Action::Found || (action == Action::Start && dir.join(FOUNDING_FILE).try_exists()?) {
        args.found(&labels).context("found the cluster")?;
    }
    remove(&dir.join(FOUNDING_FILE))?;
    // A migrated controller may have the only copy.
    if !dir.join(HOST_FLAGS_FILE).try_exists()? {
        remove(&dir.join(security::ADMIN_TOKEN_FILE))?;
        remove(&dir.join(PASSWORD_FILE))?;
    }
    sync_dir(dir)?;

    let mut command = args.prepare_start(&labels)?;
    // All addresses, because `kubectl port-forward` connects to loopback.
    command.arg(if args.address.is_ipv4() { "--listen=0.0.0.0" } else { "--listen=::" });
    command.arg(format!("--advertise={}", args.address));
    if let Action::Join { token } = action {
        command.env("GAMAY_JOIN_TOKEN", token);
    } else {
        ensure!(Identity::load(dir)?.is_some(), "the volume is empty, and the operator sent no join token");
    }
    Err(anyhow::Error::new(command.exec()).context("run `gamay start`"))
}

impl EntrypointArgs {
    /// A member that has run in a pod before needs neither the operator nor a quorum.
    fn enrollment(&self) -> Result<Enrollment> {
        if Identity::load(&self.data_dir)?.is_none() {
            return Ok(self.call_until_accepted(&Request::Empty));
        }
        let saved = self.data_dir.join(LABELS_FILE);
        if !saved.try_exists()? {
            return Ok(self.call_until_accepted(&Request::Member));
        }
        self.call(&Request::Member).or_else(|error| {
            tracing::warn!("keeping the zone and SKU of the last start: {error:#}");
            let labels = serde_json::from_str(&read(&saved)?).with_context(|| format!("read {}", saved.display()))?;
            Ok(Enrollment { labels, action: Action::Start })
        })
    }

    fn call(&self, request: &Request) -> Result<Enrollment> {
        let client = Https::from_volume(&self.operator, &self.credentials)?;
        let response = client.call("POST", "/enroll", Some(&serde_json::to_value(request)?))?;
        Ok(serde_json::from_value(response.success()?)?)
    }

    /// The pod's startup probe limits the wait.
    fn call_until_accepted(&self, request: &Request) -> Enrollment {
        let mut logged = String::new();
        loop {
            let reason = match self.call(request) {
                Ok(enrollment) => return enrollment,
                Err(error) => format!("{error:#}"),
            };
            if reason != logged {
                tracing::warn!("waiting for the operator: {reason}");
            }
            logged = reason;
            std::thread::sleep(RETRY_INTERVAL);
        }
    }

    /// Runs the node once on loopback, and hands the administrator's credentials to the operator.
    fn found(&self, labels: &HostLabels) -> Result<()> {
        replace_file(&self.data_dir.join(FOUNDING_FILE), "")?;
        let mut node = self.prepare_start(labels)?.arg("--secure").stdout(Stdio::piped()).spawn()?;
        let mut is_ready = false;
        for line in BufReader::new(node.stdout.take().context("the node has no output")?).lines() {
            if line? == "ready" {
                is_ready = true;
                kill_process(Pid::from_child(&node), Signal::TERM)?;
            }
        }
        let status = node.wait()?;
        ensure!(is_ready && status.success(), "the node ended with {status}");

        let credentials = Credentials {
            ca: read(&security::ca_file(&self.data_dir))?,
            token: read(&self.data_dir.join(security::ADMIN_TOKEN_FILE))?.trim().to_owned(),
            password: read(&self.data_dir.join(PASSWORD_FILE))?.trim().to_owned(),
        };
        self.call_until_accepted(&Request::Founded { credentials });
        tracing::info!("founded the cluster; the administrator's credentials have moved to its Secret");
        Ok(())
    }

    fn prepare_start(&self, labels: &HostLabels) -> Result<Command> {
        reset_saved_flags(&self.data_dir)?;
        let mut command = Command::new(std::env::current_exe()?);
        command.arg("start").arg("--data-dir").arg(&self.data_dir).args(&self.flags);
        command.arg(format!("--zone={}", labels.zone)).args(labels.sku.iter().map(|sku| format!("--sku={sku}")));

        let of_sku = self.sku_profile.iter().find(|(sku, _)| Some(sku) == labels.sku.as_ref());
        let profile = of_sku.map_or(&self.profile, |(_, profile)| profile);
        if profile.contains('=') {
            let path = self.data_dir.join(PROFILE_FILE);
            replace_file(&path, profile)?;
            command.arg("--profile").arg(path);
        } else {
            command.arg(format!("--profile={profile}"));
        }
        Ok(command)
    }
}

/// A flag that was removed from the chart's values must not live on in the data directory.
fn reset_saved_flags(dir: &Path) -> Result<()> {
    remove(&dir.join(FLAGS_FILE))?;
    let path = dir.join(HOST_FLAGS_FILE);
    if !path.try_exists()? {
        return Ok(());
    }
    let mut flags: toml::Table = read(&path)?.parse().with_context(|| format!("read {}", path.display()))?;
    let replaced: Vec<&str> = flags.keys().map(String::as_str).filter(|name| !INHERITED_FLAGS.contains(name)).collect();
    tracing::info!("the chart's values replace these flags of the host: {}", replaced.join(", "));
    flags.retain(|name, _| INHERITED_FLAGS.contains(&name));
    replace_file(&dir.join(FLAGS_FILE), &flags.to_string())
}

fn remove(path: &Path) -> Result<()> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.with_context(|| format!("remove {}", path.display())),
    }
}
