//! Computes hidden columns for one source.

use super::HiddenColumn;
use super::paths::SharedPass;
use crate::error::{Error, Result};
use crate::exec::column::bound_column::BoundColumn;
use crate::exec::column::decode::Scratch;
use crate::exec::expr::rewrite;
use crate::exec::query::quota::{Quota, Reservation};
use crate::source::encode::encode;
use crate::source::{ColumnHandle, ColumnKind, RowSource};
use arrow_array::ArrayRef;
use arrow_array::cast::AsArray;
use arrow_array::types::{Float32Type, Float64Type};
use segfmt::ColumnSpec;
use shard_plan::eval::{SharedExprs, SharedValues};
use shard_plan::memory::column_bytes;
use shard_plan::{BoundExpr, Expr, Registry, Scalar};
use std::sync::Arc;

const BATCH_BYTES: usize = 1 << 20;
const BATCH_ROWS_MAX: u32 = 1024;
/// While a column is encoded, its values are held this many times.
const COPIES: usize = 3;

/// For each of `columns`, which read the same documents: its values, or `None` if it fails for some row.
pub(super) fn build(
    columns: &[&Arc<HiddenColumn>],
    source: &dyn RowSource,
    registry: &Registry,
    quota: &Arc<Quota>,
) -> Result<Vec<(Option<ColumnHandle>, Reservation)>> {
    let scratch = quota.reserve(0)?;
    let values = evaluate(columns, source, registry, &scratch)?;
    let encoded = columns.iter().zip(values).map(|(column, values)| {
        let ty = column.reference.ty;
        let (handle, bytes) = match values {
            None => return Ok((None, quota.reserve(0)?)),
            Some(values) if values.is_empty() => {
                (ColumnHandle { ty, kind: ColumnKind::Constant(Scalar::Null(ty)), has_nulls: true }, 0)
            }
            Some(values) => {
                encode(source.name(), &ColumnSpec::new("hidden", ty.data), &values, source.rows_per_block())?
            }
        };
        Ok((Some(handle), quota.reserve(bytes as usize)?))
    });
    encoded.collect()
}

/// Encoding would turn it into 0.0.
fn has_negative_zero(array: &ArrayRef) -> bool {
    let is_one = |value: f64| value == 0.0 && value.is_sign_negative();
    array.as_primitive_opt::<Float64Type>().is_some_and(|doubles| doubles.iter().flatten().any(is_one))
        || array
            .as_primitive_opt::<Float32Type>()
            .is_some_and(|floats| floats.iter().flatten().map(f64::from).any(is_one))
}

fn evaluate(
    columns: &[&Arc<HiddenColumn>],
    source: &dyn RowSource,
    registry: &Registry,
    memory: &Reservation,
) -> Result<Vec<Option<Vec<ArrayRef>>>> {
    let pass = SharedPass::of(columns.iter().map(|column| &column.path));
    let paths: Vec<Expr> = columns.iter().map(|column| rewrite(&column.path, &|part| pass.change(part))).collect();
    let shared = SharedExprs::find(&paths)?;
    let paths = paths.iter().map(|path| BoundExpr::bind_shared(path, registry, &[], &[], &shared));
    let paths = paths.collect::<Result<Vec<_>, _>>()?;

    source.intact()?;
    let reference = &columns[0].documents;
    let mut documents = BoundColumn::resolve(reference, source.column_for_rows(&reference.name), source, "")?;
    documents.open()?;
    let mut values = vec![Some(Vec::new()); paths.len()];
    let (mut scratch, mut batch_rows) = (Scratch::default(), 8);
    for block in 0..source.blocks() {
        let (first_row, mut next) = (u64::from(block) * u64::from(source.rows_per_block()), 0);
        while next < source.block_rows(block) && values.iter().any(Option::is_some) {
            let rows: Vec<u32> = (next..source.block_rows(block).min(next + batch_rows)).collect();
            let (batch, shared) = ([documents.read(block, first_row, &rows, &mut scratch)?], SharedValues::default());
            for (path, values) in paths.iter().zip(&mut values) {
                let Some(arrays) = values else { continue };
                match path.eval_shared(&batch, rows.len(), &shared) {
                    Ok(array) if has_negative_zero(&array) => *values = None,
                    Ok(array) => {
                        memory.grow(COPIES * column_bytes([&array]))?;
                        arrays.push(array);
                    }
                    Err(error) if error.is_limit() => return Err(Error::from(error)),
                    Err(_) => *values = None,
                }
            }
            next += rows.len() as u32;
            let fitting = BATCH_BYTES * rows.len() / column_bytes(&batch).max(1);
            batch_rows = (fitting as u32).clamp(1, BATCH_ROWS_MAX.min(4 * batch_rows));
        }
    }
    source.intact().map(|()| values)
}
