//! Leaves that Parquet keeps as bytes and that people write as text: uuids, intervals and enums.
//!
//! The crate reads an interval as days and milliseconds, and its months are lost. So intervals are made plain bytes of the
//! schema that it reads by, and their text is made here.

use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::{Array, ArrayRef, ListArray, MapArray, StringArray, StructArray};
use arrow_schema::{DataType as Arrow, Field};
use parquet::basic::{ConvertedType, LogicalType};
use parquet::errors::Result as ParquetResult;
use parquet::file::metadata::{FileMetaData, ParquetMetaData};
use parquet::schema::types::{ColumnDescriptor, SchemaDescriptor, Type};

use crate::text::{duration, uuid};

/// The metadata with intervals as plain bytes; `None` where there are none.
pub(super) fn without_intervals(metadata: &ParquetMetaData) -> ParquetResult<Option<ParquetMetaData>> {
    let file = metadata.file_metadata();
    if !file.schema_descr().columns().iter().any(|leaf| leaf.converted_type() == ConvertedType::INTERVAL) {
        return Ok(None);
    }
    let schema = SchemaDescriptor::new(Arc::new(plain(file.schema_descr().root_schema())?));
    let file = FileMetaData::new(
        file.version(),
        file.num_rows(),
        file.created_by().map(str::to_owned),
        file.key_value_metadata().cloned(),
        Arc::new(schema),
        file.column_orders().cloned(),
    );
    Ok(Some(ParquetMetaData::new(file, metadata.row_groups().to_vec())))
}

fn plain(of: &Type) -> ParquetResult<Type> {
    let info = of.get_basic_info();
    match of {
        Type::GroupType { basic_info, fields } => {
            let fields = fields.iter().map(|field| plain(field).map(Arc::new)).collect::<ParquetResult<_>>()?;
            Ok(Type::GroupType { basic_info: basic_info.clone(), fields })
        }
        Type::PrimitiveType { physical_type, type_length, .. } if info.converted_type() == ConvertedType::INTERVAL => {
            Type::primitive_type_builder(info.name(), *physical_type)
                .with_repetition(info.repetition())
                .with_length(*type_length)
                .build()
        }
        other => Ok(other.clone()),
    }
}

/// Whether a leaf of that Arrow type is to be text; `leaf` is as the file has it.
pub(super) fn is_text(leaf: &ColumnDescriptor, data_type: &Arrow) -> bool {
    let is_uuid =
        || matches!(leaf.logical_type_ref(), Some(LogicalType::Uuid)) && data_type == &Arrow::FixedSizeBinary(16);
    let is_interval = || leaf.converted_type() == ConvertedType::INTERVAL && data_type == &Arrow::FixedSizeBinary(12);
    let is_enum = || {
        let said = leaf.converted_type() == ConvertedType::ENUM;
        (said || matches!(leaf.logical_type_ref(), Some(LogicalType::Enum))) && data_type == &Arrow::Binary
    };
    is_uuid() || is_interval() || is_enum()
}

/// The array with text where `to` has it and the array has bytes.
pub(super) fn restore(array: &ArrayRef, to: &Arrow) -> Result<ArrayRef, String> {
    if array.data_type() == to {
        return Ok(ArrayRef::clone(array));
    }
    let failed = |e: arrow_schema::ArrowError| e.to_string();
    Ok(match (array.data_type(), to) {
        (Arrow::FixedSizeBinary(16), Arrow::Utf8) => {
            let each = array.as_fixed_size_binary().iter();
            Arc::new(each.map(|v| v.and_then(|v| v.try_into().ok()).map(uuid)).collect::<StringArray>())
        }
        (Arrow::FixedSizeBinary(12), Arrow::Utf8) => {
            let each = array.as_fixed_size_binary().iter();
            Arc::new(each.map(|v| v.and_then(|v| v.try_into().ok()).map(duration)).collect::<StringArray>())
        }
        (Arrow::Binary, Arrow::Utf8) => {
            let text = StringArray::try_from_binary(array.as_binary::<i32>().clone());
            Arc::new(text.map_err(|e| format!("an enum is no text: {e}"))?)
        }
        (Arrow::Struct(_), Arrow::Struct(fields)) => {
            let all = array.as_struct();
            let each = all.columns().iter().zip(fields).map(|(array, field)| restore(array, field.data_type()));
            let (columns, nulls) = (each.collect::<Result<_, _>>()?, all.nulls().cloned());
            Arc::new(StructArray::try_new_with_length(fields.clone(), columns, nulls, all.len()).map_err(failed)?)
        }
        (Arrow::List(_), Arrow::List(item)) => {
            let list = array.as_list::<i32>();
            let (items, nulls) = (restore(list.values(), item.data_type())?, list.nulls().cloned());
            Arc::new(ListArray::try_new(Arc::clone(item), list.offsets().clone(), items, nulls).map_err(failed)?)
        }
        (Arrow::Map(..), Arrow::Map(entries, sorted)) => {
            let map = array.as_map();
            let pairs: ArrayRef = Arc::new(map.entries().clone());
            let (pairs, nulls) = (restore(&pairs, entries.data_type())?, map.nulls().cloned());
            let pairs = pairs.as_struct().clone();
            Arc::new(
                MapArray::try_new(Arc::clone(entries), map.offsets().clone(), pairs, nulls, *sorted).map_err(failed)?,
            )
        }
        // Only the leaves above differ; a name or a note of a field may, which means nothing here.
        _ => ArrayRef::clone(array),
    })
}

/// The same field with another type.
pub(super) fn retyped(field: &Field, data_type: Arrow) -> Field {
    Field::new(field.name(), data_type, field.is_nullable()).with_metadata(field.metadata().clone())
}
