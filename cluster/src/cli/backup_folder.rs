//! The files of a backup folder: the manifest, verification, and durable replacement.

use crate::controller::push;
use anyhow::{Context, Result, bail};
use cluster_base::data_dir::sync_dir;
use cluster_base::durable;
use cluster_controller::realtime::Checkpoint;
use cluster_deepstore::Expected;
use cluster_types::hex;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, HashSet};
use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

pub(super) const MANIFEST: &str = "backup.json";
pub(super) const TABLE_FILE: &str = "table.json";
/// Version 2 adds real-time tables. A backup without them is still written as version 1.
const VERSION: u32 = 2;

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Manifest {
    version: u32,
    /// Version of the program that wrote it.
    gamay: String,
    /// Absent in backups of the first release.
    cluster_id: Option<String>,
    pub(super) tables: BTreeMap<String, Vec<SavedSegment>>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) checkpoints: BTreeMap<String, Checkpoint>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SavedSegment {
    pub(super) name: String,
    pub(super) digest: String,
    pub(super) rows: u64,
    pub(super) bytes: u64,
    /// Digests of its input files, which the node refuses to load again.
    pub(super) inputs: Vec<String>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) realtime: bool,
    /// The file holds rows that a `DELETE` has hidden and not yet erased. Never true in a manifest.
    #[serde(skip)]
    pub(super) has_deleted_rows: bool,
}

impl SavedSegment {
    pub(super) fn file(&self, folder: &Path) -> PathBuf {
        folder.join(format!("{}.seg", self.digest))
    }

    pub(super) fn verify(&self, file: &Path) -> Result<()> {
        // Segments with equal rows share one file, whatever their lengths.
        let verified = Expected { digest: &self.digest, bytes: None }.verify(file);
        verified.with_context(|| format!("segment {} in {} is missing or damaged", self.name, file.display()))
    }
}

impl Manifest {
    pub(super) fn new(cluster: &str, tables: BTreeMap<String, Vec<SavedSegment>>) -> Manifest {
        let gamay = env!("CARGO_PKG_VERSION").to_owned();
        Manifest { version: 1, gamay, cluster_id: Some(cluster.to_owned()), tables, checkpoints: BTreeMap::new() }
    }

    pub(super) fn with_checkpoints(self, mut checkpoints: BTreeMap<String, Checkpoint>) -> Manifest {
        checkpoints.retain(|table, _| self.tables.contains_key(table));
        Manifest { version: if checkpoints.is_empty() { 1 } else { VERSION }, checkpoints, ..self }
    }

    pub(super) fn read(folder: &Path) -> Result<Option<Manifest>> {
        let path = folder.join(MANIFEST);
        let bytes = match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read.with_context(|| format!("read {}", path.display()))?,
        };
        let manifest: Manifest = serde_json::from_slice(&bytes)
            .with_context(|| format!("{} is damaged or not a backup manifest; use another folder", path.display()))?;
        if manifest.version > VERSION {
            bail!("{} was written by gamay {}, and this one is older", path.display(), manifest.gamay);
        }
        Ok(Some(manifest))
    }

    /// Whether `cluster` may update this backup. Without a recorded id, it must have built one of the saved segments
    /// or still hold them all; `live` lists the segments of one of its tables.
    pub(super) fn belongs_to(
        &self,
        cluster: &str,
        folder: &Path,
        live: impl Fn(&str) -> Result<Vec<SavedSegment>>,
    ) -> Result<bool> {
        if let Some(recorded) = &self.cluster_id {
            return Ok(recorded == cluster);
        }
        let mut holds_all = true;
        for (table, saved) in &self.tables {
            let mut footers = saved.iter().filter_map(|s| push::open(&s.file(&folder.join(table)), &s.name).ok());
            if footers.any(|(footer, _)| hex::encode(&footer.info().identity.cluster_id) == cluster) {
                return Ok(true);
            }
            let digests: HashSet<String> = live(table)?.into_iter().map(|segment| segment.digest).collect();
            holds_all &= saved.iter().all(|segment| digests.contains(&segment.digest));
        }
        Ok(holds_all)
    }
}

/// Creates the folder and keeps other backups out until the result is dropped.
pub(super) fn lock(folder: &Path) -> Result<File> {
    let open = || -> io::Result<File> {
        let path = std::path::absolute(folder)?;
        let missing = path.ancestors().take_while(|folder| !folder.exists()).count();
        fs::create_dir_all(&path)?;
        path.ancestors().skip(1).take(missing).try_for_each(sync_dir)?;
        File::open(&path)
    };
    let handle = open().with_context(|| format!("create {}", folder.display()))?;
    match handle.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => bail!("another backup is writing to {}; wait for it", folder.display()),
        // Some network file systems cannot lock a directory.
        Err(TryLockError::Error(error)) => {
            eprintln!("warning: cannot lock {}: {error}; run one backup at a time", folder.display());
        }
    }
    Ok(handle)
}

pub(super) fn read_table(folder: &Path) -> Result<Value> {
    let path = folder.join(TABLE_FILE);
    let bytes = fs::read(&path).with_context(|| format!("read {}", path.display()))?;
    serde_json::from_slice(&bytes).with_context(|| format!("{} is damaged", path.display()))
}

/// For a table that the manifest lacks: refuses to overwrite a `table.json` that no backup wrote.
pub(super) fn check_unclaimed(folder: &Path, documents: &Value) -> Result<()> {
    let path = folder.join(TABLE_FILE);
    if path.exists() && segment_files(folder)?.is_empty() && read_table(folder).ok().as_ref() != Some(documents) {
        bail!("{} is not part of this backup and would be overwritten; move it or use another folder", path.display());
    }
    Ok(())
}

/// Replaces a file atomically. Earlier renames in its folder become durable first.
pub(super) fn write(folder: &Path, name: &str, document: &impl Serialize) -> Result<()> {
    let (path, bytes) = (folder.join(name), serde_json::to_vec_pretty(document)?);
    let replaced = sync_dir(folder).and_then(|()| durable::replace(&path, &bytes, durable::SHARED));
    replaced.with_context(|| format!("write {}", path.display()))
}

/// Removes the files of segments that the table no longer has.
pub(super) fn remove_others(folder: &Path, segments: &[SavedSegment]) -> Result<()> {
    let kept: HashSet<PathBuf> = segments.iter().map(|segment| segment.file(folder)).collect();
    for path in segment_files(folder)?.iter().filter(|path| !kept.contains(*path)) {
        fs::remove_file(path).with_context(|| format!("remove {}", path.display()))?;
    }
    Ok(())
}

/// Files named `<digest>.seg` or `<digest>.part`. Anything else is the user's.
fn segment_files(folder: &Path) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(folder).with_context(|| format!("list {}", folder.display()))? {
        let entry = entry?;
        if let Some((digest, "seg" | "part")) = entry.file_name().to_string_lossy().split_once('.')
            && digest.len() == 32
            && digest.bytes().all(|byte| byte.is_ascii_hexdigit())
        {
            files.push(entry.path());
        }
    }
    Ok(files)
}
