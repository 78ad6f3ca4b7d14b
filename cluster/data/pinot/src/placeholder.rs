//! Recognises `noRawDataForTextIndex`, which stores one placeholder in every row and which a segment does not record.

use crate::error::{Error, Result};
use crate::metadata::{Column, DataType};
use crate::properties::Properties;

const DEFAULT_PLACEHOLDER: &[u8] = b"n";
/// Pinot shortens long minimums and maximums.
const EXACT_BOUND_BYTES: usize = 100;

/// Checks a column with a text index whose rows all hold `value`. Its statistics were taken from the original text.
pub(crate) fn check(column: &Column, value: &[u8], metadata: &Properties) -> Result<()> {
    let key = |suffix: &str| format!("column.{}.{suffix}", column.name);
    let had_several = metadata.get::<i64>(&key("cardinality"))?.is_some_and(|count| count > 1);
    let differs =
        |bound: &str| matches!(metadata.get::<String>(&key(bound)), Ok(Some(text)) if text.as_bytes() != value);
    let had_another = column.data_type != DataType::Bytes
        && is_written_verbatim(value)
        && (differs("minValue") || differs("maxValue"));
    if value == DEFAULT_PLACEHOLDER || had_several || had_another { Err(Error::Placeholder) } else { Ok(()) }
}

/// Releases differ in how they escape other values in the metadata.
fn is_written_verbatim(value: &[u8]) -> bool {
    value.len() <= EXACT_BOUND_BYTES && value.iter().all(|byte| byte.is_ascii_graphic() && !br#",\"$"#.contains(byte))
}
