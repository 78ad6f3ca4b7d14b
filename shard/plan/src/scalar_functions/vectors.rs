//! Functions of FLOAT arrays.

use super::define::{Function, Site, coerce, kernel};
use super::geospatial::collect_rows;
use crate::error::{Error, Result};
use crate::eval::value::{Doubles, Lists};
use crate::function::{Datum, Kernel, Registry, Signature};
use crate::search::vector::{
    NearestQuery, distance, dot, is_comparable, parse_metric, squared_distance, sum_pairs, vector_at,
};
use crate::{Scalar, Type};
use arrow_array::{ArrayRef, BooleanArray, Float64Array, Int32Array};
use segfmt::DataType;
use segfmt::side_index::Metric;
use segfmt::value::normalize_f64;
use std::sync::Arc;

pub(super) fn register(registry: &mut Registry) {
    let pair = |site: &Site| signature(site, "ARRAY, ARRAY", Type::DOUBLE);
    let functions = [
        Function::typed(
            "cosinedistance",
            |s| signature(s, "ARRAY, ARRAY[, DOUBLE]", Type::DOUBLE),
            |_| measure(|a, b| distance(Metric::Cosine, a, b)),
        ),
        Function::typed("innerproduct", pair, |_| measure(dot)).aliases(&["dotproduct"]),
        Function::typed("l1distance", pair, |_| measure(|a, b| sum_pairs(a, b, |a, b| (a - b).abs()))),
        Function::typed("l2distance", pair, |_| measure(|a, b| squared_distance(a, b).sqrt())),
        // Squared, as in Pinot.
        Function::typed("euclideandistance", pair, |_| measure(squared_distance)),
        Function::typed("vectordims", |s| signature(s, "ARRAY", Type::INT), |_| kernel(dimensions)),
        Function::typed("vectornorm", |s| signature(s, "ARRAY", Type::DOUBLE), |_| kernel(norm)),
        Function::typed("vectorsimilarity", |s| signature(s, "ARRAY, ARRAY[, INT[, STRING]]", Type::BOOLEAN), nearest),
        Function::typed(
            "vectorsimilarityradius",
            |s| signature(s, "ARRAY, ARRAY, DOUBLE[, STRING]", Type::BOOLEAN),
            within_radius,
        ),
    ];
    functions.into_iter().for_each(|function| registry.add_scalar(Arc::new(function)));
}

fn signature(site: &Site, takes: &str, result: Type) -> Result<Signature> {
    let vector = |ty: Type| match ty.multi {
        true if ty.element().is_numeric() || ty.data == DataType::String => Ok(Type::multi(DataType::Float)),
        true => Err(site.mismatch(&takes.replace("ARRAY", "FLOAT_ARRAY"))),
        false => Ok(ty),
    };
    Ok(Signature { args: coerce(site, takes)?.into_iter().map(vector).collect::<Result<_>>()?, result })
}

fn get(vectors: &Lists, row: usize) -> Option<&[f32]> {
    vector_at(vectors.array(), if vectors.is_constant() { 0 } else { row })
}

/// A third argument replaces NaN.
fn measure(function: fn(&[f32], &[f32]) -> f64) -> Result<Arc<dyn Kernel>> {
    kernel(move |args, rows| {
        let (left, right) = (Lists::of(&args[0])?, Lists::of(&args[1])?);
        let defaults = args.get(2).map(Doubles::of).transpose()?;
        collect_rows::<Float64Array, _>(rows, |row| {
            let (a, b) = (get(&left, row)?, get(&right, row)?);
            let default = defaults.as_ref().map_or(Some(f64::NAN), |defaults| defaults.get(row))?;
            if a.len() != b.len() {
                return Some(Err(Error::evaluation(format!("vectors have {} and {} dimensions", a.len(), b.len()))));
            }
            let value = function(a, b);
            Some(Ok(normalize_f64(if value.is_nan() { default } else { value })))
        })
    })
}

fn dimensions(args: &[Datum], rows: usize) -> Result<ArrayRef> {
    let vectors = Lists::of(&args[0])?;
    collect_rows::<Int32Array, _>(rows, |row| get(&vectors, row).map(|vector| Ok(vector.len() as i32)))
}

fn norm(args: &[Datum], rows: usize) -> Result<ArrayRef> {
    let vectors = Lists::of(&args[0])?;
    collect_rows::<Float64Array, _>(rows, |row| get(&vectors, row).map(|v| Ok(normalize_f64(dot(v, v).sqrt()))))
}

/// The result for a row depends on the other rows of its segment, so only the filter of a scan can compute it.
fn nearest(site: &Site) -> Result<Arc<dyn Kernel>> {
    if let Some(constants) = site.constants[1..].iter().cloned().collect::<Option<Vec<Scalar>>>() {
        NearestQuery::new(&constants)?;
    }
    kernel(|_, _| {
        Err(Error::Signature(
            "VECTOR_SIMILARITY works only in the WHERE clause of a table, on a multi-value FLOAT column and a constant \
             vector; elsewhere, order by a distance function"
                .to_owned(),
        ))
    })
}

fn within_radius(site: &Site) -> Result<Arc<dyn Kernel>> {
    let metric =
        if site.args.len() > 3 { parse_metric(site.literal(3, "a distance function")?)? } else { Metric::default() };
    kernel(move |args, rows| {
        let (left, right, radii) = (Lists::of(&args[0])?, Lists::of(&args[1])?, Doubles::of(&args[2])?);
        collect_rows::<BooleanArray, _>(rows, |row| {
            let (a, b, radius) = (get(&left, row)?, get(&right, row)?, radii.get(row)?);
            Some(Ok(a.len() == b.len() && is_comparable(a, metric) && distance(metric, a, b) <= radius))
        })
    })
}
