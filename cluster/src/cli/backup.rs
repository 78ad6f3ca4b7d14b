//! `gamay backup` and `gamay restore`: tables of a running node as a folder, and back.
//!
//! ```text
//! DIR/backup.json            the tables with their segments; written last, so that a folder with it is complete
//! DIR/<table>/table.json     schema and table configs
//! DIR/<table>/<digest>.seg   segments
//! ```
//!
//! A file's name is what it holds, so that a second backup into the same folder copies only what is new.

use super::backup_folder::{self, MANIFEST, Manifest, SavedSegment, TABLE_FILE, read_table, remove_others, write};
use super::backup_stream;
use super::backup_tables::{INCOMPLETE, check_restore_finished, create_disabled, exists, restore_offline};
use super::client::{self, Client, encode};
use super::look::{ask, literal};
use super::sql::counted;
use anyhow::{Context, Result, bail};
use cluster_controller::realtime::Checkpoint;
use cluster_types::TableType;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

/// Back up the tables of a running node to a directory
///
/// Each table is copied from a consistent snapshot while queries and loads continue. A later backup to the same
/// directory copies only new segments and removes obsolete ones.
#[derive(Debug, clap::Args)]
pub struct BackupArgs {
    /// Backup directory; created if missing
    #[arg(value_name = "DIR")]
    folder: PathBuf,
    /// Only these tables
    #[arg(long, short, value_delimiter = ',', value_name = "TABLE,...")]
    table: Vec<String>,
    /// Report what would be copied, without changing anything
    #[arg(long)]
    dry_run: bool,
    /// Address of the controller; GAMAY_CONTROLLER sets the default
    #[arg(long, default_value_t = client::controller_address())]
    controller: String,
    /// Address of the broker; GAMAY_BROKER sets the default
    #[arg(long, default_value_t = client::broker_address())]
    broker: String,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// Load the tables of a backup into a running node
///
/// An existing table is left unchanged unless --replace is given. An offline table's rows are then replaced atomically,
/// and a real-time or hybrid table is dropped and created again. A new table is disabled until it is restored.
#[derive(Debug, clap::Args)]
pub struct RestoreArgs {
    /// A directory written by `gamay backup`
    #[arg(value_name = "DIR")]
    folder: PathBuf,
    /// Only these tables
    #[arg(long, short, value_delimiter = ',', value_name = "TABLE,...")]
    table: Vec<String>,
    /// Replace the rows of existing tables
    #[arg(long)]
    replace: bool,
    /// Report what would be restored, without changing anything
    #[arg(long)]
    dry_run: bool,
    /// Address of the controller; GAMAY_CONTROLLER sets the default
    #[arg(long, default_value_t = client::controller_address())]
    controller: String,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

pub fn backup(args: BackupArgs) -> Result<()> {
    let (controller, broker) = (Client::controller(&args.controller)?, Client::broker(&args.broker)?);
    client::check_same_cluster(&controller, &broker)?;
    let all = ask(&broker, "SELECT DISTINCT name FROM system.tables ORDER BY name")?;
    let mut all: Vec<String> = all.texts(0).map(str::to_owned).collect();
    // The broker may be behind.
    let latest = controller.get_latest("/tables")?.success()?;
    all.extend(latest["tables"].as_array().into_iter().flatten().filter_map(Value::as_str).map(str::to_owned));
    all.sort_unstable();
    all.dedup();
    let names = chosen(all.clone(), &args.table)?;
    let info = controller.get("/cluster/info")?.success()?;
    let cluster = info["clusterId"].as_str().context("the controller reported no cluster id")?;
    // That route needs READ on all tables. A table that is hidden from this user has not been dropped.
    let restricted = controller.get("/cluster/configs")?.status == 403;
    if restricted && args.table.is_empty() {
        eprintln!("warning: only the tables that this user may read are backed up");
    }
    let _lock = if args.dry_run { None } else { Some(backup_folder::lock(&args.folder)?) };
    let previous = Manifest::read(&args.folder)?.unwrap_or_else(|| Manifest::new(cluster, BTreeMap::new()));
    let live = |table: &str| {
        if all.iter().any(|name| name == table) { list(&controller, table, TableType::Offline) } else { Ok(Vec::new()) }
    };
    if !previous.belongs_to(cluster, &args.folder, live)? {
        bail!(
            "{} holds a backup of another cluster than {cluster}; use a new folder, or load it with `gamay restore`",
            args.folder.display()
        );
    }
    let (mut tables, mut configs) = (BTreeMap::new(), Vec::new());
    let mut checkpoints = previous.checkpoints.clone();
    let mut copied = 0;
    for name in names {
        let folder = args.folder.join(&name);
        let documents = || controller.get_with_secrets(&format!("/tableConfigs/{}", encode(&name)))?.success();
        let halves = documents()?;
        let check = || check_restore_finished(&controller, &name, &halves, previous.checkpoints.contains_key(&name));
        check()?;
        if !previous.tables.contains_key(&name) {
            backup_folder::check_unclaimed(&folder, &halves)?;
        }
        if !args.dry_run {
            fs::create_dir_all(&folder).with_context(|| format!("make {}", folder.display()))?;
            backup_stream::commit_embedded(&controller, &name, &halves)?;
        }
        let mut attempts = 0;
        let (segments, checkpoint, bytes) = loop {
            attempts += 1;
            // A push may replace segments while they are copied: then the table is looked at again.
            match copy(&controller, &name, &halves, &folder, args.dry_run, check) {
                Err(error) if attempts == 3 => {
                    return Err(error.context(format!("copy table `{name}` (--table selects others)")));
                }
                Err(error) => tracing::info!(table = name, error = %format!("{error:#}"), "look at the table again"),
                Ok(done) => break done,
            }
        };
        copied += bytes;
        checkpoints.remove(&name);
        checkpoints.extend(checkpoint.map(|checkpoint| (name.clone(), checkpoint)));
        // Read after the segments, so that the schema has all their columns.
        configs.push((folder, documents()?));
        tables.insert(name, segments);
    }
    let manifest = Manifest::new(cluster, tables);
    let mut merged = previous.tables;
    let is_kept = |name: &String| restricted || !args.table.is_empty() || all.contains(name);
    for name in merged.keys().filter(|name| !is_kept(name)) {
        if exists(&controller, name, "")? {
            bail!("table `{name}` has just been created again; repeat the backup");
        }
        eprintln!("warning: table `{name}` no longer exists, so a full backup removes it from the manifest");
    }
    merged.retain(|name, _| is_kept(name));
    merged.extend(manifest.tables.clone());
    if !args.dry_run {
        configs.iter().try_for_each(|(folder, documents)| write(folder, TABLE_FILE, documents))?;
        write(&args.folder, MANIFEST, &Manifest::new(cluster, merged).with_checkpoints(checkpoints))?;
        for (name, segments) in &manifest.tables {
            remove_others(&args.folder.join(name), segments)?;
        }
    }
    report(&manifest, copied, &args.folder, args.json, if args.dry_run { "would copy" } else { "copied" })
}

fn list(controller: &Client, table: &str, half: TableType) -> Result<Vec<SavedSegment>> {
    let listed = controller.get_latest(&format!("/segments/{}/metadata?type={half}", encode(table)))?.success()?;
    let number = |value: &Value| value.as_str().and_then(|text| text.parse().ok());
    let mut segments = Vec::new();
    for (name, segment) in listed.as_object().context("the controller's list of segments is damaged")? {
        let read = || {
            Some(SavedSegment {
                name: name.clone(),
                digest: segment["segment.crc"].as_str()?.to_owned(),
                rows: number(&segment["segment.total.docs"])?,
                bytes: number(&segment["segment.size.in.bytes"])?,
                realtime: half == TableType::Realtime,
                has_deleted_rows: segment["hasDeletedRows"] == true,
                inputs: serde_json::from_value(segment["inputDigests"].clone()).ok()?,
            })
        };
        segments.push(read().with_context(|| format!("what the controller says of segment {name} is damaged"))?);
    }
    Ok(segments)
}

/// Copies what the folder does not have; gives the segments of one moment and the bytes that were copied.
fn copy(
    controller: &Client,
    table: &str,
    halves: &Value,
    folder: &Path,
    dry_run: bool,
    check_restore: impl Fn() -> Result<()>,
) -> Result<(Vec<SavedSegment>, Option<Checkpoint>, u64)> {
    // On both sides of the listing, because a restore may begin or end at any time.
    check_restore()?;
    let realtime = |_| backup_stream::checkpoint(controller, table, || list(controller, table, TableType::Realtime));
    let (checkpoint, segments) = halves.get("realtime").map(realtime).transpose()?.unzip();
    let mut segments = segments.unwrap_or_default();
    if halves.get("offline").is_some() {
        segments.extend(list(controller, table, TableType::Offline)?);
        checkpoint.iter().try_for_each(|checkpoint| backup_stream::check_watermark(controller, table, checkpoint))?;
    }
    check_restore()?;
    // The controller refuses to send such a file, but the folder may have it from an earlier backup.
    if let Some(segment) = segments.iter().find(|segment| segment.has_deleted_rows) {
        bail!("`{}` has deleted rows that are not erased yet; see `gamay jobs list`", segment.name);
    }
    let mut copied = 0;
    for segment in &segments {
        let file = segment.file(folder);
        if file.is_file() {
            match segment.verify(&file) {
                Ok(()) => continue,
                Err(error) => eprintln!("warning: {error:#}; the backup replaces it"),
            }
        }
        copied += segment.bytes;
        if !dry_run {
            let part = file.with_extension("part");
            let half = if segment.realtime { TableType::Realtime } else { TableType::Offline };
            controller.get_file(&format!("/segments/{}_{half}/{}", encode(table), encode(&segment.name)), &part)?;
            // Every byte: a backup of damaged data is none.
            segment.verify(&part)?;
            fs::rename(&part, &file).with_context(|| format!("name {}", file.display()))?;
        }
    }
    Ok((segments, checkpoint, copied))
}

pub fn restore(args: RestoreArgs) -> Result<()> {
    let path = args.folder.join(MANIFEST);
    let mut manifest =
        Manifest::read(&args.folder)?.with_context(|| format!("{} is missing, so the folder holds no complete backup", path.display()))?;
    let names = chosen(manifest.tables.keys().cloned().collect(), &args.table)?;
    manifest.tables.retain(|name, _| names.contains(name));
    let controller = Client::controller(&args.controller)?;
    let mut there = Vec::new();
    for name in &names {
        if exists(&controller, name, "")? {
            there.push(name.clone());
        }
    }
    if !there.is_empty() && !args.replace {
        // A table that the user may not read counts as existing, so report that first.
        for name in &there {
            controller.get_latest(&format!("/tableConfigs/{}", encode(name)))?.success()?;
        }
        bail!("these tables exist: {}; --replace replaces their rows, --table chooses others", there.join(", "));
    }
    // Before the first change, so that a damaged backup is not half restored.
    for (name, segments) in &manifest.tables {
        let folder = args.folder.join(name);
        let documents = read_table(&folder)?;
        if manifest.checkpoints.contains_key(name) && !args.dry_run {
            backup_stream::check_restorable(&controller, name, &documents)
                .with_context(|| format!("restore table `{name}`"))?;
        }
        segments.iter().try_for_each(|segment| segment.verify(&segment.file(&folder)))?;
    }
    let mut sent = 0;
    for (name, segments) in &manifest.tables {
        sent += segments.iter().map(|segment| segment.bytes).sum::<u64>();
        if !args.dry_run {
            send(&controller, name, &args.folder.join(name), segments, manifest.checkpoints.get(name))
                .with_context(|| format!("restore table `{name}`"))?;
        }
    }
    report(&manifest, sent, &args.folder, args.json, if args.dry_run { "would restore" } else { "restored" })
}

fn send(
    controller: &Client,
    table: &str,
    folder: &Path,
    segments: &[SavedSegment],
    checkpoint: Option<&Checkpoint>,
) -> Result<()> {
    let documents = read_table(folder)?;
    if documents.get("realtime").is_some() != checkpoint.is_some() {
        bail!("its {TABLE_FILE} and {MANIFEST} disagree about its REALTIME half; run the backup again");
    }
    let (realtime, offline): (Vec<_>, Vec<_>) = segments.iter().cloned().partition(|segment| segment.realtime);
    let push_half = |half: &str, segments: &[SavedSegment], replace: bool| {
        push(controller, &format!("{table}_{half}"), folder, segments, replace)
    };
    let Some(checkpoint) = checkpoint else {
        return restore_offline(controller, table, &documents, |replace| push_half("OFFLINE", &offline, replace));
    };
    backup_stream::drop_existing(controller, table, &documents)?;
    create_disabled(controller, table, &documents)
        .context("it could not be created; if it existed, see `gamay table deleted`")?;
    let restored = backup_stream::restore(controller, table, checkpoint, || {
        push_half("OFFLINE", &offline, false)?;
        push_half("REALTIME", &realtime, false)
    });
    restored.context(INCOMPLETE)
}

fn push(controller: &Client, table: &str, folder: &Path, segments: &[SavedSegment], exists: bool) -> Result<()> {
    if segments.is_empty() && !exists {
        return Ok(());
    }
    let mode = if exists { "replaceAll" } else { "append" };
    let begun =
        controller.post(&format!("/pushes?tableName={}&mode={mode}", encode(table)), &Value::Null)?.success()?;
    let push = format!("/pushes/{}", begun["pushId"].as_str().context("the controller began no push")?);
    let sent = segments.iter().try_for_each(|segment| {
        let answer =
            controller.put_file(&format!("{push}/segments/{}", encode(&segment.name)), &segment.file(folder))?;
        answer.success().map(drop)
    });
    let mut inputs: Vec<&String> = segments.iter().flat_map(|segment| &segment.inputs).collect();
    inputs.sort_unstable();
    inputs.dedup();
    let done = sent.and_then(|()| controller.post(&format!("{push}/commit"), &json!({"inputs": inputs}))?.success());
    if done.is_err() {
        // The node forgets a push that nobody ends, so that this only makes it sooner.
        let _ = controller.delete(&push);
    }
    done.map(drop)
}

/// The tables that were asked for, all where none was.
fn chosen(all: Vec<String>, asked: &[String]) -> Result<Vec<String>> {
    if let Some(missing) = asked.iter().find(|name| !all.contains(name)) {
        bail!("there is no table {}; there are: {}", literal(missing), all.join(", "));
    }
    Ok(all.into_iter().filter(|name| asked.is_empty() || asked.contains(name)).collect())
}

fn report(manifest: &Manifest, bytes: u64, folder: &Path, json: bool, done: &str) -> Result<()> {
    let sum = |of: fn(&SavedSegment) -> u64| manifest.tables.values().flatten().map(of).sum::<u64>();
    let (rows, segments) = (sum(|segment| segment.rows), sum(|_| 1));
    if json {
        let tables: Vec<&String> = manifest.tables.keys().collect();
        println!("{}", json!({"tables": tables, "segments": segments, "rows": rows, "bytes": bytes}));
    } else {
        println!(
            "{}: {done} {}; {} with {} in {}",
            folder.display(),
            counted(bytes, "byte"),
            counted(manifest.tables.len() as u64, "table"),
            counted(rows, "row"),
            counted(segments, "segment")
        );
    }
    Ok(())
}
