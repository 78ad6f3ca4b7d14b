//! Dictionary or raw: decided by the sizes that both would have.

use crate::dictionary::DictValues;
use crate::encoding::chunks::{self, Codec};
use crate::encoding::packed::{id_width, packed_bytes};
use crate::encoding::{floats, ints, runs};
use crate::error::{Error, Result};
use crate::value::{from_ordered_f64, from_ordered_i64, ordered_f64, ordered_i64};
use crate::writer::distinct;
use crate::writer::input::{ColumnSpec, EncodingHint, Normal, Prepared};
use crate::{DataType, HASHES_ABOVE};

/// Raw byte strings this long on average, more than 70 % of them distinct, get no dictionary.
const LONG_STRING: usize = 16;
/// Bytes that are compressed to estimate a raw column of byte strings.
const SAMPLE: usize = 64 * 1024;

/// What a column becomes.
pub(super) enum Choice<'v> {
    Dictionary { values: DictValues<'v>, ids: Vec<u32> },
    Raw { codec: Codec },
}

impl Choice<'_> {
    pub fn cardinality(&self) -> Option<u32> {
        match self {
            Self::Dictionary { values, .. } => Some(values.len() as u32),
            Self::Raw { .. } => None,
        }
    }
}

pub(super) fn choose<'v>(spec: &ColumnSpec, p: &Prepared<'v>, block_rows: usize) -> Result<Choice<'v>> {
    let must = match spec.encoding {
        EncodingHint::Raw { .. } if spec.inverted => {
            return Err(Error::invalid("an inverted index needs a dictionary; the column is to be raw"));
        }
        EncodingHint::Raw { codec } => return Ok(Choice::Raw { codec }),
        EncodingHint::Dictionary => true,
        EncodingHint::Auto => spec.inverted || spec.data_type == DataType::Boolean || p.len() == 0,
    };
    let raw = Choice::Raw { codec: Codec::default() };
    // Only compared with what a dictionary takes.
    let block_values = |f: &dyn Fn(std::ops::Range<usize>) -> usize| -> usize {
        if must {
            return 0;
        }
        (0..p.rows).step_by(block_rows).map(|r| f(p.value_range(r, (r + block_rows).min(p.rows)))).sum()
    };
    match &p.normal {
        Normal::Ints(v) => {
            let raw_bytes = block_values(&|r| ints::packed_values_bytes(&v[r]));
            let width = spec.data_type.fixed_width().unwrap_or(8);
            let found = numbers(v, ordered_i64, width, raw_bytes, must);
            Ok(found.map_or(raw, |(d, ids)| Choice::Dictionary {
                values: DictValues::Ints(d.into_iter().map(from_ordered_i64).collect()),
                ids,
            }))
        }
        Normal::Floats { values: v, single } => {
            let raw_bytes = block_values(&|r| floats::encoded_bytes(&v[r], *single));
            let width = spec.data_type.fixed_width().unwrap_or(8);
            let found = numbers(v, ordered_f64, width, raw_bytes, must);
            Ok(found.map_or(raw, |(d, ids)| Choice::Dictionary {
                values: DictValues::Floats(d.into_iter().map(from_ordered_f64).collect()),
                ids,
            }))
        }
        Normal::Var { ids, offsets, data } => {
            let n = p.len();
            let bytes = p.lengths.total as usize;
            let long = n > 0 && bytes / n >= LONG_STRING;
            let limit = if long && !must { n / 10 * 7 + n % 10 } else { usize::MAX };
            let entry = |i: usize| &data[offsets[i] as usize..offsets[i + 1] as usize];
            let found = match ids {
                None => distinct::of_bytes(n, entry, limit),
                Some(ids) => distinct::of_numbered(ids, offsets.len() - 1, entry, limit),
            };
            let Some((values, ids)) = found else { return Ok(raw) };
            if !must {
                let entry = if values.len() > HASHES_ABOVE as usize { 12 } else { 4 };
                let dictionary: usize = values.iter().map(|v| v.len() + entry).sum();
                let ratio = chunks::sample_ratio(Codec::default(), &p.first_bytes(SAMPLE))?;
                let raw_bytes = (bytes as f64 * ratio) as usize + 2 * n;
                // A dictionary evaluates a predicate once per entry and groups by id: worth twice
                // the bytes.
                if dictionary + id_bytes(values.len(), n, runs::count(&ids)) > 2 * raw_bytes {
                    return Ok(raw);
                }
            }
            Ok(Choice::Dictionary { values: DictValues::Var(values), ids })
        }
    }
}

/// Distinct keys and ids when a dictionary is wanted or costs at most a quarter more bytes than
/// raw pages: grouping and sets by id are worth that much.
fn numbers<T: Copy>(
    values: &[T],
    key: impl Fn(T) -> u64 + Copy,
    width: usize,
    raw_bytes: usize,
    must: bool,
) -> Option<(Vec<u64>, Vec<u32>)> {
    if must {
        return distinct::of_numbers(values, key, usize::MAX);
    }
    let allowed = raw_bytes + raw_bytes / 4;
    let runs = 1 + values.windows(2).filter(|w| key(w[0]) != key(w[1])).count();
    let bytes = |entries: usize| {
        let hash = if entries > HASHES_ABOVE as usize { 8 } else { 0 };
        entries * (width + hash) + id_bytes(entries, values.len(), runs)
    };
    // Bytes grow with the entries, so the most that may be is known before any is counted.
    let (mut limit, mut above) = (0, values.len() + 1);
    while above - limit > 1 {
        let mid = limit.midpoint(above);
        if bytes(mid) <= allowed { limit = mid } else { above = mid }
    }
    distinct::of_numbers(values, key, limit)
}

/// Bytes of `values` ids below `cardinality`, in `runs` runs.
fn id_bytes(cardinality: usize, values: usize, runs: usize) -> usize {
    let width = id_width(cardinality.saturating_sub(1) as u32);
    packed_bytes(width, values).min(runs * 8)
}

/// Partitions that the values fall into, ascending.
pub(super) fn partitions<E>(
    spec: &ColumnSpec,
    p: &Prepared<'_>,
    choice: &Choice<'_>,
    of: impl Fn(&crate::Value) -> std::result::Result<u32, E>,
) -> std::result::Result<Vec<u32>, E> {
    let mut found = std::collections::BTreeSet::new();
    match choice {
        // One value number for each distinct value.
        Choice::Dictionary { values, ids } => {
            let mut seen = vec![false; values.len()];
            for (i, id) in ids.iter().enumerate() {
                if !std::mem::replace(&mut seen[*id as usize], true) {
                    found.insert(of(&p.value(spec.data_type, i))?);
                }
            }
        }
        Choice::Raw { .. } => {
            for i in 0..p.len() {
                found.insert(of(&p.value(spec.data_type, i))?);
            }
        }
    }
    Ok(found.into_iter().collect())
}
