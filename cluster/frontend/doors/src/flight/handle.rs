//! What clients carry from one call to the next. The node remembers no statement: a handle is the statement.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tonic::Status;

/// Of a query that is about to run.
#[derive(Debug, Serialize, Deserialize)]
pub struct Asked {
    /// By which it can be cancelled.
    pub id: String,
    pub sql: String,
}

/// Of a prepared statement.
#[derive(Debug, Serialize, Deserialize)]
pub struct Prepared {
    /// With marks for its parameters.
    pub sql: String,
    /// With their values, once they came.
    pub bound: Option<String>,
}

pub fn write(handle: &impl Serialize) -> Result<Bytes, Status> {
    serde_json::to_vec(handle).map(Bytes::from).map_err(|error| Status::internal(error.to_string()))
}

pub fn read<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, Status> {
    serde_json::from_slice(bytes).map_err(|_| Status::invalid_argument("this handle was not made by Gamay"))
}
