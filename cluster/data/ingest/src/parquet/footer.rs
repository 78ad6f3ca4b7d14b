//! Reads the footer and repairs the known faults of old writers.

use std::fs::File;

use parquet::errors::{ParquetError, Result};
use parquet::file::metadata::{FileMetaData, ParquetMetaData, ParquetMetaDataReader};
use parquet::file::reader::{ChunkReader, Length};

pub(super) fn read(file: &File) -> Result<ParquetMetaData> {
    let metadata = ParquetMetaDataReader::new().parse_and_finish(file);
    let metadata = metadata.or_else(|error| without_vendor_fields(file).ok_or(error))?;
    let old = metadata.file_metadata().clone();
    let mut groups = metadata.into_builder().take_row_groups();
    for column in groups.iter_mut().flat_map(|group| group.columns_mut()) {
        // Offset 0 is the file's magic, so it means "no dictionary".
        if column.dictionary_page_offset() == Some(0) {
            *column = column.clone().into_builder().set_dictionary_page_offset(None).build()?;
        }
    }
    let rows = match old.num_rows() {
        0 => groups.iter().try_fold(0i64, |sum, group| sum.checked_add(group.num_rows())),
        rows => Some(rows),
    };
    let repaired = FileMetaData::new(
        old.version(),
        rows.ok_or_else(|| ParquetError::General("the row counts overflow".to_owned()))?,
        old.created_by().map(str::to_owned),
        old.key_value_metadata().cloned(),
        old.schema_descr_ptr(),
        old.column_orders().cloned(),
    );
    Ok(ParquetMetaData::new(repaired, groups))
}

/// Some writers put their own data in `ColumnMetaData` fields that the format assigned later. Generated Thrift code
/// skips a field of an unexpected type, but the `parquet` crate does not. Loading needs none of those fields.
fn without_vendor_fields(file: &File) -> Option<ParquetMetaData> {
    let end = file.len().checked_sub(8)?;
    let length = u32::from_le_bytes(file.get_bytes(end, 8).ok()?.strip_suffix(b"PAR1")?.try_into().ok()?);
    let footer = file.get_bytes(end.checked_sub(length.into())?, length as usize).ok()?;
    let mut copy = ThriftCopy { input: &footer, output: Vec::new(), path: Vec::new() };
    copy.value(STRUCT, 0)?;
    ParquetMetaDataReader::decode_metadata(&copy.output).ok()
}

const STRUCT: u8 = 12;
const DEPTH_MAX: usize = 32;

/// Copies Thrift's compact encoding.
struct ThriftCopy<'a> {
    input: &'a [u8],
    output: Vec<u8>,
    /// The ids of the enclosing fields.
    path: Vec<u64>,
}

impl<'a> ThriftCopy<'a> {
    fn bytes(&mut self, count: u64) -> Option<&'a [u8]> {
        let bytes = self.input.split_off(..usize::try_from(count).ok()?)?;
        self.output.extend_from_slice(bytes);
        Some(bytes)
    }

    fn varint(&mut self) -> Option<u64> {
        let length = self.input.iter().take(10).position(|byte| *byte < 0x80)? + 1;
        Some(self.bytes(length as u64)?.iter().rev().fold(0, |value, byte| value << 7 | u64::from(byte & 0x7F)))
    }

    fn value(&mut self, kind: u8, depth: usize) -> Option<()> {
        match kind {
            _ if depth > DEPTH_MAX => None,
            // Boolean element or byte; integer; double; binary; list or set.
            1..=3 => self.bytes(1).map(drop),
            4..=6 => self.varint().map(drop),
            7 => self.bytes(8).map(drop),
            8 => self.varint().and_then(|length| self.bytes(length)).map(drop),
            9 | 10 => {
                let header = self.bytes(1)?[0];
                let count = if header >> 4 == 15 { self.varint()? } else { u64::from(header >> 4) };
                (0..count).try_for_each(|_| self.value(header & 15, depth + 1))
            }
            STRUCT => self.fields(depth),
            _ => None,
        }
    }

    fn fields(&mut self, depth: usize) -> Option<()> {
        let (mut id, mut keep) = (0u64, None);
        loop {
            let start = self.output.len();
            let header = self.bytes(1)?[0];
            if header == 0 {
                self.output.truncate(keep.unwrap_or(start));
                self.output.push(0);
                return Some(());
            }
            id = if header >> 4 == 0 { self.varint()? >> 1 } else { id.checked_add(u64::from(header >> 4))? };
            self.path.push(id);
            // row_groups, columns, meta_data, and what follows its statistics.
            if matches!(self.path[..], [4, 1, 3, 13..=u64::MAX]) {
                keep.get_or_insert(start);
            }
            // A boolean field has its value in its header.
            if header & 15 > 2 {
                self.value(header & 15, depth + 1)?;
            }
            self.path.pop();
        }
    }
}
