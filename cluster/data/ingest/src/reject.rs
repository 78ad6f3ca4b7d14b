//! The files of rows that were set aside.
//!
//! A row stands there as it is in its input, under the header that it had, so that the file can be loaded once the rows are
//! repaired. What is wrong with each is told in a file beside it. Rows of inputs with another header go to a file of their own.

use std::fs::File;
use std::io::{BufWriter, Read, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::batch::BadRow;
use crate::error::{Error, Result};
use crate::source::Source;

/// What happens to a row that cannot be taken.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum OnError {
    /// It fails the job.
    #[default]
    Fail,
    /// It goes to this file, and the reason to one whose name ends with `.reasons` behind this one's. Further headers have
    /// files with a number in their name. A file is made with its first row.
    Reject { file: PathBuf },
}

/// Making a file empties what is there: it must not be one that is being read.
pub(crate) fn check_is_not(file: &Path, source: &Source) -> Result<()> {
    let same = match (std::fs::metadata(file), std::fs::metadata(&source.path)) {
        (Ok(a), Ok(b)) => (a.dev(), a.ino()) == (b.dev(), b.ino()),
        _ => false,
    };
    if same {
        Err(Error::file(&source.name, "would be overwritten by the rejected rows; name another file for them"))
    } else {
        Ok(())
    }
}

pub(crate) struct Rejects<'a> {
    on_error: &'a OnError,
    /// The table config says that rows which cannot be read are no error.
    pass_over: bool,
    sources: &'a [Source],
    files: Vec<RejectFile>,
    pub(crate) count: u64,
}

/// Rows that had the same header.
struct RejectFile {
    header: Arc<[u8]>,
    path: PathBuf,
    rows: BufWriter<File>,
    reasons: BufWriter<File>,
    /// On which the next row begins.
    line: u64,
}

impl<'a> Rejects<'a> {
    pub(crate) fn new(on_error: &'a OnError, pass_over: bool, sources: &'a [Source]) -> Self {
        Self { on_error, pass_over, sources, files: Vec::new(), count: 0 }
    }

    pub(crate) fn take(&mut self, bad: BadRow) -> Result<()> {
        let OnError::Reject { file } = self.on_error else {
            self.count += 1;
            return if self.pass_over { Ok(()) } else { Err(bad.error) };
        };
        let place = match self.files.iter().position(|known| known.header == bad.header) {
            Some(place) => place,
            None => {
                self.files.push(RejectFile::create(numbered(file, self.files.len() + 1), &bad.header, self.sources)?);
                self.files.len() - 1
            }
        };
        self.count += 1;
        self.files[place].add(&bad)
    }

    /// Ends the files; gives their paths.
    pub(crate) fn finish(self) -> Result<Vec<PathBuf>> {
        let finish = |mut file: RejectFile| {
            let flushed = file.rows.flush().and_then(|()| file.reasons.flush());
            flushed.map_err(Error::io("cannot write the reject file", &file.path))?;
            Ok(file.path)
        };
        self.files.into_iter().map(finish).collect()
    }
}

impl RejectFile {
    fn create(path: PathBuf, header: &Arc<[u8]>, sources: &[Source]) -> Result<Self> {
        let mut reasons = path.clone().into_os_string();
        reasons.push(".reasons");
        let of_earlier_load = holds_reasons(Path::new(&reasons));
        for path in [path.as_path(), Path::new(&reasons)] {
            sources.iter().try_for_each(|source| check_is_not(path, source))?;
            if !of_earlier_load && path.metadata().is_ok_and(|file| file.is_file() && file.len() > 0) {
                let reason = "would be overwritten by the rejected rows; move it, or name another file for them";
                return Err(Error::file(&path.display().to_string(), reason));
            }
        }
        let create = |path: &Path| {
            File::create(path).map(BufWriter::new).map_err(Error::io("cannot make the reject file", path))
        };
        let (rows, reasons) = (create(&path)?, create(Path::new(&reasons))?);
        let mut file = Self { header: Arc::clone(header), path, rows, reasons, line: 1 };
        file.write(header).map_err(Error::io("cannot write the reject file", &file.path))?;
        Ok(file)
    }

    fn add(&mut self, bad: &BadRow) -> Result<()> {
        let written = writeln!(self.reasons, "line {}: {}", self.line, bad.error).and_then(|()| self.write(&bad.text));
        written.map_err(Error::io("cannot write the reject file", &self.path))
    }

    /// Writes a text with its line end, or with one where it has none.
    fn write(&mut self, text: &[u8]) -> std::io::Result<()> {
        self.rows.write_all(text)?;
        match text.last() {
            None => return Ok(()),
            // Lines that end with CR alone.
            Some(b'\r') => self.line += memchr::memchr_iter(b'\r', text).count() as u64,
            Some(b'\n') => self.line += memchr::memchr_iter(b'\n', text).count() as u64,
            Some(_) => {
                self.rows.write_all(b"\n")?;
                self.line += memchr::memchr_iter(b'\n', text).count() as u64 + 1;
            }
        }
        Ok(())
    }
}

/// Whether an earlier load wrote this file, and so the reject file next to it.
fn holds_reasons(path: &Path) -> bool {
    let mut head = Vec::new();
    let read = File::open(path).and_then(|file| file.take(32).read_to_end(&mut head));
    let head = String::from_utf8_lossy(&head);
    let line = head.strip_prefix("line ").and_then(|rest| rest.split_once(": "));
    read.is_ok() && line.is_some_and(|(number, _)| number.parse::<u64>().is_ok())
}

/// `bad.csv`, `bad-2.csv`, `bad-3.csv`.
fn numbered(file: &Path, number: usize) -> PathBuf {
    if number == 1 {
        return file.to_owned();
    }
    let mut name = file.file_stem().unwrap_or_default().to_owned();
    name.push(format!("-{number}"));
    if let Some(ending) = file.extension() {
        name.push(".");
        name.push(ending);
    }
    file.with_file_name(name)
}
