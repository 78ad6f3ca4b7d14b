//! Sketches in the serial forms that Pinot stores and returns, and their aggregates. A BYTES argument holds serialized
//! sketches, which are merged. An empty value, the default of a BYTES column, is an empty sketch.

pub(crate) mod cpc;
pub(super) mod digest;
mod frequent;
pub(crate) mod id_set;
mod item;
mod kll;
mod register_counts;
pub(crate) mod registers;
pub(crate) mod theta;
pub(crate) mod tuple;
mod ultra_log_log;

pub(crate) use item::Item;

use super::boxed::Boxed;
use super::rows::integer_param;
use crate::error::{Error, Result};
use crate::row::string;
use crate::scalar::Scalar;
use crate::settings::Settings;
use base64::prelude::{BASE64_STANDARD, Engine};

/// No sketch has more than 2 to this power entries or registers.
pub(crate) const MAX_LG_SIZE: u8 = 20;

pub(super) fn aggregates() -> Vec<Boxed> {
    let families = [
        theta::aggregates,
        tuple::aggregates,
        cpc::aggregates,
        kll::aggregates,
        frequent::aggregates,
        register_counts::aggregates,
    ];
    families.iter().flat_map(|family| family()).chain([Boxed::new("idset", id_set::plan)]).collect()
}

/// For the result of `deserialize_frame`. Stored values may have bytes after the sketch, which `deserialize` refuses.
fn without_padding<T>(frame: Result<(T, &[u8]), datasketches::error::Error>) -> Result<T> {
    frame.map(|(sketch, _)| sketch).map_err(invalid)
}

/// Whether `bytes` start with a compact theta or tuple header of one of these `versions` that has the empty flag. The library
/// would also require its other fields to be canonical, which stored values need not be.
fn is_flagged_empty(bytes: &[u8], family: u8, versions: [u8; 2]) -> bool {
    const EMPTY: u8 = 4;
    matches!(*bytes, [1..=3, version, id, _, _, flags, _, _, ..]
        if versions.contains(&version) && id == family && flags & EMPTY != 0)
}

pub(crate) fn invalid(error: datasketches::error::Error) -> Error {
    Error::evaluation(format!("invalid sketch: {}", error.message()))
}

pub(crate) fn rounded(estimate: f64) -> Scalar {
    Scalar::Long((estimate + 0.5).floor() as i64)
}

fn base64(bytes: &[u8]) -> Result<Scalar> {
    crate::limits::reserve(bytes.len() * 3)?;
    Ok(string(&BASE64_STANDARD.encode(bytes)))
}

/// The base-2 logarithm of a number of entries, rounded up. The library's smallest sketch has 32.
pub(crate) fn lg_entries(name: &str, entries: &Scalar) -> Result<u8> {
    let entries = integer_param(name, entries, 16..=1 << MAX_LG_SIZE)?;
    Ok((entries.max(32) as u64).next_power_of_two().ilog2() as u8)
}

/// Reads `nominalEntries`. `accumulatorThreshold` only batches Pinot's unions, so it is checked and changes no result.
fn lg_nominal_entries(name: &str, settings: &Settings, default: u8) -> Result<u8> {
    settings.integer("accumulatorThreshold", 2, 0..=i32::MAX.into())?;
    lg_entries(name, &Scalar::Long(settings.integer("nominalEntries", 1 << default, 16..=1 << MAX_LG_SIZE)?))
}

const SIZE_SETTINGS: &[&str] = &["nominalEntries", "accumulatorThreshold"];

/// Reserves for a sketch whose header has the logarithm of its size in byte `at`.
fn reserve_declared(bytes: &[u8], at: usize, entry_bytes: usize) -> Result<()> {
    match bytes.get(at).copied().unwrap_or(0) {
        lg_size @ ..=MAX_LG_SIZE => crate::limits::reserve((entry_bytes << lg_size) + bytes.len() * 4),
        lg_size => {
            Err(Error::evaluation(format!("invalid sketch: its size is 2^{lg_size} and the limit is 2^{MAX_LG_SIZE}")))
        }
    }
}
