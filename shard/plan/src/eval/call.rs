//! Calls a scalar function within the query's limits.

use crate::error::{Error, Result};
use crate::function::{Datum, Kernel};
use crate::gather::{array_bytes, concat, is_variable_width, scalar_bytes};
use crate::limits;
use arrow_array::{Array, ArrayRef};
use std::panic::{AssertUnwindSafe, catch_unwind};

/// Argument bytes that a kernel sees between two checks.
const CHUNK_BYTES: usize = 2 << 20;
/// A kernel may allocate this multiple of its arguments. One that can need more reserves it itself.
const GROWTH: usize = 3;

pub(crate) fn call(kernel: &dyn Kernel, args: &[Datum], rows: usize) -> Result<ArrayRef> {
    let bytes = argument_bytes(args, rows);
    if bytes <= CHUNK_BYTES || rows <= 1 {
        return call_once(kernel, args, rows, bytes);
    }
    let step = (rows / bytes.div_ceil(CHUNK_BYTES)).max(1);
    let mut parts = Vec::new();
    for start in (0..rows).step_by(step) {
        let rows = step.min(rows - start);
        let slice = |arg: &Datum| match arg {
            Datum::Array(array) => Datum::Array(array.slice(start, rows)),
            scalar => scalar.clone(),
        };
        let args: Vec<Datum> = args.iter().map(slice).collect();
        parts.push(call_once(kernel, &args, rows, argument_bytes(&args, rows))?);
    }
    concat(&parts.iter().map(AsRef::as_ref).collect::<Vec<&dyn Array>>())
}

fn argument_bytes(args: &[Datum], rows: usize) -> usize {
    let bytes = |arg: &Datum| match arg {
        Datum::Array(array) if is_variable_width(array.data_type()) => array_bytes(array.as_ref()),
        Datum::Array(_) => rows * 8,
        Datum::Scalar(scalar) => rows * scalar_bytes(scalar).max(8),
    };
    args.iter().map(bytes).sum()
}

fn call_once(kernel: &dyn Kernel, args: &[Datum], rows: usize, bytes: usize) -> Result<ArrayRef> {
    limits::reserve_column(bytes.saturating_mul(GROWTH))?;
    // Kernels have no mutable state, so a panic in one need not end its shard.
    catch_unwind(AssertUnwindSafe(|| kernel.call(args, rows)))
        .unwrap_or_else(|_| Err(Error::evaluation("a function panicked (the node's log has the cause)")))
}
