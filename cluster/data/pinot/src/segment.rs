use crate::error::{Error, Result, ensure};
use crate::files::{CREATION, Files, METADATA};
use crate::indexes::Indexes;
use crate::metadata::{self, Column};
use crate::placeholder;
use crate::properties::Properties;
use crate::reader::{Reader, constant_value};
use std::io::Read;
use std::path::Path;

/// A Pinot segment whose metadata has been read.
pub struct Segment {
    files: Files,
    properties: Properties,
    name: String,
    table: Option<String>,
    rows: usize,
    columns: Vec<Column>,
}

impl std::fmt::Debug for Segment {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Segment").field("name", &self.name).finish_non_exhaustive()
    }
}

impl Segment {
    /// Opens a segment as a Pinot server stores it.
    pub fn from_directory(path: &Path) -> Result<Segment> {
        Segment::open(Files::directory(path)?)
    }

    /// Reads a decompressed archive of at most `bytes_max` to its end, into a temporary file in `scratch`.
    pub fn from_tar(tar: &mut dyn Read, scratch: &Path, bytes_max: u64) -> Result<Segment> {
        Segment::open(Files::unpack(tar, scratch, bytes_max)?)
    }

    fn open(files: Files) -> Result<Segment> {
        let properties = Properties::parse(&files.text(METADATA)?)?;
        let name = properties.require("segment.name")?;
        let rows = properties.require::<u32>("segment.total.docs")? as usize;
        // Some releases escape the character twice.
        if !matches!(properties.get::<String>("segment.padding.character")?.as_deref(), Some("\0" | r"\u0000")) {
            return Err(Error::Unsupported("padding strings with another character than NUL".into()));
        }
        let columns = metadata::columns(&properties, rows)?;
        let table = properties.get("segment.table.name")?;
        Ok(Segment { files, properties, name, table, rows, columns })
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    /// The table that it was built for.
    pub fn table(&self) -> Option<&str> {
        self.table.as_deref()
    }

    /// The CRC that Pinot recorded when it built the segment. It identifies a build, and is not compared with the files.
    pub fn crc(&self) -> Result<i64> {
        let file = self.files.require(CREATION)?;
        ensure((8..=1024).contains(&file.len()), "creation.meta has the wrong size")?;
        Ok(i64::from_be_bytes(*file.read()?.first_chunk().expect("the size is checked")))
    }

    /// Includes the rows of an upsert table that later ones have replaced.
    pub fn rows(&self) -> usize {
        self.rows
    }

    pub fn columns(&self) -> &[Column] {
        &self.columns
    }

    /// Decodes some of [`Segment::columns`]. Their dictionaries, and a chunk and a batch of each, must fit in memory.
    pub fn read(&self, columns: &[Column], memory_bytes: usize) -> Result<Reader> {
        // An empty segment has no indexes.
        let indexes = (self.rows > 0).then(|| Indexes::open(&self.files, &self.properties)).transpose()?;
        if let Some(indexes) = &indexes {
            for column in columns {
                self.check_text(indexes, column, memory_bytes).map_err(|error| error.in_column(&column.name))?;
            }
        }
        Reader::new(indexes.as_ref(), columns, self.rows, memory_bytes)
    }

    fn check_text(&self, indexes: &Indexes<'_>, column: &Column, memory_bytes: usize) -> Result<()> {
        if (self.files.has_text_index(&column.name) || indexes.embeds_text_index(column)?)
            && let Some(value) = constant_value(indexes, column, self.rows, memory_bytes)?
        {
            placeholder::check(column, &value, &self.properties)?;
        }
        Ok(())
    }
}
