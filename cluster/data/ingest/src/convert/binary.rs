//! Tells bytes from strings in the JSON text that carries Protobuf messages and nested values.
//!
//! Bytes are written in hexadecimal, which may look like a number, so a tag follows their digits. Conversion drops the tag for
//! a column of text or bytes. For any other column it becomes a label, which no number has and which error messages show.

use std::borrow::Cow;

use arrow_schema::DataType as Arrow;
use cluster_types::LogicalType;
use segfmt::DataType;
pub(crate) use shard_plan::cast::BYTES_LABEL as LABEL;

use super::Target;
use crate::batch::{CellKind, RawColumn, TextColumn};

/// Follows the hexadecimal digits of non-empty bytes, inside the quotes. No UTF-8 string contains it.
pub const BYTES_TAG: u8 = 0xff;
/// The end of [`LABEL`], which messages leave out.
pub(crate) const LABEL_END: char = '\u{fdd0}';

pub(crate) fn has_tag(text: &[u8]) -> bool {
    memchr::memchr(BYTES_TAG, text).is_some()
}

pub(crate) fn replace_tags<'a>(text: &'a [u8], replacement: &str) -> Cow<'a, [u8]> {
    if !has_tag(text) {
        return Cow::Borrowed(text);
    }
    Cow::Owned(text.split(|byte| *byte == BYTES_TAG).collect::<Vec<_>>().join(replacement.as_bytes()))
}

pub(super) fn parse_labeled(text: &str) -> Option<Vec<u8>> {
    cluster_types::hex::decode(text.strip_suffix(LABEL)?)
}

/// Whether hexadecimal digits keep their meaning in this type.
pub(crate) fn keeps_hex(data_type: DataType) -> bool {
    matches!(data_type, DataType::String | DataType::Json | DataType::Bytes)
}

pub(crate) fn needs_label(target: &Target) -> bool {
    match target.logical {
        Some(LogicalType::Map(values)) => !keeps_hex(values),
        _ => !keeps_hex(target.data_type),
    }
}

/// The text of a cell as `target` reads it.
pub(crate) fn untag_cell<'a>(kind: CellKind, text: &'a [u8], target: &Target) -> Cow<'a, [u8]> {
    match text.split_last() {
        _ if needs_label(target) => replace_tags(text, LABEL),
        Some((&BYTES_TAG, digits)) if kind == CellKind::Text && target.data_type == DataType::Json => {
            Cow::Owned([b"\"", digits, b"\""].concat())
        }
        _ => replace_tags(text, ""),
    }
}

/// `None` if the column has no tags.
pub(super) fn untag_column(column: &RawColumn, target: &Target) -> Option<RawColumn> {
    let RawColumn::Text(text) = column else { return None };
    if !text.from_json || !has_tag(&text.data) {
        return None;
    }
    let mut untagged = TextColumn { from_json: true, ..TextColumn::default() };
    for (kind, cell) in text.kinds.iter().zip(text.cells()) {
        untagged.push(*kind, &untag_cell(*kind, cell, target));
    }
    Some(RawColumn::Text(untagged))
}

pub(crate) fn contains_bytes(data_type: &Arrow) -> bool {
    match data_type {
        Arrow::Binary | Arrow::LargeBinary | Arrow::BinaryView | Arrow::FixedSizeBinary(_) => true,
        Arrow::Dictionary(_, values) => contains_bytes(values),
        Arrow::List(item)
        | Arrow::LargeList(item)
        | Arrow::ListView(item)
        | Arrow::LargeListView(item)
        | Arrow::FixedSizeList(item, _)
        | Arrow::Map(item, _) => contains_bytes(item.data_type()),
        Arrow::Struct(fields) => fields.iter().any(|field| contains_bytes(field.data_type())),
        Arrow::Union(variants, _) => variants.iter().any(|(_, variant)| contains_bytes(variant.data_type())),
        _ => false,
    }
}
