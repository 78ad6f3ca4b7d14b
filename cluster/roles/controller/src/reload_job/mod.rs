//! The job that rewrites the segments that differ from their table's schema and config.
//!
//! Servers compare and rewrite; the Raft leader publishes each new file. The segments themselves record what is done,
//! so a new leader simply starts over.

mod runner;
mod worker;

pub(crate) use runner::Reloads;

use crate::{Controller, Error, Result};
use cluster_catalog::jobs::{Job, JobSpec, Op, Transaction};
use cluster_catalog::realtime::RealtimeChange;
use cluster_catalog::{Body, Table};
use cluster_types::{SegmentOrdinal, TableIncarnation, TableVersion};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

pub const KIND: &str = "reload";
const REPORT_STEP: &str = "report";
pub const UNFINISHED_MAX: usize = 1_000;
const START_ATTEMPTS: usize = 50;
const POLL: Duration = Duration::from_millis(20);

/// Which segments a reload rewrites.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Rewrite {
    #[default]
    Outdated,
    All,
    /// Those that lack a column marked true, or have one marked false.
    Columns(BTreeMap<String, bool>),
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Params {
    pub table: TableIncarnation,
    pub table_name: String,
    /// The table's version when the job was created.
    version: TableVersion,
    /// `None` is the whole table.
    segments: Option<BTreeSet<SegmentOrdinal>>,
    rewrite: Rewrite,
    /// The newest of the consuming segments that the job commits first.
    last_open: Option<SegmentOrdinal>,
}

impl Params {
    /// `None` for a job of another kind.
    pub fn of(job: &Job) -> Option<Params> {
        is_reload(job).then(|| job.params().ok())?
    }
}

/// What a job has done under the current leader.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Report {
    pub rewritten: u64,
    pub failed: u64,
    /// The first failures, by segment name.
    pub errors: BTreeMap<String, String>,
}

impl Report {
    pub fn of(job: &Job) -> Report {
        job.step(REPORT_STEP).ok().flatten().unwrap_or_default()
    }
}

fn is_reload(job: &Job) -> bool {
    job.kind == KIND && job.format == 1
}

impl Controller {
    /// Returns the job's id. A reload of a whole real-time table also commits its consuming segments.
    pub fn start_reload(
        &self,
        table: &Table,
        segments: Option<BTreeSet<SegmentOrdinal>>,
        rewrite: Rewrite,
    ) -> Result<String> {
        self.replacing_cluster()?;
        for _ in 0..START_ATTEMPTS {
            self.catalog.barrier()?;
            let (state, table) = (self.state(), self.table_named(&table.name, None)?);
            if state.jobs().unfinished().filter(|job| is_reload(job)).count() >= UNFINISHED_MAX {
                return Err(Error::Busy(format!("{UNFINISHED_MAX} reloads are queued; see `gamay jobs list`")));
            }
            let id = state.new_id(KIND);
            match self.propose(Body::Transaction(creation(&id, &table, segments.clone(), rewrite.clone()))) {
                Err(error) if crate::assign::is_stale(&error) => {}
                result => return result.map(|_| id),
            }
        }
        Err(Error::Busy("other changes keep conflicting with this one; try again".to_owned()))
    }

    /// The job once it has finished, or `None` at the deadline. Blocks.
    pub fn await_job(&self, id: &str, deadline: Instant) -> Option<Job> {
        loop {
            let finished = self.state().jobs().get(id).filter(|job| job.status.is_finished()).cloned();
            if finished.is_some() || Instant::now() >= deadline {
                return finished;
            }
            std::thread::sleep(POLL);
        }
    }
}

fn creation(id: &str, table: &Table, segments: Option<BTreeSet<SegmentOrdinal>>, rewrite: Rewrite) -> Transaction {
    let (mut changes, consuming) = (Transaction::default(), || table.stream().partitions());
    let total = segments.as_ref().map_or(table.segment_count(), BTreeSet::len) as u64;
    let last_open = consuming().map(|partition| partition.consuming.ordinal).max().filter(|_| segments.is_none());
    if last_open.is_some() {
        let partitions = consuming().map(|partition| partition.id).collect();
        changes.command(Body::Realtime(RealtimeChange::ForceCommit { table: table.incarnation, partitions }));
    }
    let (table_name, version) = (table.name.clone(), table.version);
    let params = Params { table: table.incarnation, table_name, version, segments, rewrite, last_open };
    changes.create(JobSpec::new(id, KIND, format!("reload {}", table.name), &params));
    changes.ops.push(Op::Progress { job: id.to_owned(), done: 0, total, message: String::new() });
    changes
}
