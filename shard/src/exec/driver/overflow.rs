//! Groups that outgrow a query's memory: a worker sends what it has to the disk and goes on with empty tables (E-6).

use crate::error::Result;
use crate::exec::driver::worker::{Sink, State, Worker};
use crate::exec::group_by::groups::Leave;
use crate::exec::query::output::BoundOutput;
use crate::rt::task::Slice;
use shard_plan::spill::SpilledBatch;

/// Groups of one segment that may be left in a table of their own while memory is short.
const FEW: usize = 4096;

/// Where the groups are.
pub(super) enum Relief {
    OnTheirWay,
    /// The disk has them.
    Waiting,
    Gone,
}

impl Worker {
    /// Whether groups must leave the memory before more are made. The other half is for what the query does besides, and
    /// for the groups of a segment that are still to come. A large table is copied as a whole when it goes, so it goes earlier,
    /// also when it has filled again beside the partitions.
    pub(super) fn is_crowded(&self) -> bool {
        let Sink::Groups { merge, .. } = &self.sink else { return false };
        matches!(self.state, State::Next | State::Scan | State::Flush)
            && self.job.budget.is_tight(4)
            && (merge.table_bytes() >= self.share || self.job.budget.is_tight(2))
            && merge.is_heavy(self.share)
    }

    /// Whether the groups of the segment at hand should be merged by value now, so that they can leave.
    pub(super) fn is_filling(&self) -> bool {
        self.job.budget.is_tight(4) && matches!(&self.sink, Sink::Groups { ids: Some(ids), .. } if ids.len() > FEW)
    }

    /// A step of sending the groups away.
    pub(super) fn relieve(&mut self, slice: &Slice<'_>) -> Result<Relief> {
        let job = self.job.clone();
        let (State::Overflow { empty }, Sink::Groups { merge, .. }, BoundOutput::Groups(bound)) =
            (&mut self.state, &mut self.sink, job.output())
        else {
            return Ok(Relief::Gone);
        };
        if !self.leaving.step(&job.budget, slice, *empty)? {
            return Ok(Relief::Waiting);
        }
        if *empty {
            return Ok(Relief::Gone);
        }
        match merge.leave(bound)? {
            Leave::Again => {}
            Leave::Batch(part, columns) => self.leaving.push(part, columns),
            Leave::Empty => *empty = true,
        }
        Ok(Relief::OnTheirWay)
    }

    /// Counts what went to disk, for EXPLAIN ANALYZE.
    pub(super) fn count_spilled<'a>(&mut self, batches: impl Iterator<Item = &'a SpilledBatch>) {
        let (rows, bytes) = batches.fold((0, 0), |(rows, bytes), b| (rows + b.rows as u64, bytes + b.bytes as u64));
        if self.job.request.profile && bytes > 0 {
            self.stats.operator("spill", "groups that did not fit the memory", |o| {
                o.rows_out += rows;
                o.bytes += bytes;
            });
        }
    }
}
