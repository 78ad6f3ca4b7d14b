//! The vector index: an HNSW graph of usearch, with row numbers as keys.

use crate::{PartBuilder, failed};
use arrow_array::ArrayRef;
use bytes::Bytes;
use segfmt::side_index::{Metric, VectorOptions};
use shard_plan::search::vector::{NearestQuery, is_comparable, vector_at};
use shard_plan::{Result, limits};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};
use usearch::{Index, IndexOptions, MetricKind, ScalarKind};

/// Concurrent searches of one graph. usearch fails a search that finds no free context, so further ones wait.
const CONTEXTS: usize = 16;
/// The key, pointers and upper levels of a node.
const NODE_OVERHEAD_BYTES: usize = 64;

fn new_index(options: VectorOptions) -> Result<Index> {
    let metric = match options.metric {
        Metric::Cosine => MetricKind::Cos,
        Metric::Euclidean => MetricKind::L2sq,
        Metric::InnerProduct => MetricKind::IP,
    };
    let options = IndexOptions {
        dimensions: options.dimension,
        metric,
        quantization: ScalarKind::F32,
        connectivity: options.connections,
        expansion_add: options.ef_construction,
        expansion_search: options.ef_search,
        multi: false,
    };
    Index::new(&options).map_err(failed)
}

/// A vector, its links on the lowest level, and the rest.
fn node_bytes(options: VectorOptions) -> usize {
    4 * (options.dimension + 2 * options.connections) + NODE_OVERHEAD_BYTES
}

pub(crate) struct Builder {
    index: Index,
    options: VectorOptions,
}

impl Builder {
    pub fn new(options: VectorOptions) -> Result<Builder> {
        Ok(Builder { index: new_index(options)?, options })
    }
}

impl PartBuilder for Builder {
    fn add(&mut self, first_row: u32, values: &ArrayRef) -> Result<()> {
        let needed = self.index.size() + values.len();
        if needed > self.index.capacity() {
            self.index.reserve_capacity_and_threads(needed.next_power_of_two(), 1).map_err(failed)?;
        }
        for row in 0..values.len() {
            if let Some(vector) = vector_at(&**values, row)
                && vector.len() == self.options.dimension
                && is_comparable(vector, self.options.metric)
            {
                self.index.add(u64::from(first_row) + row as u64, vector).map_err(failed)?;
            }
        }
        Ok(())
    }

    fn memory(&self) -> usize {
        2 * self.index.size() * node_bytes(self.options)
    }

    /// A graph without nodes takes no bytes.
    fn finish(self: Box<Self>) -> Result<Vec<u8>> {
        if self.index.size() == 0 {
            return Ok(Vec::new());
        }
        let mut out = vec![0; self.index.serialized_length()];
        self.index.save_to_buffer(&mut out).map_err(failed)?;
        Ok(out)
    }
}

pub(crate) struct Graph {
    /// Points into `bytes`, so it must be dropped first.
    index: Index,
    bytes: Bytes,
    options: VectorOptions,
    contexts: [Mutex<()>; CONTEXTS],
    searches: AtomicUsize,
}

impl Graph {
    pub fn open(bytes: Bytes, options: VectorOptions) -> Result<Graph> {
        let index = new_index(options)?;
        if !bytes.is_empty() {
            index.reserve_capacity_and_threads(1, CONTEXTS).map_err(failed)?;
            // SAFETY: the bytes are the output of `Builder`, verified by their checksum, and they outlive the index.
            unsafe { index.view_from_buffer(&bytes) }.map_err(failed)?;
        }
        Ok(Graph { index, bytes, options, contexts: Default::default(), searches: AtomicUsize::new(0) })
    }

    /// Distances and rows of candidates, which may be more than the query wants.
    pub fn search(&self, query: &NearestQuery, is_valid: &dyn Fn(u32) -> bool) -> Result<Vec<(f32, u32)>> {
        if self.bytes.is_empty() {
            return Ok(Vec::new());
        }
        // The last places of a candidate list have the lowest recall.
        let count = query.count + query.count / 2;
        let visits = count.max(self.options.ef_search) * self.options.connections;
        limits::tick(visits.min(self.index.size()) * node_bytes(self.options))?;
        let context = &self.contexts[self.searches.fetch_add(1, Ordering::Relaxed) % CONTEXTS];
        let _context = context.lock().unwrap_or_else(PoisonError::into_inner);
        let found = self.index.filtered_search(&query.vector, count, |key| is_valid(key as u32)).map_err(failed)?;
        Ok(found.distances.into_iter().zip(found.keys.into_iter().map(|key| key as u32)).collect())
    }
}
