//! The JSON payloads of frames.

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::collections::BTreeMap;

pub type Options = BTreeMap<String, String>;

/// A JSON array, unparsed so that numbers keep all their digits.
pub type Parameters = Option<Box<RawValue>>;

#[derive(Serialize, Deserialize)]
pub struct Hello {
    pub versions: Vec<u32>,
    pub authorization: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Welcome {
    pub version: u32,
    pub user: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Query {
    pub sql: String,
    pub parameters: Parameters,
    #[serde(default)]
    pub options: Options,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Prepare {
    pub sql: String,
    #[serde(default)]
    pub options: Options,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Prepared {
    pub statement: u64,
    pub parameters: Vec<Option<String>>,
    pub columns: Vec<Column>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Column {
    pub name: String,
    #[serde(rename = "type")]
    pub sql_type: String,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Execute {
    pub statement: u64,
    pub parameters: Parameters,
    #[serde(default)]
    pub options: Options,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Close {
    pub statement: u64,
}

/// What the broker reports after the last row.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Summary {
    /// Rows may be missing or aggregates too small.
    pub partial_result: bool,
    pub exceptions: Vec<Exception>,
    pub num_rows_result_set: u64,
    pub num_docs_scanned: u64,
    pub time_used_ms: u64,
    /// The whole payload, with all other statistics.
    #[serde(skip)]
    pub json: String,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Exception {
    pub error_code: i32,
    pub message: String,
}

/// The payload of an ERROR frame.
#[derive(Debug, Clone, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "camelCase")]
#[error("{message}")]
pub struct Refusal {
    pub kind: ErrorKind,
    pub message: String,
    /// Pinot's error code, with [`ErrorKind::Query`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error_code: Option<i32>,
    /// The broker's versions, with [`ErrorKind::UnsupportedVersion`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub versions: Vec<u32>,
}

impl Refusal {
    pub fn new(kind: ErrorKind, message: impl ToString) -> Refusal {
        // A message can quote the request, and must still fit in a frame.
        let message = message.to_string().chars().take(16_384).collect();
        Refusal { kind, message, error_code: None, versions: Vec::new() }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum ErrorKind {
    Query,
    UnsupportedVersion,
    Unauthenticated,
    UnknownFrame,
    FrameTooLarge,
    Malformed,
    UnknownStatement,
    LimitExceeded,
    /// Sent by a newer broker.
    #[serde(other)]
    Other,
}
