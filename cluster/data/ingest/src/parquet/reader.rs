//! Reads a Parquet file in batches of Arrow arrays.

use std::cmp::Reverse;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, Receiver};

use arrow_array::RecordBatch;
use arrow_schema::{DataType as Arrow, Fields};
use parquet::arrow::ProjectionMask;
use parquet::arrow::arrow_reader::{ParquetRecordBatchReader, ParquetRecordBatchReaderBuilder};

use super::texts::restore;
use super::{Opened, open};
use crate::batch::{BATCH_BYTES, BATCH_ROWS_MAX, Batch, OnBadRow, RawColumn, RowReader, Wanted};
use crate::error::{Error, Place, Result};
use crate::fields::{Path, at, resolve};
use crate::guard::guarded;
use crate::source::Source;

pub(crate) struct ParquetReader {
    source: Source,
    /// Batches of some of the columns each, all of them of the same rows, from a thread of its own.
    lanes: Vec<Receiver<Result<RecordBatch>>>,
    /// For each wanted column its lane and its place there, the first step being a column of the lane's batches.
    places: Vec<Option<(usize, Path)>>,
    /// Their types.
    types: Vec<Option<Arrow>>,
    rows_read: u64,
    rows: u64,
    file_bytes: u64,
    consumed: Arc<AtomicU64>,
    counted: u64,
}

impl ParquetReader {
    pub(crate) fn open(source: &Source, wanted: &Wanted, consumed: &Arc<AtomicU64>, threads: usize) -> Result<Self> {
        let opened = open(source)?;
        let places = resolve(opened.fields(), wanted, &source.name)?;
        let types = places.iter().map(|place| place.as_ref().map(|place| type_at(opened.fields(), place))).collect();
        let mut roots: Vec<usize> = places.iter().flatten().map(|p| p.0[0]).collect();
        roots.sort_unstable();
        roots.dedup();
        let (rows, file_bytes) = (opened.rows(), source.file_bytes()?);
        let lanes = share_out(&opened, &roots, threads);
        let places = places.into_iter().map(|place| place.map(|place| in_lane(&lanes, place))).collect();
        Ok(Self {
            source: source.clone(),
            lanes: lanes.iter().map(|roots| Ok(Lane::open(source, roots)?.start())).collect::<Result<_>>()?,
            places,
            types,
            rows_read: 0,
            rows,
            file_bytes,
            consumed: Arc::clone(consumed),
            counted: 0,
        })
    }

    /// The column whose pages cannot be read, found by reading each alone.
    fn blame(&self, error: Error) -> Error {
        let Error::File { file, reason } = &error else { return error };
        let Ok(opened) = open(&self.source) else { return error };
        for (root, field) in opened.fields().iter().enumerate() {
            let reads = Lane::open(&self.source, &[root]).and_then(|mut lane| {
                while lane.next()?.is_some() {}
                Ok(())
            });
            if reads.is_err() {
                return Error::data(Place::file(file).column(field.name()), reason.clone());
            }
        }
        error
    }

    /// The next batch of every lane; `None` at the end of all.
    fn next_of_all(&self) -> Result<Option<Vec<RecordBatch>>> {
        let batches = self.lanes.iter().map(|lane| lane.recv().ok().transpose()).collect::<Result<Vec<_>>>()?;
        let rows = |batch: &Option<RecordBatch>| batch.as_ref().map(RecordBatch::num_rows);
        if batches.iter().any(|batch| rows(batch) != rows(&batches[0])) {
            let reason = "not a readable Parquet file: its columns have different numbers of rows";
            return Err(Error::file(&self.source.name, reason));
        }
        Ok(batches.into_iter().collect())
    }
}

/// Shares root columns out among lanes of about the same work.
fn share_out(opened: &Opened, roots: &[usize], threads: usize) -> Vec<Vec<usize>> {
    let schema = opened.metadata.parquet_schema();
    let mut bytes = vec![0i64; opened.fields().len()];
    for group in opened.metadata.metadata().row_groups() {
        for (leaf, column) in group.columns().iter().enumerate() {
            // A value costs something however few bytes it takes.
            bytes[schema.get_column_root_idx(leaf)] += column.uncompressed_size().saturating_add(column.num_values());
        }
    }
    let mut lanes = vec![(0i64, Vec::new()); threads.clamp(1, roots.len().max(1))];
    let mut largest_first = roots.to_vec();
    largest_first.sort_by_key(|root| Reverse(bytes[*root]));
    for root in largest_first {
        let (sum, lane) = lanes.iter_mut().min_by_key(|(sum, _)| *sum).expect("there is a lane");
        *sum = sum.saturating_add(bytes[root]);
        lane.push(root);
    }
    lanes.iter_mut().for_each(|(_, lane)| lane.sort_unstable());
    lanes.into_iter().map(|(_, lane)| lane).collect()
}

fn type_at(fields: &Fields, Path(path): &Path) -> Arrow {
    let mut data_type = fields[path[0]].data_type();
    for child in &path[1..] {
        if let Arrow::Struct(fields) = data_type {
            data_type = fields[*child].data_type();
        }
    }
    data_type.clone()
}

fn in_lane(lanes: &[Vec<usize>], mut place: Path) -> (usize, Path) {
    let found = lanes.iter().enumerate().find_map(|(i, roots)| Some((i, roots.binary_search(&place.0[0]).ok()?)));
    let (lane, column) = found.expect("every place's root is in a lane");
    place.0[0] = column;
    (lane, place)
}

/// Reads some columns, one row group after the other, so that no batch has strings of two dictionaries.
struct Lane {
    name: String,
    opened: Opened,
    mask: ProjectionMask,
    batch_rows: usize,
    next_group: usize,
    reader: Option<ParquetRecordBatchReader>,
}

impl Lane {
    /// Opens the file anew: two readers of one opened file would move each other's place in it.
    fn open(source: &Source, roots: &[usize]) -> Result<Self> {
        let opened = open(source)?;
        let meta = opened.metadata.metadata();
        // Long values make short batches, so that a batch of large texts stays in bounds.
        let bytes: i64 = meta.row_groups().iter().map(|g| g.total_byte_size()).sum();
        let row_bytes = usize::try_from(bytes / meta.file_metadata().num_rows().max(1)).unwrap_or(0).max(1);
        Ok(Self {
            name: source.name.clone(),
            mask: ProjectionMask::roots(opened.metadata.parquet_schema(), roots.iter().copied()),
            batch_rows: (4 * BATCH_BYTES / row_bytes).clamp(16, BATCH_ROWS_MAX),
            opened,
            next_group: 0,
            reader: None,
        })
    }

    /// Reads on a thread, one batch ahead. The thread ends with the file, an error, or when nobody takes its batches any more.
    fn start(mut self) -> Receiver<Result<RecordBatch>> {
        let (give, take) = mpsc::sync_channel(0);
        std::thread::spawn(move || {
            while let Some(batch) = self.next().transpose() {
                let failed = batch.is_err();
                if give.send(batch).is_err() || failed {
                    return;
                }
            }
        });
        take
    }

    fn next(&mut self) -> Result<Option<RecordBatch>> {
        loop {
            if let Some(reader) = &mut self.reader
                && let Some(batch) = guarded(&self.name, "Parquet", || reader.next().transpose())?
            {
                return Ok(Some(batch));
            }
            if self.next_group == self.opened.metadata.metadata().num_row_groups() {
                return Ok(None);
            }
            let file = self.opened.file.try_clone().map_err(|e| Error::file(&self.name, e.to_string()))?;
            self.reader = Some(guarded(&self.name, "Parquet", || {
                ParquetRecordBatchReaderBuilder::new_with_metadata(file, self.opened.metadata.clone())
                    .with_projection(self.mask.clone())
                    .with_row_groups(vec![self.next_group])
                    .with_batch_size(self.batch_rows)
                    .build()
            })?);
            self.next_group += 1;
        }
    }
}

impl RowReader for ParquetReader {
    fn next_batch(&mut self, _: &mut OnBadRow<'_>) -> Result<Option<Batch>> {
        let batches = match self.next_of_all() {
            Ok(Some(batches)) => batches,
            Ok(None) if self.rows_read != self.rows => {
                let reason = format!(
                    "not a readable Parquet file: its footer promises {} rows, its pages hold {}",
                    self.rows, self.rows_read
                );
                return Err(Error::file(&self.source.name, reason));
            }
            Ok(None) => return Ok(None),
            Err(e) => return Err(self.blame(e)),
        };
        let rows = batches[0].num_rows();
        let first_row = self.rows_read;
        self.rows_read += rows as u64;
        let done = (u128::from(self.file_bytes) * u128::from(self.rows_read) / u128::from(self.rows.max(1))) as u64;
        self.consumed.fetch_add(done.saturating_sub(self.counted), Ordering::Relaxed);
        self.counted = self.counted.max(done);
        let columns = self
            .places
            .iter()
            .zip(&self.types)
            .map(|(place, data_type)| match (place, data_type) {
                (Some((lane, Path(path))), Some(data_type)) => at(batches[*lane].column(path[0]), &path[1..])
                    .and_then(|array| restore(&array, data_type))
                    .map(RawColumn::Arrow)
                    .map_err(|e| Error::file(&self.source.name, e)),
                _ => Ok(RawColumn::Missing),
            })
            .collect::<Result<_>>()?;
        Ok(Some(Batch { rows, first_row, lines: Vec::new(), columns, texts: None }))
    }

    fn digest(&self) -> Result<u64> {
        self.source.digest()
    }
}
