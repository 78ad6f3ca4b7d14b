//! Partial upsert: combines a column's new values with those of the rows that they replace.

use crate::realtime::error::Result;
use arrow_array::ArrayRef;
use arrow_buffer::OffsetBuffer;
use cluster_types::upsert_config::MergeStrategy;
use segfmt::decimal;
use segfmt::value::{cmp_f32, cmp_f64, normalize_f32, normalize_f64};
use shard_plan::eval::value::{from_scalars, list_of};
use shard_plan::{Scalar, Type, scalar_at};
use std::cmp::{Ordering, max_by, min_by};

/// APPEND and UNION keep this many of a list's last values.
const LIST_VALUES_MAX: usize = 1000;

/// Where the replaced row is.
#[derive(Debug, Clone, Copy)]
pub(super) enum Previous {
    /// Earlier in the same batch.
    Batch(usize),
    /// In one of the batches that were read from segments.
    Stored { batch: usize, row: usize },
}

/// Returns the merged column and the number of lists that were truncated. With `skips_empty`, an empty list is absent.
pub(super) fn merge_column(
    strategy: MergeStrategy,
    skips_empty: bool,
    ty: Type,
    new: &ArrayRef,
    stored: &[&ArrayRef],
    previous: impl Iterator<Item = Option<Previous>>,
) -> Result<(ArrayRef, u64)> {
    let (mut merged, mut truncated) = (Vec::<Scalar>::with_capacity(new.len()), 0);
    for (row, previous) in previous.enumerate() {
        let old = match previous {
            None => Scalar::Null(ty),
            Some(Previous::Batch(row)) => merged[row].clone(),
            Some(Previous::Stored { batch, row }) => scalar_at(&**stored[batch], ty, row)?,
        };
        let new = scalar_at(&**new, ty, row)?;
        let is_empty = |value: &Scalar| skips_empty && matches!(value, Scalar::List(_, values) if values.is_empty());
        merged.push(match (old, new) {
            (old, new) if is_empty(&new) && !old.is_null() => old,
            (old, new) if is_empty(&old) && !new.is_null() => new,
            (old, new) => merge(strategy, old, new, &mut truncated)?,
        });
    }
    Ok((to_array(ty, &merged)?, truncated))
}

fn to_array(ty: Type, rows: &[Scalar]) -> shard_plan::Result<ArrayRef> {
    if !ty.multi {
        return from_scalars(ty, rows);
    }
    let lists: Vec<&[Scalar]> =
        rows.iter().map(|row| if let Scalar::List(_, list) = row { &list[..] } else { &[] }).collect();
    let offsets = OffsetBuffer::from_lengths(lists.iter().map(|list| list.len()));
    let valid = rows.iter().map(|row| matches!(row, Scalar::List(..))).collect();
    list_of(ty.element(), offsets, from_scalars(ty.element(), &lists.concat())?, Some(valid))
}

fn merge(strategy: MergeStrategy, old: Scalar, new: Scalar, truncated: &mut u64) -> Result<Scalar> {
    Ok(match (strategy, old, new) {
        (MergeStrategy::ForceOverwrite, _, new) | (_, Scalar::Null(_), new) => new,
        (MergeStrategy::Ignore, old, _) | (_, old, Scalar::Null(_)) => old,
        (MergeStrategy::Overwrite, _, new) => new,
        (MergeStrategy::Max, old, new) => max_by(old, new, compare),
        (MergeStrategy::Min, old, new) => min_by(old, new, compare),
        (MergeStrategy::Increment, old, new) => add(old, new)?,
        (_, Scalar::List(element, old), Scalar::List(_, new)) => {
            let mut values = [old, new].concat();
            if strategy == MergeStrategy::Union {
                values.sort_by(compare);
                values.dedup_by(|a, b| compare(a, b).is_eq());
            }
            *truncated += u64::from(values.len() > LIST_VALUES_MAX);
            Scalar::List(element, values.split_off(values.len().saturating_sub(LIST_VALUES_MAX)).into())
        }
        _ => unreachable!("APPEND and UNION are accepted only for multi-value columns"),
    })
}

fn add(a: Scalar, b: Scalar) -> Result<Scalar> {
    Ok(match (a, b) {
        (Scalar::Int(a), Scalar::Int(b)) => Scalar::Int(a.saturating_add(b)),
        (Scalar::Long(a), Scalar::Long(b)) => Scalar::Long(a.saturating_add(b)),
        (Scalar::Timestamp(a), Scalar::Timestamp(b)) => Scalar::Timestamp(a.saturating_add(b)),
        (Scalar::Float(a), Scalar::Float(b)) => Scalar::Float(normalize_f32(a + b)),
        (Scalar::Double(a), Scalar::Double(b)) => Scalar::Double(normalize_f64(a + b)),
        (Scalar::BigDecimal(a), Scalar::BigDecimal(b)) => {
            Scalar::BigDecimal(decimal::encode(&(decimal::decode(&a)? + decimal::decode(&b)?))?.into())
        }
        _ => unreachable!("INCREMENT is accepted only for numbers"),
    })
}

fn compare(a: &Scalar, b: &Scalar) -> Ordering {
    match (a, b) {
        (Scalar::Int(a), Scalar::Int(b)) => a.cmp(b),
        (Scalar::Long(a), Scalar::Long(b)) | (Scalar::Timestamp(a), Scalar::Timestamp(b)) => a.cmp(b),
        (Scalar::Float(a), Scalar::Float(b)) => cmp_f32(*a, *b),
        (Scalar::Double(a), Scalar::Double(b)) => cmp_f64(*a, *b),
        (Scalar::Boolean(a), Scalar::Boolean(b)) => a.cmp(b),
        (Scalar::String(a), Scalar::String(b)) | (Scalar::Json(a), Scalar::Json(b)) => a.cmp(b),
        (Scalar::Bytes(a), Scalar::Bytes(b)) | (Scalar::BigDecimal(a), Scalar::BigDecimal(b)) => a.cmp(b),
        _ => matches!(a, Scalar::Null(_)).cmp(&matches!(b, Scalar::Null(_))),
    }
}
