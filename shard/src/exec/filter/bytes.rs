//! Tests of raw strings, bytes and decimals, on the bytes of the decompressed chunk: no array is made of them.

use crate::error::Result;
use crate::exec::column::bound_column::BoundColumn;
use crate::exec::column::decode::Scratch;
use crate::exec::column::id_test::Verdict;
use crate::exec::column::input::Input;
use crate::exec::column::selection::{Mask, Vector};
use crate::exec::filter::decimals::ScaledMatches;
use crate::exec::filter::masks::missing;
use crate::exec::filter::term::Term;
use crate::kernels;
use crate::source::BlockColumn;
use segfmt::PageValues;
use segfmt::value::ordered_prefix;
use shard_plan::eval::like::Like;
use shard_plan::{CompareOp, Error as PlanError};
use std::borrow::Cow;
use std::sync::OnceLock;

/// FSST values that are decoded at a time.
const DECODED_ROWS: usize = 256;

/// Which byte strings pass. Their order is the order of the values (E-10).
#[derive(Debug)]
pub(crate) enum Matches {
    /// Values in order.
    Set(Vec<Vec<u8>>),
    /// From the first on, and before the second.
    Range {
        from: Vec<u8>,
        to: Option<Vec<u8>>,
    },
    Like(Like),
}

/// So many values are compared one after another: most differ in their length.
const FEW: usize = 8;

/// Rows whose value matches, or does not. Null rows never pass.
#[derive(Debug)]
pub(crate) struct BytesTerm {
    pub column: usize,
    pub matches: Matches,
    pub negated: bool,
    /// For decimal pages of integers: the scale of the first one, which the others normally share, and its matches.
    scaled: OnceLock<(u8, ScaledMatches)>,
}

/// The least byte string after `value`.
fn after(value: &[u8]) -> Vec<u8> {
    [value, &[0]].concat()
}

impl BytesTerm {
    pub fn new(column: usize, matches: Matches, negated: bool) -> BytesTerm {
        BytesTerm { column, matches, negated, scaled: OnceLock::new() }
    }

    fn at_scale(&self, scale: u8) -> Cow<'_, ScaledMatches> {
        let convert = || match &self.matches {
            Matches::Set(values) => ScaledMatches::set(values, scale),
            Matches::Range { from, to } => ScaledMatches::range(from, to.as_deref(), scale),
            Matches::Like(_) => ScaledMatches::Set(Vec::new()),
        };
        let (first, matches) = self.scaled.get_or_init(|| (scale, convert()));
        if *first == scale { Cow::Borrowed(matches) } else { Cow::Owned(convert()) }
    }

    pub fn compare(column: usize, op: CompareOp, value: &[u8]) -> BytesTerm {
        let equal = || Matches::Set(vec![value.to_vec()]);
        let range = |from: Vec<u8>, to| Matches::Range { from, to };
        let matches = match op {
            CompareOp::Eq | CompareOp::NotEq => equal(),
            CompareOp::Lt => range(Vec::new(), Some(value.to_vec())),
            CompareOp::LtEq => range(Vec::new(), Some(after(value))),
            CompareOp::Gt => range(after(value), None),
            CompareOp::GtEq => range(value.to_vec(), None),
        };
        BytesTerm::new(column, matches, op == CompareOp::NotEq)
    }

    /// Smallest and greatest zone key that a match can have.
    fn keys(&self) -> (u64, u64) {
        match &self.matches {
            Matches::Set(values) => {
                let keys = values.iter().map(|value| ordered_prefix(value));
                (keys.clone().min().unwrap_or(u64::MAX), keys.max().unwrap_or(0))
            }
            Matches::Range { from, to } => {
                (ordered_prefix(from), to.as_ref().map_or(u64::MAX, |to| ordered_prefix(to)))
            }
            Matches::Like(like) => {
                // What starts with a prefix of eight bytes or more has its key; a shorter one leaves the rest open.
                let prefix = like.prefix().as_bytes();
                let open = u64::MAX.checked_shr(prefix.len() as u32 * 8).unwrap_or(0);
                (ordered_prefix(prefix), ordered_prefix(prefix) | open)
            }
        }
    }

    /// The bytes that every match starts with.
    fn prefix(&self) -> &[u8] {
        match &self.matches {
            Matches::Like(like) => like.prefix().as_bytes(),
            Matches::Set(values) => if let [only] = &values[..] { only } else { &[] },
            Matches::Range { .. } => &[],
        }
    }

    /// A text that is not UTF-8 is an error if its characters matter.
    fn passes(&self, value: &[u8]) -> Result<bool> {
        let matches =
            match &self.matches {
                Matches::Set(values) if values.len() <= FEW => values.iter().any(|v| v == value),
                Matches::Set(values) => values.binary_search_by(|v| v.as_slice().cmp(value)).is_ok(),
                Matches::Range { from, to } => {
                    value >= from.as_slice() && to.as_ref().is_none_or(|to| value < to.as_slice())
                }
                Matches::Like(like) if let Some(matches) = like.matches_bytes(value) => matches,
                Matches::Like(like) => like.matches(simdutf8::basic::from_utf8(value).map_err(|e| {
                    PlanError::Plan(format!("a text of column number {} is not UTF-8: {e}", self.column))
                })?),
            };
        Ok(matches != self.negated)
    }
}

impl Term for BytesTerm {
    fn column(&self) -> Option<usize> {
        Some(self.column)
    }

    fn cost(&self) -> u32 {
        200
    }

    fn is_slow(&self) -> bool {
        matches!(self.matches, Matches::Like(_))
    }

    fn verdict(&self, block: u32, _: u32, columns: &[BoundColumn]) -> Verdict {
        let bound = &columns[self.column];
        let Some(stored) = bound.stored() else { return Verdict::Some };
        let zone = stored.column().zone(block, bound.row_set());
        if zone.is_empty() {
            return Verdict::None;
        }
        let (lo, hi) = self.keys();
        match zone.excludes(lo, hi) {
            true if !self.negated => Verdict::None,
            true if !bound.nullable || zone.null_count == 0 => Verdict::All,
            _ => Verdict::Some,
        }
    }

    fn apply(&self, input: &Input<'_>, vector: Vector, mask: &mut Mask, scratch: &mut Scratch) -> Result<u64> {
        let bound = &input.columns[self.column];
        let words = vector.len.div_ceil(64);
        if bound.nulls.is_some() {
            let first = (input.first_row as usize + vector.start) / 64;
            mask.iter_mut().take(words).enumerate().for_each(|(i, word)| *word &= !bound.null_word(first + i));
        }
        let BlockColumn::Page(cell) = &input.blocks[self.column] else { return Ok(missing(mask)) };
        if let Some((page, scale)) = cell.borrow_dependent().decimals() {
            self.at_scale(scale).apply(page, self.negated, vector, mask, input.simd);
            return Ok(vector.len as u64);
        }
        let PageValues::Var(page) = cell.borrow_dependent().values() else { return Ok(missing(mask)) };
        let mut rows = Vec::new();
        kernels::select::rows(input.simd, &mask[..words], vector.start as u32, &mut rows);
        if page.is_fsst() {
            let scanned = rows.len();
            let mut drop_row = |row: u32| {
                let bit = row as usize - vector.start;
                mask[bit / 64] &= !(u64::from(!self.negated) << (bit % 64));
            };
            page.retain_by_prefix(&mut rows, self.prefix(), &mut drop_row).map_err(|e| bound.broken(e))?;
            let (mut bytes, mut lengths) = (Vec::new(), Vec::new());
            for rows in rows.chunks(DECODED_ROWS) {
                bytes.clear();
                page.append(rows, &mut bytes, &mut lengths).map_err(|e| bound.broken(e))?;
                let mut rest = &bytes[..];
                for (row, length) in rows.iter().zip(lengths.drain(..)) {
                    if !self.passes(rest.split_off(..length).unwrap_or_default())? {
                        let bit = *row as usize - vector.start;
                        mask[bit / 64] &= !(1 << (bit % 64));
                    }
                }
            }
            return Ok(scanned as u64);
        }
        let mut at = 0;
        while at < rows.len() {
            let chunk = page.chunk_of(rows[at] as usize);
            let values = scratch.chunks.get(cell, page, chunk).map_err(|e| bound.broken(e))?;
            while let Some(value) = rows.get(at).and_then(|row| values.get(*row)) {
                if !self.passes(value)? {
                    let bit = rows[at] as usize - vector.start;
                    mask[bit / 64] &= !(1 << (bit % 64));
                }
                at += 1;
            }
        }
        Ok(rows.len() as u64)
    }

    fn describe(&self, columns: &[BoundColumn]) -> String {
        let name = &columns[self.column].reference.name;
        let what = match &self.matches {
            Matches::Set(values) => format!("{} values", values.len()),
            Matches::Range { .. } => "a range of values".to_owned(),
            Matches::Like(_) => "a pattern".to_owned(),
        };
        format!("{name} {}in {what}, on its bytes", if self.negated { "not " } else { "" })
    }

    fn sought(&self) -> Option<(usize, Vec<&[u8]>)> {
        match &self.matches {
            Matches::Set(values) if !self.negated => Some((self.column, values.iter().map(Vec::as_slice).collect())),
            Matches::Like(like) if !self.negated => Some((self.column, vec![like.exact()?.as_bytes()])),
            _ => None,
        }
    }
}
