//! Reads a JSON file in batches of text columns, and looks at all of it for inference.

use super::columns::Columns;
use super::folder_values::marked;
use super::places::{PlaceId, PlaceStats};
use super::records::{Found, Misfit, Next, Records, Sink};
use crate::batch::{BATCH_BYTES, BATCH_ROWS_MAX, Batch, CellKind, OnBadRow, ReadOptions, RowReader, Texts, Wanted};
use crate::error::Result;
use crate::parse_options::Parsing;
use crate::partition::{Partition, wanted_values};
use crate::source::Input;

pub(crate) struct JsonReader {
    records: Records,
    columns: Columns,
    /// The values of partition folders, by column, for records without the key.
    partition: Vec<(usize, Vec<u8>)>,
}

impl JsonReader {
    pub(crate) fn open(input: Input, lines: bool, options: &ReadOptions, wanted: &Wanted) -> Result<Self> {
        let mut records = Records::new(input, lines, options)?;
        records.unwrap(&wanted.parsing, Some(wanted))?;
        Ok(Self { records, columns: Columns::new(wanted), partition: Vec::new() })
    }

    pub(crate) fn in_partition(self, partition: &Partition, wanted: &Wanted) -> Self {
        let values = wanted_values(partition, wanted).into_iter();
        let values = values.filter_map(|(column, value)| Some((column, marked(&value?))));
        Self { partition: values.collect(), ..self }
    }
}

impl RowReader for JsonReader {
    fn next_batch(&mut self, on_bad_row: &mut OnBadRow<'_>) -> Result<Option<Batch>> {
        let first_row = self.records.records;
        let mut lines = Vec::new();
        let mut held = 0;
        while lines.len() < BATCH_ROWS_MAX && held < BATCH_BYTES {
            match self.records.next(&mut self.columns, on_bad_row)? {
                Found::End => break,
                Found::Bad => {}
                Found::Record { line, bytes } => {
                    for (column, value) in &self.partition {
                        self.columns.fill_absent(*column, value);
                    }
                    self.columns.end_record();
                    lines.push(line);
                    held += bytes;
                }
            }
        }
        if lines.is_empty() {
            return Ok(None);
        }
        let columns = self.columns.fresh();
        let texts = self.records.texts.as_mut().map(|rows| Texts { rows: std::mem::take(rows), ..Texts::default() });
        Ok(Some(Batch { rows: lines.len(), first_row, lines, columns, texts }))
    }

    fn digest(&self) -> Result<u64> {
        Ok(self.records.digest())
    }
}

/// Fills the tree of places.
struct Stats {
    stats: PlaceStats,
    open: Vec<PlaceId>,
    pending: Option<PlaceId>,
    quoted_numbers: bool,
}

impl Sink for Stats {
    fn start(&mut self) {
        self.open.truncate(1);
        self.stats.start_object(0);
    }

    fn key(&mut self, key: &[u8]) -> Result<Next, Misfit> {
        let parent = *self.open.last().expect("the record itself is open");
        self.pending = self.stats.child(parent, key);
        // An empty name could not be asked for in SQL.
        if key.is_empty() && parent == 0 {
            return Err(Misfit { column: None, reason: "a key is empty, and a column needs a name".to_owned() });
        }
        Ok(if self.pending.is_some() { Next::Object } else { Next::Skip })
    }

    fn value(&mut self, kind: CellKind, bytes: &[u8]) -> Result<(), Misfit> {
        let Some(id) = self.pending else { return Ok(()) };
        let place = &mut self.stats.places[id];
        place.add(kind, bytes, self.quoted_numbers).map_err(|reason| Misfit { column: Some(place.key.clone()), reason })
    }

    fn open(&mut self) {
        if let Some(id) = self.pending {
            self.stats.places[id].object = true;
            self.stats.start_object(id);
            self.open.push(id);
        }
    }

    fn close(&mut self) {
        self.open.pop();
    }
}

/// Looks at every value of a file. Bad records are left to the reader that follows, or to `on_bad_row`.
pub(crate) fn infer_places(
    input: Input,
    lines: bool,
    options: &ReadOptions,
    skips_bad_rows: bool,
    unwrap: Option<&Parsing>,
    on_record: &mut dyn FnMut() -> Result<()>,
    on_bad_row: &mut OnBadRow<'_>,
) -> Result<PlaceStats> {
    let mut records = Records::new(input, lines, options)?;
    records.validates_first = skips_bad_rows;
    unwrap.map_or(Ok(()), |parsing| records.unwrap(parsing, None))?;
    let mut sink =
        Stats { stats: PlaceStats::new(), open: vec![0], pending: None, quoted_numbers: options.quoted_numbers };
    loop {
        if let Found::End = records.next(&mut sink, on_bad_row)? {
            return Ok(sink.stats);
        }
        on_record()?;
    }
}
