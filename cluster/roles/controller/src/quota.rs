//! A table's `quota.storage`: the most bytes of one replica of all its segments.

use cluster_catalog::{NewSegment, PushMode, Table};
use cluster_types::TableConfig;

use crate::{Error, Result};

/// Refuses a push that would grow the table beyond its quota. An unreadable quota is a warning in the cluster status.
pub fn check_storage(table: &Table, mode: PushMode, segments: &[NewSegment]) -> Result<()> {
    let replaced = match mode {
        PushMode::Append => 0,
        PushMode::ReplaceByName => {
            segments.iter().filter_map(|new| table.segment(&new.name)).map(|old| old.bytes).sum()
        }
        PushMode::ReplaceAll => table.bytes(),
    };
    check_growth(table, replaced, segments)
}

/// The same for segments that take the place of `replaced` bytes.
pub(crate) fn check_growth(table: &Table, replaced: u64, segments: &[NewSegment]) -> Result<()> {
    let Ok(Some(limit)) = storage_bytes(table.config()?) else { return Ok(()) };
    let after = table.bytes().saturating_sub(replaced) + segments.iter().map(|new| new.bytes).sum::<u64>();
    if after <= limit.max(table.bytes()) {
        return Ok(());
    }
    Err(Error::Forbidden(format!(
        "table `{}` would take {after} bytes, and its storage quota is {limit}; raise quota.storage or delete segments",
        table.name
    )))
}

pub(crate) fn storage_bytes(config: &TableConfig) -> Result<Option<u64>, String> {
    let text = config.quota.as_ref().and_then(|quota| quota.storage.as_deref()).filter(|text| !text.is_empty());
    let parse =
        |text| parse_size(text).ok_or_else(|| format!("quota.storage: `{text}` is not a size such as 500M or 1.5T"));
    text.map(parse).transpose()
}

/// Units are powers of 1024, as in Pinot.
fn parse_size(text: &str) -> Option<u64> {
    let text = text.trim().to_ascii_uppercase();
    let number = text.trim_end_matches(char::is_alphabetic);
    let unit = &text[number.len()..];
    let power =
        ["", "K", "M", "G", "T", "P"].iter().position(|known| *known == unit.strip_suffix('B').unwrap_or(unit))?;
    let number = number.parse::<f64>().ok().filter(|number| *number >= 0.0)?;
    Some((number * (1u64 << (10 * power)) as f64) as u64)
}

#[cfg(test)]
mod tests {
    use super::parse_size;

    #[test]
    fn sizes_parse_with_binary_units() {
        assert_eq!(["7", "7B", "1.5k", "2GB"].map(parse_size), [7, 7, 1536, 2 << 30].map(Some));
        assert_eq!(["", "G", "-1G", "1X", "inf", "1é"].map(parse_size), [None; 6]);
    }
}
