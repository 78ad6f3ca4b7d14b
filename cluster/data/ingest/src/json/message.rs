//! Reads stream messages that each hold one JSON object.

use super::columns::Columns;
use super::records::{Sink, record};
use super::scan::Scanner;
use crate::batch::{RawColumn, Wanted};

/// One row per message. Fails if any message is malformed.
pub(crate) fn read<'a>(messages: impl Iterator<Item = &'a [u8]>, wanted: &Wanted) -> Result<Vec<RawColumn>, String> {
    let mut columns = Columns::new(wanted);
    let (mut scratch, mut key, mut path) = (Vec::new(), Vec::new(), Vec::new());
    for message in messages {
        simdutf8::basic::from_utf8(message).map_err(|_| "invalid JSON: not UTF-8")?;
        let (mut scanner, mut misfit) = (Scanner::new(message), None);
        scanner.skip_space();
        columns.start();
        record(&mut scanner, &mut columns, &mut misfit, &mut scratch, &mut key, &mut path)
            .map_err(|fault| format!("invalid JSON at byte {}: {}", fault.offset + 1, fault.reason))?;
        scanner.skip_space();
        if scanner.peek().is_some() {
            return Err(format!("invalid JSON at byte {}: text follows the object", scanner.at + 1));
        }
        if let Some((_, misfit)) = misfit {
            return Err(misfit.column.map(|name| format!("column '{name}': ")).unwrap_or_default() + &misfit.reason);
        }
        columns.end_record();
    }
    Ok(columns.fresh())
}
