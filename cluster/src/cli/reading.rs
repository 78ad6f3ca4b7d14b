//! How text is read: what every command that reads files can be told about them.

use anyhow::Result;
use cluster_ingest::{DateOrder, DecimalMark, Encoding, ParseOptions, ReadOptions, encoding_named};

#[derive(Debug, Clone, Default, PartialEq, clap::Args)]
pub struct ReadArgs {
    /// A CSV value to read as NULL, in addition to the empty field; may be repeated
    #[arg(long, value_name = "TEXT")]
    null_token: Vec<String>,
    /// CSV field delimiter: one character, or \t for a tab (default: detected)
    #[arg(long, value_name = "CHARACTER", value_parser = one_byte)]
    delimiter: Option<u8>,
    /// CSV quote character, or `none` to read quotes as plain text (default: a double quote)
    #[arg(long, value_name = "CHARACTER", value_parser = quote)]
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
    /// Decimal mark of CSV numbers; the other character separates thousands (default: detected)
    #[arg(long, value_name = "point|comma")]
    decimal_mark: Option<DecimalMark>,
    /// Order of day and month in CSV dates such as 01/02/2024 (default: detected)
    #[arg(long, value_name = "dmy|mdy")]
    date_order: Option<DateOrder>,
    /// Remove spaces around unquoted CSV values
    #[arg(long)]
    trim: bool,
    /// Skip CSV rows in which every field is empty, instead of loading NULLs
    #[arg(long)]
    skip_empty_rows: bool,
    /// Do not skip CSV titles, repeated headers and totals
    #[arg(long)]
    keep_all_rows: bool,
    /// Infer STRING for dates, formatted numbers and columns with markers such as NA
    #[arg(long)]
    keep_text: bool,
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

    pub(super) fn parse_options(&self) -> ParseOptions {
        let mut options = ParseOptions::default();
        options.decimal_mark = self.decimal_mark;
        options.date_order = self.date_order;
        options.trim = self.trim;
        options.skip_empty_rows = self.skip_empty_rows;
        options.keep_all_rows = self.keep_all_rows;
        options.keep_text = self.keep_text;
        options.explicit_quote = self.quote.is_some();
        options
    }

    /// Whether nothing was said.
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

fn quote(text: &str) -> Result<u8, String> {
    if text.is_empty() || text.eq_ignore_ascii_case("none") { Ok(ReadOptions::NO_QUOTE) } else { one_byte(text) }
}

/// One character, as a shell lets it be written.
fn one_byte(text: &str) -> Result<u8, String> {
    match text.as_bytes() {
        b"\\t" => Ok(b'\t'),
        [byte] if byte.is_ascii() => Ok(*byte),
        _ => Err("it is one ASCII character, or \\t for a tab".to_owned()),
    }
}
