//! Answers as streams of record batches, and errors as gRPC's.

use arrow_array::{ArrayRef, RecordBatch};
use arrow_flight::FlightData;
use arrow_flight::encode::FlightDataEncoderBuilder;
use arrow_flight::error::FlightError;
use arrow_schema::{Field, Schema, SchemaRef};
use cluster_sql::{ResultColumn, SqlError};
use cluster_types::ErrorCode;
use futures_util::{Stream, StreamExt, TryStreamExt};
use segfmt::DataType;
use shard_plan::Type;
use shard_plan::cast::cast_array;
use std::pin::Pin;
use std::sync::Arc;
use tonic::{Response, Status};

/// Rows that are encoded at once.
const SLICE_ROWS: usize = 16 * 1024;

pub type Batches = Pin<Box<dyn Stream<Item = Result<FlightData, Status>> + Send>>;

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

/// Sends rows a slice at a time, as the client reads.
pub fn stream(columns: &[ResultColumn], batches: Vec<RecordBatch>) -> Response<Batches> {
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
            sent => cast_array(array, *ty, sent, false).map_err(|error| FlightError::ExternalError(Box::new(error))),
        };
        let arrays = batch.columns().iter().zip(&types).map(cast).collect::<Result<Vec<_>, _>>()?;
        let options = arrow_array::RecordBatchOptions::new().with_row_count(Some(batch.num_rows()));
        Ok(RecordBatch::try_new_with_options(made.clone(), arrays, &options)?)
    });
    encoded(schema, futures_util::stream::iter(slices))
}

/// A small table of the catalog.
pub fn one(batch: Result<RecordBatch, arrow_flight::error::FlightError>) -> Result<Response<Batches>, Status> {
    let batch = batch.map_err(|error| Status::internal(error.to_string()))?;
    Ok(encoded(batch.schema(), futures_util::stream::iter([Ok(batch)])))
}

fn encoded(
    schema: SchemaRef,
    batches: impl Stream<Item = Result<RecordBatch, FlightError>> + Send + 'static,
) -> Response<Batches> {
    let encoder = FlightDataEncoderBuilder::new().with_schema(schema).build(batches);
    Response::new(encoder.map_err(Status::from).boxed())
}

pub fn status(error: &SqlError) -> Status {
    let code = match error.code {
        ErrorCode::TableDoesNotExist => tonic::Code::NotFound,
        ErrorCode::QueryCancellation => tonic::Code::Cancelled,
        ErrorCode::ExecutionTimeout | ErrorCode::BrokerTimeout | ErrorCode::QuerySchedulingTimeout => {
            tonic::Code::DeadlineExceeded
        }
        ErrorCode::ServerOutOfCapacity | ErrorCode::ServerResourceLimitExceeded | ErrorCode::TooManyRequests => {
            tonic::Code::ResourceExhausted
        }
        ErrorCode::ServerShuttingDown | ErrorCode::BrokerSegmentUnavailable => tonic::Code::Unavailable,
        ErrorCode::Internal | ErrorCode::Unknown => tonic::Code::Internal,
        ErrorCode::QueryPlanning => tonic::Code::Unimplemented,
        _ => tonic::Code::InvalidArgument,
    };
    // Headers have a limit; a long text is cut.
    let message: String = error.to_string().chars().take(2_000).collect();
    Status::new(code, format!("{message} (SQLSTATE {})", crate::sql_state(error.code)))
}
