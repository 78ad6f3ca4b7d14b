use std::fmt::Display;

pub type Result<T> = std::result::Result<T, Error>;

#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    #[error("not a Pinot segment: {0}")]
    NotASegment(String),
    #[error("the Pinot segment is damaged: {0}; try the copy in Pinot's deep store")]
    Damaged(String),
    #[error("{0} is not supported; export the rows from Pinot in another format")]
    Unsupported(String),
    #[error("the segment has a placeholder for its text (noRawDataForTextIndex); load the source files instead")]
    Placeholder,
    #[error("the Pinot segment is too large: {0}")]
    TooLarge(String),
    #[error("cannot read the Pinot segment: {0}")]
    Io(#[from] std::io::Error),
    #[error("column {0:?}: {1}")]
    Column(String, Box<Error>),
}

impl Error {
    pub(crate) fn in_column(self, name: &str) -> Error {
        Error::Column(shorten(name), Box::new(self))
    }
}

pub(crate) fn damaged(reason: impl Display) -> Error {
    Error::Damaged(reason.to_string())
}

pub(crate) fn ensure(condition: bool, reason: &str) -> Result<()> {
    if condition { Ok(()) } else { Err(damaged(reason)) }
}

/// For text from the file that goes into a message.
pub(crate) fn shorten(text: &str) -> String {
    text.chars().take(200).collect()
}
