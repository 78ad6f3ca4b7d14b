//! What earlier imports have left in a table.

use super::report::Entry;
use super::segments::{Origin, SourceSegment};
use crate::cli::client::{Client, encode};
use crate::cli::cluster::{items, text};
use anyhow::{Result, ensure};
use cluster_controller::realtime::Checkpoint;
use cluster_ingest::pinot::import_digest;
use serde_json::Value;
use std::collections::BTreeSet;

/// The segments that Gamay has.
pub(super) struct Present {
    pub names: BTreeSet<String>,
    /// Of the whole table, because a restore moves them all to one segment.
    digests: BTreeSet<String>,
}

impl Present {
    /// Empty if the table does not exist.
    pub fn read(gamay: &Client, table: &str) -> Result<Present> {
        let response = gamay.get_latest(&format!("/segments/{}/metadata", encode(table)))?;
        let segments = if response.status == 404 { Value::Null } else { response.success()? };
        let segments = || segments.as_object().into_iter().flatten();
        Ok(Present {
            names: segments().map(|(name, _)| name.clone()).collect(),
            digests: segments().flat_map(|(_, segment)| items(&segment["inputDigests"])).map(text).collect(),
        })
    }

    pub fn has_imported(&self) -> bool {
        self.names.iter().any(|name| self.is_imported(name))
    }

    pub fn is_imported(&self, name: &str) -> bool {
        self.digests.contains(&import_digest(name, None))
    }

    pub fn has(&self, segment: &SourceSegment) -> bool {
        self.names.contains(&segment.name)
            && self.is_imported(&segment.name)
            && self.digests.contains(&import_digest(&segment.name, Some(segment.crc)))
    }
}

/// A table that consumes takes no more segments. Reports the rows that it lacks or has twice.
pub(super) fn check_started(
    listed: &[SourceSegment],
    present: &Present,
    checkpoint: &Checkpoint,
    entry: &mut Entry,
) -> Result<()> {
    // Where each partition began, if that was without imported segments and is still known.
    let consumed = checkpoint.segments.iter().filter(|(name, _)| !present.is_imported(name));
    let committed = consumed.filter_map(|(_, offsets)| offsets.map(|of| (of.partition, of.sequence, of.start)));
    let open = checkpoint.partitions.iter().map(|next| (next.id, next.sequence, next.start.offset));
    let beginnings: Vec<_> = committed.chain(open).filter(|(_, sequence, _)| *sequence == 0).collect();

    for segment in listed.iter().filter(|segment| segment.rows > 0) {
        let name = &segment.name;
        match segment.origin {
            Origin::Stream { partition, start, .. } => {
                ensure!(
                    !beginnings.iter().any(|(id, _, offset)| *id == partition && start < *offset),
                    "it was started without the rows of `{name}`; drop the table and import it again"
                );
                ensure!(
                    checkpoint.segments.get(name) != Some(&None),
                    "segment `{name}` was added after the table had started; delete it if the stream delivered its rows"
                );
            }
            Origin::Uploaded { .. } if present.has(segment) => {}
            Origin::Uploaded { .. } => {
                let finding = "segments that were uploaded to Pinot's REALTIME table since the first import are not \
                               copied, because they may be merged from rows that the stream delivered";
                entry.find("differs", finding.to_owned());
            }
        }
    }
    if !present.has_imported() && listed.iter().any(|segment| segment.rows > 0) {
        let finding = "it has none of Pinot's REALTIME segments; if --verify differs, drop it and import it again";
        entry.find("differs", finding.to_owned());
    }
    if checkpoint.paused {
        entry.notes.push(format!("it is paused; `gamay stream resume {}` lets it catch up", entry.name));
    }
    Ok(())
}
