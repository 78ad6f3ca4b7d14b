//! Vector distances and nearest-neighbour selection.

use crate::Scalar;
use crate::error::{Error, Result};
use arrow_array::Array;
use arrow_array::cast::AsArray;
use arrow_array::types::Float32Type;
use segfmt::side_index::Metric;

pub const DEFAULT_NEIGHBOURS: i32 = 10;
const NEIGHBOURS_MAX: i32 = 100_000;

/// The arguments of `VECTOR_SIMILARITY`.
#[derive(Debug)]
pub struct NearestQuery {
    pub vector: Vec<f32>,
    pub count: usize,
    pub metric: Metric,
}

impl NearestQuery {
    /// `args` follow the column: a FLOAT array, and optionally a count and a metric.
    pub(crate) fn new(args: &[Scalar]) -> Result<NearestQuery> {
        let invalid = |what: &str| Error::Signature(format!("VECTOR_SIMILARITY needs {what}"));
        let float = |value: &Scalar| if let Scalar::Float(value) = value { *value } else { f32::NAN };
        let vector: Vec<f32> = match args.first() {
            Some(Scalar::List(_, values)) => values.iter().map(float).collect(),
            _ => Vec::new(),
        };
        let count = match args.get(1).unwrap_or(&Scalar::Int(DEFAULT_NEIGHBOURS)) {
            Scalar::Int(count @ 1..=NEIGHBOURS_MAX) => *count as usize,
            _ => return Err(invalid(&format!("a number of rows from 1 to {NEIGHBOURS_MAX}"))),
        };
        let metric = match args.get(2) {
            Some(Scalar::String(name)) => parse_metric(name)?,
            _ => Metric::default(),
        };
        if !is_comparable(&vector, metric) {
            return Err(invalid("a vector of finite numbers, which for COSINE must not all be 0"));
        }
        Ok(NearestQuery { vector, count, metric })
    }
}

pub(crate) fn parse_metric(name: &str) -> Result<Metric> {
    let unknown = || Error::Signature("the distance function must be COSINE, EUCLIDEAN or INNER_PRODUCT".to_owned());
    Metric::parse(name).ok_or_else(unknown)
}

/// Other vectors have no distance, so they never match.
pub fn is_comparable(vector: &[f32], metric: Metric) -> bool {
    let square = dot(vector, vector) as f32;
    !vector.is_empty() && square.is_finite() && (metric != Metric::Cosine || square > 0.0)
}

/// One row of a FLOAT array column. `None` if it is or contains NULL.
pub fn vector_at(array: &dyn Array, row: usize) -> Option<&[f32]> {
    let lists = array.as_list_opt::<i32>().filter(|lists| lists.is_valid(row))?;
    let values = lists.values().as_primitive_opt::<Float32Type>()?;
    let range = lists.value_offsets()[row] as usize..lists.value_offsets()[row + 1] as usize;
    let has_null = values.null_count() > 0 && range.clone().any(|at| values.is_null(at));
    (!has_null).then(|| &values.values()[range])
}

/// Independent partial sums let the compiler vectorise the loop.
pub(crate) fn sum_pairs(a: &[f32], b: &[f32], term: impl Fn(f64, f64) -> f64) -> f64 {
    let ((a, a_rest), (b, b_rest)) = (a.as_chunks::<4>(), b.as_chunks::<4>());
    let mut sums = [0.0; 4];
    for (a, b) in a.iter().zip(b) {
        sums = std::array::from_fn(|lane| sums[lane] + term(a[lane].into(), b[lane].into()));
    }
    sums.into_iter().chain(a_rest.iter().zip(b_rest).map(|(a, b)| term((*a).into(), (*b).into()))).sum()
}

pub(crate) fn dot(a: &[f32], b: &[f32]) -> f64 {
    sum_pairs(a, b, |a, b| a * b)
}

pub(crate) fn squared_distance(a: &[f32], b: &[f32]) -> f64 {
    sum_pairs(a, b, |a, b| (a - b) * (a - b))
}

/// Smaller is nearer.
pub fn distance(metric: Metric, a: &[f32], b: &[f32]) -> f64 {
    match metric {
        Metric::Cosine => 1.0 - dot(a, b) / (dot(a, a) * dot(b, b)).sqrt(),
        Metric::Euclidean => squared_distance(a, b),
        Metric::InnerProduct => -dot(a, b),
    }
}

/// Keeps the nearest of the rows pushed. Ties go to the lower row.
#[derive(Debug)]
pub struct Neighbours {
    count: usize,
    rows: Vec<(f64, u32)>,
    cutoff: f64,
}

impl Neighbours {
    pub fn new(count: usize) -> Neighbours {
        Neighbours { count, rows: Vec::new(), cutoff: f64::INFINITY }
    }

    pub fn push(&mut self, distance: f64, row: u32) {
        if distance <= self.cutoff {
            self.rows.push((distance, row));
            if self.rows.len() > 2 * self.count {
                self.trim();
            }
        }
    }

    fn trim(&mut self) {
        if self.rows.len() > self.count {
            self.rows.select_nth_unstable_by(self.count, |a, b| a.0.total_cmp(&b.0).then(a.1.cmp(&b.1)));
            self.cutoff = self.rows[self.count].0;
            self.rows.truncate(self.count);
        }
    }

    pub fn into_rows(mut self) -> impl Iterator<Item = u32> {
        self.trim();
        self.rows.into_iter().map(|(_, row)| row)
    }
}
