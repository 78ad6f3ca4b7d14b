//! Builds a side file from an open segment, within the node's memory pool.

use crate::error::{Error, Result};
use crate::exec::batches::for_each_batch;
use crate::memory::{MemoryPool, Purpose};
use crate::source::{SegmentHandle, SideIndex};
use segfmt::side_index::{IndexKind, SideIndexSpec};
use shard_index::IndexWriter;
use std::fs::{self, File};
use std::io;
use std::path::Path;

const PART_BYTES_MAX: u64 = 1 << 30;
/// Reserved ahead of each batch, as a multiple of its size.
const BATCH_GROWTH: usize = 16;

impl SideIndex {
    /// Writes the file atomically. Blocks, so call it on a background thread. Fails if `pool` has no room for now.
    pub fn build(
        folder: &Path,
        segment: &SegmentHandle,
        spec: &SideIndexSpec,
        pool: &'static MemoryPool,
        is_cancelled: &dyn Fn() -> bool,
    ) -> io::Result<()> {
        let path = SideIndex::path(folder, segment, spec);
        let partial = path.with_extension("partial");
        // No fsync: the checksum finds a file that a crash has torn.
        match write(&mut File::create(&partial)?, segment, spec, pool, is_cancelled) {
            Ok(()) => fs::rename(partial, path),
            Err(error) => fs::remove_file(partial).and(Err(match error {
                Error::Plan(shard_plan::Error::Memory(reason)) => io::Error::new(io::ErrorKind::OutOfMemory, reason),
                other => io::Error::other(other),
            })),
        }
    }
}

fn write(
    file: &mut File,
    segment: &SegmentHandle,
    spec: &SideIndexSpec,
    pool: &'static MemoryPool,
    is_cancelled: &dyn Fn() -> bool,
) -> Result<()> {
    let mut reservation = pool.reservation(Purpose::IndexBuilds);
    let part_bytes = (pool.share(Purpose::IndexBuilds) / 2).min(PART_BYTES_MAX);
    let mut writer = IndexWriter::new(file, &spec.kind, SideIndex::fingerprint(segment, spec))?;
    // Other indexes hold the default of a null row, which a query without null handling can match.
    let nulls = matches!(spec.kind, IndexKind::Vector(_));
    for_each_batch(&**segment.source(), &spec.column, nulls, &mut |_, batch| {
        if is_cancelled() {
            return Err(Error::Cancelled);
        }
        let (held, growth) = (writer.memory() as u64, (BATCH_GROWTH * batch.get_buffer_memory_size()) as u64);
        // Under memory pressure a part ends early, unless it is so small that lookups would suffer.
        if held >= part_bytes || (held >= part_bytes / 16 && reservation.try_resize(held + growth).is_err()) {
            writer.end_part()?;
        }
        let reserved = reservation.try_resize(writer.memory() as u64 + growth);
        reserved.map_err(|error| shard_plan::Error::Memory(error.to_string()))?;
        Ok(writer.add(&batch)?)
    })?;
    Ok(writer.finish()?)
}
