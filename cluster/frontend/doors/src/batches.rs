//! Results in the Arrow form that Flight SQL and QUIC clients receive.

use arrow_array::cast::AsArray;
use arrow_array::types::{Date32Type, TimestampMillisecondType};
use arrow_array::{ArrayRef, RecordBatch, RecordBatchOptions};
use arrow_schema::{ArrowError, DataType as ArrowType, Field, Schema, SchemaRef};
use cluster_sql::{ResultColumn, ResultType};
use segfmt::DataType;
use shard_plan::Type;
use shard_plan::cast::cast_array;
use shard_plan::datetime::calendar::day_of;
use std::sync::Arc;

/// The SQL type of each column, where it is not its representation.
pub type Declared<'a> = &'a dyn Fn(usize) -> Option<ResultType>;

/// Rows that are encoded at once.
const SLICE_ROWS: usize = 16 * 1024;

/// What a value is in the stream: Arrow has no decimal without a scale, so that BIG_DECIMAL is its digits.
fn sent_as(ty: Type) -> Type {
    if ty.data == DataType::BigDecimal { Type { data: DataType::String, ..ty } } else { ty }
}

/// Fields say Gamay's type beside Arrow's.
pub fn schema_of(columns: &[ResultColumn], declared: Declared<'_>) -> SchemaRef {
    let field = |(at, column): (usize, &ResultColumn)| {
        let (ty, name) = match declared(at) {
            Some(ResultType::Date) if !column.ty.multi => (ArrowType::Date32, "DATE".to_owned()),
            Some(ResultType::Interval) => (ArrowType::Utf8, "INTERVAL".to_owned()),
            _ => (sent_as(column.ty).arrow(), column.ty.to_string()),
        };
        Field::new(&column.name, ty, true).with_metadata([("gamay.type".to_owned(), name)].into())
    };
    Arc::new(Schema::new(columns.iter().enumerate().map(field).collect::<Vec<_>>()))
}

fn days(midnights: &ArrayRef) -> Result<ArrayRef, ArrowError> {
    let day =
        |ms: i64| i32::try_from(day_of(ms)).map_err(|_| ArrowError::CastError("a DATE is out of range".to_owned()));
    Ok(Arc::new(midnights.as_primitive::<TimestampMillisecondType>().try_unary::<_, Date32Type, _>(day)?))
}

/// The schema, and slices that are converted only when they are taken.
pub fn slices(
    columns: &[ResultColumn],
    declared: Declared<'_>,
    batches: Vec<RecordBatch>,
) -> (SchemaRef, impl Iterator<Item = Result<RecordBatch, ArrowError>> + Send + use<>) {
    let schema = schema_of(columns, declared);
    let types: Vec<Type> = columns.iter().map(|column| column.ty).collect();
    let made = schema.clone();
    let slices = batches.into_iter().flat_map(|batch| {
        let rows = batch.num_rows();
        (0..rows).step_by(SLICE_ROWS).map(move |at| batch.slice(at, SLICE_ROWS.min(rows - at)))
    });
    let slices = slices.map(move |batch| {
        let cast = |(at, (array, ty)): (usize, (&ArrayRef, &Type))| match sent_as(*ty) {
            _ if *made.field(at).data_type() == ArrowType::Date32 => days(array),
            sent if sent == *ty => Ok(array.clone()),
            sent => cast_array(array, *ty, sent, false).map_err(|error| ArrowError::ExternalError(Box::new(error))),
        };
        let arrays = batch.columns().iter().zip(&types).enumerate().map(cast).collect::<Result<Vec<_>, _>>()?;
        let options = RecordBatchOptions::new().with_row_count(Some(batch.num_rows()));
        RecordBatch::try_new_with_options(made.clone(), arrays, &options)
    });
    (schema, slices)
}
