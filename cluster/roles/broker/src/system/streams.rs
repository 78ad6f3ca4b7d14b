//! `system.partitions` and `system.stream_events`: how far each real-time table has read its stream.

use super::rows::{Cell, Rows, time};
use super::{Definition, Known};
use cluster_catalog::realtime::{Event, EventKind};
use cluster_catalog::{Segment, Table};
use cluster_routing::key_index::retention_blockers;
use cluster_routing::partitions::replicas;
use cluster_types::NodeRole;
use shard_plan::Type;

/// How long lost offsets are shown as a warning.
const WARNING_MS: i64 = 24 * 3_600_000;

pub const TABLES: &[Definition] = &[
    (
        "system.partitions",
        &[
            ("table_name", Type::STRING),
            ("partition_id", Type::LONG),
            ("server", Type::STRING),
            ("state", Type::STRING),
            ("segment_name", Type::STRING),
            ("committed_offset", Type::LONG),
            ("current_offset", Type::LONG),
            ("end_offset", Type::LONG),
            ("offset_lag", Type::LONG),
            ("delay_ms", Type::LONG),
            ("last_message_time", Type::TIMESTAMP),
            ("consuming_rows", Type::LONG),
            ("memory_bytes", Type::LONG),
            ("sealed_segments", Type::LONG),
            ("error", Type::STRING),
            ("warning", Type::STRING),
        ],
        partitions,
    ),
    (
        "system.stream_events",
        &[
            ("table_name", Type::STRING),
            ("partition_id", Type::LONG),
            ("event_time", Type::TIMESTAMP),
            ("kind", Type::STRING),
            ("from_offset", Type::LONG),
            ("to_offset", Type::LONG),
        ],
        events,
    ),
];

fn partitions(known: &Known<'_>, rows: &mut Rows) {
    let Some(remote) = known.view.remote_rows() else { return };
    let now_ms = cluster_types::clock::now_ms();
    for table in known.view.tables().map(|served| served.table()) {
        let blockers = retention_blockers(known.view.state(), table);
        for replica in replicas(known.view.state(), table, &remote.partitions) {
            let (partition, status) = (replica.partition, replica.status);
            let mut events = table.stream().events().rev().filter(|event| event.partition == partition.id);
            let key = replica.server.map(|server| (server.id, table.incarnation, partition.id));
            let rejections = key.and_then(|key| remote.rejection_warnings.get(&key).cloned());
            let blocked = blockers.iter().find_map(|segment| retention_warning(table, partition.id, segment));
            let warnings = events.find_map(|event| warning(table, event, now_ms)).into_iter();
            let warnings = warnings.chain(rejections).chain(blocked);
            rows.push([
                table.raw_name().as_str().into(),
                partition.id.into(),
                replica.server.map(|node| node.instance_name(NodeRole::Server)).as_deref().into(),
                replica.state.into(),
                partition.consuming.name.as_str().into(),
                partition.first_open().start.offset.into(),
                status.map(|status| status.offset).into(),
                status.and_then(|status| status.end_offset).into(),
                status.and_then(|status| status.offset_lag()).into(),
                status.and_then(|status| status.delay_ms(now_ms)).map(i64::unsigned_abs).into(),
                time(status.and_then(|status| status.last_message_ms)),
                status.map(|status| status.rows).into(),
                status.map(|status| status.memory_bytes).into(),
                partition.sealed.len().into(),
                replica.error.into(),
                warnings.reduce(|first, second| format!("{first}; {second}")).as_deref().into(),
            ]);
        }
    }
}

fn warning(table: &Table, event: &Event, now_ms: i64) -> Option<String> {
    match event.kind {
        EventKind::OffsetsLost if now_ms - event.time_ms < WARNING_MS => Some(format!(
            "the stream deleted offsets {} to {} before they were consumed; raise the topic's retention",
            event.from_offset,
            event.to_offset - 1
        )),
        EventKind::PartitionAdded if table.config().is_ok_and(|config| config.has_primary_key_index()) => Some(
            "the partition was added later, so a primary key that moved to it has two rows; load the rows into a new table"
                .to_owned(),
        ),
        _ => None,
    }
}

fn retention_warning(table: &Table, partition: u32, blocker: &Segment) -> Option<String> {
    table.stream().offsets(blocker.ordinal).filter(|offsets| offsets.partition == partition)?;
    Some(format!(
        "retention cannot delete the expired segments after `{}`, which has replaced rows and {}; run \
         UpsertCompactionTask, or DELETE the rows with wrong times",
        blocker.name,
        if blocker.max_time_ms.is_some() { "a time in the future" } else { "no time" }
    ))
}

fn events(known: &Known<'_>, rows: &mut Rows) {
    for table in known.view.tables().map(|served| served.table()) {
        for event in table.stream().events() {
            rows.push([
                table.raw_name().as_str().into(),
                event.partition.into(),
                Cell::Time(event.time_ms),
                serde_json::json!(event.kind).as_str().into(),
                event.from_offset.into(),
                event.to_offset.into(),
            ]);
        }
    }
}
