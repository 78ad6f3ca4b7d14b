//! Random numbers and UUIDs.

use super::define::Function;
use super::hashes::avalanche;
use crate::error::Error;
use crate::function::Registry;
use crate::row::string;
use crate::scalar::Scalar;
use crate::types::Type;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use uuid::Uuid;

pub(super) fn register(registry: &mut Registry) {
    let mut add = |f: Function| registry.add_scalar(Arc::new(f.volatile()));
    add(Function::per_row("rand", "[LONG]", Type::DOUBLE, |r| {
        // Every RandomState has new keys.
        let bits = if r.has(0) { avalanche(r.long(0) as u64 ^ 0x5_deec_e66d) } else { RandomState::new().hash_one(0) };
        Ok(Scalar::Double((bits >> 11) as f64 / (1u64 << 53) as f64))
    }));
    add(Function::per_row("uuidv4", "", Type::STRING, |_| Ok(string(&Uuid::new_v4().to_string()))));
    // The planner passes the time of the query.
    add(Function::per_row("uuidv7", "LONG", Type::STRING, |r| {
        if !(0..1 << 48).contains(&r.long(0)) {
            return Err(Error::evaluation(format!("the time {} does not fit the 48 bits of a UUID", r.long(0))));
        }
        let variant_and_random = Uuid::new_v4().as_u128() & ((1 << 76) - 1);
        Ok(string(&Uuid::from_u128((r.long(0) as u128) << 80 | 7 << 76 | variant_and_random).to_string()))
    }));
}
