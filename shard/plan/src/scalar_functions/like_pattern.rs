//! LIKE with a pattern from a column. The pattern is interpreted, because compiling it for one row would cost more.

use super::define::{Function, kernel};
use crate::error::Result;
use crate::eval::like::Like;
use crate::eval::value::Strings;
use crate::function::Registry;
use crate::limits;
use crate::scalar::Scalar;
use crate::types::Type;
use arrow_array::{Array, BooleanArray};
use arrow_buffer::{BooleanBuffer, NullBuffer};
use std::sync::Arc;

/// Shorter values are covered by the caller's check of the whole vector.
const LONG_BYTES: usize = 256;

pub(super) fn register(registry: &mut Registry) {
    let arguments = "STRING, STRING[, BOOLEAN[, BOOLEAN]]";
    registry.add_scalar(Arc::new(Function::new("likepattern", arguments, Type::BOOLEAN, |site| {
        let flag = |index: usize| match site.constants.get(index) {
            None | Some(Some(Scalar::Null(_))) => Ok(false),
            Some(Some(Scalar::Boolean(flag))) => Ok(*flag),
            Some(_) => Err(site.mismatch("STRING, STRING and up to two literal BOOLEANs")),
        };
        let (escapes, ignore_case) = (flag(2)?, flag(3)?);
        kernel(move |args, rows| {
            let (texts, patterns) = (Strings::of(&args[0])?, Strings::of(&args[1])?);
            Ok(Arc::new(match_rows(&texts, &patterns, Matcher { escapes, ignore_case, compiled: None }, rows)?))
        })
    })));
}

struct Matcher<'a> {
    escapes: bool,
    ignore_case: bool,
    /// The last pattern that needed Unicode's case folding.
    compiled: Option<(&'a str, Like)>,
}

impl<'a> Matcher<'a> {
    #[inline]
    fn matches(&mut self, text: &str, pattern: &'a str) -> Result<bool> {
        if text.len() > LONG_BYTES {
            limits::tick_pairs(text.len(), pattern.len())?;
        }
        if !self.ignore_case {
            matches(text.as_bytes(), pattern.as_bytes(), self.escapes, u8::eq)
        } else if text.is_ascii() && pattern.is_ascii() {
            matches(text.as_bytes(), pattern.as_bytes(), self.escapes, u8::eq_ignore_ascii_case)
        } else {
            Ok(self.compile(pattern)?.matches(text))
        }
    }

    fn compile(&mut self, pattern: &'a str) -> Result<&Like> {
        let compiled = match self.compiled.take() {
            Some(last) if last.0 == pattern => last,
            _ => {
                // A backslash at the end stands for itself.
                let backslashes = pattern.len() - pattern.trim_end_matches('\\').len();
                let end = if self.escapes && backslashes % 2 == 1 { "\\" } else { "" };
                (pattern, Like::new(&[pattern, end].concat(), self.escapes.then_some('\\'), true)?)
            }
        };
        Ok(&self.compiled.insert(compiled).1)
    }
}

fn match_rows<'a>(
    texts: &Strings,
    patterns: &'a Strings,
    mut matcher: Matcher<'a>,
    rows: usize,
) -> Result<BooleanArray> {
    let mut checked = Ok(());
    let found = BooleanBuffer::collect_bool(rows, |row| {
        let (Some(text), Some(pattern), Ok(())) = (texts.get(row), patterns.get(row), &checked) else { return false };
        matcher.matches(text, pattern).unwrap_or_else(|error| {
            checked = Err(error);
            false
        })
    });
    checked?;
    let nulls = (texts.array().null_count() + patterns.array().null_count() > 0).then(|| {
        NullBuffer::new(BooleanBuffer::collect_bool(rows, |row| texts.get(row).and(patterns.get(row)).is_some()))
    });
    Ok(BooleanArray::new(found, nulls))
}

/// Both are UTF-8. On a mismatch the last `%` takes one more character; earlier ones never need to.
fn matches(text: &[u8], pattern: &[u8], escapes: bool, equal: impl Fn(&u8, &u8) -> bool) -> Result<bool> {
    let next_character = |at: usize| (at + 1..text.len()).find(|at| text[*at] & 0xc0 != 0x80).unwrap_or(text.len());
    let (mut at, mut position, mut retry) = (0, 0, None);
    while at < text.len() {
        // A backslash at the end stands for itself.
        let escaped = escapes && pattern.get(position) == Some(&b'\\') && position + 1 < pattern.len();
        match pattern.get(position + usize::from(escaped)) {
            Some(b'%') if !escaped && position + 1 == pattern.len() => return Ok(true),
            Some(b'%') if !escaped => {
                position += 1;
                retry = Some((at, position));
            }
            Some(b'_') if !escaped => (at, position) = (next_character(at), position + 1),
            Some(byte) if equal(byte, &text[at]) => (at, position) = (at + 1, position + 1 + usize::from(escaped)),
            _ => {
                let Some((start, after_percent)) = retry else { return Ok(false) };
                if at - start > LONG_BYTES {
                    limits::tick(at - start)?;
                }
                (at, position) = (next_character(start), after_percent);
                retry = Some((at, position));
            }
        }
    }
    Ok(pattern[position..].iter().all(|byte| *byte == b'%'))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    proptest! {
        #![proptest_config(ProptestConfig { cases: 1000, rng_seed: RngSeed::Fixed(38), ..ProptestConfig::default() })]

        #[test]
        fn it_agrees_with_compiled_patterns(
            texts in prop::collection::vec(r"[aaAéÉ%\\]{0,5}", 3),
            patterns in prop::collection::vec(r"[aaAé%%_\\]{0,4}", 2),
            escapes: bool,
            ignore_case: bool,
        ) {
            let mut matcher = Matcher { escapes, ignore_case, compiled: None };
            for pattern in &patterns {
                let compile = |pattern: &str| Like::new(pattern, escapes.then_some('\\'), ignore_case);
                let compiled = compile(pattern).or_else(|_| compile(&format!("{pattern}\\"))).unwrap();
                for text in &texts {
                    prop_assert_eq!(matcher.matches(text, pattern).unwrap(), compiled.matches(text));
                }
            }
        }
    }
}
