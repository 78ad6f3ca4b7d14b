//! Results in the Arrow form that Flight SQL and QUIC clients receive.

use arrow_array::{ArrayRef, RecordBatch, RecordBatchOptions};
use arrow_schema::{ArrowError, Field, Schema, SchemaRef};
use cluster_sql::ResultColumn;
use segfmt::DataType;
use shard_plan::Type;
use shard_plan::cast::cast_array;
use std::sync::Arc;

/// Rows that are encoded at once.
const SLICE_ROWS: usize = 16 * 1024;

/// What a value is in the stream: Arrow has no decimal without a scale, so that BIG_DECIMAL is its digits.
fn sent_as(ty: Type) -> Type {
    if ty.data == DataType::BigDecimal { Type { data: DataType::String, ..ty } } else { ty }
}

/// Fields say Gamay's type beside Arrow's.
pub fn schema_of(columns: &[ResultColumn]) -> SchemaRef {
    let field = |column: &ResultColumn| {
        Field::new(&column.name, sent_as(column.ty).arrow(), true)
            .with_metadata([("gamay.type".to_owned(), column.ty.to_string())].into())
    };
    Arc::new(Schema::new(columns.iter().map(field).collect::<Vec<_>>()))
}

/// The schema, and slices that are converted only when they are taken.
pub fn slices(
    columns: &[ResultColumn],
    batches: Vec<RecordBatch>,
) -> (SchemaRef, impl Iterator<Item = Result<RecordBatch, ArrowError>> + Send + use<>) {
    let schema = schema_of(columns);
    let types: Vec<Type> = columns.iter().map(|column| column.ty).collect();
    let made = schema.clone();
    let slices = batches.into_iter().flat_map(|batch| {
        let rows = batch.num_rows();
        (0..rows).step_by(SLICE_ROWS).map(move |at| batch.slice(at, SLICE_ROWS.min(rows - at)))
    });
    let slices = slices.map(move |batch| {
        let cast = |(array, ty): (&ArrayRef, &Type)| match sent_as(*ty) {
            sent if sent == *ty => Ok(array.clone()),
            sent => cast_array(array, *ty, sent, false).map_err(|error| ArrowError::ExternalError(Box::new(error))),
        };
        let arrays = batch.columns().iter().zip(&types).map(cast).collect::<Result<Vec<_>, _>>()?;
        let options = RecordBatchOptions::new().with_row_count(Some(batch.num_rows()));
        RecordBatch::try_new_with_options(made.clone(), arrays, &options)
    });
    (schema, slices)
}
