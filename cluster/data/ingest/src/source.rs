//! Input files: which format and compression they have, and their bytes as one stream.
//!
//! A format is told by the name's ending, or given. Compression is told by the ending too; a text file without such an
//! ending that starts with gzip's or zstd's magic is unpacked all the same. All members (gzip) or frames (zstd) of a file
//! are one stream, and one that ends early is an error that names the file: rows before the cut are never enough.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use xxhash_rust::xxh3::Xxh3;

use crate::error::{Error, Result};
use crate::gzip::Members;
use crate::partition::Partition;
use crate::pinot;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// Rows of cells; the first row names the columns.
    Csv {
        delimiter: u8,
    },
    /// One JSON array of objects, or objects one after the other, with white space anywhere.
    Json,
    /// One JSON object on each physical line.
    JsonLines,
    Parquet,
    Avro,
    Orc,
}

impl Format {
    pub const CSV: Format = Format::Csv { delimiter: b',' };
    pub const TSV: Format = Format::Csv { delimiter: b'\t' };
    /// A Pinot segment. A new variant would break callers' matches, so it takes a delimiter that UTF-8 text cannot have.
    /// Match it before [`Format::Csv`].
    pub const PINOT: Format = Format::Csv { delimiter: 0xFF };

    /// The format of that name, which is also the ending of its files: `csv`, `JSON`, `parquet`.
    pub fn from_name(name: &str) -> Option<Format> {
        match name.to_ascii_lowercase().as_str() {
            "csv" => Some(Format::CSV),
            "tsv" | "tab" => Some(Format::TSV),
            "psv" => Some(Format::Csv { delimiter: b'|' }),
            "json" => Some(Format::Json),
            "jsonl" | "ndjson" => Some(Format::JsonLines),
            "parquet" | "parq" | "pq" => Some(Format::Parquet),
            "avro" => Some(Format::Avro),
            "orc" => Some(Format::Orc),
            "pinot" => Some(Format::PINOT),
            _ => None,
        }
    }

    /// The format that a file's name tells.
    pub fn of_file(name: &str) -> Option<Format> {
        format_of(split_compression(name).0, name).ok()
    }

    /// Whether the file is read at places here and there, for which it must lie open.
    fn is_seekable(self) -> bool {
        matches!(self, Format::Parquet | Format::Orc)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Compression {
    None,
    Gzip,
    Zstd,
}

/// One input file.
#[derive(Debug, Clone)]
pub struct Source {
    /// Where the bytes are.
    pub path: PathBuf,
    /// What messages call it (an uploaded file has a name of its own).
    pub name: String,
    pub format: Format,
    pub compression: Compression,
    /// What the folders that it lies in say of all its rows.
    pub partition: Partition,
}

impl Source {
    /// A file whose format and compression its name tells.
    pub fn from_path(path: impl Into<PathBuf>) -> Result<Self> {
        let path = path.into();
        let name = Self::short_name(&path);
        Self::named(path, &name, None)
    }

    /// What messages call a file: its name without the folder.
    pub(crate) fn short_name(path: &Path) -> String {
        path.file_name().map_or_else(|| path.display().to_string(), |n| n.to_string_lossy().into_owned())
    }

    /// A file that messages call `name`; `format` overrules what the name's ending says.
    pub fn named(path: impl Into<PathBuf>, name: &str, format: Option<Format>) -> Result<Self> {
        let path = path.into();
        // Each file is read several times: looked at for its types, hashed, then built.
        if let Ok(meta) = std::fs::metadata(&path)
            && !meta.is_file()
        {
            let what =
                if meta.is_dir() { "is a folder, not a file" } else { "is a pipe or a device, not a regular file" };
            return Err(Error::file(name, what));
        }
        let (stem, named) = split_compression(name);
        let format = match format {
            Some(format) => format,
            None if pinot::is_archive_name(name) || path.ends_with(pinot::METADATA_FILE) => Format::PINOT,
            // Of a folder's files these are mostly notes, but one that is named is meant.
            None if stem.to_ascii_lowercase().ends_with(".txt") => Format::CSV,
            None => format_of(stem, name)?,
        };
        if format == Format::PINOT {
            // Pinot keeps the extension .tar.gz with other codecs too.
            let compression = sniff(&path)?.unwrap_or(Compression::None);
            let path = pinot::identifying_file(path);
            return Ok(Self { path, name: name.to_owned(), format, compression, partition: Partition::new() });
        }
        // pandas names a file `x.parquet.gzip` after the codec of its pages.
        let is_plain = format.is_seekable() && matches!(sniff(&path), Ok(Some(Compression::None)));
        let named = if is_plain { Compression::None } else { named };
        let compression = match format {
            format if format.is_seekable() && named != Compression::None => {
                let shown = if format == Format::Orc { "ORC" } else { "Parquet" };
                let reason = format!(
                    "a packed {shown} file is not supported (the format compresses its own pages); unpack it first"
                );
                return Err(Error::file(name, reason));
            }
            format if format.is_seekable() => Compression::None,
            _ => sniff(&path)?.unwrap_or(named),
        };
        if named != Compression::None && named != compression {
            let reason =
                format!("the file is not {0}, though its name says so; pack it with {0}, or rename it", named.name());
            return Err(Error::file(name, reason));
        }
        Ok(Self { path, name: name.to_owned(), format, compression, partition: Partition::new() })
    }

    pub fn file_bytes(&self) -> Result<u64> {
        Ok(std::fs::metadata(&self.path).map_err(Error::io("cannot read", &self.path))?.len())
    }

    /// Opens the unpacked bytes. `consumed` counts the bytes read from the file, for progress.
    pub(crate) fn open(&self, consumed: &Arc<AtomicU64>) -> Result<Input> {
        let file = File::open(&self.path).map_err(Error::io("cannot open", &self.path))?;
        let meta = file.metadata().map_err(Error::io("cannot read", &self.path))?;
        if meta.len() == 0 {
            return Err(Error::file(&self.name, "the file is empty (0 bytes)"));
        }
        let raw = Counted { inner: file, consumed: Arc::clone(consumed) };
        let inner: Box<dyn Read + Send> = match self.compression {
            Compression::None => Box::new(raw),
            Compression::Gzip => Box::new(Members::new(io::BufReader::with_capacity(256 << 10, raw))),
            Compression::Zstd => {
                Box::new(zstd::stream::read::Decoder::new(raw).map_err(Error::io("cannot unpack", &self.path))?)
            }
        };
        Ok(Input { inner, name: self.name.clone(), compression: self.compression, digest: Xxh3::new() })
    }

    /// The digest of the file's bytes as they are.
    pub(crate) fn digest(&self) -> Result<u64> {
        let mut file = File::open(&self.path).map_err(Error::io("cannot open", &self.path))?;
        let (mut digest, mut buffer) = (Xxh3::new(), vec![0; 1 << 20]);
        loop {
            match file.read(&mut buffer).map_err(Error::io("cannot read", &self.path))? {
                0 => return Ok(digest.digest()),
                n => digest.update(&buffer[..n]),
            }
        }
    }
}

/// The files' names for a message: the first few of them.
pub(crate) fn names(sources: &[Source]) -> String {
    const SHOWN: usize = 3;
    let mut names: Vec<String> = sources.iter().take(SHOWN).map(|source| source.name.clone()).collect();
    if sources.len() > SHOWN {
        names.push(format!("{} more", sources.len() - SHOWN));
    }
    names.join(", ")
}

impl Compression {
    fn name(self) -> &'static str {
        match self {
            Compression::None => "plain",
            Compression::Gzip => "gzip",
            Compression::Zstd => "zstd",
        }
    }
}

fn split_compression(name: &str) -> (&str, Compression) {
    let lower = name.to_ascii_lowercase();
    for (ending, compression) in [
        (".gz", Compression::Gzip),
        (".gzip", Compression::Gzip),
        (".zst", Compression::Zstd),
        (".zstd", Compression::Zstd),
    ] {
        if lower.ends_with(ending) {
            return (&name[..name.len() - ending.len()], compression);
        }
    }
    (name, Compression::None)
}

fn format_of(stem: &str, name: &str) -> Result<Format> {
    match Path::new(stem).extension().map(|ending| ending.to_string_lossy()) {
        Some(ending) => Format::from_name(&ending)
            .ok_or_else(|| Error::Format { file: name.to_owned(), format: format!(".{ending}") }),
        None => Err(Error::Format {
            file: name.to_owned(),
            format: "a file name without an ending that tells its format".to_owned(),
        }),
    }
}

/// The packing that a file's first bytes show; `None` where it has no bytes.
fn sniff(path: &Path) -> Result<Option<Compression>> {
    let mut head = [0u8; 4];
    let mut file = File::open(path).map_err(Error::io("cannot open", path))?;
    if file.metadata().map_err(Error::io("cannot read", path))?.is_dir() {
        return Ok(None);
    }
    let mut have = 0;
    while have < head.len() {
        let n = file.read(&mut head[have..]).map_err(Error::io("cannot read", path))?;
        if n == 0 {
            break;
        }
        have += n;
    }
    Ok((have > 0).then_some(match head {
        [0x1F, 0x8B, ..] => Compression::Gzip,
        // A frame, or one to skip, with which some packers begin.
        [0x28, 0xB5, 0x2F, 0xFD] | [0x50..=0x5F, 0x2A, 0x4D, 0x18] => Compression::Zstd,
        _ => Compression::None,
    }))
}

struct Counted<R> {
    inner: R,
    consumed: Arc<AtomicU64>,
}

impl<R: Read> Read for Counted<R> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let n = self.inner.read(buf)?;
        self.consumed.fetch_add(n as u64, Ordering::Relaxed);
        Ok(n)
    }
}

/// The unpacked bytes of a source.
pub(crate) struct Input {
    inner: Box<dyn Read + Send>,
    name: String,
    compression: Compression,
    /// Of all bytes that were read.
    digest: Xxh3,
}

impl Input {
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// The digest of all bytes that were read.
    pub(crate) fn digest(&self) -> u64 {
        self.digest.digest()
    }

    pub(crate) fn read(&mut self, buf: &mut [u8]) -> Result<usize> {
        loop {
            match self.inner.read(buf) {
                Ok(n) => {
                    self.digest.update(&buf[..n]);
                    return Ok(n);
                }
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) => return Err(self.explain(&e)),
            }
        }
    }

    fn explain(&self, e: &io::Error) -> Error {
        let packing = match self.compression {
            Compression::None => return Error::file(&self.name, format!("cannot read: {e}")),
            packed => packed.name(),
        };
        // Both decoders say by this kind that the input ended inside a member or frame.
        if e.kind() == io::ErrorKind::UnexpectedEof {
            Error::file(&self.name, format!("{packing} data is truncated: unexpected end of the compressed data"))
        } else {
            Error::file(&self.name, format!("{packing} data is corrupt: {e}"))
        }
    }
}
