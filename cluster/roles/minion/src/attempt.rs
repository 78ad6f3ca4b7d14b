//! One run of a subtask: what it reads from, and how it commits.

use crate::Minion;
use crate::subtask::{Status, Subtask};
use anyhow::{Context, Result, ensure};
use cluster_base::crash_point;
use cluster_catalog::deletion::Deletion;
use cluster_catalog::jobs::{Job, Op, Transaction};
use cluster_catalog::{Body, Segment, State, Table};
use cluster_controller::push::SegmentFile;
use cluster_controller::replace::Replacement;
use cluster_ingest::rewrite::{SegmentBuilder, StoredSegment};
use cluster_ingest::{Cancel, Transforms};
use cluster_types::clock::now_ms;
use cluster_types::{Schema, TableConfig};
use roaring::RoaringBitmap;
use shard::memory::{MemoryPool, Purpose, Reservation};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tempfile::TempDir;

const MEMORY_BYTES_MAX: u64 = 4 << 30;
const MEMORY_WAIT: Duration = Duration::from_secs(600);
const BUILD_NICE: i32 = 19;

/// A subtask that this node has set to running.
pub(crate) struct Claim {
    pub job: Job,
    pub key: String,
    pub subtask: Subtask,
    /// It reads no older version of the catalog.
    pub index: u64,
    pub cancel: Cancel,
}

impl Claim {
    pub fn is_held(&self, state: &State) -> bool {
        state.jobs().get(&self.job.id).and_then(|job| job.step::<Subtask>(&self.key).ok()?).as_ref()
            == Some(&self.subtask)
    }

    /// A conflict once the subtask was cancelled or given to another worker.
    pub fn fence(&self) -> Transaction {
        let (job, key, value) = (self.job.id.clone(), self.key.clone(), serde_json::to_string(&self.subtask).ok());
        Transaction { ops: vec![Op::ExpectStep { job, key, value }] }
    }

    pub fn update(&self, next: &Subtask) -> Transaction {
        let mut changes = self.fence();
        changes.put_step(&self.job.id, &self.key, next);
        changes
    }

    pub fn completed(&self, result: &str) -> Transaction {
        self.update(&self.subtask.ended(Status::Completed, result, now_ms()))
    }
}

pub(crate) struct Attempt<'a> {
    pub minion: &'a Minion,
    pub claim: &'a Claim,
    /// Every input is read as of this version.
    pub state: Arc<State>,
    pub table: Arc<Table>,
    pub config: TableConfig,
    pub schema: Schema,
    pub scratch: TempDir,
}

impl<'a> Attempt<'a> {
    pub fn start(minion: &'a Minion, claim: &'a Claim) -> Result<Attempt<'a>> {
        let (state, controller) = (minion.state(), &minion.controller);
        let table = state.table(claim.subtask.table).context("the table was dropped")?.clone();
        let scratch = controller.scratch_folder("task")?;
        let (config, schema) = (table.config().map_err(Clone::clone)?.clone(), controller.schema_of(&table)?);
        Ok(Attempt { minion, claim, state, table, config, schema, scratch })
    }

    pub fn check_cancelled(&self) -> Result<()> {
        ensure!(!self.claim.cancel.is_cancelled(), "it was interrupted");
        Ok(())
    }

    /// Ends a subtask that publishes nothing.
    pub fn complete(&self, result: &str) -> Result<()> {
        Ok(self.minion.commit(self.claim.completed(result))?)
    }

    /// Two subtasks together leave half of the share to side indexes and reloads.
    pub fn reserve_memory(&self) -> Result<Reservation> {
        let (pool, started) = (MemoryPool::global(), Instant::now());
        loop {
            match pool.try_reserve(Purpose::IndexBuilds, (pool.share(Purpose::IndexBuilds) / 4).min(MEMORY_BYTES_MAX)) {
                Err(_) if started.elapsed() < MEMORY_WAIT => std::thread::sleep(Duration::from_millis(50)),
                result => return Ok(result?),
            }
            self.check_cancelled()?;
        }
    }

    /// Runs CPU-bound work at the lowest priority, and within the build throttle if this node serves queries.
    pub fn throttled<T: Send>(&self, work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
        let (mut work, mut result) = (Some(work), None);
        let mut run = || result = work.take().map(|work| self.check_cancelled().and_then(|()| work()));
        match &self.minion.server {
            Some(server) => server.throttled(&mut run),
            None => std::thread::scope(|scope| {
                scope.spawn(|| {
                    drop(shard::yield_to_edge(BUILD_NICE));
                    run();
                });
            }),
        }
        result.context("the build did not run")?
    }

    pub fn open(&self, segment: &Segment) -> Result<StoredSegment> {
        // The open file outlives a download's name.
        let copy = self.minion.controller.local_copy(&segment.name, &segment.key, segment.bytes)?;
        Ok(StoredSegment::open(&copy.path)?)
    }

    pub fn deleted_rows(&self, segment: &Segment) -> RoaringBitmap {
        self.state.deleted_rows(self.table.incarnation, segment.ordinal, segment.generation)
    }

    pub fn build(
        &self,
        target: &Table,
        name: String,
        write: impl FnOnce(&SegmentBuilder<'_>, &Path) -> cluster_ingest::Result<segfmt::Segment> + Send,
    ) -> Result<SegmentFile> {
        let (config, identity) =
            (target.config().map_err(Clone::clone)?, self.minion.controller.reserve_identity(target, &name)?);
        let path = self.scratch.path().join(format!("{}-{}", identity.ordinal, identity.generation));
        let builder = SegmentBuilder {
            name: &name,
            schema: &self.schema,
            config,
            identity,
            cancel: &self.claim.cancel,
            feature_level: self.minion.controller.state().feature_level(),
        };
        self.throttled(|| Ok(write(&builder, &path).map(drop)?))?;
        Ok(SegmentFile { name, path, checked: false })
    }

    /// Replaces a segment by those of `keep` that are not deleted, or drops it if there are none.
    pub fn rewrite(&self, segment: &Arc<Segment>, keep: RoaringBitmap, changes: Transaction) -> Result<()> {
        self.rewrite_with_watermarks(segment, keep, None, changes)
    }

    /// Also stores a TTL watermark for each row.
    pub fn rewrite_with_watermarks(
        &self,
        segment: &Arc<Segment>,
        keep: RoaringBitmap,
        watermarks: Option<&[f64]>,
        changes: Transaction,
    ) -> Result<()> {
        let outputs = self.build_from(segment, keep, watermarks)?.into_iter().collect();
        self.publish(std::slice::from_ref(segment), &self.table, outputs, changes)
    }

    /// The next generation of a segment, with those of `keep` that are not deleted. `None` if there are none.
    pub fn build_from(
        &self,
        segment: &Segment,
        keep: RoaringBitmap,
        watermarks: Option<&[f64]>,
    ) -> Result<Option<SegmentFile>> {
        let keep: Vec<u32> = (keep - self.deleted_rows(segment)).into_iter().collect();
        if keep.is_empty() {
            return Ok(None);
        }
        let (input, _memory) = (self.open(segment)?, self.reserve_memory()?);
        let built = self.build(&self.table, segment.name.to_string(), |builder, path| {
            builder.rewrite_with_watermarks(&input, Some(&keep), watermarks, &Transforms::default(), path)
        });
        built.map(Some)
    }

    /// Commits `changes` and the outputs at once. They replace the segments that were `read`, if those are of `target`.
    pub fn publish(
        &self,
        read: &[Arc<Segment>],
        target: &Table,
        outputs: Vec<SegmentFile>,
        mut changes: Transaction,
    ) -> Result<()> {
        crash_point::reached("task.built");
        self.check_cancelled()?;
        let table = self.table.incarnation;
        let segments = read.iter().map(|segment| self.state.read_segment(table, segment)).collect();
        changes.command(Body::Deletion(Deletion::ExpectUnchanged { table, segments }));
        let inputs = if target.incarnation == table { read } else { &[] };
        self.minion.controller.replace_segments(Replacement {
            source: &self.table,
            inputs,
            target,
            outputs,
            changes,
        })?;
        crash_point::reached("task.committed");
        Ok(())
    }
}
