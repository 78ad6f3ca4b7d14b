//! What Pinot's controller says about a table's segments.

use crate::cli::cluster::{items, text};
use anyhow::{Context, Result, bail, ensure};
use cluster_api::source_cluster::SourceCluster;
use cluster_ingest::{Cancel, parallel};
use cluster_types::TableType;
use serde_json::Value;
use std::str::FromStr;

const CONCURRENT_REQUESTS: usize = 8;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    /// Pushed by a job or a task. The partition is known if the segment has exactly one.
    Uploaded {
        partition: Option<u32>,
    },
    Stream {
        partition: u32,
        sequence: u64,
        start: u64,
        state: State,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    Consuming,
    /// With pauseless consumption: its end is fixed, but it has no file yet.
    Committing,
    Committed {
        end: u64,
    },
}

#[derive(Debug)]
pub(super) struct SourceSegment {
    pub name: String,
    pub origin: Origin,
    pub rows: u64,
    pub crc: i64,
    pub created_ms: i64,
    pub download_url: String,
    /// One of the upsert compaction tasks has written it.
    pub is_compacted: bool,
}

/// The segments that Pinot's queries read.
pub(super) fn list(pinot: &SourceCluster, table: &str, kind: TableType, cancel: &Cancel) -> Result<Vec<SourceSegment>> {
    let lists = pinot.get_with(&["segments", table], &[("type", kind.name()), ("excludeReplacedSegments", "true")])?;
    let names =
        items(&lists).find_map(|list| list[kind.name()].as_array()).context("Pinot sent no list of segments")?;
    let table = format!("{table}_{}", kind.name());
    parallel::try_map(CONCURRENT_REQUESTS, names, |name| {
        ensure!(!cancel.is_cancelled(), "cancelled");
        let name = name.as_str().context("Pinot's list of segments has no names")?;
        let metadata = pinot.get(&["segments", &table, name, "metadata"])?;
        SourceSegment::parse(name, kind, &metadata).with_context(|| format!("segment `{name}`"))
    })
}

impl SourceSegment {
    pub fn parse(name: &str, kind: TableType, metadata: &Value) -> Result<SourceSegment> {
        ensure!(
            text(&metadata["segment.crypter"]).is_empty(),
            "encrypted segments (crypterClassName) are not supported"
        );
        let origin = match kind {
            TableType::Offline => Origin::Uploaded { partition: None },
            TableType::Realtime => origin(name, metadata)?,
        };
        let (rows, crc) = match origin {
            Origin::Stream { state: State::Consuming | State::Committing, .. } => (0, 0),
            _ => (number(metadata, "segment.total.docs")?, number(metadata, "segment.crc")?),
        };
        let urls = ["segment.download.url", "segment.offline.download.url", "segment.realtime.download.url"];
        Ok(SourceSegment {
            name: name.to_owned(),
            origin,
            rows,
            crc,
            created_ms: number(metadata, "segment.creation.time")?,
            is_compacted: metadata["custom.map"].to_string().contains("UpsertCompact"),
            download_url: urls.iter().find_map(|key| metadata[key].as_str()).unwrap_or_default().to_owned(),
        })
    }
}

fn origin(name: &str, metadata: &Value) -> Result<Origin> {
    const END: &str = "segment.realtime.endOffset";
    let (partition, sequence) = match name.split("__").collect::<Vec<_>>()[..] {
        [_table, partition, sequence, _time] => (partition.parse().ok(), sequence.parse().ok()),
        [_prefix, _table, partition, _time, _suffix] => (partition.parse().ok(), None),
        _ => (None, None),
    };
    let state = match &*text(&metadata["segment.realtime.status"]) {
        "IN_PROGRESS" => State::Consuming,
        "COMMITTING" => State::Committing,
        "UPLOADED" if sequence.is_none() || metadata[END].is_null() => {
            return Ok(Origin::Uploaded { partition: partition.or_else(|| only_partition(metadata)) });
        }
        // Compaction uploads a segment again, and it keeps its offsets.
        "DONE" | "UPLOADED" => State::Committed { end: number(metadata, END)? },
        other => bail!("the status `{other}` is not supported"),
    };
    let (partition, sequence) = partition
        .zip(sequence)
        .context("its name has no partition and sequence; high-level consumers are not supported")?;
    Ok(Origin::Stream { partition, sequence, start: number(metadata, "segment.realtime.startOffset")?, state })
}

fn only_partition(metadata: &Value) -> Option<u32> {
    let partitioning: Value = metadata["segment.partition.metadata"].as_str()?.parse().ok()?;
    let mut ids =
        partitioning["columnPartitionMap"].as_object()?.values().flat_map(|column| items(&column["partitions"]));
    text(ids.next()?).parse().ok().filter(|_| ids.next().is_none())
}

fn number<T: FromStr>(metadata: &Value, key: &str) -> Result<T> {
    text(&metadata[key]).parse().ok().with_context(|| format!("its metadata has no valid `{key}`"))
}
