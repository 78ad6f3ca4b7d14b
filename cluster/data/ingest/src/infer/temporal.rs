//! The type of a column of dates or timestamps, by the same rules for every format.

use arrow_array::ArrayRef;
use arrow_array::cast::AsArray;
use arrow_array::types::{TimestampMicrosecondType, TimestampNanosecondType};
use segfmt::DataType;

use super::{Inferred, Seen, values};
use crate::error::{Result, Shown};
use crate::parse_options::Parsing;
use crate::progress::Cancel;
use crate::source::Source;

/// Makes it a TIMESTAMP, and reports digits that it cannot hold. `keep_text` keeps dates and such digits as text.
pub(super) fn decide(
    column: &mut Inferred,
    source: &Source,
    is_time_column: bool,
    parsing: &Parsing,
    cancel: &Cancel,
) -> Result<()> {
    if column.whole || !column.time_like {
        return Ok(());
    }
    let stays_text = parsing.options.keep_text && column.data_type != DataType::Timestamp;
    let is_cut = column.kinds().has_sub_millisecond()
        || column.typed_fine_time && values::any(&column.name, std::slice::from_ref(source), cancel, is_fine)?;
    if is_cut && (is_time_column || !stays_text) {
        let (file, name) = (&source.name, Shown(column.name.as_bytes()));
        let way = if column.typed_time || is_time_column { "" } else { " (--keep-text makes the column STRING)" };
        parsing.notes.add(format!("{file}: column {name} has digits below the millisecond, which are cut off{way}"));
    }
    if !stays_text {
        (column.data_type, column.seen) = (DataType::Timestamp, Some(Seen::of_type(DataType::Timestamp)));
    }
    Ok(())
}

fn is_fine(array: &ArrayRef) -> bool {
    let items = array.as_list_opt::<i32>().map_or(array, |list| list.values());
    let (micros, nanos) =
        (items.as_primitive_opt::<TimestampMicrosecondType>(), items.as_primitive_opt::<TimestampNanosecondType>());
    micros.is_some_and(|times| times.iter().flatten().any(|time| time % 1_000 != 0))
        || nanos.is_some_and(|times| times.iter().flatten().any(|time| time % 1_000_000 != 0))
}
