//! Keeps a copy of another server's log, and takes over when that server fails or is about to leave.
//!
//! A copy is built in `EPOCH.partial`. Once it has caught up it becomes `EPOCH.replica`, and only then does it count for
//! acknowledgements or for taking over. So a follower whose disk was wiped cannot pass for one that has all rows.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fs, io};

use bytes::Bytes;
use cluster_base::data_dir::sync_dir;
use cluster_base::durable;
use cluster_base::rpc::{from_json, to_json};
use cluster_catalog::State;
use cluster_catalog::realtime::{RealtimeChange, StreamLog};
use cluster_health::reaches_controllers;
use cluster_types::{NodeId, TableIncarnation, feature_level};
use serde::de::DeserializeOwned;

use super::client::call;
use super::host::{CUT_OFF_DELAY, LogHost, failed, remove_dir};
use super::keys::{self, write_synced};
use super::log::{FROZEN, Log, unless_damaged};
use super::protocol::{Base, Call, Follow, Followed, LOST, LogError};

const BASE_FILE: &str = "base.json";
const REPLICA: &str = "replica";
const PARTIAL: &str = "partial";
/// A host that has failed every call for this long is replaced.
const FAILOVER_DELAY: Duration = Duration::from_secs(3);
/// A new host reads its whole log before it answers.
const OPEN_TIMEOUT: Duration = Duration::from_secs(20);
const SMALL_CALL_TIMEOUT: Duration = Duration::from_millis(1_500);
const LARGE_CALL_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
const TRIM_INTERVAL: Duration = Duration::from_millis(500);
/// A planned takeover pauses appends, so one that fails is not repeated at once.
const HAND_OVER_INTERVAL: Duration = Duration::from_secs(10);

pub(super) fn must_follow(state: &State, table: TableIncarnation, at: StreamLog, local: NodeId) -> bool {
    let is_consumer = state.consumers(table, 0).contains(&local) && state.topology().node(at.host).is_some();
    state.feature_level() >= feature_level::REPLICATED_LOG
        && at.host != local
        && (is_consumer || state.log_followers(table).nodes.contains(&local))
}

/// Returns when the log has another epoch, or this server no longer follows it.
pub(super) async fn follow(host: Arc<LogHost>, table: TableIncarnation, at: StreamLog) -> Result<(), LogError> {
    let dir = host.table_dir(table);
    let (old_dir, catalog) = (dir.clone(), host.catalog.clone());
    let prepare = move || {
        // With an outdated catalog, this server could acknowledge rows for a host that it has replaced.
        if list(&old_dir)?.iter().any(|(epoch, ..)| *epoch > at.epoch) {
            catalog.barrier().map_err(failed)?;
        }
        Ok(demote(&old_dir, at.epoch)?)
    };
    host.blocking(prepare).await?;
    let mut follower =
        Follower { host, table, at, dir, copy: None, is_behind: false, rebuilds: false, is_host_full: false };
    let mut has_responded = false;
    let (mut failing_since, mut trimmed, mut last_hand_over) = (None, Instant::now(), None::<Instant>);
    loop {
        let (state, local) = (follower.host.catalog.snapshot(), follower.host.link.local());
        let Some(stream) = state.table(table).map(|table| table.stream()) else { return Ok(()) };
        if stream.log() != Some(at) || !must_follow(&state, table, at, local) {
            return Ok(());
        }
        let is_in_sync = state.log_followers(table).nodes.contains(&local);
        let started = Instant::now();
        match follower.step(false).await {
            Ok(()) => (failing_since, has_responded) = (None, true),
            Err(Failure::Local(error)) => {
                // On a full disk, only this frees space.
                follower.trim(stream.partition(0).map_or(0, |of| of.first_open().start.offset)).await?;
                return Err(error);
            }
            // The host has lost rows that it may have acknowledged.
            Err(Failure::Ahead) if is_in_sync => return follower.take_over(false).await,
            Err(Failure::Ahead) => (follower.copy, follower.rebuilds) = (None, true),
            Err(Failure::Host(error)) => {
                let delay = if error == LogError::Moving && !has_responded { OPEN_TIMEOUT } else { FAILOVER_DELAY };
                let failed_for = is_in_sync.then(|| failing_since.get_or_insert(started).elapsed());
                let is_host_lost = error == LOST || state.topology().node(at.host).is_none();
                if failed_for >= Some(delay)
                    && (is_host_lost || follower.host.is_verified(table))
                    && (failed_for >= Some(CUT_OFF_DELAY) || reaches_controllers(&follower.host.link, &state).await)
                {
                    tracing::warn!(%table, %error, "the host of a stream log has failed");
                    return follower.take_over(false).await;
                }
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        }

        if let Some(partition) = stream.partition(0).filter(|_| trimmed.elapsed() >= TRIM_INTERVAL) {
            follower.trim(partition.first_open().start.offset).await?;
            trimmed = Instant::now();
        }
        // Appends come through the controllers, so a host that they count as down gets none.
        let is_up = |node| state.topology().node(node).is_some_and(|node| node.up);
        let stays =
            |node| state.consumers(table, 0).contains(&node) && !state.topology().is_claimed(node) && is_up(node);
        let is_needed = !stays(at.host) || follower.is_host_full;
        let is_due = last_hand_over.is_none_or(|at| at.elapsed() >= HAND_OVER_INTERVAL);
        if is_in_sync && stays(local) && is_needed && is_due && failing_since.is_none() && follower.can_host() {
            last_hand_over = Some(Instant::now());
            if let Err(error) = follower.hand_over().await {
                tracing::warn!(%table, %error, "cannot take over a stream log yet");
            }
        }
    }
}

enum Failure {
    Host(LogError),
    /// The copy is longer than the host's log.
    Ahead,
    Local(LogError),
}

struct LocalCopy {
    log: Arc<Log>,
    is_partial: bool,
}

struct Follower {
    host: Arc<LogHost>,
    table: TableIncarnation,
    at: StreamLog,
    /// The table's directory.
    dir: PathBuf,
    copy: Option<LocalCopy>,
    /// The host has more than its last response held.
    is_behind: bool,
    /// The copy on disk does not fit the host's log. It stays until a new one has caught up.
    rebuilds: bool,
    is_host_full: bool,
}

impl Follower {
    fn local_copy(&self, log: Log, is_partial: bool) -> LocalCopy {
        LocalCopy { log: Arc::new(log.with_disk_reserve(self.host.disk_reserve_bytes)), is_partial }
    }

    fn acknowledges(&self) -> bool {
        self.copy.as_ref().is_some_and(|copy| !copy.is_partial)
    }

    /// Whether it could take appends.
    fn can_host(&self) -> bool {
        self.copy.as_ref().is_some_and(|copy| !copy.is_partial && copy.log.is_disk_low().is_ok_and(|is_low| !is_low))
    }

    /// Fetches and stores the next frames.
    async fn step(&mut self, takes_over: bool) -> Result<(), Failure> {
        let Some(LocalCopy { log, is_partial }) = &self.copy else { return self.open().await };
        let (log, is_partial) = (log.clone(), *is_partial);
        let offset = *log.durable.borrow();
        let follow = Follow { offset, acknowledges: !is_partial, accepts_large: self.is_behind, takes_over };
        let timeout = if self.is_behind { LARGE_CALL_TIMEOUT } else { SMALL_CALL_TIMEOUT };
        let (Followed { end, is_disk_low }, frames) = match self.call(Call::Follow(follow), timeout).await {
            Err(Failure::Host(LogError::OutOfRange { end, .. })) if offset > end && !is_partial => {
                return Err(Failure::Ahead);
            }
            Err(Failure::Host(LogError::OutOfRange { .. })) => {
                (self.copy, self.rebuilds) = (None, true);
                return Ok(());
            }
            response => response?,
        };

        self.is_host_full = is_disk_low;
        if !frames.is_empty() {
            let writer = log.clone();
            match self.host.blocking(move || writer.append_frames(&frames)).await {
                Err(LogError::OutOfRange { .. }) => (self.copy, self.rebuilds) = (None, true),
                written => written.map_err(Failure::Local)?,
            }
        }
        self.is_behind = *log.durable.borrow() < end;
        if is_partial && !self.is_behind && self.copy.is_some() {
            let (dir, epoch) = (self.dir.clone(), self.at.epoch);
            let log = self.local(move || finish_copy(&dir, epoch)).await?;
            (self.copy, self.rebuilds) = (Some(self.local_copy(log, false)), false);
        }
        if self.acknowledges() && !self.is_behind {
            self.host.mark_verified(self.table);
        }
        Ok(())
    }

    /// Continues the copy on disk if it fits the host's log, and otherwise starts a new one.
    async fn open(&mut self) -> Result<(), Failure> {
        let (base, _) = self.call::<Option<Base>>(Call::Base, SMALL_CALL_TIMEOUT).await?;
        let (dir, epoch) = (self.dir.clone(), self.at.epoch);
        if !self.rebuilds {
            let existing = dir.clone();
            if let Some(log) = self.local(move || reuse_copy(&existing, epoch, base)).await? {
                self.copy = Some(self.local_copy(log, false));
                return Ok(());
            }
        }
        let (oldest, keys) = self.call::<u64>(Call::Snapshot, LARGE_CALL_TIMEOUT).await?;
        let log = self.local(move || start_copy(&dir, epoch, oldest, &keys)).await?;
        (self.copy, self.is_behind) = (Some(self.local_copy(log, true)), true);
        Ok(())
    }

    async fn trim(&self, committed: u64) -> Result<(), LogError> {
        let Some(log) = self.copy.as_ref().map(|copy| copy.log.clone()) else { return Ok(()) };
        self.host.blocking(move || Ok(log.trim(committed)?)).await
    }

    /// Takes over from a healthy host once that has stopped taking appends and all of them are acknowledged.
    async fn hand_over(&mut self) -> Result<(), LogError> {
        let host = self.host.clone();
        self.host.blocking(move || host.catalog.barrier().map_err(failed)).await?;
        let (started, mut previous) = (Instant::now(), None);
        while started.elapsed() < SMALL_CALL_TIMEOUT && self.acknowledges() {
            match self.step(true).await {
                Ok(()) => {}
                Err(Failure::Host(error) | Failure::Local(error)) => return Err(error),
                Err(Failure::Ahead) => break,
            }
            // The call after the last frames is the one that acknowledges them.
            let end = self.copy.as_ref().map(|copy| *copy.log.durable.borrow());
            if !self.is_behind && std::mem::replace(&mut previous, end) == end {
                return self.take_over(true).await;
            }
        }
        Err(failed("the copy did not catch up"))
    }

    /// Without a usable copy it leaves the in-sync followers instead, so that a lost log can be replaced.
    async fn take_over(&self, keep_host: bool) -> Result<(), LogError> {
        let (host, dir, table, epoch) = (self.host.clone(), self.dir.clone(), self.table, self.at.epoch);
        let is_open = self.acknowledges();
        let propose = move || {
            let node = host.link.local();
            if is_open || has_intact_copy(&dir, epoch)? {
                return host.propose(RealtimeChange::TakeOverLog { table, node, expected_epoch: epoch, keep_host });
            }
            let mut listed = host.catalog.snapshot().log_followers(table);
            listed.nodes.retain(|other| *other != node);
            host.propose(RealtimeChange::SetLogFollowers {
                table,
                node,
                expected_version: listed.version,
                followers: listed.nodes,
            })
        };
        self.host.blocking(propose).await
    }

    async fn call<T: DeserializeOwned>(&self, request: Call, timeout: Duration) -> Result<(T, Bytes), Failure> {
        let response = tokio::time::timeout(timeout, call(&*self.host.link, self.table, self.at, request, &[])).await;
        response.unwrap_or_else(|_| Err(failed("its host does not respond"))).map_err(Failure::Host)
    }

    async fn local<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> Result<T, Failure> {
        self.host.blocking(move || Ok(work()?)).await.map_err(Failure::Local)
    }
}

/// The directories in a table's directory, with their epochs and extensions.
fn list(dir: &Path) -> io::Result<Vec<(u64, String, PathBuf)>> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut found = Vec::new();
    for entry in entries {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let (epoch, extension) = name.split_once('.').unwrap_or((&name, ""));
        found.extend(epoch.parse().ok().map(|epoch| (epoch, extension.to_owned(), entry.path())));
    }
    Ok(found)
}

fn copy_dir(dir: &Path, epoch: u64, extension: &str) -> PathBuf {
    dir.join(format!("{epoch}.{extension}"))
}

/// The newest complete copy of an epoch up to `epoch`.
fn newest_copy(dir: &Path, epoch: u64) -> io::Result<Option<(u64, PathBuf)>> {
    let copies = list(dir)?.into_iter().filter(|(of, extension, _)| *of <= epoch && extension == REPLICA);
    Ok(copies.map(|(of, _, path)| (of, path)).max())
}

fn has_intact_copy(dir: &Path, epoch: u64) -> io::Result<bool> {
    let Some((_, copy)) = newest_copy(dir, epoch)? else { return Ok(false) };
    Ok(unless_damaged(Log::open(&copy))?.is_some())
}

fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    // The folders of the table, the cluster and all streams may be new.
    to.ancestors().skip(1).take(4).try_for_each(sync_dir)
}

/// Turns the log that this server hosted before `epoch` into a copy, and drops unfinished ones.
pub(super) fn demote(dir: &Path, epoch: u64) -> io::Result<()> {
    for (of, extension, path) in list(dir)?.into_iter().filter(|(of, ..)| *of <= epoch) {
        if extension.is_empty() && of < epoch && !path.join(FROZEN).try_exists()? {
            remove_dir(&copy_dir(dir, of, REPLICA))?;
            rename(&path, &copy_dir(dir, of, REPLICA))?;
        } else if extension != REPLICA {
            remove_dir(&path)?;
        }
    }
    Ok(())
}

/// After a takeover, turns this server's copy into the log of `epoch` in `to`. Returns false if it has none.
pub(super) fn promote(dir: &Path, epoch: u64, to: &Path) -> io::Result<bool> {
    let Some((of, copy)) = newest_copy(dir, epoch - 1)? else { return Ok(false) };
    let base = Base { epoch: of, end: Log::open(&copy)?.written_end(None)? };
    durable::replace(&copy.join(BASE_FILE), &to_json(&base), durable::SHARED)?;
    rename(&copy, to).map(|()| true)
}

pub(super) fn read_base(dir: &Path) -> io::Result<Option<Base>> {
    match fs::read(dir.join(BASE_FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        bytes => from_json(&bytes?).map(Some).map_err(io::Error::other),
    }
}

/// Opens the copy on disk, without the frames that the new host never received.
pub(super) fn reuse_copy(dir: &Path, epoch: u64, base: Option<Base>) -> io::Result<Option<Log>> {
    let Some((of, copy)) = newest_copy(dir, epoch)? else { return Ok(None) };
    let current = copy_dir(dir, epoch, REPLICA);
    if of < epoch {
        let Some(base) = base.filter(|base| base.epoch == of) else { return Ok(None) };
        if unless_damaged(Log::truncate(&copy, base.end))?.is_none() {
            return remove_dir(&copy).map(|()| None);
        }
        rename(&copy, &current)?;
    }
    match unless_damaged(Log::open(&current))? {
        Some(log) => remove_copies_except(dir, epoch, &current).map(|()| Some(log)),
        None => remove_dir(&current).map(|()| None),
    }
}

pub(super) fn start_copy(dir: &Path, epoch: u64, oldest: u64, keys: &[u8]) -> io::Result<Log> {
    let partial = copy_dir(dir, epoch, PARTIAL);
    remove_dir(&partial)?;
    fs::create_dir_all(&partial)?;
    Log::create(&partial, oldest)?;
    write_synced(&partial.join(keys::FILE), keys)?;
    Log::open(&partial)
}

pub(super) fn finish_copy(dir: &Path, epoch: u64) -> io::Result<Log> {
    let (partial, current) = (copy_dir(dir, epoch, PARTIAL), copy_dir(dir, epoch, REPLICA));
    remove_copies_except(dir, epoch, &partial)?;
    rename(&partial, &current)?;
    Log::open(&current)
}

fn remove_copies_except(dir: &Path, epoch: u64, keep: &Path) -> io::Result<()> {
    for (_, _, path) in list(dir)?.into_iter().filter(|(of, _, path)| *of <= epoch && path != keep) {
        remove_dir(&path)?;
    }
    Ok(())
}
