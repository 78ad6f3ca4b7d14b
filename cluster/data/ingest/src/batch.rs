//! What readers yield: rows of one file as columns, before the schema's types are applied.
//!
//! Text formats keep every cell as it was written (the digits of a number, the escapes of a string resolved) with its
//! kind, because only the schema, known for the whole file, says what a cell becomes. Formats with types of their own
//! yield Arrow arrays. Another format joins by implementing [`RowReader`] with one of the two.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use arrow_array::ArrayRef;

use crate::convert::Target;
use crate::error::{Error, Result, did_you_mean};
use crate::parse_options::{Parsing, property};

/// What a cell of a text format is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum CellKind {
    Null,
    /// A string, or a CSV cell.
    Text,
    /// A JSON number, its digits as written.
    Number,
    True,
    False,
    /// A JSON object, or an array that holds objects or arrays: its text as written.
    Json,
    /// A JSON array of scalars: its text as written.
    List,
}

/// Cells of one column: their bytes one after the other.
#[derive(Debug, Default)]
pub struct TextColumn {
    pub kinds: Vec<CellKind>,
    /// End of each cell in `data`; a record's limit keeps a batch far below 4 GiB.
    pub ends: Vec<u32>,
    pub data: Vec<u8>,
    /// A string is one value here, while a CSV cell may hold several with a delimiter between them.
    pub from_json: bool,
}

impl TextColumn {
    #[inline]
    pub fn push(&mut self, kind: CellKind, bytes: &[u8]) {
        self.data.extend_from_slice(bytes);
        self.kinds.push(kind);
        self.ends.push(u32::try_from(self.data.len()).expect("a batch is bounded below 4 GiB"));
    }

    #[inline]
    pub fn cell(&self, row: usize) -> (CellKind, &[u8]) {
        let start = if row == 0 { 0 } else { self.ends[row - 1] as usize };
        (self.kinds[row], &self.data[start..self.ends[row] as usize])
    }

    pub fn len(&self) -> usize {
        self.kinds.len()
    }

    pub fn is_empty(&self) -> bool {
        self.kinds.is_empty()
    }

    pub(crate) fn cells(&self) -> impl Iterator<Item = &[u8]> {
        let mut start = 0;
        self.ends.iter().map(move |end| &self.data[std::mem::replace(&mut start, *end as usize)..*end as usize])
    }

    pub(crate) fn truncate(&mut self, rows: usize) {
        if rows < self.len() {
            self.kinds.truncate(rows);
            self.ends.truncate(rows);
            self.data.truncate(self.ends.last().map_or(0, |&e| e as usize));
        }
    }
}

#[derive(Debug)]
pub enum RawColumn {
    /// The file does not have this column: all NULL.
    Missing,
    Text(TextColumn),
    Arrow(ArrayRef),
}

/// Rows of one file, with the columns that were asked for, in that order.
#[derive(Debug)]
pub struct Batch {
    pub rows: usize,
    /// Rows of the file before this batch (rows set aside count).
    pub first_row: u64,
    /// Physical line on which each row starts; empty for formats without lines.
    pub lines: Vec<u64>,
    pub columns: Vec<RawColumn>,
    /// The rows as they are in the file, where that was asked for and the format is text.
    pub texts: Option<Texts>,
}

/// Rows as they are in their file.
#[derive(Debug, Default)]
pub struct Texts {
    /// What must stand before them to read them again: a CSV's header line.
    pub header: Arc<[u8]>,
    pub rows: TextColumn,
}

impl Texts {
    pub(crate) fn row(&self, row: usize) -> (Arc<[u8]>, Vec<u8>) {
        (Arc::clone(&self.header), self.rows.cell(row).1.to_vec())
    }
}

/// Rows in a batch, at most.
pub const BATCH_ROWS_MAX: usize = 16_384;
/// A batch ends after the row that takes its cells past this many bytes.
pub(crate) const BATCH_BYTES: usize = 4 << 20;

/// A row that a reader could not read, or whose values do not fit the schema.
#[derive(Debug)]
pub struct BadRow {
    pub error: Error,
    /// What stands before `text` in a file of its own; empty where nothing does.
    pub header: Arc<[u8]>,
    /// The row as it is in the file; as JSON where the format is not text.
    pub text: Vec<u8>,
}

/// Where bad rows go: an `Err` stops the read, `Ok` skips the row.
pub type OnBadRow<'a> = dyn FnMut(BadRow) -> Result<()> + 'a;

/// Reads one file in batches.
pub trait RowReader: Send {
    /// The next rows, or `None` at the end of the file.
    fn next_batch(&mut self, on_bad_row: &mut OnBadRow<'_>) -> Result<Option<Batch>>;

    /// The digest of the file's bytes, unpacked, once the last batch has been read.
    fn digest(&self) -> Result<u64>;
}

/// How text is read.
#[derive(Debug, Clone)]
pub struct ReadOptions {
    /// CSV: cells without quotes that are NULL, beside the empty one.
    pub null_tokens: Vec<String>,
    /// CSV: overrules the delimiter that the format has.
    pub delimiter: Option<u8>,
    /// CSV: stands around cells that hold a delimiter.
    pub quote: u8,
    /// CSV: stands before a character that would mean something else; without it a quote is doubled.
    pub escape: Option<u8>,
    /// CSV: lines that begin so are left out.
    pub comment: Option<u8>,
    /// CSV: separates the values of a multi-value cell.
    pub list_delimiter: u8,
    /// CSV: the columns' names, where the file does not give them, or gives others that are passed over.
    pub header: Option<Vec<String>>,
    pub skip_header: bool,
    /// CSV: lines above the header that are no rows, such as a title.
    pub skip_lines: u64,
    /// How the text is encoded, where it is neither UTF-8 nor marked.
    pub encoding: Option<&'static encoding_rs::Encoding>,
    /// JSON: where types are looked for, a number in quotes is a number too.
    pub quoted_numbers: bool,
    /// Longest record, in bytes.
    pub record_bytes_max: usize,
    /// Batches hold their rows' texts as well.
    pub with_texts: bool,
}

impl Default for ReadOptions {
    fn default() -> Self {
        Self {
            null_tokens: Vec::new(),
            delimiter: None,
            quote: b'"',
            escape: None,
            comment: None,
            list_delimiter: b';',
            header: None,
            skip_header: false,
            skip_lines: 0,
            encoding: None,
            quoted_numbers: false,
            record_bytes_max: 64 << 20,
            with_texts: false,
        }
    }
}

impl ReadOptions {
    /// As `quote`, turns quoting off: UTF-8 text never has this byte.
    pub const NO_QUOTE: u8 = 0xFF;

    /// What Pinot's record readers are told: `delimiter`, `multiValueDelimiter`, `nullStringValue`, `header` and the like.
    pub fn from_properties(properties: &BTreeMap<String, String>) -> Result<Self, String> {
        let mut options = Self::default();
        let get = |key: &str| properties.get(key).map(String::as_str).filter(|value| !value.is_empty());
        let byte = |key: &str| match get(key).map(str::as_bytes) {
            None => Ok(None),
            Some([byte]) if byte.is_ascii() => Ok(Some(*byte)),
            Some(b"\\t") => Ok(Some(b'\t')),
            Some(_) => Err(format!("{key} `{}` is not one byte", properties[key])),
        };
        options.delimiter = byte("delimiter")?;
        if let Some(format) = get("fileFormat") {
            match format.to_ascii_uppercase().as_str() {
                "DEFAULT" | "EXCEL" | "RFC4180" => {}
                "TDF" => options.delimiter = options.delimiter.or(Some(b'\t')),
                "MYSQL" => {
                    options.delimiter = options.delimiter.or(Some(b'\t'));
                    options.escape = Some(b'\\');
                    options.null_tokens.push("\\N".to_owned());
                }
                _ => return Err(format!("fileFormat `{format}` is none of DEFAULT, EXCEL, RFC4180, TDF, MYSQL")),
            }
        }
        if let Some(byte) = byte("multiValueDelimiter")? {
            options.list_delimiter = byte;
        }
        if let Some(name) = get("encoding") {
            options.encoding = Some(crate::encoding_named(name).map_err(|e| format!("encoding `{name}`: {e}"))?);
        }
        options.null_tokens.extend(get("nullStringValue").map(str::to_owned));
        if let Some(header) = get("header") {
            let delimiter = char::from(options.delimiter.unwrap_or(b','));
            options.header = Some(header.split(delimiter).map(|name| name.trim().to_owned()).collect());
            options.skip_header = get("skipHeader") == Some("true");
        }
        options.quote = match get("quoteCharacter") {
            Some("none") => Self::NO_QUOTE,
            _ => byte("quoteCharacter")?.unwrap_or(options.quote),
        };
        options.skip_lines = property(properties, "skipLines")?.unwrap_or(0);
        options.escape = byte("escapeCharacter")?.or(options.escape);
        options.comment = byte("commentMarker")?;
        Ok(options)
    }
}

/// Which columns a reader is to yield, and what to do about others that the file has.
#[derive(Debug, Clone)]
pub struct Wanted {
    pub(crate) names: Arc<[String]>,
    pub(crate) index: Arc<HashMap<String, usize>>,
    pub(crate) ignore_unknown: bool,
    pub(crate) parsing: Parsing,
    /// Schema inference has already taken a wrapped JSON list for the rows.
    pub(crate) reads_list: bool,
    /// The columns' types, where the schema is known.
    pub(crate) targets: Arc<[Target]>,
}

impl Wanted {
    pub fn new(names: Vec<String>, ignore_unknown: bool) -> Self {
        let index = names.iter().enumerate().map(|(i, n)| (n.clone(), i)).collect();
        let (parsing, targets) = (Parsing::default(), Arc::default());
        Self { names: names.into(), index: Arc::new(index), ignore_unknown, parsing, reads_list: false, targets }
    }

    pub(crate) fn with(self, parsing: &Parsing) -> Self {
        Self { parsing: parsing.clone(), ..self }
    }

    pub fn names(&self) -> &[String] {
        &self.names
    }

    /// The same columns for a file that has `names`: what it writes `ID` is the column `id`, unless one side has both.
    pub(crate) fn as_written(&self, names: &[String]) -> Self {
        let (own, others) = (by_small_letters(&self.names), by_small_letters(names));
        let mut index = HashMap::clone(&self.index);
        for (small, name) in others {
            if let (Some(name), Some(Some(own))) = (name, own.get(&small)) {
                index.insert(name.to_owned(), self.index[*own]);
            }
        }
        Self { index: Arc::new(index), ..self.clone() }
    }

    pub(crate) fn unknown(&self, place: crate::error::Place, name: &str) -> Error {
        Error::data(place.column(name), self.why_unknown(name))
    }

    /// What is wrong with a column that is none of these.
    pub(crate) fn why_unknown(&self, name: &str) -> String {
        let hint = did_you_mean(name, self.names.iter().map(String::as_str));
        let end = if hint.is_empty() { ";" } else { "" };
        format!(
            "the schema has no such column{hint}{end} --ignore-unknown-columns leaves it out, and a --schema that has it takes it in"
        )
    }
}

/// Names by their small letters; none where several have the same.
fn by_small_letters(names: &[String]) -> HashMap<String, Option<&str>> {
    let mut all = HashMap::new();
    for name in names {
        all.entry(name.to_lowercase()).and_modify(|one| *one = None).or_insert(Some(name.as_str()));
    }
    all
}
