//! Answers as streams of record batches, and errors as gRPC's.

use crate::WRITE_TIMEOUT;
use arrow_array::RecordBatch;
use arrow_flight::FlightData;
use arrow_flight::encode::FlightDataEncoderBuilder;
use arrow_flight::error::FlightError;
use arrow_schema::SchemaRef;
use cluster_base::net::stall_deadline;
use cluster_sql::{Description, ResultColumn, SqlError};
use cluster_types::ErrorCode;
use futures_util::{Stream, StreamExt, TryStreamExt};
use std::pin::Pin;
use tonic::{Response, Status};

pub type Batches = Pin<Box<dyn Stream<Item = Result<FlightData, Status>> + Send>>;

/// Sends rows a slice at a time, as the client reads.
pub fn stream(columns: &[ResultColumn], description: &Description, batches: Vec<RecordBatch>) -> Response<Batches> {
    let (schema, slices) = crate::batches::slices(columns, &|at| description.type_of(at), batches);
    let mut messages = encoded(schema, futures_util::stream::iter(slices).map_err(FlightError::from)).into_inner();
    // HTTP/2 stops polling the response of a stalled client, so a task owns the rows and can free them.
    let (sender, mut receiver) = tokio::sync::mpsc::channel(1);
    tokio::spawn(async move {
        loop {
            let slot = tokio::select! {
                biased;
                slot = sender.reserve() => slot,
                _ = stall_deadline(WRITE_TIMEOUT) => return,
            };
            let Ok(slot) = slot else { return };
            let Some(message) = messages.next().await else { return slot.send(None) };
            slot.send(Some(message));
        }
    });
    // Only an explicit end marks a complete result.
    let dropped = || Some(Err(Status::deadline_exceeded("the client stopped reading the result; run the query again")));
    let received = futures_util::stream::poll_fn(move |context| {
        receiver.poll_recv(context).map(|message| message.unwrap_or_else(dropped))
    });
    Response::new(received.fuse().boxed())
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
