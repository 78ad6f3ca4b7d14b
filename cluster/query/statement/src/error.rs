//! Why a query was refused or failed: Pinot's error code, a message, and where in the text.

use cluster_types::ErrorCode;
use std::fmt;

/// Where in the SQL text: both counted from 1, columns in characters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Position {
    pub line: u64,
    pub column: u64,
}

/// A query that cannot be answered.
#[derive(Debug, Clone, PartialEq)]
pub struct SqlError {
    pub code: ErrorCode,
    pub message: String,
    pub position: Option<Position>,
}

pub type Result<T, E = SqlError> = std::result::Result<T, E>;

impl SqlError {
    pub fn new(code: ErrorCode, message: impl Into<String>) -> SqlError {
        SqlError { code, message: message.into(), position: None }
    }

    pub fn at(mut self, line: u64, column: u64) -> SqlError {
        if line > 0 && self.position.is_none() {
            self.position = Some(Position { line, column });
        }
        self
    }

    /// The same, for a place that may not be known.
    pub fn at_place(mut self, place: Option<Position>) -> SqlError {
        self.position = self.position.or(place);
        self
    }

    /// The text is not SQL.
    pub fn parsing(message: impl Into<String>) -> SqlError {
        SqlError::new(ErrorCode::SqlParsing, message)
    }

    /// The SQL is well formed and cannot be meant.
    pub fn validation(message: impl Into<String>) -> SqlError {
        SqlError::new(ErrorCode::QueryValidation, message)
    }

    /// The planner cannot do this.
    pub fn planning(message: impl Into<String>) -> SqlError {
        SqlError::new(ErrorCode::QueryPlanning, message)
    }

    /// The data does not allow it, or running it failed.
    pub fn execution(message: impl Into<String>) -> SqlError {
        SqlError::new(ErrorCode::QueryExecution, message)
    }
}

impl fmt::Display for SqlError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)?;
        match self.position {
            Some(at) => write!(f, " at line {}, column {}", at.line, at.column),
            None => Ok(()),
        }
    }
}

impl std::error::Error for SqlError {}

impl From<shard_plan::Error> for SqlError {
    fn from(error: shard_plan::Error) -> SqlError {
        let code = match &error {
            shard_plan::Error::Evaluation { .. } => ErrorCode::QueryExecution,
            shard_plan::Error::Signature(_) => ErrorCode::QueryValidation,
            shard_plan::Error::Plan(_) => ErrorCode::QueryPlanning,
            shard_plan::Error::Memory(_) | shard_plan::Error::WorkLimit => ErrorCode::ServerResourceLimitExceeded,
            shard_plan::Error::Timeout => ErrorCode::ExecutionTimeout,
            shard_plan::Error::Stopped(_) => ErrorCode::QueryCancellation,
            _ => ErrorCode::QueryExecution,
        };
        SqlError::new(code, error.to_string())
    }
}
