//! Work that grows with the size of the state and so runs beside the protocol: digests and snapshots.

use std::sync::Arc;

use cluster_base::invariants::Invariant;
use cluster_catalog::command::StateDigest;
use cluster_catalog::log::Disk;
use cluster_catalog::{Body, Command, Error, Result, State};
use cluster_types::ClusterId;

use super::config::TICKS_PER_SECOND;
use super::fetch::Download;
use super::{Core, Output};
use crate::store::{Snapshot, Store};

/// A snapshot is also due after this much log.
const LOG_BYTES_MAX: u64 = 64 << 20;
/// A larger snapshot is not rewritten before the log has grown by its share of the excess.
const SMALL_SNAPSHOT_BYTES: u64 = 16 << 20;
const SNAPSHOT_BYTES_PER_LOG_BYTE: u64 = 8;
const SNAPSHOT_RETRY_TICKS: u64 = 10 * TICKS_PER_SECOND;

pub struct Job {
    disk: Arc<dyn Disk>,
    task: Task,
}

enum Task {
    Digest(Arc<State>),
    WriteSnapshot(u64, Snapshot),
    ReadDownload(ClusterId),
}

pub struct JobResult(Box<Finished>);

enum Finished {
    Digest(StateDigest),
    WriteSnapshot(u64, Snapshot, Result<()>),
    ReadDownload(Result<Snapshot>),
}

impl Job {
    pub fn run(self) -> JobResult {
        JobResult(Box::new(match self.task {
            Task::Digest(state) => Finished::Digest(digest(&state)),
            Task::WriteSnapshot(generation, snapshot) => {
                let written = snapshot.write(&*self.disk, generation);
                Finished::WriteSnapshot(generation, snapshot, written)
            }
            Task::ReadDownload(cluster) => Finished::ReadDownload(Store::read_download(&*self.disk, cluster)),
        }))
    }
}

/// Keeps the cost of snapshots in proportion to the changes, however large the catalog is.
fn is_worth_rewriting(snapshot_bytes: u64, log_bytes: u64) -> bool {
    snapshot_bytes <= SMALL_SNAPSHOT_BYTES + log_bytes * SNAPSHOT_BYTES_PER_LOG_BYTE
}

fn digest(state: &State) -> StateDigest {
    StateDigest { index: state.applied_index(), digest: format!("{:032x}", state.digest()) }
}

#[derive(Default)]
pub(super) struct Jobs {
    pub running: bool,
    pub snapshot_wanted: bool,
    pub snapshot_error: Option<String>,
    /// The Raft index at which the state was found to differ from the leader's.
    pub diverged_at: Option<u64>,
    /// A failed snapshot, and the tick at which to try it again.
    retry: Option<(u64, Task)>,
    computed: Option<StateDigest>,
    /// A checkpoint, and the digest that the leader logged for it.
    unverified: Option<(Arc<State>, StateDigest)>,
}

impl Jobs {
    pub fn note_digest(&mut self, state: &State, command: &Command) {
        if let Body::StateDigest(logged) = &command.body
            && let Some(checkpoint) = state.checkpoint().filter(|state| state.applied_index() == logged.index)
        {
            self.unverified = Some((checkpoint.clone(), logged.clone()));
        }
    }

    fn digest_of(&self, checkpoint: &State) -> Option<&StateDigest> {
        self.computed.as_ref().filter(|computed| computed.index == checkpoint.applied_index())
    }
}

impl Core {
    pub(super) fn start_job(&mut self) -> Result<()> {
        self.compare_digest()?;
        if !self.jobs.running
            && let Some(task) = self.next_task()?
        {
            self.jobs.running = true;
            self.outputs.push(Output::Job(Job { disk: self.store.disk.clone(), task }));
        }
        Ok(())
    }

    fn next_task(&mut self) -> Result<Option<Task>> {
        if matches!(self.fetcher.download, Some(Download::Complete { .. })) {
            return Ok(Some(Task::ReadDownload(self.applied.state.cluster())));
        }
        let jobs = &mut self.jobs;
        if jobs.diverged_at.is_some() {
            return Ok(None);
        }
        // Snapshots wait for the comparison, so that neither a restart nor a download can skip it.
        if let Some(checkpoint) = jobs.unverified.as_ref().map(|(state, _)| state).or(self.applied.state.checkpoint()) {
            return Ok(jobs.digest_of(checkpoint).is_none().then(|| Task::Digest(checkpoint.clone())));
        }
        if jobs.retry.is_some() {
            return Ok(jobs.retry.take_if(|(due, _)| *due <= self.ticks).map(|(_, task)| task));
        }
        let entries = self.applied.index - self.store.snapshot_index;
        let log_bytes = self.store.tail.position().1;
        let is_long = entries >= self.config.snapshot_every || (entries > 0 && log_bytes >= LOG_BYTES_MAX);
        let is_due = is_long && is_worth_rewriting(self.store.snapshot_bytes, log_bytes);
        if !std::mem::take(&mut jobs.snapshot_wanted) && !is_due {
            return Ok(None);
        }
        let later = self.raft.store().entries_after(self.applied.index);
        let generation = self.store.start_generation(&self.applied, later, self.applied.index)?;
        Ok(Some(Task::WriteSnapshot(generation, self.applied.clone())))
    }

    pub(super) fn on_job_done(&mut self, result: JobResult) -> Result<()> {
        self.jobs.running = false;
        match *result.0 {
            Finished::Digest(digest) => self.jobs.computed = Some(digest),
            Finished::ReadDownload(read) => self.on_download_read(read)?,
            Finished::WriteSnapshot(generation, snapshot, Ok(())) => {
                let unneeded = snapshot.index.saturating_sub(self.config.snapshot_every / 10);
                self.raft.mut_store().compact(unneeded.max(self.store.snapshot_index));
                self.store.snapshot_written(generation, snapshot.index)?;
                self.jobs.snapshot_error = None;
            }
            Finished::WriteSnapshot(generation, snapshot, Err(error)) => {
                tracing::warn!(
                    error = error.chain(),
                    "cannot write a catalog snapshot; the log grows until one succeeds"
                );
                self.jobs.snapshot_error = Some(error.chain());
                self.jobs.retry = Some((self.ticks + SNAPSHOT_RETRY_TICKS, Task::WriteSnapshot(generation, snapshot)));
            }
        }
        Ok(())
    }

    pub(super) fn propose_digest(&mut self) {
        if self.leadership.is_some()
            && let Some(digest) = self.head().checkpoint().and_then(|state| self.jobs.digest_of(state)).cloned()
        {
            let command = Command::new(self.next_id(), Body::StateDigest(digest));
            self.log_command(&command);
        }
    }

    /// Checks the last digest in the replayed log before the node serves anything.
    pub(super) fn verify_replay(&mut self) -> Result<()> {
        self.jobs.computed = self.jobs.unverified.as_ref().map(|(checkpoint, _)| digest(checkpoint));
        self.compare_digest()
    }

    fn compare_digest(&mut self) -> Result<()> {
        let Some(found) = &self.jobs.computed else { return Ok(()) };
        match self.jobs.unverified.take_if(|(_, logged)| logged.index == found.index) {
            Some((_, logged)) if logged != *found => self.diverged(Error::Diverged {
                index: logged.index,
                found: found.digest.clone(),
                logged: logged.digest,
            }),
            _ => Ok(()),
        }
    }

    pub(super) fn diverged(&mut self, error: Error) -> Result<()> {
        self.stop_publishing(Invariant::StateDigest, error)
    }

    /// Stops publishing and leading until a snapshot replaces the state. The log is intact, so the node still votes.
    pub(super) fn stop_publishing(&mut self, invariant: Invariant, error: Error) -> Result<()> {
        if self.store.meta.get().voters == [self.config.node] {
            return Err(error);
        }
        if self.jobs.diverged_at.is_none() {
            invariant.violated(format_args!(
                "this node's catalog differs from the leader's; downloading a snapshot: {error}"
            ));
            self.jobs.diverged_at = Some(self.applied.index);
            self.follow(0);
            self.update_leadership();
        }
        Ok(())
    }
}
