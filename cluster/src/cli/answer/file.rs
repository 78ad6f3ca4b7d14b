//! `gamay sql -o FILE`: an answer as CSV, JSON or Parquet, whole or not there.

use super::parquet::Parquet;
use super::print::csv;
use super::{Columns, Sink};
use anyhow::{Context, Result, bail};
use serde_json::value::RawValue;
use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};
use tempfile::NamedTempFile;

/// A file that gets its name when the answer is complete.
struct Finished {
    sink: Box<dyn Sink>,
    written: Option<NamedTempFile>,
    path: PathBuf,
}

/// Writes an answer in the format that the file's ending names.
pub fn create(path: &Path) -> Result<Box<dyn Sink>> {
    create_for(path, false)
}

pub(in crate::cli) fn create_for(path: &Path, spreadsheet: bool) -> Result<Box<dyn Sink>> {
    let ending = path.extension().and_then(|ending| ending.to_str()).unwrap_or_default().to_lowercase();
    let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let failed = || format!("write {}", path.display());
    let written = tempfile::Builder::new().prefix(".gamay-").tempfile_in(folder).with_context(failed)?;
    let out = |file: File| BufWriter::with_capacity(1 << 16, file);
    let file = written.reopen().with_context(failed)?;
    let sink: Box<dyn Sink> = match ending.as_str() {
        "csv" => csv(out(file), spreadsheet),
        _ if spreadsheet => bail!("--spreadsheet writes CSV, but {} does not end with .csv", path.display()),
        "json" => Box::new(Objects { out: out(file), names: Vec::new(), rows: 0, array: true }),
        "jsonl" | "ndjson" => Box::new(Objects { out: out(file), names: Vec::new(), rows: 0, array: false }),
        "parquet" => Box::new(Parquet::new(file)),
        _ => bail!("{} ends with none of .csv, .json, .jsonl, .parquet", path.display()),
    };
    Ok(Box::new(Finished { sink, written: Some(written), path: path.to_owned() }))
}

impl Sink for Finished {
    fn columns(&mut self, columns: &Columns) -> Result<()> {
        self.sink.columns(columns)
    }

    fn row(&mut self, row: &RawValue) -> Result<()> {
        self.sink.row(row)
    }

    fn field(&mut self, _: &str, _: &RawValue) -> Result<()> {
        Ok(())
    }

    fn end(&mut self) -> Result<()> {
        self.sink.end()?;
        let Some(written) = self.written.take() else { return Ok(()) };
        written.persist(&self.path).with_context(|| format!("name the answer {}", self.path.display()))?;
        Ok(())
    }
}

/// A row an object: an array of them, or one a line.
struct Objects<W> {
    out: W,
    /// As JSON texts.
    names: Vec<String>,
    rows: u64,
    array: bool,
}

impl<W: Write> Sink for Objects<W> {
    fn columns(&mut self, columns: &Columns) -> Result<()> {
        self.names = columns.column_names.iter().map(serde_json::to_string).collect::<Result<_, _>>()?;
        Ok(())
    }

    fn row(&mut self, row: &RawValue) -> Result<()> {
        let values: Vec<&RawValue> = serde_json::from_str(row.get()).context("read a row of the answer")?;
        if self.array {
            self.out.write_all(if self.rows == 0 { b"[\n" } else { b",\n" })?;
        }
        self.rows += 1;
        for (n, (name, value)) in self.names.iter().zip(values).enumerate() {
            write!(self.out, "{}{name}:{}", if n == 0 { '{' } else { ',' }, value.get())?;
        }
        self.out.write_all(if self.array { b"}" } else { b"}\n" })?;
        Ok(())
    }

    fn field(&mut self, _: &str, _: &RawValue) -> Result<()> {
        Ok(())
    }

    fn end(&mut self) -> Result<()> {
        if self.array {
            self.out.write_all(if self.rows == 0 { b"[]\n" } else { b"\n]\n" })?;
        }
        Ok(self.out.flush()?)
    }
}
