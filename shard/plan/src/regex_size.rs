//! Estimates the size of a compiled regular expression. Neither compiling nor searching can be interrupted, so their
//! cost must be known beforehand, and a counted repetition makes it far larger than the pattern's length.

use crate::error::Result;
use crate::limits;

/// Compiler memory for each byte of a pattern, for an escape, and for `\w` or `\p`, which expand to hundreds of ranges.
const BYTE_COST: usize = 400;
const ESCAPE_COST: usize = 8 << 10;
const UNICODE_CLASS_COST: usize = 256 << 10;
/// The compiler gives up on a program of 10 MiB, by when repetitions have taken about this much.
const REPETITION_BYTES_MAX: usize = 64 << 20;

/// A pattern with its counted repetitions written out.
#[derive(Debug, Clone, Copy, Default)]
pub struct RegexSize {
    pub length: usize,
    memory: usize,
}

impl RegexSize {
    /// Reserves the memory for compiling `pattern`.
    pub fn reserve(pattern: &str) -> Result<RegexSize> {
        let parsing = pattern.len() * BYTE_COST + pattern.matches('\\').count() * ESCAPE_COST;
        limits::reserve(parsing)?;
        let size = RegexSize::of(pattern);
        limits::tick(limits::FOLDING_WORK / 2)?;
        limits::reserve(parsing.max(size.memory.min(REPETITION_BYTES_MAX)))?;
        Ok(size)
    }

    pub fn of(pattern: &str) -> RegexSize {
        // What precedes the open group or class on each level, what it holds so far, and its last item.
        let (mut outer, mut total, mut last) = (Vec::new(), RegexSize::default(), RegexSize::default());
        let (mut rest, mut classes) = (pattern.as_bytes(), 0usize);
        while let Some(&first) = rest.first() {
            let (length, extra) = match rest {
                [b'\\', kind, after @ ..] => {
                    let name = if b"pPxuU".contains(kind) { braces(after).map_or(0, |name| name.len() + 2) } else { 0 };
                    (2 + name, if b"wWpP".contains(kind) { UNICODE_CLASS_COST } else { ESCAPE_COST })
                }
                _ => (1, 0),
            };
            if classes == 0
                && let Some((count, length)) = repetition(rest)
            {
                total = total.plus(last.times(count.saturating_sub(1)));
                (last, rest) = (last.times(count), &rest[length..]);
                continue;
            }
            rest = &rest[length..];
            if first == b'[' || (first == b'(' && classes == 0) {
                classes += usize::from(first == b'[');
                outer.push(std::mem::take(&mut total));
            }
            let item = RegexSize { length, memory: length * BYTE_COST + extra };
            total = total.plus(item);
            if (first == b']' && classes > 0) || (first == b')' && classes == 0) {
                classes -= usize::from(first == b']');
                (last, total) = (total, total.plus(outer.pop().unwrap_or_default()));
            } else if !b"*+? ".contains(&first) {
                last = item;
            }
        }
        outer.into_iter().fold(total, RegexSize::plus)
    }

    fn plus(self, other: RegexSize) -> RegexSize {
        RegexSize { length: self.length.saturating_add(other.length), memory: self.memory.saturating_add(other.memory) }
    }

    fn times(self, count: usize) -> RegexSize {
        RegexSize { length: self.length.saturating_mul(count), memory: self.memory.saturating_mul(count) }
    }
}

/// What is between the braces at the start of `text`.
fn braces(text: &[u8]) -> Option<&[u8]> {
    let inside = text.strip_prefix(b"{")?;
    let end = inside.iter().position(|byte| b"{}".contains(byte))?;
    (inside[end] == b'}').then(|| &inside[..end])
}

/// The largest count of a leading `{n}`, `{n,}` or `{n,m}`, and its length.
fn repetition(text: &[u8]) -> Option<(usize, usize)> {
    let inside = str::from_utf8(braces(text)?).ok()?;
    let count = inside.split(',').filter_map(|bound| bound.trim().parse().ok()).max()?;
    Some((count, inside.len() + 2))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repetitions_count_as_written_out() {
        for (pattern, written_out) in [
            (r"\w{3}x", r"\w\w\wx"),
            ("a(bc){2,3}?d", "a(bc)(bc)(bc)?d"),
            ("(a{2}|b){2}", "(aa|b)(aa|b)"),
            ("a{2}{3}", "aaaaaa"),
            ("[(a-c{9}]{2,}", "[(a-c{9}][(a-c{9}]"),
            (r"\p{L}{2}", r"\p{L}\p{L}"),
            (r"\x{1000}\{9}(", r"\x{1000}\{9}("),
        ] {
            assert_eq!(RegexSize::of(pattern).length, written_out.len(), "{pattern}");
            assert_eq!(RegexSize::of(pattern).memory, RegexSize::of(written_out).memory, "{pattern}");
        }
        assert_eq!(RegexSize::of(&format!("a{}", "{4000000000}".repeat(9))).length, usize::MAX);
    }
}
