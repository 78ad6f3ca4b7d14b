//! LIKE with a pattern from a column. The pattern is interpreted, because compiling it for one row would cost more.

use super::define::{Function, kernel};
use crate::error::Result;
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
    registry.add_scalar(Arc::new(Function::new("likepattern", "STRING, STRING[, BOOLEAN]", Type::BOOLEAN, |site| {
        let escapes = match site.constants.get(2) {
            None | Some(Some(Scalar::Null(_))) => false,
            Some(Some(Scalar::Boolean(escapes))) => *escapes,
            Some(_) => return Err(site.mismatch("STRING, STRING and a literal BOOLEAN")),
        };
        kernel(move |args, rows| {
            Ok(Arc::new(match_rows(&Strings::of(&args[0])?, &Strings::of(&args[1])?, escapes, rows)?))
        })
    })));
}

fn match_rows(texts: &Strings, patterns: &Strings, escapes: bool, rows: usize) -> Result<BooleanArray> {
    let mut checked = Ok(());
    let found = BooleanBuffer::collect_bool(rows, |row| {
        let (Some(text), Some(pattern)) = (texts.get(row), patterns.get(row)) else { return false };
        if text.len() > LONG_BYTES && checked.is_ok() {
            checked = limits::tick_pairs(text.len(), pattern.len());
        }
        checked.is_ok() && matches(text.as_bytes(), pattern.as_bytes(), escapes)
    });
    checked?;
    let nulls = (texts.array().null_count() + patterns.array().null_count() > 0).then(|| {
        NullBuffer::new(BooleanBuffer::collect_bool(rows, |row| texts.get(row).and(patterns.get(row)).is_some()))
    });
    Ok(BooleanArray::new(found, nulls))
}

/// Both are UTF-8. On a mismatch the last `%` takes one more character; earlier ones never need to.
fn matches(text: &[u8], pattern: &[u8], escapes: bool) -> bool {
    let next_character = |at: usize| (at + 1..text.len()).find(|at| text[*at] & 0xc0 != 0x80).unwrap_or(text.len());
    let (mut at, mut position, mut retry) = (0, 0, None);
    while at < text.len() {
        // A backslash at the end stands for itself.
        let escaped = escapes && pattern.get(position) == Some(&b'\\') && position + 1 < pattern.len();
        match pattern.get(position + usize::from(escaped)) {
            Some(b'%') if !escaped && position + 1 == pattern.len() => return true,
            Some(b'%') if !escaped => {
                position += 1;
                retry = Some((at, position));
            }
            Some(b'_') if !escaped => (at, position) = (next_character(at), position + 1),
            Some(byte) if *byte == text[at] => (at, position) = (at + 1, position + 1 + usize::from(escaped)),
            _ => {
                let Some((start, after_percent)) = retry else { return false };
                (at, position) = (next_character(start), after_percent);
                retry = Some((at, position));
            }
        }
    }
    pattern[position..].iter().all(|byte| *byte == b'%')
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::eval::like::Like;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    proptest! {
        #![proptest_config(ProptestConfig { cases: 2000, rng_seed: RngSeed::Fixed(38), ..ProptestConfig::default() })]

        #[test]
        fn it_agrees_with_compiled_patterns(text in r"[aéè%\\]{0,6}", pattern in r"[aéè%%_\\]{0,5}", escapes: bool) {
            let compile = |pattern: &str| Like::new(pattern, escapes.then_some('\\'), false);
            let compiled = compile(&pattern).or_else(|_| compile(&format!("{pattern}\\"))).unwrap();
            prop_assert_eq!(matches(text.as_bytes(), pattern.as_bytes(), escapes), compiled.matches(&text));
        }
    }
}
