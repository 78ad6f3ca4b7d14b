//! Reads the newest intact snapshot and the log after it, changing nothing.

use cluster_catalog::log::Disk;
use cluster_catalog::{Error, Result};

use super::log_file::LogFile;
use super::meta::Meta;
use super::{MemoryLog, Snapshot, files};

pub struct Found {
    pub generation: u64,
    pub snapshot: Snapshot,
    /// As far as it could be read.
    pub log: MemoryLog,
    /// The last log file, or why the log is incomplete.
    pub tail: Result<LogFile>,
}

pub fn read(disk: &dyn Disk, meta: &Meta, notes: &mut Vec<String>) -> Result<Found> {
    let logs = files::generations(disk, files::LOG)?;
    let newest = logs.last().copied().unwrap_or(0).max(meta.floor.0);
    let mut damage = None;
    for generation in files::generations(disk, files::SNAPSHOT)?.into_iter().rev().filter(|found| *found <= newest) {
        let name = files::name(files::SNAPSHOT, generation);
        match Snapshot::read(disk, &name, meta.cluster) {
            Ok(snapshot) => {
                let mut log = MemoryLog::after(&snapshot);
                let tail = replay(disk, meta, logs.iter().copied().filter(|log| *log >= generation), &mut log, notes);
                return Ok(Found { generation, snapshot, log, tail });
            }
            Err(error @ Error::Corrupt { .. }) => {
                notes.push(format!("the catalog's `{name}` is damaged and was skipped"));
                damage.get_or_insert(error);
            }
            Err(error) => return Err(error),
        }
    }
    let damage = damage.unwrap_or_else(|| Error::corrupt(&files::name(files::SNAPSHOT, newest), 0, "it is missing"));
    let snapshot = Snapshot::empty(meta.cluster);
    Ok(Found { generation: 0, log: MemoryLog::after(&snapshot), snapshot, tail: Err(damage) })
}

fn replay(
    disk: &dyn Disk,
    meta: &Meta,
    generations: impl Iterator<Item = u64>,
    log: &mut MemoryLog,
    notes: &mut Vec<String>,
) -> Result<LogFile> {
    let mut tail = None;
    for generation in generations {
        let scan = LogFile::scan(disk, meta.cluster, generation)?;
        let (name, (_, end)) = (scan.file.name(), scan.file.position());
        if scan.batches.first().is_some_and(|first| !log.contains(first.base_index, first.base_term)) {
            return Err(Error::corrupt(&name, 0, "the entries before this file are missing"));
        }
        for batch in scan.batches {
            if !log.can_append(&batch.entries, batch.commit) {
                return Err(Error::corrupt(&name, end, "its entries are out of sequence"));
            }
            log.append(batch.entries);
            log.initial.hard_state.commit = log.initial.hard_state.commit.max(batch.commit);
        }
        if scan.corrupt {
            return Err(Error::corrupt(&name, end, "acknowledged entries fail their checksum"));
        }
        if scan.torn {
            notes.push(format!("the catalog's `{name}` was cut at byte {end}: its last write was never acknowledged"));
        }
        tail = Some(scan.file);
    }
    let (generation, offset) = meta.floor;
    tail.filter(|tail| tail.position() >= meta.floor).ok_or_else(|| {
        Error::corrupt(&files::name(files::LOG, generation), offset, "acknowledged entries up to here are missing")
    })
}
