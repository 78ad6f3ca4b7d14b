//! Pages of a streamed segment are asked for before a worker comes to them: exactly those that the plan needs, in reads that
//! are long enough for the disk and as many of them as the pool has room for.

use crate::exec::column::bound_column::BoundColumn;
use crate::exec::driver::bind::OutputColumns;
use crate::io::ReadLimits;
use crate::rt::task::Slice;
use crate::source::StoredColumn;
use std::sync::{Arc, Mutex};

/// A column of the plan that the scan of a segment reads.
#[derive(Debug)]
struct Reader {
    stored: Arc<StoredColumn>,
    /// Only the filter reads it, and so no block all of whose rows pass.
    of_filter: bool,
}

/// How far the pages of a bound segment have been asked for.
#[derive(Debug)]
pub(crate) struct ReadAhead {
    readers: Vec<Reader>,
    /// By reader: the block, by its place in the segment's list, that is asked for next.
    next: Mutex<Vec<usize>>,
    read_bytes: u64,
    ahead_bytes: u64,
    /// What a block takes of all columns, on average.
    block_bytes: u64,
    /// See [`OutputColumns`].
    early: bool,
    /// When the query began, by the pool's clock.
    since: u64,
}

impl ReadAhead {
    /// `None` when no column is streamed. `blocks`: see [`crate::exec::driver::bind::BoundSegment::blocks`].
    pub fn new(
        columns: &[BoundColumn],
        filter: &[usize],
        output: &OutputColumns,
        blocks: &[(u32, bool)],
        since: u64,
    ) -> Option<ReadAhead> {
        let OutputColumns { first: output, early, .. } = output;
        let of_output = output.iter().map(|column| (*column, false));
        let of_filter = filter.iter().filter(|column| !output.contains(column)).map(|column| (*column, true));
        let mut readers = Vec::new();
        let (mut limit, mut reads) = (0, ReadLimits::default());
        for (column, of_filter) in of_output.chain(of_filter) {
            if let Some(stored) = columns[column].stored()
                && let Some(pool) = stored.pool()
            {
                (limit, reads) = (pool.limit(), pool.reads);
                readers.push(Reader { stored: stored.clone(), of_filter });
            }
        }
        if readers.is_empty() || blocks.is_empty() {
            return None;
        }
        let bytes: u64 = readers.iter().map(|reader| reader.bytes(blocks)).sum();
        Some(ReadAhead {
            next: Mutex::new(vec![0; readers.len()]),
            // Two workers scan a segment each; every column has one read that is being scanned, and others that wait.
            read_bytes: (limit / 8 / readers.len() as u64).min(reads.request_bytes as u64),
            // Half of the queue is left to the next segment and to other queries.
            ahead_bytes: (limit / 4).min((reads.request_bytes * reads.queue_depth.div_ceil(2)) as u64),
            block_bytes: (bytes / blocks.len() as u64).max(1),
            early: *early,
            since,
            readers,
        })
    }

    /// Bytes of so many blocks, as a share of what is asked for ahead: 1 and more is enough.
    pub fn share(&self, blocks: usize) -> f64 {
        if self.early {
            return 1.0;
        }
        blocks as f64 * self.block_bytes as f64 / self.ahead_bytes.max(1) as f64
    }

    /// A worker comes to the block at `place` of the list.
    pub fn reach(&self, blocks: &[(u32, bool)], place: usize, slice: &Slice<'_>) {
        // Another worker is at it.
        let Ok(mut next) = self.next.try_lock() else { return };
        let ahead = (self.ahead_bytes / self.block_bytes) as usize;
        let ahead = if self.early { ahead.min(place) } else { ahead };
        let wanted = (place + 1 + ahead).min(blocks.len());
        for (reader, next) in self.readers.iter().zip(next.iter_mut()) {
            *next = (*next).max(place);
            while *next < wanted {
                let mut bytes = 0;
                let last = if self.early { wanted } else { blocks.len() };
                let run = blocks[*next..last].iter().take_while(|(block, all)| {
                    let first = bytes == 0;
                    bytes += reader.bytes(&[(*block, *all)]);
                    first || bytes <= self.read_bytes
                });
                let run: Vec<(u32, bool)> = run.copied().collect();
                let read = run.iter().filter(|(_, all)| !(reader.of_filter && *all)).map(|(block, _)| *block);
                if !reader.stored.read_ahead(read, self.since, slice) {
                    return;
                }
                *next += run.len();
            }
        }
    }
}

impl Reader {
    fn bytes(&self, blocks: &[(u32, bool)]) -> u64 {
        let read = blocks.iter().filter(|(_, all)| !(self.of_filter && *all));
        read.map(|(block, _)| self.stored.page_len(*block)).sum()
    }
}
