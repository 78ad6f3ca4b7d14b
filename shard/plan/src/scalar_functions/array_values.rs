//! Array functions that compute new values: sequences, sums, indexes and lookups.

use super::arrays::order;
use super::define::{Function, RowFn, Site, coerce, common_type};
use crate::cast::cast_scalar;
use crate::error::{Error, Result};
use crate::function::{Registry, Signature};
use crate::row::{NULL, Row, array, double};
use crate::scalar::Scalar;
use crate::types::Type;
use arrow_array::cast::AsArray;
use arrow_array::types::Int64Type;
use segfmt::DataType;
use segfmt::value::normalize_f32;
use std::iter::successors;
use std::sync::Arc;

const INDEXES: Type = Type::multi(DataType::Int);

macro_rules! typed_names {
    ($name:literal) => {
        &[
            concat!($name, "int"),
            concat!($name, "long"),
            concat!($name, "float"),
            concat!($name, "double"),
            concat!($name, "string"),
        ]
    };
}

pub(super) fn register(registry: &mut Registry) {
    let mut add = |f: Function| registry.add_scalar(Arc::new(f));
    add(Function::per_row("arraysumint", "LONG_ARRAY", Type::INT, |r| cast_scalar(&sum(r)?, Type::INT)));
    add(Function::per_row("arraysumlong", "LONG_ARRAY", Type::LONG, sum));
    add(Function::typed_per_row("arraysoverlap", overlap_type, |r| Ok(Scalar::Boolean(!shared(r)?.is_empty()))));
    add(Function::per_row("intersectindices", "INT_ARRAY, INT_ARRAY", INDEXES, |r| {
        array(DataType::Int, &mut shared(r)?.into_iter())
    }));
    add(Function::typed_per_row("arrayindexesof", indexes_type, indexes).aliases(typed_names!("arrayindexesof")));
    let push = |name, f: RowFn| Function::typed_per_row(name, |site| unified(site, "ARRAY, ANY", false), f);
    add(push("arraypushback", |r| array(r.types[0].data, &mut r.elements(0)?.iter().cloned().chain([r.scalar(1)?])))
        .aliases(typed_names!("arraypushback")));
    add(push("arraypushfront", |r| {
        array(r.types[0].data, &mut [r.scalar(1)?].into_iter().chain(r.elements(0)?.iter().cloned()))
    })
    .aliases(typed_names!("arraypushfront")));
    add(Function::typed_per_row("mapvalue", map_value_type, |r| {
        let (key, values) = (r.scalar(1)?, r.elements(2)?);
        let position = r.elements(0)?.iter().position(|each| order(each, &key).is_eq());
        Ok(position.and_then(|at| values.get(at).cloned()).unwrap_or(NULL))
    }));
    let sequence = |name, takes, data, f: RowFn| Function::per_row(name, takes, Type::multi(data), f);
    add(sequence("generateintarray", "INT, INT, INT", DataType::Int, |r| integers(r, |v| Scalar::Int(v as i32))));
    add(sequence("generatelongarray", "LONG, LONG, LONG", DataType::Long, |r| integers(r, Scalar::Long)));
    add(sequence("generatefloatarray", "DOUBLE, DOUBLE, DOUBLE", DataType::Float, |r| {
        let [start, end, step] = [0, 1, 2].map(|i| r.double(i) as f32);
        let values = successors(Some(start), |value| Some(value + step)).take(length(((end - start) / step).into())?);
        array(DataType::Float, &mut values.map(|value| Scalar::Float(normalize_f32(value))))
    }));
    add(sequence("generatedoublearray", "DOUBLE, DOUBLE, DOUBLE", DataType::Double, |r| {
        let [start, end, step] = [0, 1, 2].map(|i| r.double(i));
        let values = successors(Some(start), |value| Some(value + step)).take(length((end - start) / step)?);
        array(DataType::Double, &mut values.map(double))
    }));
}

/// Gives the first two arguments one element type. The result is an array of it.
fn unified(site: &Site, takes: &str, second_is_array: bool) -> Result<Signature> {
    let mut args = coerce(site, takes)?;
    let (first, second) = (args[0].element(), args[1].element());
    // The literal 0.1 has to equal the FLOAT 0.1.
    let follows = site.is_null(1) || site.text(1).is_some() || (first == Type::FLOAT && second.is_numeric());
    let element = if follows { Some(first) } else { common_type(first, second) };
    let element = element.filter(|_| site.is_null(1) || args[1].multi == second_is_array);
    let data = element.ok_or_else(|| site.mismatch(&format!("{takes}, with one element type")))?.data;
    (args[0], args[1]) = (Type::multi(data), Type { data, multi: second_is_array });
    Ok(Signature { result: args[0], args })
}

fn overlap_type(site: &Site) -> Result<Signature> {
    Ok(Signature { result: Type::BOOLEAN, ..unified(site, "ARRAY, ARRAY", true)? })
}

fn indexes_type(site: &Site) -> Result<Signature> {
    Ok(Signature { result: INDEXES, ..unified(site, "ARRAY, ANY", false)? })
}

fn map_value_type(site: &Site) -> Result<Signature> {
    let args = unified(site, "ARRAY, ANY, ARRAY", false)?.args;
    Ok(Signature { result: args[2].element(), args })
}

fn sum(row: &Row) -> Result<Scalar> {
    let total: i128 = row.array(0).as_primitive::<Int64Type>().iter().flatten().map(i128::from).sum();
    total.try_into().map(Scalar::Long).map_err(|_| Error::evaluation("LONG overflow"))
}

/// The elements of the first array that are in the second.
fn shared(row: &Row) -> Result<Vec<Scalar>> {
    let mut sorted = row.elements(1)?.to_vec();
    sorted.sort_unstable_by(order);
    let is_shared = |value: &&Scalar| !value.is_null() && sorted.binary_search_by(|each| order(each, value)).is_ok();
    Ok(row.elements(0)?.iter().filter(is_shared).cloned().collect())
}

fn indexes(row: &Row) -> Result<Scalar> {
    let (elements, wanted) = (row.elements(0)?, row.scalar(1)?);
    let found = elements.iter().zip(0..).filter(|(element, _)| order(element, &wanted).is_eq());
    array(DataType::Int, &mut found.map(|(_, index)| Scalar::Int(index)))
}

fn endless() -> Error {
    Error::evaluation("a sequence needs finite bounds and a step other than 0")
}

fn length(steps: f64) -> Result<usize> {
    if steps.is_finite() { Ok((steps + 1.0) as usize) } else { Err(endless()) }
}

fn integers(row: &Row, element: fn(i64) -> Scalar) -> Result<Scalar> {
    let [start, end, step] = [0, 1, 2].map(|i| row.long(i));
    if step == 0 {
        return Err(endless());
    }
    let values = successors(Some(start), |value| value.checked_add(step));
    let in_range = |value: &i64| if step > 0 { *value <= end } else { *value >= end };
    array(row.types[0].data, &mut values.take_while(in_range).map(element))
}
