//! The aggregates, one file each.
//!
//! An aggregate's states are Arrow columns, one row a group: the same bytes serve block partials, the shard merge, the
//! wire, spills and RAW functions (E-1). Each file says its state columns; `golden` pins their bytes. Every aggregate but
//! `count` takes the elements of a multi-value argument one by one ([`rows::Elements`]), so that the MV names are
//! aliases.
//!
//! Answers do not depend on how rows are cut into batches and shards or on their order: integers, decimals and sets are
//! exact, sums of doubles carry their rounding error, values that tie are chosen by value, lists are sorted. KLL and
//! frequent-items sketches are the exception.

pub mod avg;
pub mod boolean;
mod boxed;
pub mod collect;
mod byte_set;
pub mod count;
pub mod covariance;
pub mod decimals;
pub mod distinct;
pub mod distinct_sum;
mod expr_extreme;
mod funnel;
mod histogram;
pub mod hll;
pub mod hll_states;
pub mod minmax;
pub mod minmaxrange;
pub mod mode;
mod moments;
pub mod percentile;
mod reader;
pub mod rows;
pub mod shape;
pub(crate) mod sketch;
mod spatial_union;
pub mod sum;
mod sum_array;
mod tally;
pub mod totals;
mod values;
pub mod variance;
pub mod with_time;

use crate::function::{Aggregate, Registry};
use boxed::Boxed;
use rows::Elements;
use segfmt::DataType;
use std::sync::Arc;

/// Registers every aggregate of this crate.
pub fn register_all(registry: &mut Registry) {
    fn add(registry: &mut Registry, aggregate: impl Aggregate + 'static) {
        registry.add_aggregate(Arc::new(Elements(aggregate)));
    }
    registry.add_aggregate(Arc::new(count::CountRows));
    add(registry, count::CountElements);
    for sum in [sum::Sum::Plain, sum::Sum::Zero, sum::Sum::Integer, sum::Sum::Precision] {
        add(registry, sum);
    }
    add(registry, avg::Avg);
    add(registry, spatial_union::SpatialUnion);
    for extreme in minmax::EXTREMES {
        add(registry, extreme);
    }
    add(registry, minmaxrange::MinMaxRange);
    add(registry, boolean::BoolFold::And);
    add(registry, boolean::BoolFold::Or);
    use variance::Spread;
    for spread in [Spread::VarPop, Spread::VarSamp, Spread::StdDevPop, Spread::StdDevSamp] {
        add(registry, spread);
    }
    use covariance::Covariance;
    for covariance in [Covariance::Population, Covariance::Sample, Covariance::Correlation] {
        add(registry, covariance);
    }
    add(registry, shape::Shape::Skewness);
    add(registry, shape::Shape::Kurtosis);
    add(registry, distinct::DistinctCount);
    add(registry, distinct_sum::DistinctFold::Sum);
    add(registry, distinct_sum::DistinctFold::Avg);
    add(registry, hll::DistinctHll::Count);
    add(registry, hll::DistinctHll::Plus);
    add(registry, hll::DistinctHll::Raw);
    use percentile::Percentile;
    for percentile in [Percentile::Exact, Percentile::Median, Percentile::Continuous, Percentile::Discrete] {
        add(registry, percentile);
    }
    for exact in [Percentile::Est, Percentile::TDigest] {
        add(registry, sketch::digest::Digest { exact, raw: false });
        add(registry, sketch::digest::Digest { exact, raw: true });
    }
    add(registry, shape::FourthMoment);
    add(registry, Boxed::new("histogram", histogram::plan));
    sketch::aggregates().into_iter().for_each(|sketch| add(registry, sketch));
    // These do not take an array apart.
    let array_sums = [
        Boxed::new("sumarraylong", |call| sum_array::plan(call, DataType::Long)),
        Boxed::new("sumarraydouble", |call| sum_array::plan(call, DataType::Double)),
    ];
    for aggregate in array_sums.into_iter().chain(expr_extreme::aggregates()).chain(funnel::aggregates()) {
        registry.add_aggregate(Arc::new(aggregate));
    }
    add(registry, mode::Mode);
    add(registry, with_time::WithTime::First);
    add(registry, with_time::WithTime::Last);
    add(registry, collect::ArrayAgg);
    add(registry, collect::ListAgg);
}
