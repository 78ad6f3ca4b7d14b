//! Finds the records of a JSON file and hands their keys and values to a sink.

use std::sync::Arc;

use super::envelope::{self, Envelope, Rows};
use super::malformed::{End, Malformed};
use super::scan::{Cell, DEPTH_MAX, Fault, Scanner};
use crate::batch::{BadRow, CellKind, OnBadRow, ReadOptions, TextColumn, Wanted};
use crate::error::{Error, Place, Result};
use crate::parse_options::Parsing;
use crate::source::Input;
use crate::window::Window;

/// Receives the keys and values of records.
pub(super) trait Sink {
    /// A record begins, perhaps one that began before and was not wholly there.
    fn start(&mut self);
    /// What to do with the value of a key in the open object.
    fn key(&mut self, key: &[u8]) -> Result<Next, Misfit>;
    /// A value that [`Next::Cell`] asked for, or one of [`Next::Object`] that is no object.
    fn value(&mut self, kind: CellKind, bytes: &[u8]) -> Result<(), Misfit>;
    fn open(&mut self);
    fn close(&mut self);
}

pub(super) enum Next {
    Skip,
    Cell,
    Object,
}

/// Parses a record without keeping anything.
pub(super) struct Discard;

impl Sink for Discard {
    fn start(&mut self) {}

    fn key(&mut self, _: &[u8]) -> Result<Next, Misfit> {
        Ok(Next::Object)
    }

    fn value(&mut self, _: CellKind, _: &[u8]) -> Result<(), Misfit> {
        Ok(())
    }

    fn open(&mut self) {}

    fn close(&mut self) {}
}

/// A record that is JSON and still cannot be taken.
pub(super) struct Misfit {
    pub(super) column: Option<String>,
    pub(super) reason: String,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Framing {
    Unknown,
    /// One record a line.
    Lines,
    /// Records with white space between.
    Sequence,
    /// In an array.
    Array,
    /// Behind the array.
    Done,
}

/// Finds the records of a file.
pub(super) struct Records {
    window: Window,
    framing: Framing,
    lines_asked: bool,
    /// The number of objects around the array, and where notes about them go.
    envelope: Option<(usize, Parsing)>,
    scratch: Vec<u8>,
    key: Vec<u8>,
    /// Keys of the open objects, and of the value that is being read.
    path: Vec<Cell>,
    /// The good records since the last batch, where they are asked for.
    pub(super) texts: Option<TextColumn>,
    /// Records that began, the bad ones too.
    pub(super) records: u64,
    /// Parses each record twice, so that a sink which cannot undo a malformed one never sees it.
    pub(super) validates_first: bool,
}

pub(super) enum Found {
    End,
    /// The record that begins on this line was given to the sink.
    Record {
        line: u64,
        bytes: usize,
    },
    /// A record that was set aside.
    Bad,
}

impl Records {
    pub(super) fn new(input: Input, lines: bool, options: &ReadOptions) -> Result<Self> {
        let mut window = Window::new(input, options.record_bytes_max);
        window.begin(options.encoding)?;
        Ok(Self {
            window,
            framing: Framing::Unknown,
            lines_asked: lines,
            envelope: None,
            scratch: Vec::new(),
            key: Vec::new(),
            path: Vec::new(),
            texts: options.with_texts.then(TextColumn::default),
            records: 0,
            validates_first: false,
        })
    }

    /// Goes into the list of a file that is one object around its records. Without `wanted`, a schema is being inferred.
    pub(super) fn unwrap(&mut self, parsing: &Parsing, wanted: Option<&Wanted>) -> Result<()> {
        if self.lines_asked || parsing.options.keep_all_rows || self.skip_space()? != Some(b'{') {
            return Ok(());
        }
        if Envelope::find(self.window.bytes()).is_none() {
            return Ok(());
        }
        while Envelope::is_whole_file(self.window.bytes()) && !self.window.at_eof() && !self.window.is_full() {
            self.window.fill()?;
        }
        let (text, file) = (self.window.bytes(), self.window.name());
        if wanted.is_none()
            && !Envelope::is_whole_file(text)
            && Envelope::find(text).is_some_and(|page| page.is_wrapped)
        {
            parsing.notes.add(format!(
                "{file}: each object is one row; if they are pages of records, load a file for each, or name the list in \
                 complexTypeConfig.fieldsToUnnest"
            ));
        }
        let fits =
            |envelope: &Envelope| Envelope::is_whole_file(text) && wanted.is_none_or(|wanted| envelope.fits(wanted));
        let Some(envelope) = Envelope::find(text).filter(fits) else { return Ok(()) };
        let path = envelope.path.join(".");
        let key = crate::error::Shown(path.as_bytes());
        let rows = envelope.rows(wanted);
        if rows == Rows::Ambiguous {
            let reason = format!(
                "the object has columns of the table, so it can be one row or a page of the records in {key}; for one \
                 row, use --keep-all-rows (the reader property keepAllRows) and --ignore-unknown-columns; for the \
                 records, load a file that holds only the list"
            );
            return Err(Error::file(file, reason));
        }
        if rows == Rows::Object {
            parsing.notes.add(format!(
                "{file}: the file is one row; for a row per element of {key}, name it in complexTypeConfig.fieldsToUnnest"
            ));
            return Ok(());
        }
        parsing.notes.add(format!(
            "{file}: read the records in {key} and nothing else of the object (--keep-all-rows loads it as one row)"
        ));
        self.consume(envelope.start);
        (self.framing, self.envelope) = (Framing::Array, Some((envelope.path.len(), parsing.clone())));
        Ok(())
    }

    /// Passes the rest of the objects around the array.
    fn close_envelope(&mut self) -> Result<()> {
        let Some((depth, parsing)) = self.envelope.take() else { return Ok(()) };
        while !self.window.at_eof() {
            self.window.fill()?;
        }
        if envelope::check_end(self.window.bytes(), depth).map_err(|fault| self.error_here(fault.reason))? {
            parsing
                .notes
                .add(format!("{}: the object has another list of records, which is not read", self.window.name()));
        }
        self.consume(self.window.bytes().len());
        Ok(())
    }

    pub(super) fn digest(&self) -> u64 {
        self.window.digest()
    }

    fn consume(&mut self, n: usize) {
        let newlines = memchr::memchr_iter(b'\n', &self.window.bytes()[..n]).count();
        self.window.consume(n, newlines as u64);
    }

    /// Drops white space; the next byte, or none at the end of the file.
    fn skip_space(&mut self) -> Result<Option<u8>> {
        loop {
            let bytes = self.window.bytes();
            let n = bytes.iter().take_while(|c| matches!(c, b' ' | b'\t' | b'\n' | b'\r')).count();
            let next = bytes.get(n).copied();
            self.consume(n);
            if next.is_some() || self.window.at_eof() {
                return Ok(next);
            }
            self.window.fill()?;
        }
    }

    fn error_here(&self, reason: impl Into<String>) -> Error {
        Error::data(Place::line(self.window.name(), self.window.line), reason)
    }

    /// Goes to the start of the next record.
    fn advance(&mut self) -> Result<bool> {
        let next = self.skip_space()?;
        if self.framing == Framing::Unknown {
            match next {
                None => return Err(Error::file(self.window.name(), "the file holds no JSON, only white space")),
                Some(b'[') => {
                    self.framing = Framing::Array;
                    self.consume(1);
                    return self.advance();
                }
                Some(_) => self.framing = if self.lines_asked { Framing::Lines } else { Framing::Sequence },
            }
        }
        match (self.framing, next) {
            (Framing::Lines | Framing::Sequence | Framing::Done, None) => Ok(false),
            (Framing::Array, None) => Err(self.error_here("the array is not closed: the file ends before ']'")),
            (Framing::Done, Some(_)) => Err(self.error_here("there is text behind the ']' that ends the array")),
            (Framing::Array, Some(b']')) => {
                self.consume(1);
                self.framing = Framing::Done;
                self.close_envelope()?;
                self.advance()
            }
            _ => Ok(true),
        }
    }

    /// Behind a record of an array: its comma, or the array's end.
    fn separator(&mut self) -> Result<()> {
        match self.skip_space()? {
            Some(b',') => {
                self.consume(1);
                if self.skip_space()? == Some(b']') {
                    return Err(self.error_here("expected a record behind ','"));
                }
                Ok(())
            }
            Some(b']') => Ok(()),
            None => Err(self.error_here("the array is not closed: the file ends before ']'")),
            Some(_) => Err(self.error_here("expected ',' or ']' behind a record of the array")),
        }
    }

    pub(super) fn next(&mut self, sink: &mut dyn Sink, on_bad_row: &mut OnBadRow<'_>) -> Result<Found> {
        if !self.advance()? {
            return Ok(Found::End);
        }
        self.records += 1;
        let line = self.window.line;
        // The record's bytes: its line where a record is a line; else what the parser takes.
        let mut limit = if self.framing == Framing::Lines { Some(self.line_length()?) } else { None };
        if self.records == 1 && limit.is_some_and(|length| self.window.bytes()[..length].trim_ascii() == b"{") {
            // Written for people: a record has many lines, whatever the file's name says.
            (self.framing, limit) = (Framing::Sequence, None);
        }
        let mut is_validating = self.validates_first;
        loop {
            let sink: &mut dyn Sink = if is_validating { &mut Discard } else { &mut *sink };
            let bytes = self.window.bytes();
            let text = &bytes[..limit.unwrap_or(bytes.len())];
            let mut misfit = None;
            let mut scanner = Scanner::new(text);
            sink.start();
            let mut parsed = record(&mut scanner, sink, &mut misfit, &mut self.scratch, &mut self.key, &mut self.path);
            if parsed.is_ok() && self.framing == Framing::Lines {
                scanner.skip_space();
                // Another record may follow on the line.
                if scanner.at < text.len() && text[scanner.at] != b'{' {
                    parsed = Err(Fault {
                        offset: scanner.at,
                        reason: "there is text behind the record on its line",
                        ended: false,
                    });
                }
            }
            let end = scanner.at;
            match parsed {
                Err(fault) if fault.ended && limit.is_none() && !self.window.at_eof() => self.window.fill()?,
                Err(fault) => {
                    let at = line + newlines(&text[..fault.offset.min(text.len())]);
                    let mut reason = fault.reason.to_owned();
                    if fault.ended && limit.is_some() {
                        reason.push_str("; the line ends inside the record");
                    } else if fault.ended {
                        reason.push_str("; the file ends inside the record");
                    }
                    if at != line {
                        reason.push_str(&format!(" (the record begins on line {line})"));
                    }
                    let mut place = Place::line(self.window.name(), at);
                    place.column = column(text, &self.path);
                    let error = Error::data(place.clone(), reason.clone());
                    if self.framing == Framing::Array {
                        // What follows cannot be told apart any more.
                        return Err(error);
                    }
                    let from = fault.offset.min(text.len());
                    let length = match limit {
                        Some(n) => n,
                        None => match self.malformed_end(from) {
                            Ok(End::At(length)) => length,
                            Ok(End::Ambiguous(object)) => {
                                let object_line = line + newlines(&self.window.bytes()[..object]);
                                let reason = format!(
                                    "{reason}; the record cannot be skipped, because the object on line {object_line} \
                                     can be part of it or the next record: repair it, or use --format jsonl if each \
                                     line is a record"
                                );
                                return Err(Error::data(place, reason));
                            }
                            // The earlier of the two errors ends the load.
                            Err(_) => return Err(error),
                        },
                    };
                    let text = self.window.bytes()[..length].to_vec();
                    on_bad_row(BadRow { error, header: Arc::default(), text })?;
                    self.consume(length);
                    return Ok(Found::Bad);
                }
                Ok(()) => {
                    let taken = &text[..end];
                    let mut problem = misfit.map(|(offset, m)| (offset, m.column, m.reason));
                    if let Err(e) = simdutf8::compat::from_utf8(taken) {
                        let from = e.valid_up_to();
                        let shown = crate::error::Shown(&taken[from.saturating_sub(20)..(from + 20).min(taken.len())])
                            .to_string();
                        problem = Some((from, None, format!("not valid UTF-8: {shown}{}", crate::encoding::HINT)));
                    }
                    if problem.is_none() && std::mem::take(&mut is_validating) {
                        continue;
                    }
                    let bad = problem.map(|(offset, column, reason)| {
                        let mut place = Place::line(self.window.name(), line + newlines(&taken[..offset]));
                        place.column = column;
                        BadRow { error: Error::data(place, reason), header: Arc::default(), text: taken.to_vec() }
                    });
                    let found = match bad {
                        Some(bad) => {
                            on_bad_row(bad)?;
                            Found::Bad
                        }
                        None => {
                            if let Some(texts) = &mut self.texts {
                                texts.push(CellKind::Json, taken);
                            }
                            Found::Record { line, bytes: end }
                        }
                    };
                    self.consume(end);
                    if self.framing == Framing::Array {
                        self.separator()?;
                    }
                    return Ok(found);
                }
            }
        }
    }

    fn malformed_end(&mut self, error_at: usize) -> Result<End> {
        loop {
            let (text, at_eof, is_full) = (self.window.bytes(), self.window.at_eof(), self.window.is_full());
            if let Some(end) = (Malformed { text, error_at, at_eof, is_full }).end() {
                return Ok(end);
            }
            self.window.fill()?;
        }
    }

    /// Bytes up to the end of the line, without its line end.
    fn line_length(&mut self) -> Result<usize> {
        let mut searched = 0;
        loop {
            let bytes = self.window.bytes();
            if let Some(n) = memchr::memchr(b'\n', &bytes[searched..]) {
                return Ok(searched + n);
            }
            searched = bytes.len();
            if self.window.at_eof() {
                return Ok(searched);
            }
            self.window.fill()?;
        }
    }
}

fn newlines(bytes: &[u8]) -> u64 {
    memchr::memchr_iter(b'\n', bytes).count() as u64
}

/// The name of the column that keys lead to.
fn column(text: &[u8], path: &[Cell]) -> Option<String> {
    let mut scratch = Vec::new();
    let mut key = |cell: &Cell| cell.bytes(text, &mut scratch).map(|key| String::from_utf8_lossy(key).into_owned());
    let keys: Vec<String> = path.iter().map(&mut key).collect::<Result<_, _>>().ok()?;
    (!keys.is_empty()).then(|| keys.join("."))
}

/// Takes one record. The first misfit is kept and the rest of the record still parsed, so that the next one can be found.
pub(super) fn record(
    scanner: &mut Scanner<'_>,
    sink: &mut dyn Sink,
    misfit: &mut Option<(usize, Misfit)>,
    scratch: &mut Vec<u8>,
    key: &mut Vec<u8>,
    path: &mut Vec<Cell>,
) -> Result<(), Fault> {
    path.clear();
    if scanner.peek() != Some(b'{') {
        let at = scanner.at;
        scanner.skip_value()?;
        *misfit = Some((at, Misfit { column: None, reason: "the record is not an object".to_owned() }));
        return Ok(());
    }
    let mut depth = 0;
    scanner.at += 1;
    let mut fresh = true;
    loop {
        scanner.skip_space();
        if scanner.peek() == Some(b'}') {
            scanner.at += 1;
            if depth == 0 {
                return Ok(());
            }
            depth -= 1;
            path.pop();
            fresh = false;
            sink.close();
            continue;
        }
        if !fresh {
            if scanner.peek() != Some(b',') {
                let ended = scanner.at >= scanner.text.len();
                return Err(Fault { offset: scanner.at, reason: "expected ',' or '}' in an object", ended });
            }
            scanner.at += 1;
            scanner.skip_space();
        }
        fresh = false;
        let key_at = scanner.at;
        let cell = scanner.key()?;
        let name = cell.bytes(scanner.text, key)?;
        path.push(cell);
        let next = match sink.key(name) {
            Ok(next) => next,
            Err(m) => {
                misfit.get_or_insert((key_at, m));
                Next::Skip
            }
        };
        scanner.skip_space();
        if matches!(next, Next::Object) && scanner.peek() == Some(b'{') {
            depth += 1;
            if depth > DEPTH_MAX {
                return Err(Fault {
                    offset: scanner.at,
                    reason: "values are nested deeper than 512 levels",
                    ended: false,
                });
            }
            sink.open();
            scanner.at += 1;
            fresh = true;
            continue;
        }
        let value_at = scanner.at;
        let cell = scanner.value()?;
        let bytes = cell.bytes(scanner.text, scratch)?;
        if !matches!(next, Next::Skip)
            && let Err(m) = sink.value(cell.kind, if cell.kind == CellKind::Null { b"" } else { bytes })
        {
            misfit.get_or_insert((value_at, m));
        }
        path.pop();
    }
}
