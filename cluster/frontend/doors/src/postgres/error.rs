//! Errors as PostgreSQL's clients read them: SQLSTATE, message, place and hint.

use crate::statement::Bound;
use crate::{advice, sql_state};
use cluster_sql::SqlError;
use cluster_statement::lexer;
use pgwire::messages::response::{ErrorResponse, NoticeResponse};

/// Characters of a message; clients refuse longer ones.
const MESSAGE_MAX: usize = 8_000;

#[derive(Debug, Clone)]
pub struct PgError {
    pub state: String,
    pub message: String,
    pub hint: Option<String>,
    /// Byte offset in the text that the client sent.
    pub offset: Option<usize>,
    /// The connection ends.
    pub fatal: bool,
}

impl PgError {
    pub fn new(state: &str, message: impl Into<String>) -> PgError {
        PgError { state: state.to_owned(), message: message.into(), hint: None, offset: None, fatal: false }
    }

    pub fn fatal(state: &str, message: impl Into<String>) -> PgError {
        PgError { fatal: true, ..PgError::new(state, message) }
    }

    pub fn hint(mut self, hint: impl Into<String>) -> PgError {
        self.hint = Some(hint.into());
        self
    }

    /// From the broker, about the text that it was given.
    pub fn of_query(error: &SqlError, bound: Option<&Bound>) -> PgError {
        let (message, hint) = advice(&error.message);
        PgError {
            state: sql_state(error.code).to_owned(),
            message: message.to_owned(),
            hint: hint.map(str::to_owned),
            offset: error.position.and_then(|at| bound.and_then(|bound| bound.offset(at.line, at.column))),
            fatal: false,
        }
    }

    pub fn of_catalog(error: &cluster_pgcatalog::Error, sql: &str) -> PgError {
        PgError {
            offset: error.position.and_then(|(line, column)| lexer::offset(sql, line, column)),
            ..PgError::new(error.state, error.message.as_str())
        }
    }

    /// `sql` is what the client sent, of which the statement may be a part that begins at `start`.
    pub fn response(&self, sql: &str, start: usize) -> ErrorResponse {
        let severity = if self.fatal { "FATAL" } else { "ERROR" };
        let mut fields = fields(severity, &self.state, &self.message);
        if let Some(hint) = &self.hint {
            fields.push((b'H', cut(hint)));
        }
        // In characters, from 1.
        if let Some(before) = self.offset.and_then(|offset| sql.get(..start + offset)) {
            fields.push((b'P', (before.chars().count() + 1).to_string()));
        }
        ErrorResponse::new(fields)
    }
}

impl From<SqlError> for PgError {
    fn from(error: SqlError) -> PgError {
        PgError::of_query(&error, None)
    }
}

pub fn warning(message: &str) -> NoticeResponse {
    NoticeResponse::new(fields("WARNING", "01000", message))
}

pub fn no_statement(name: &str) -> PgError {
    PgError::new("26000", format!("prepared statement \"{name}\" does not exist"))
}

pub fn no_portal(name: &str) -> PgError {
    PgError::new("34000", format!("cursor \"{name}\" does not exist"))
}

pub fn cancelled() -> PgError {
    PgError::new("57014", "canceling statement due to user request")
}

pub fn no_room() -> PgError {
    PgError::new("53200", "open cursors hold too many rows").hint("fetch their rows, close them, or ask for fewer rows")
}

fn fields(severity: &str, state: &str, message: &str) -> Vec<(u8, String)> {
    vec![(b'S', severity.to_owned()), (b'V', severity.to_owned()), (b'C', state.to_owned()), (b'M', cut(message))]
}

/// Without the byte that ends a field.
fn cut(text: &str) -> String {
    text.chars().filter(|c| *c != '\0').take(MESSAGE_MAX).collect()
}
