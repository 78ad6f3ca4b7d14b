//! The columns that a Parquet file gives when nobody says.

use parquet::basic::LogicalType;
use segfmt::DataType;

use super::open;
use crate::error::Result;
use crate::fields;
use crate::infer::Inferred;
use crate::source::Source;

/// Columns in file order.
pub(crate) fn infer(source: &Source) -> Result<Vec<Inferred>> {
    let opened = open(source)?;
    let roots = opened.metadata.parquet_schema().root_schema().get_fields();
    let mut columns = Vec::new();
    for (root, mut flat) in roots.iter().zip(fields::infer(opened.fields())) {
        if let (Some(LogicalType::Json), [column]) = (root.get_basic_info().logical_type_ref(), flat.as_mut_slice())
            && column.data_type == DataType::String
        {
            column.data_type = DataType::Json;
        }
        columns.extend(flat);
    }
    Ok(columns)
}
