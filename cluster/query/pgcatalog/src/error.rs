//! Why the catalog did not answer, with PostgreSQL's SQLSTATE.

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    /// Five letters and digits.
    pub state: &'static str,
    pub message: String,
    /// Line and column, from 1.
    pub position: Option<(u64, u64)>,
}

pub type Result<T, E = Error> = std::result::Result<T, E>;

impl Error {
    pub fn new(state: &'static str, message: impl Into<String>) -> Error {
        Error { state, message: message.into(), position: None }
    }

    pub fn at(mut self, place: sqlparser::tokenizer::Location) -> Error {
        if place.line > 0 && self.position.is_none() {
            self.position = Some((place.line, place.column));
        }
        self
    }

    /// Valid SQL that the catalog has no way to answer.
    pub fn unsupported(what: impl std::fmt::Display) -> Error {
        Error::new("0A000", format!("{what} is not supported in queries over the catalog"))
    }
}

impl From<shard_plan::Error> for Error {
    fn from(error: shard_plan::Error) -> Error {
        let is_stopped = matches!(error, shard_plan::Error::Timeout | shard_plan::Error::Stopped(_));
        Error::new(if is_stopped { "57014" } else { "53200" }, error.to_string())
    }
}
