//! BIG_DECIMAL columns whose values all fit 64 bits at one scale.

use crate::DataType;
use crate::decimal::ScaledInts;
use crate::dictionary::DictValues;
use crate::encoding::chunks::Codec;
use crate::value::ordered_i64;
use crate::writer::choose::Choice;
use crate::writer::distinct;
use crate::writer::input::{ColumnSpec, EncodingHint, Prepared};

/// An automatic dictionary has at most one entry for this many values, within these limits.
const VALUES_PER_ENTRY: usize = 8;
const ENTRIES_MIN: usize = 256;
const ENTRIES_MAX: usize = 65_536;

/// Chooses a dictionary, or else returns the integers for the raw pages. `None` leaves the choice to the general rule.
pub(super) fn choose<'v>(spec: &ColumnSpec, p: &Prepared<'v>) -> Option<(Choice<'v>, Option<ScaledInts>)> {
    if spec.data_type != DataType::BigDecimal || spec.inverted || spec.encoding == EncodingHint::Dictionary {
        return None;
    }
    let ints = ScaledInts::read((0..p.len()).map(|i| p.bytes(i)))?;
    if let EncodingHint::Raw { codec } = spec.encoding {
        return Some((Choice::Raw { codec }, Some(ints)));
    }
    let limit = (p.len() / VALUES_PER_ENTRY).clamp(ENTRIES_MIN, ENTRIES_MAX);
    let Some((keys, ids)) = distinct::of_numbers(&ints.values, ordered_i64, limit) else {
        return Some((Choice::Raw { codec: Codec::default() }, Some(ints)));
    };
    let mut entries: Vec<&[u8]> = vec![&[]; keys.len()];
    for (i, id) in ids.iter().enumerate() {
        entries[*id as usize] = p.bytes(i);
    }
    Some((Choice::Dictionary { values: DictValues::Var(entries), ids }, None))
}
