//! How text is read: what every command that reads files can be told about them.

use anyhow::Result;
use cluster_ingest::{Encoding, ReadOptions, encoding_named};

#[derive(Debug, Clone, Default, PartialEq, clap::Args)]
pub struct ReadArgs {
    /// A CSV value to read as NULL, in addition to the empty field; may be repeated
    #[arg(long, value_name = "TEXT")]
    null_token: Vec<String>,
    /// CSV field delimiter: one character, or \t for a tab (default: detected)
    #[arg(long, value_name = "CHARACTER", value_parser = one_byte)]
    delimiter: Option<u8>,
    /// CSV quote character (default: a double quote)
    #[arg(long, value_name = "CHARACTER", value_parser = one_byte)]
    quote: Option<u8>,
    /// CSV escape character, for example a backslash (default: quotes are escaped by doubling)
    #[arg(long, value_name = "CHARACTER", value_parser = one_byte)]
    escape: Option<u8>,
    /// Skip CSV lines that start with this character, for example #
    #[arg(long, value_name = "CHARACTER", value_parser = one_byte)]
    comment: Option<u8>,
    /// Column names for a CSV file without a header line
    #[arg(long, value_delimiter = ',', value_name = "NAME,...")]
    header: Option<Vec<String>>,
    /// Number of lines to skip before the CSV header
    #[arg(long, value_name = "N")]
    skip_lines: Option<u64>,
    /// Character encoding of CSV and JSON input other than UTF-8 or UTF-16, for example windows-1252
    #[arg(long, value_name = "NAME", value_parser = encoding_named)]
    encoding: Option<&'static Encoding>,
}

impl ReadArgs {
    pub fn options(&self) -> ReadOptions {
        let usual = ReadOptions::default();
        ReadOptions {
            null_tokens: self.null_token.clone(),
            delimiter: self.delimiter,
            quote: self.quote.unwrap_or(usual.quote),
            escape: self.escape,
            comment: self.comment,
            header: self.header.clone(),
            skip_lines: self.skip_lines.unwrap_or(0),
            encoding: self.encoding,
            ..usual
        }
    }

    /// Whether nothing was said.
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// One character, as a shell lets it be written.
fn one_byte(text: &str) -> Result<u8, String> {
    match text.as_bytes() {
        b"\\t" => Ok(b'\t'),
        [byte] if byte.is_ascii() => Ok(*byte),
        _ => Err("it is one ASCII character, or \\t for a tab".to_owned()),
    }
}
