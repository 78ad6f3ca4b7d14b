//! `system.dead_letters`: stream messages that could not become rows.

use super::rows::{Rows, time};
use super::{Definition, Known};
use shard_plan::Type;

pub const TABLES: &[Definition] = &[(
    "system.dead_letters",
    &[
        ("table_name", Type::STRING),
        ("partition_id", Type::LONG),
        ("message_offset", Type::LONG),
        ("rejected_at", Type::TIMESTAMP),
        ("reason", Type::STRING),
        ("payload", Type::STRING),
        ("payload_hex", Type::STRING),
    ],
    fill,
)];

fn fill(known: &Known<'_>, rows: &mut Rows) {
    for (table, partition, letters) in known.view.remote_rows().iter().flat_map(|remote| &remote.dead_letters) {
        for letter in letters {
            let payload = cluster_types::hex::decode(&letter.payload_hex).unwrap_or_default();
            rows.push([
                table.as_str().into(),
                (*partition).into(),
                letter.offset.into(),
                time(Some(letter.time_ms)),
                letter.reason.as_str().into(),
                (&*String::from_utf8_lossy(&payload)).into(),
                letter.payload_hex.as_str().into(),
            ]);
        }
    }
}
