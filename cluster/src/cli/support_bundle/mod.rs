//! `gamay support-bundle`.

mod archive;
mod scrub;

use super::client::{self, Client, encode};
use anyhow::{Context, Result, anyhow, ensure};
use archive::Archive;
use cluster_catalog::topology::Node;
use indicatif::{ProgressBar, ProgressFinish};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::io::{Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
const FILE_BYTES_MAX: u64 = 16 << 20;
const CLUSTER_ROUTES: [&str; 8] = [
    "cluster/status",
    "cluster/configs",
    "cluster/versions",
    "cluster/certificates",
    "cluster/unusedSettings",
    "safety/zoneLoss",
    "maintenance/claims",
    "jobs",
];
const HOST_FILES: [&str; 8] = [
    "/etc/os-release",
    "/proc/version",
    "/proc/meminfo",
    "/proc/loadavg",
    "/proc/mounts",
    "/proc/diskstats",
    "/proc/mdstat",
    "/proc/net/snmp",
];
/// The files of a data directory that hold neither rows nor keys.
const NODE_FILES: [&str; 3] = ["version", "identity", "saved-flags.toml"];

/// Collect the cluster's state, configs and logs and this host's settings in one file, with secrets removed
#[derive(Debug, clap::Args)]
pub(super) struct BundleArgs {
    /// The .tar.gz file to create
    #[arg(long, short, value_name = "FILE", default_value = "gamay-support.tar.gz")]
    output: PathBuf,
    /// Address of the controller; GAMAY_CONTROLLER sets the default
    #[arg(long, default_value_t = client::controller_address())]
    controller: String,
    /// Add the flags and identity of the node in this directory, and check its file system and limits
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Add a text file, or its last 16 MiB; may be repeated
    #[arg(long, value_name = "FILE")]
    include: Vec<PathBuf>,
    /// Leave out the cluster's state, configs and logs
    #[arg(long, conflicts_with_all = ["controller", "seconds"])]
    host_only: bool,
    /// Send no further request after this time, 1 to 3600
    #[arg(long, value_name = "N", default_value_t = 300, value_parser = clap::value_parser!(u64).range(1..=3600))]
    seconds: u64,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

pub(super) fn run(args: BundleArgs) -> Result<()> {
    let output = args.output.display();
    ensure!(!args.output.exists(), "{output} exists; remove it, or choose another --output");
    let mut archive = Archive::beside(&args.output)?;
    add_host(&mut archive, args.data_dir.as_deref())?;
    for file in &args.include {
        archive.add(&format!("files/{}", file_name(&file.to_string_lossy())), read_text(file))?;
    }
    if !args.host_only {
        match Collector::connect(&args) {
            Ok(collector) => collector.add_cluster(&mut archive)?,
            Err(error) => archive.add("cluster", Err(error))?,
        }
    }
    let manifest = archive.finish(&args.output)?;
    if args.json {
        println!("{:#}", json!({"output": output.to_string(), "files": manifest.files, "missing": manifest.missing}));
        return Ok(());
    }
    for missing in &manifest.missing {
        eprintln!("not included: {}: {}", missing.name, missing.reason);
    }
    println!(
        "Wrote {} files to {output}. Logs can quote queries and rows; read them before sharing.",
        manifest.files.len()
    );
    Ok(())
}

fn add_host(archive: &mut Archive, data_dir: Option<&Path>) -> Result<()> {
    let gamay = |arguments: &[&str]| {
        let mut command = Command::new("/proc/self/exe");
        command.args(arguments).arg("--json");
        command
    };
    let mut doctor = gamay(&["doctor"]);
    if let Some(dir) = data_dir {
        doctor.arg("--data-dir").arg(dir);
        doctor.args(cluster_base::data_dir::DataDir::owner(dir).map(|pid| format!("--pid={pid}")));
        for name in NODE_FILES {
            archive.add(&format!("node/{name}"), read_text(&dir.join(name)))?;
        }
    }
    archive.add("host/gamay-version", Ok(env!("CARGO_PKG_VERSION").into()))?;
    archive.add("host/doctor.json", json_output(doctor))?;
    archive.add("host/hardware.json", json_output(gamay(&["profile", "detect"])))?;
    for file in HOST_FILES.into_iter().filter(|file| Path::new(file).exists()) {
        archive.add(&format!("host/{}", file_name(file)), read_text(Path::new(file)))?;
    }
    Ok(())
}

fn json_output(mut command: Command) -> Result<Value> {
    let output = command.output()?;
    serde_json::from_slice(&output.stdout).map_err(|_| anyhow!("{}", String::from_utf8_lossy(&output.stderr).trim()))
}

/// One path component, whatever the name contains.
fn file_name(name: &str) -> String {
    let is_plain = |c: char| c.is_alphanumeric() || "._-".contains(c);
    name.trim_start_matches(['/', '.']).chars().map(|c| if is_plain(c) { c } else { '_' }).collect()
}

fn read_text(path: &Path) -> Result<Value> {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    ensure!(!scrub::is_secret_name(&name), "its name says that it holds a secret");
    let metadata = path.metadata().with_context(|| format!("open {}", path.display()))?;
    ensure!(metadata.is_file(), "it is not a regular file");
    let skipped = metadata.len().saturating_sub(FILE_BYTES_MAX);
    let mut file = std::fs::File::open(path).with_context(|| format!("open {}", path.display()))?;
    file.seek(SeekFrom::Start(skipped))?;
    let mut bytes = Vec::new();
    file.take(FILE_BYTES_MAX).read_to_end(&mut bytes)?;
    // A byte order mark selects UTF-16.
    let text = encoding_rs::UTF_8.decode(&bytes).0;
    ensure!(!text.contains('\0'), "it is not text, so its secrets cannot be removed");
    if skipped > 0 {
        // The first line may have lost the name of its secret.
        let rest = text.split_once('\n').unwrap_or_default().1;
        return Ok(format!("[only the last 16 MiB]\n{rest}").into());
    }
    Ok(text.into())
}

struct Collector {
    controller: Client,
    deadline: Instant,
    progress: ProgressBar,
}

impl Collector {
    fn connect(args: &BundleArgs) -> Result<Collector> {
        let collector = Collector {
            controller: Client::controller(&args.controller)?,
            deadline: Instant::now() + Duration::from_secs(args.seconds),
            progress: ProgressBar::new_spinner().with_finish(ProgressFinish::AndClear),
        };
        collector.get("cluster/info")?;
        Ok(collector)
    }

    fn get(&self, route: &str) -> Result<Value> {
        ensure!(Instant::now() < self.deadline, "the time ran out; raise --seconds");
        self.progress.set_message(route.to_owned());
        self.controller.call_within(&format!("/{route}"), None, REQUEST_TIMEOUT)?.success()
    }

    fn add_cluster(&self, archive: &mut Archive) -> Result<()> {
        for route in CLUSTER_ROUTES {
            let name = file_name(route.trim_start_matches("cluster/"));
            archive.add(&format!("cluster/{name}.json"), self.get(route))?;
        }
        archive.add("cluster/controller-metrics", self.get("metrics"))?;
        let catalog = self.get("cluster/catalog");
        let (tables, aliases) =
            catalog.as_ref().map(|found| (table_names(found), instance_aliases(found))).unwrap_or_default();
        if catalog.is_err() {
            archive.add("tables", Err(anyhow!("the catalog, which lists them, could not be read")))?;
        }
        archive.add("cluster/catalog.json", catalog)?;
        for table in tables {
            let routes = [("config", "tables/{}"), ("schema", "tables/{}/schema"), ("debug", "debug/tables/{}")];
            for (part, route) in routes {
                let content = self.get(&route.replace("{}", &encode(&table)));
                archive.add(&format!("tables/{}.{part}.json", file_name(&table)), content)?;
            }
        }
        let instances = match self.get("loggers/instances") {
            Ok(instances) => instances,
            failed => return archive.add("logs", failed),
        };
        for (instance, _) in instances.as_object().into_iter().flatten().filter(|(name, _)| !aliases.contains(*name)) {
            let log = self.get(&format!("loggers/instances/{}/download?filePath=recent.log", encode(instance)));
            archive.add(&format!("logs/{}.log", file_name(instance)), log)?;
        }
        Ok(())
    }
}

/// From the catalog, because `/tables` lists only one database.
fn table_names(catalog: &Value) -> Vec<String> {
    let tables = catalog["tables"].as_array().into_iter().flatten();
    tables.filter_map(|table| Some(table["name"].as_str()?.to_owned())).collect()
}

/// A node has one log, but an instance name for each of its roles. These are all names but the first.
fn instance_aliases(catalog: &Value) -> BTreeSet<String> {
    let nodes: Vec<Node> = serde_json::from_value(catalog["nodes"].clone()).unwrap_or_default();
    nodes.iter().flat_map(|node| node.roles.iter().skip(1).map(move |role| node.instance_name(role))).collect()
}
