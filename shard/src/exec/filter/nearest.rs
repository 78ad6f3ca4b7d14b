//! Exact nearest neighbours, for segments without a vector index.

use crate::error::Result;
use crate::exec::column::batches::for_each_batch;
use crate::lock;
use crate::source::SegmentHandle;
use roaring::RoaringBitmap;
use shard_plan::limits;
use shard_plan::search::vector::{NearestQuery, Neighbours, distance, is_comparable, vector_at};
use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

type SharedRows = Arc<OnceLock<Result<RoaringBitmap>>>;

/// The scans for one predicate. The chunks of a consuming segment share one, because neighbours are chosen per segment.
#[derive(Default)]
pub(super) struct NearestScan {
    by_first_chunk: Mutex<HashMap<usize, SharedRows>>,
    rows_read: AtomicU64,
}

impl NearestScan {
    pub fn rows_read(&self) -> u64 {
        self.rows_read.load(Ordering::Relaxed)
    }

    /// The neighbours that are in `handles[at]`. May block on disk reads.
    pub fn rows(
        &self,
        handles: &[Arc<SegmentHandle>],
        at: usize,
        column: &str,
        query: &NearestQuery,
    ) -> Result<RoaringBitmap> {
        let first = handles[..=at].iter().rposition(|handle| handle.first_row() == 0).unwrap_or(0);
        let last = at + handles[at + 1..].iter().take_while(|handle| handle.first_row() > 0).count();
        let shared = lock(&self.by_first_chunk).entry(first).or_default().clone();
        let rows =
            shared.get_or_init(|| self.scan(&handles[first..=last], column, query)).as_ref().map_err(Clone::clone)?;
        let start = handles[at].first_row();
        Ok(rows.range(start..start + handles[at].rows() as u32).map(|row| row - start).collect())
    }

    fn scan(&self, chunks: &[Arc<SegmentHandle>], column: &str, query: &NearestQuery) -> Result<RoaringBitmap> {
        let mut neighbours = Neighbours::new(query.count);
        for chunk in chunks {
            for_each_batch(&**chunk.source(), column, true, &mut |first_row, batch| {
                for (at, row) in (0..batch.len()).zip(chunk.first_row() + first_row..) {
                    if let Some(vector) = vector_at(&*batch, at)
                        && vector.len() == query.vector.len()
                        && chunk.validity().is_none_or(|validity| validity.is_valid(row))
                        && is_comparable(vector, query.metric)
                    {
                        neighbours.push(distance(query.metric, vector, &query.vector), row);
                    }
                }
                Ok(limits::tick(batch.get_buffer_memory_size())?)
            })?;
            self.rows_read.fetch_add(chunk.rows(), Ordering::Relaxed);
        }
        Ok(neighbours.into_rows().collect())
    }
}
