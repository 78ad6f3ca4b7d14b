//! UUIDs, given as a hyphenated string or as 16 bytes.

use super::define::{Function, RowFn};
use crate::cast::{scalar_to_text, shown};
use crate::error::{Error, Result};
use crate::function::Registry;
use crate::row::{NULL, Row, bytes, string};
use crate::scalar::Scalar;
use crate::types::Type;
use std::sync::Arc;
use uuid::Uuid;

pub(super) fn register(registry: &mut Registry) {
    let mut add = |f: Function| registry.add_scalar(Arc::new(f));
    let of_uuid = |name, result, f: RowFn| Function::per_row(name, "STRING|BYTES", result, f);
    add(of_uuid("isuuid", Type::BOOLEAN, |r| Ok(Scalar::Boolean(parse(r).is_some()))));
    add(of_uuid("touuid", Type::STRING, |r| Ok(string(&required(r)?.to_string()))).aliases(&[
        "uuidtostring",
        "bytestouuid",
        "fromuuidbytes",
    ]));
    add(of_uuid("uuidtobytes", Type::BYTES, |r| Ok(bytes(required(r)?.as_bytes()))));
    add(of_uuid("touuidbytes", Type::BYTES, |r| Ok(parse(r).map_or(NULL, |uuid| bytes(uuid.as_bytes())))));
    add(of_uuid("uuidversion", Type::INT, |r| Ok(Scalar::Int(required(r)?.get_version_num() as i32))));
    add(of_uuid("uuidtimestamp", Type::LONG, |r| {
        const MILLIS_FROM_1582_TO_1970: i64 = 12_219_292_800_000;
        let uuid = required(r)?;
        let high = uuid.as_u64_pair().0;
        // The crate's timestamps are unsigned, so they cannot be before 1970.
        let ticks = match uuid.get_version_num() {
            1 => (high & 0xfff) << 48 | (high & 0xffff_0000) << 16 | high >> 32,
            6 => (high >> 16) << 12 | (high & 0xfff),
            7 => return Ok(Scalar::Long((high >> 16) as i64)),
            _ => return Err(Error::evaluation(format!("{uuid} has no time; only versions 1, 6 and 7 do"))),
        };
        Ok(Scalar::Long(ticks as i64 / 10_000 - MILLIS_FROM_1582_TO_1970))
    }));
}

fn parse(row: &Row) -> Option<Uuid> {
    match row.types[0] {
        Type::BYTES => Uuid::from_slice(row.bytes(0)).ok(),
        _ => row.text(0).parse::<uuid::fmt::Hyphenated>().ok().map(Uuid::from),
    }
}

fn required(row: &Row) -> Result<Uuid> {
    match parse(row) {
        Some(uuid) => Ok(uuid),
        None => Err(Error::evaluation(format!("'{}' is not a UUID", shown(&scalar_to_text(&row.scalar(0)?))))),
    }
}
