//! `system.query_log`: the latest queries of each broker.

use super::rows::{Cell, Rows};
use super::{Definition, Known};
use shard_plan::Type;

pub const TABLES: &[Definition] = &[(
    "system.query_log",
    &[
        ("id", Type::STRING),
        ("ended", Type::TIMESTAMP),
        ("user_name", Type::STRING),
        ("query_hash", Type::STRING),
        ("fingerprint", Type::STRING),
        ("duration_us", Type::LONG),
        ("scan_cpu_us", Type::LONG),
        ("rows_scanned", Type::LONG),
        ("rows_returned", Type::LONG),
        ("error_code", Type::LONG),
    ],
    fill,
)];

fn fill(known: &Known<'_>, rows: &mut Rows) {
    let user = known.view.account_id();
    if known.view.is_restricted() && user.is_none() {
        return;
    }
    for record in known.node.running.log.records(user) {
        rows.push([
            record.id.to_string().as_str().into(),
            Cell::Time(record.time_ms),
            record.user.as_deref().into(),
            format!("{:016x}", record.query_hash).as_str().into(),
            record.fingerprint.as_deref().into(),
            record.duration_us.into(),
            record.scan_cpu_us.into(),
            record.rows_scanned.into(),
            record.rows_returned.into(),
            record.error_code.into(),
        ]);
    }
}
