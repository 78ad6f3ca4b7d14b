//! Random edits of an input.

use fastrand::Rng;

pub const INPUT_BYTES_MAX: usize = 128 << 10;

/// Extreme integers and varints, and invalid UTF-8.
const BINARY: &[&[u8]] = &[
    b"\0",
    b"\xff",
    b"\x80",
    b"\0\0\0\0",
    b"\xff\xff\xff\x7f",
    b"\xff\xff\xff\xff",
    b"\xfe\xff\xff\xff\x0f",
    b"\xff\xff\xff\xff\xff\xff\xff\x7f",
    b"\xff\xff\xff\xff\xff\xff\xff\xff",
    b"\xfe\xff\xff\xff\xff\xff\xff\xff\xff\x01",
    b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01",
];

/// Applies one edit. `other` is a second input to copy from, and `words` are tokens of the format.
pub fn mutate(rng: &mut Rng, input: &mut Vec<u8>, other: &[u8], words: &[&str]) {
    let span = |rng: &mut Rng, len: usize| {
        let (start, longest) = (rng.usize(..=len), 1 << rng.u32(..8));
        start..len.min(start + rng.usize(1..=longest))
    };
    let at = span(rng, input.len());
    let piece = match rng.u8(..8) {
        0 => BINARY[rng.usize(..BINARY.len())].to_vec(),
        1 => vec![rng.u8(..)],
        2 => other[span(rng, other.len())].to_vec(),
        3 => input[span(rng, input.len())].to_vec(),
        4..7 if !words.is_empty() => words[rng.usize(..words.len())].into(),
        _ => {
            if let Some(byte) = input.get_mut(at.start) {
                *byte = if rng.bool() { *byte ^ (1 << rng.u8(..8)) } else { byte.wrapping_add_signed(rng.i8(-4..5)) };
            }
            return;
        }
    };
    let (replaced, piece) = match rng.u8(..32) {
        0 => (at.start..input.len(), Vec::new()),
        1 => (at.start..at.start, piece.repeat(1 << rng.u32(1..13))),
        2..6 => (at, Vec::new()),
        6..10 => (at, piece),
        10..18 => (at.start..at.start, piece),
        _ => (at.start..input.len().min(at.start + piece.len()), piece),
    };
    input.splice(replaced, piece);
    input.truncate(INPUT_BYTES_MAX);
}
