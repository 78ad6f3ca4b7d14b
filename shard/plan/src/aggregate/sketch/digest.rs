//! Serialized t-digests and q-digests as the input and output of percentiles.
//!
//! The state stays that of the exact percentile, values with counts. A stored digest adds its centroids or nodes to it,
//! and a RAW function compresses it at the end.

use crate::aggregate::percentile::Percentile;
use crate::aggregate::reader::Reader;
use crate::aggregate::rows::{column, integer_param, try_each_row};
use crate::cast::hex_text;
use crate::error::{Error, Result};
use crate::eval::value::list_of;
use crate::function::{Accumulator, Aggregate, AggregateSignature, StateKind};
use crate::scalar::Scalar;
use crate::types::Type;
use crate::{limits, row};
use arrow_array::cast::AsArray;
use arrow_array::types::{Float64Type, Int64Type};
use arrow_array::{Array, ArrayRef, BinaryArray, BooleanArray, Float64Array, Int64Array, ListArray};
use arrow_buffer::OffsetBuffer;
use segfmt::value::normalize_f64;
use std::any::Any;
use std::sync::Arc;

/// Pinot's q-digests promise this rank error.
const MAX_ERROR: f64 = 0.05;
const SIGN: u64 = 1 << 63;
/// The most values that stored digests may stand for together, so that counts cannot overflow.
const MAX_WEIGHT: f64 = 1e15;

/// A value and its weight.
type Point = (f64, f64);

#[derive(Debug, Clone, Copy)]
pub(crate) struct Digest {
    /// `TDigest` or `Est`.
    pub exact: Percentile,
    pub raw: bool,
}

impl Digest {
    fn compression(&self, params: &[Scalar]) -> Result<f64> {
        let given = params.get(1).filter(|_| self.raw);
        Ok(given.map_or(Ok(100), |compression| integer_param(self.name(), compression, 10..=10_000))? as f64)
    }
}

impl Aggregate for Digest {
    fn name(&self) -> &'static str {
        match self.exact {
            exact if !self.raw => exact.name(),
            Percentile::Est => "percentilerawest",
            _ => "percentilerawtdigest",
        }
    }

    fn aliases(&self) -> &'static [&'static str] {
        match self.exact {
            exact if !self.raw => exact.aliases(),
            Percentile::Est => &["percentilerawestmv"],
            _ => &["percentilerawtdigestmv"],
        }
    }

    fn state_version(&self) -> u32 {
        self.exact.state_version()
    }

    fn state_kind(&self, params: &[Scalar]) -> Result<StateKind> {
        self.exact.state_kind(params)
    }

    fn gathering_params(&self, parameters: &[i64]) -> Vec<Scalar> {
        self.exact.gathering_params(parameters)
    }

    fn of_no_rows(&self, result: Type) -> Option<Scalar> {
        self.exact.of_no_rows(result)
    }

    fn resolve(&self, args: &[Type], params: &[Scalar]) -> Result<AggregateSignature> {
        self.compression(params)?;
        let mut signature = match args {
            [Type::BYTES] => AggregateSignature { args: args.to_vec(), ..self.exact.resolve(&[Type::DOUBLE], params)? },
            _ => self.exact.resolve(args, params)?,
        };
        if self.raw {
            (signature.result, signature.result_sse) = (Type::STRING, Type::STRING);
        }
        Ok(signature)
    }

    fn accumulator(&self, args: &[Type], params: &[Scalar], result: Type) -> Result<Box<dyn Accumulator>> {
        let exact = self.exact.accumulator(&[Type::DOUBLE], params, result)?;
        if !self.raw && args != [Type::BYTES] {
            return Ok(exact);
        }
        Ok(Box::new(Digests { digest: *self, compression: self.compression(params)?, exact, weight: 0.0 }))
    }
}

struct Digests {
    digest: Digest,
    compression: f64,
    exact: Box<dyn Accumulator>,
    weight: f64,
}

impl Digests {
    fn add_stored(&mut self, bytes: &[u8], group: usize) -> Result<()> {
        limits::reserve(bytes.len() * 8)?;
        let mut points = match self.digest.exact {
            _ if bytes.is_empty() => return Ok(()),
            Percentile::Est => read_q_digest(Reader(bytes))?,
            _ => read_t_digest(Reader(bytes))?,
        };
        points.retain(|(_, weight)| *weight >= 0.5);
        self.weight += points.iter().map(|(_, weight)| weight).sum::<f64>();
        if self.weight > MAX_WEIGHT {
            return Err(Error::evaluation(format!("the digests hold more than the limit of {MAX_WEIGHT} values")));
        }
        let list = |ty, values: ArrayRef| list_of(ty, OffsetBuffer::from_lengths([points.len()]), values, None);
        let values = Float64Array::from_iter_values(points.iter().map(|(value, _)| normalize_f64(*value)));
        let counts = Int64Array::from_iter_values(points.iter().map(|(_, weight)| weight.round() as i64));
        self.exact.merge(&[list(Type::DOUBLE, Arc::new(values))?, list(Type::LONG, Arc::new(counts))?], &[group as u32])
    }
}

impl Accumulator for Digests {
    fn resize(&mut self, groups: usize) {
        self.exact.resize(groups);
    }

    fn update(&mut self, args: &[ArrayRef], groups: &[u32], filter: Option<&BooleanArray>) -> Result<()> {
        let stored: Option<&BinaryArray> = args.first().and_then(|arg| arg.as_binary_opt());
        match stored {
            Some(stored) => try_each_row(groups, filter, args, |row, group| self.add_stored(stored.value(row), group)),
            None => self.exact.update(args, groups, filter),
        }
    }

    fn merge(&mut self, state: &[ArrayRef], groups: &[u32]) -> Result<()> {
        self.exact.merge(state, groups)
    }

    fn state(&mut self) -> Result<Vec<ArrayRef>> {
        self.exact.state()
    }

    fn state_of(&mut self, groups: &[u32]) -> Result<Option<Vec<ArrayRef>>> {
        self.exact.state_of(groups)
    }

    fn finish(&mut self) -> Result<ArrayRef> {
        if !self.digest.raw {
            return self.exact.finish();
        }
        limits::reserve(self.size() * 2)?;
        let state = self.exact.state()?;
        let (values, counts) = (column::<ListArray>(&state, 0)?, column::<ListArray>(&state, 1)?);
        row::column(Type::STRING, values.len(), &mut |group| {
            let (values, counts) = (values.value(group), counts.value(group));
            let weights = counts.as_primitive::<Int64Type>().values().iter().map(|count| *count as f64);
            let points = values.as_primitive::<Float64Type>().values().iter().copied().zip(weights);
            let points: Vec<Point> = points.filter(|(value, _)| value.is_finite()).collect();
            Ok(row::string(&hex_text(&match self.digest.exact {
                Percentile::Est => write_q_digest(&points),
                _ => write_t_digest(&points, self.compression),
            })))
        })
    }

    fn size(&self) -> usize {
        self.exact.size()
    }

    fn as_any_mut(&mut self) -> &mut dyn Any {
        self
    }
}

/// MergingDigest's verbose (1) or small (2) encoding.
fn read_t_digest(mut reader: Reader) -> Result<Vec<Point>> {
    let encoding = reader.u32()?;
    // The minimum, the maximum, the compression and, in the small encoding, two buffer sizes.
    reader.take::<24>()?;
    let count = match encoding {
        1 => reader.u32()?,
        2 => u16::from_be_bytes(reader.take()?).into(),
        _ => return Err(Error::evaluation("bytes are not a t-digest")),
    };
    let mut number = || if encoding == 1 { reader.f64() } else { Ok(f32::from_bits(reader.u32()?).into()) };
    (0..count).map(|_| number().and_then(|weight| Ok((number()?, weight)))).collect()
}

fn write_t_digest(points: &[Point], compression: f64) -> Vec<u8> {
    let total: f64 = points.iter().map(|(_, weight)| weight).sum();
    // A centroid spans at most 1 on this scale, so those near the ends are small.
    let scale = |rank: f64| (2.0 * rank / total - 1.0).asin() * compression / std::f64::consts::PI;
    let (mut centroids, mut rank) = (Vec::<Point>::new(), 0.0);
    for &(value, weight) in points {
        match centroids.last_mut() {
            Some((mean, held)) if scale(rank + weight) - scale(rank - *held) <= 1.0 => {
                *held += weight;
                *mean += (value - *mean) * weight / *held;
            }
            _ => centroids.push((value, weight)),
        }
        rank += weight;
    }
    let (min, max) = bounds(points);
    let mut out = 1u32.to_be_bytes().to_vec();
    out.extend([min, max, compression].map(f64::to_be_bytes).as_flattened());
    out.extend((centroids.len() as u32).to_be_bytes());
    out.extend(centroids.into_iter().flat_map(|(mean, weight)| [weight, mean]).flat_map(f64::to_be_bytes));
    out
}

fn bounds(points: &[Point]) -> (f64, f64) {
    (points.first().map_or(f64::INFINITY, |point| point.0), points.last().map_or(f64::NEG_INFINITY, |point| point.0))
}

/// A node covers 2^level values and counts as the highest of them.
fn read_q_digest(mut reader: Reader) -> Result<Vec<Point>> {
    // The error bound, the decay rate and its start, and the minimum.
    reader.take::<32>()?;
    let (max, count) = (reader.u64()? as i64, reader.u32()?);
    let node = |_| {
        let [_children, level] = reader.take()?;
        let highest = (reader.u64()? | !u64::MAX.unbounded_shl(level.into())) ^ SIGN;
        Ok((max.min(highest as i64) as f64, reader.f64()?))
    };
    (0..count).map(node).collect()
}

fn write_q_digest(points: &[Point]) -> Vec<u8> {
    let (mut nodes, (min, max)) = (Vec::new(), bounds(points));
    // The error budget is shared among the 64 levels, so that the digest can be merged with others.
    let capacity = points.iter().map(|(_, weight)| weight).sum::<f64>() * MAX_ERROR / 64.0;
    let count = write_subtree(points, capacity, &mut nodes);
    let header = [MAX_ERROR.to_bits(), 0, 0, min as i64 as u64, max as i64 as u64].map(u64::to_be_bytes);
    [header.as_flattened(), &count.to_be_bytes(), &nodes].concat()
}

/// Writes a binary trie in post-order and returns its number of nodes.
fn write_subtree(points: &[Point], capacity: f64, out: &mut Vec<u8>) -> u32 {
    let key = |point: &Point| point.0 as i64 as u64 ^ SIGN;
    let (Some(first), Some(last)) = (points.first().map(key), points.last().map(key)) else { return 0 };
    let (level, weight) = (64 - (first ^ last).leading_zeros(), points.iter().map(|(_, weight)| weight).sum::<f64>());
    let (children, below, weight) = if level == 0 || weight <= capacity {
        (0, 0, weight)
    } else {
        let (left, right) = points.split_at(points.partition_point(|point| (key(point) >> (level - 1)) & 1 == 0));
        (0b11, write_subtree(left, capacity, out) + write_subtree(right, capacity, out), 0.0)
    };
    out.extend([children, level as u8]);
    out.extend([first, weight.to_bits()].map(u64::to_be_bytes).as_flattened());
    below + 1
}
