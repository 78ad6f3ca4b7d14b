//! HISTOGRAM. A bin includes its lower edge, and the last one its upper edge too.
//!
//! State: the count of each bin.

use super::boxed::{Call, Plan, State};
use super::rows::{integer_param, number_param, number_type};
use crate::error::Result;
use crate::limits;
use crate::row::{Row, array};
use crate::scalar::Scalar;
use crate::types::Type;
use arrow_array::cast::AsArray;
use arrow_array::types::Float64Type;
use segfmt::DataType;
use std::sync::Arc;

const MAX_BINS: usize = 100_000;

pub(super) fn plan(call: &Call) -> Result<Plan> {
    number_type(call.name, call.args[0])?;
    let usage = || call.usage(&format!("x, lower, upper, bins) or (x, ARRAY[2 to {MAX_BINS} increasing edges]"));
    let (edges, width): (Vec<f64>, _) = match call.params {
        // The planner passes an array as its elements, separated by commas.
        [Scalar::String(edges)] if edges.split(',').count() <= MAX_BINS => {
            (edges.split(',').map(|edge| edge.trim().parse().unwrap_or(f64::NAN)).collect(), None)
        }
        [lower, upper, bins] => {
            let (lower, upper) = (number_param(call.name, lower)?, number_param(call.name, upper)?);
            let bins = integer_param(call.name, bins, 1..=MAX_BINS as i64)?;
            let width = (upper - lower) / bins as f64;
            ((0..bins).map(|bin| lower + bin as f64 * width).chain([upper]).collect(), Some(width))
        }
        _ => return Err(usage()),
    };
    if edges.len() < 2 || !edges.is_sorted_by(|a, b| a < b) {
        return Err(usage());
    }
    let (edges, counts) = (Arc::new(edges), Type::multi(DataType::Double));
    let plan = Plan::new(
        vec![Type::DOUBLE],
        counts,
        Box::new(move || {
            limits::reserve(size_of_val(edges.as_slice()))?;
            Ok(Box::new(Histogram { edges: edges.clone(), width, counts: vec![0.0; edges.len() - 1] }))
        }),
    );
    Ok(Plan { state: vec![counts], ..plan })
}

struct Histogram {
    edges: Arc<Vec<f64>>,
    /// Set if all bins are equally wide.
    width: Option<f64>,
    counts: Vec<f64>,
}

impl State for Histogram {
    fn add(&mut self, row: &Row) -> Result<()> {
        let (value, bins) = (row.double(0), self.counts.len());
        if (self.edges[0]..=self.edges[bins]).contains(&value) {
            let bin = match self.width {
                Some(width) => ((value - self.edges[0]) / width) as usize,
                None => self.edges.partition_point(|edge| *edge <= value) - 1,
            };
            self.counts[bin.min(bins - 1)] += 1.0;
        }
        Ok(())
    }

    fn merge(&mut self, state: &Row) -> Result<()> {
        let other = state.array(0);
        self.counts
            .iter_mut()
            .zip(other.as_primitive::<Float64Type>().values())
            .for_each(|(count, more)| *count += more);
        limits::tick(self.size())
    }

    fn save(&mut self, _column: usize) -> Result<Scalar> {
        self.finish()
    }

    fn finish(&mut self) -> Result<Scalar> {
        array(DataType::Double, &mut self.counts.iter().copied().map(Scalar::Double))
    }

    fn size(&self) -> usize {
        size_of_val(self.counts.as_slice())
    }
}
