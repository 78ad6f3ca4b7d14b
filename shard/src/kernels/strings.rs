//! String arrays whose UTF-8 is validated with SIMD. Arrow's own check is many times slower unless all text is ASCII.

use arrow_array::StringArray;
use arrow_buffer::{NullBuffer, OffsetBuffer};

/// The array of values that lie end to end. The parts come back if they make none.
pub(crate) fn array(
    bytes: Vec<u8>,
    lengths: &[usize],
    nulls: Option<NullBuffer>,
) -> Result<StringArray, (Vec<u8>, Option<NullBuffer>)> {
    let is_valid = |text: &str| {
        let next = |start: usize, length: &usize| start.checked_add(*length).filter(|end| text.is_char_boundary(*end));
        lengths.iter().try_fold(0, next).is_some()
    };
    let fits = i32::try_from(bytes.len()).is_ok() && nulls.as_ref().is_none_or(|nulls| nulls.len() == lengths.len());
    if !fits || !simdutf8::basic::from_utf8(&bytes).is_ok_and(is_valid) {
        return Err((bytes, nulls));
    }
    let offsets = OffsetBuffer::from_lengths(lengths.iter().copied());
    // SAFETY: the bytes are UTF-8, each offset is a character boundary within them, and the nulls cover the values.
    Ok(unsafe { StringArray::new_unchecked(offsets, bytes.into(), nulls) })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn accepts_what_arrow_accepts(
            text in "[aé€😀]{0,40}",
            damage in prop::option::weighted(0.2, any::<u8>()),
            lengths in prop::collection::vec(0..5_usize, 0..4),
        ) {
            let mut bytes = text.into_bytes();
            bytes.splice(0..0, damage);
            let expected = StringArray::try_new(OffsetBuffer::from_lengths(lengths.clone()), bytes.clone().into(), None);
            let is_text = str::from_utf8(&bytes).is_ok();
            prop_assert_eq!(array(bytes, &lengths, None).ok(), expected.ok().filter(|_| is_text));
        }
    }
}
