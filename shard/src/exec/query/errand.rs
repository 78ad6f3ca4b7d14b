//! What may wait for a disk, done for a shard by a thread that may wait: groups go out and come back (E-16).

use crate::error::{Error, Result};
use crate::memory::{self, Budget};
use crate::rt::task::Slice;
use arrow_array::ArrayRef;
use shard_plan::Error as PlanError;
use shard_plan::memory::column_bytes;
use shard_plan::spill::{self, SpilledBatch};
use std::sync::Arc;

/// Bytes that go to the disk or come from it at once, where the query's memory is not small.
const PIECE: usize = 1 << 20;

fn piece(budget: &Budget) -> usize {
    PIECE.min((budget.limit() / 32) as usize)
}

/// Something that another thread does; the work that started it is woken at its end.
#[derive(Debug)]
pub(crate) struct Errand<T> {
    outcome: flume::Receiver<shard_plan::Result<T>>,
}

impl<T: Send + 'static> Errand<T> {
    pub fn start(
        slice: &Slice<'_>,
        budget: &Arc<Budget>,
        work: impl FnOnce(&Budget) -> shard_plan::Result<T> + Send + 'static,
    ) -> Errand<T> {
        let (sender, outcome) = flume::bounded(1);
        let (waker, budget) = (slice.waker(), budget.clone());
        slice.reads().run(Box::new(move || {
            let charge = memory::charge(Some(budget.clone()));
            // Nobody takes it when the query has ended.
            let _ = sender.send(work(&budget));
            drop(charge);
            waker.wake();
        }));
        Errand { outcome }
    }

    /// `None` while it is on its way.
    pub fn outcome(&self) -> Result<Option<T>> {
        match self.outcome.try_recv() {
            Ok(outcome) => Ok(Some(outcome?)),
            Err(flume::TryRecvError::Empty) => Ok(None),
            Err(flume::TryRecvError::Disconnected) => Err(Error::Stopping),
        }
    }
}

/// A batch of a part's groups, or of no part in particular.
type Parted<T> = (usize, T);

/// States of some groups, and their number.
pub(crate) type States = (Vec<ArrayRef>, usize);

/// Batches on their way out.
#[derive(Debug, Default)]
pub(crate) struct Leaving {
    batches: Vec<Parted<Vec<ArrayRef>>>,
    bytes: usize,
    errand: Option<Errand<Vec<Parted<SpilledBatch>>>>,
    pub gone: Vec<Parted<SpilledBatch>>,
}

impl Leaving {
    pub fn push(&mut self, part: usize, columns: Vec<ArrayRef>) {
        self.bytes += column_bytes(&columns);
        self.batches.push((part, columns));
    }

    /// Sends off what is worth it, or `all`; false while the work has to wait.
    pub fn step(&mut self, budget: &Arc<Budget>, slice: &Slice<'_>, all: bool) -> Result<bool> {
        if let Some(errand) = &self.errand {
            let Some(gone) = errand.outcome()? else { return Ok(false) };
            self.gone.extend(gone);
            self.errand = None;
        }
        if self.batches.is_empty() || (self.bytes < piece(budget) && !all) {
            return Ok(true);
        }
        self.bytes = 0;
        let batches = std::mem::take(&mut self.batches);
        self.errand = Some(Errand::start(slice, budget, move |budget| {
            let file = budget.spill().ok_or_else(no_disk)?;
            batches.into_iter().map(|(part, columns)| Ok((part, spill::write_batch(file, columns)?))).collect()
        }));
        Ok(false)
    }
}

/// Batches on their way back.
#[derive(Debug)]
pub(crate) struct Returning(Errand<Vec<States>>);

impl Returning {
    /// Asks for the last of `batches`, as many as are read at once.
    pub fn start(batches: &mut Vec<SpilledBatch>, budget: &Arc<Budget>, slice: &Slice<'_>) -> Returning {
        let most = piece(budget);
        let mut bytes = 0;
        let several = batches.iter().rev().take_while(|batch| {
            let first = bytes == 0;
            bytes += batch.bytes;
            first || bytes <= most
        });
        let several = several.count();
        let asked = batches.split_off(batches.len() - several);
        Returning(Errand::start(slice, budget, move |budget| {
            let file = budget.spill().ok_or_else(no_disk)?;
            asked.iter().map(|at| Ok((spill::read_batch(file, *at)?.columns().to_vec(), at.rows))).collect()
        }))
    }

    /// `None` while they are on their way.
    pub fn here(&self) -> Result<Option<Vec<States>>> {
        self.0.outcome()
    }
}

fn no_disk() -> PlanError {
    PlanError::Plan("groups of a query without disk space".to_owned())
}
