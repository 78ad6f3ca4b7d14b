//! Takes a job's rows as they are read, in memory first, then in runs.

use std::sync::Arc;

use segfmt::DataType;

use super::order::SortOrder;
use super::sorted::{SortedRows, stays};
use super::spill::{Run, SpillDir};
use crate::batch::BATCH_ROWS_MAX;
use crate::column::Chunk;
use crate::error::Result;
use crate::parallel;

/// Bytes of a chunk in a sorted run: small, because a merge holds one of each run.
const RUN_CHUNK_BYTES: u64 = 1 << 20;
/// Chunks of a run that are gathered together, before they are written.
const CHUNKS_AT_ONCE: usize = 8;

pub(crate) struct RowStore {
    order: Option<SortOrder>,
    types: Arc<[DataType]>,
    dir: Arc<SpillDir>,
    limit: u64,
    threads: usize,
    chunks: Vec<Chunk>,
    /// Bytes of each column of the chunks.
    held: Vec<u64>,
    held_rows: u64,
    runs: Vec<Run>,
    rows: u64,
    bytes: u64,
    /// Bytes of each column as its writer will hold it.
    column_bytes: Vec<u64>,
}

/// All rows of a job.
pub(crate) enum Stored {
    /// In memory, in order.
    Memory { chunks: Vec<Chunk> },
    /// In memory, with the order of a sort.
    Sorted { rows: SortedRows },
    /// On disk, in order.
    Disk { run: Run },
    /// On disk in sorted runs, to be merged; earlier runs hold earlier rows.
    Runs { runs: Vec<Run>, order: SortOrder },
}

impl RowStore {
    pub(crate) fn new(
        order: Option<SortOrder>,
        types: Arc<[DataType]>,
        dir: Arc<SpillDir>,
        limit: u64,
        threads: usize,
    ) -> Self {
        let columns = types.len();
        Self {
            order,
            types,
            dir,
            limit,
            threads,
            chunks: Vec::new(),
            held: vec![0; columns],
            held_rows: 0,
            runs: Vec::new(),
            rows: 0,
            bytes: 0,
            column_bytes: vec![0; columns],
        }
    }

    pub(crate) fn rows(&self) -> u64 {
        self.rows
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Bytes of the largest column as its writer will hold it: a whole column of a segment is in memory then.
    pub(crate) fn largest_column_bytes(&self) -> u64 {
        self.column_bytes.iter().copied().max().unwrap_or(0)
    }

    pub(crate) fn push(&mut self, chunk: Chunk) -> Result<()> {
        if chunk.rows == 0 {
            return Ok(());
        }
        debug_assert!(chunk.rows <= BATCH_ROWS_MAX);
        self.rows += chunk.rows as u64;
        self.bytes += chunk.bytes();
        for (total, column) in self.column_bytes.iter_mut().zip(&chunk.columns) {
            *total += column.data.expanded_bytes();
        }
        let chunk = chunk.narrowed();
        self.held_rows += chunk.rows as u64;
        self.held.iter_mut().zip(&chunk.columns).for_each(|(held, column)| *held += column.bytes());
        self.chunks.push(chunk);
        // A sort needs a place for each row, and each thread has a column twice while it moves it.
        let beside = self.order.as_ref().map_or(0, |order| {
            let columns = self.held.iter().zip(&self.chunks[self.chunks.len() - 1].columns);
            let largest = columns.filter(|(_, column)| !stays(column)).map(|(bytes, _)| *bytes).max().unwrap_or(0);
            order.row_bytes() * self.held_rows + largest * self.threads as u64
        });
        // Strings that rows have numbers of stay in memory when the rows go: they take half of it at most.
        let strings: u64 = self.chunks.last().map_or(0, Chunk::numbered_bytes).min(self.limit / 2);
        // Places in a column are counted in 32 bits.
        let full = self.held_rows > u64::from(u32::MAX) - BATCH_ROWS_MAX as u64;
        if self.held.iter().sum::<u64>() + beside + strings > self.limit || full { self.spill() } else { Ok(()) }
    }

    fn spill(&mut self) -> Result<()> {
        let chunks = std::mem::take(&mut self.chunks);
        self.held.fill(0);
        self.held_rows = 0;
        let Some(order) = &self.order else {
            // The order of the input needs one run only.
            if self.runs.is_empty() {
                self.runs.push(Run::create(&self.dir, &self.types)?);
            }
            return chunks.iter().try_for_each(|c| self.runs[0].append(c));
        };
        let mut run = Run::create(&self.dir, &self.types)?;
        let bytes: u64 = chunks.iter().map(Chunk::bytes).sum();
        let places = order.sorted(&chunks, self.threads);
        let sorted = SortedRows::new(chunks, places.as_ref(), &self.types, self.threads);
        let rows = sorted.rows();
        let row_bytes = (bytes / rows.max(1) as u64).max(1);
        let step = usize::try_from(RUN_CHUNK_BYTES / row_bytes).unwrap_or(BATCH_ROWS_MAX).clamp(16, BATCH_ROWS_MAX);
        let (starts, types): (Vec<usize>, _) = ((0..rows).step_by(step).collect(), &self.types);
        for starts in starts.chunks(CHUNKS_AT_ONCE) {
            let chunks = parallel::map(self.threads, starts.to_vec(), |start| {
                let part = start..rows.min(start + step);
                let columns = types.iter().enumerate().map(|(c, t)| sorted.column(c, *t, part.clone()).narrowed());
                Chunk { rows: part.len(), columns: columns.collect() }
            });
            chunks.iter().try_for_each(|chunk| run.append(chunk))?;
        }
        self.runs.push(run.seal());
        Ok(())
    }

    pub(crate) fn finish(mut self) -> Result<Stored> {
        if !self.runs.is_empty() && !self.chunks.is_empty() {
            self.spill()?;
        }
        let chunks = self.chunks;
        Ok(match self.order {
            Some(order) if !self.runs.is_empty() => Stored::Runs { runs: self.runs, order },
            Some(order) => match order.sorted(&chunks, self.threads) {
                None => Stored::Memory { chunks },
                Some(places) => {
                    Stored::Sorted { rows: SortedRows::new(chunks, Some(&places), &self.types, self.threads) }
                }
            },
            None => match self.runs.pop() {
                Some(run) => Stored::Disk { run: run.seal() },
                None => Stored::Memory { chunks },
            },
        })
    }
}
