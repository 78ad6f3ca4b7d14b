//! Deals the rows of one leaf out to the partitions that read it.
//!
//! A few portions of the table are scanned ahead. Whichever partition asks next gets the next batch, which balances their load.

use crate::error::Result;
use crate::execution::execute::Portion;
use crate::execution::leaves::{LeafContext, LeafRows};
use crate::plan::LeafQuery;
use cluster_types::sync::lock;
use datafusion::arrow::array::ArrayRef;
use datafusion::common::runtime::SpawnedTask;
use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use shard_plan::Scalar;
use std::collections::VecDeque;
use std::ops::{Range, RangeInclusive};
use std::sync::{Arc, Mutex};

/// Portions on their way at once: one for each partition, within these bounds.
const PORTIONS_AHEAD: RangeInclusive<usize> = 2..=8;

type Scanned = Shared<BoxFuture<'static, Result<Arc<Mutex<LeafRows>>>>>;

pub struct Scan {
    leaves: Arc<LeafContext>,
    query: Arc<LeafQuery>,
    params: Arc<[Scalar]>,
    ahead: usize,
    queue: Mutex<Queue>,
}

struct Queue {
    waiting: Range<usize>,
    running: VecDeque<(usize, Scanned)>,
}

impl Scan {
    pub fn new(leaves: Arc<LeafContext>, query: Arc<LeafQuery>, params: Arc<[Scalar]>, partitions: usize) -> Scan {
        let queue = Mutex::new(Queue { waiting: 0..leaves.portions(&query), running: VecDeque::new() });
        Scan { leaves, query, params, ahead: partitions.clamp(*PORTIONS_AHEAD.start(), *PORTIONS_AHEAD.end()), queue }
    }

    /// The columns of up to `rows` rows; `None` at the end.
    pub async fn next(&self, rows: usize) -> Result<Option<Vec<ArrayRef>>> {
        while let Some((number, portion)) = self.current() {
            let portion = portion.await?;
            let parts = lock(&portion).take(rows)?;
            if !parts.is_empty() {
                return Ok(Some(shard_plan::sort::concat(&parts)?));
            }
            lock(&self.queue).running.retain(|(running, _)| *running != number);
        }
        Ok(None)
    }

    fn current(&self) -> Option<(usize, Scanned)> {
        let mut queue = lock(&self.queue);
        while queue.running.len() < self.ahead
            && let Some(at) = queue.waiting.next()
        {
            let portion = Portion { at, of: queue.waiting.end };
            let run = self.leaves.clone().scan(self.query.clone(), self.params.clone(), portion);
            let run = run.map(|rows| Ok(Arc::new(Mutex::new(rows?))));
            // A task runs although nobody waits for it yet.
            let scanned = if portion == Portion::WHOLE { run.boxed() } else { joined(SpawnedTask::spawn(run)).boxed() };
            queue.running.push_back((at, scanned.shared()));
        }
        queue.running.front().cloned()
    }
}

async fn joined<T: 'static>(task: SpawnedTask<Result<T>>) -> Result<T> {
    task.join_unwind().await.map_err(crate::execution::execute::ended)?
}
