//! Runs a partition's consumer, and starts a new one when it fails or its rows are outdated.

use super::consumer::{BUSY_WAIT, Consumer};
use super::error::{Error, Result};
use super::partition::Partition;
use super::pool::{Job, Next};
use cluster_base::tasks::report_panic;
use cluster_leaf::SegmentSource;
use cluster_routing::partitions::Freshness;
use cluster_types::error_chain;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Waker;
use std::time::{Duration, Instant};

const FAILURE_DELAY: Duration = Duration::from_secs(1);

pub(super) struct Supervisor {
    partition: Arc<Partition>,
    consumer: Option<Consumer>,
    /// Queries may already have seen uncommitted rows, which must be read again first.
    recovering: bool,
    restart_at: Instant,
    _running: flume::Sender<()>,
}

impl Supervisor {
    /// The channel closes when the job has ended.
    pub fn new(partition: Arc<Partition>, recovering: bool) -> (Supervisor, flume::Receiver<()>) {
        let (running, ended) = flume::bounded(0);
        (Supervisor { partition, consumer: None, recovering, restart_at: Instant::now(), _running: running }, ended)
    }

    fn turn(&mut self) -> Result<Next> {
        match &mut self.consumer {
            Some(consumer) => consumer.turn(),
            None => self.consumer.insert(Consumer::new(&self.partition, self.recovering)?).turn(),
        }
    }

    /// Returns how long the next consumer must wait.
    fn recover(&self, error: &Error) -> Duration {
        let partition = &self.partition;
        match error {
            // The last view stays right, because scans hide deleted rows. It answers until the next one is ready.
            Error::KeysChanged => Duration::ZERO,
            Error::Outdated(_) if self.recovering && is_forgetting_keys(partition) => BUSY_WAIT,
            Error::Outdated(reason) => {
                tracing::info!(table = %partition.table_name, partition = partition.id, reason, "reloading a partition");
                self.withdraw_view(None);
                BUSY_WAIT
            }
            error => {
                if let Error::Shard(error) = error {
                    partition.services.replicas.report_corrupt(error);
                }
                self.withdraw_view(Some(error_chain(error)));
                FAILURE_DELAY
            }
        }
    }

    fn withdraw_view(&self, failure: Option<String>) {
        let partition = &self.partition;
        partition.update_status(|status| (status.freshness, status.stalled) = (Freshness::Loading, failure));
        partition.view.store(None);
        partition.is_incomplete.store(false, Ordering::Relaxed);
    }

    fn finish(&mut self) -> Next {
        self.consumer = None;
        let partition = &self.partition;
        // The folder of a dropped table may be gone.
        if partition.services.state().table(partition.table).is_some()
            && let Err(error) = partition.journal.close()
        {
            tracing::warn!(table = %partition.table_name, partition = partition.id, %error, "cannot sync the journal");
        }
        Next::Done
    }
}

impl Job for Supervisor {
    fn step(&mut self, waker: &Waker) -> Next {
        self.partition.consumer.get_or_init(|| waker.clone());
        if self.partition.is_stopped() {
            return self.finish();
        }
        if self.consumer.is_none() && Instant::now() < self.restart_at {
            return Next::After(self.restart_at - Instant::now());
        }
        let delay = match catch_unwind(AssertUnwindSafe(|| self.turn())) {
            Ok(Ok(next)) => return next,
            _ if self.partition.is_stopped() => return self.finish(),
            Ok(Err(error)) => self.recover(&error),
            Err(panic) => {
                report_panic("stream-consumer", &*panic);
                self.withdraw_view(Some("the consumer crashed; see the server's log".to_owned()));
                FAILURE_DELAY
            }
        };
        self.partition.sealed.send_replace(Vec::new());
        (self.consumer, self.recovering, self.restart_at) = (None, true, Instant::now() + delay);
        Next::After(delay)
    }
}

fn is_forgetting_keys(partition: &Partition) -> bool {
    let state = partition.services.state();
    partition.view.load_full().is_some_and(|view| view.has_deleted_keys(&state, partition.table, partition.id))
}
