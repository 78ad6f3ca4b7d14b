//! A server's logs: serves them, trims them after commits, and follows those of the partitions it consumes.
//!
//! A log changes its host when a follower takes over. Until the cluster is finalized there are no followers: a move freezes
//! the log of epoch `e` for good, copies it to the directory of `e + 1`, and then swaps the epoch in the catalog. After an
//! abandoned move the host moves the log to itself.

use std::collections::{HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;
use std::{fs, io};

use bytes::Bytes;
use cluster_base::blocking::block_on;
use cluster_base::data_dir::sync_dir;
use cluster_base::rpc::{self, Link};
use cluster_base::tasks::{Task, report_join};
use cluster_catalog::realtime::{RealtimeChange, StreamLog};
use cluster_catalog::state::Subject;
use cluster_catalog::{Body, CatalogClient, Command, State, Table, Tombstone};
use cluster_health::reaches_controllers;
use cluster_types::stream_config::StreamSource;
use cluster_types::sync::lock;
use cluster_types::{NodeId, StreamConfig, TableIncarnation, feature_level};
use futures_util::{FutureExt, StreamExt};
use serde::Serialize;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::client::call;
use super::follower;
use super::keys::write_synced;
use super::leader::{LAG_MAX, Leader};
use super::log::{DISK_RESERVE_BYTES, Log, file_offset, is_damage, is_log_file};
use super::protocol::{Call, LOG, LOST, LogError, Request, pack, unpack};

const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const WAIT_MAX: Duration = Duration::from_secs(5);
/// When a host and its follower lose each other, the log must end up on the one that appends can reach. So a server that
/// is cut off from the controllers waits this long, which outlasts any call, before it drops or replaces the other.
pub(super) const CUT_OFF_DELAY: Duration = Duration::from_secs(20);
/// The replacement of a lost log starts this far ahead, so that no offset is used twice and consumers record the loss.
const LOST_LOG_GAP: u64 = 1_000_000_000_000;

/// The epoch, and the log or why it did not open.
type Opened = (u64, Result<Arc<Leader>, LogError>);

pub struct LogHost {
    root: PathBuf,
    pub(super) disk_reserve_bytes: u64,
    pub(super) link: Arc<dyn Link>,
    pub(super) catalog: Arc<dyn CatalogClient>,
    runtime: Handle,
    logs: Mutex<HashMap<TableIncarnation, Opened>>,
    /// See [`LogHost::is_verified`].
    verified: Mutex<HashSet<TableIncarnation>>,
    /// The epoch at which a table's log was found damaged or missing.
    lost: Mutex<HashMap<TableIncarnation, u64>>,
}

impl LogHost {
    pub fn start(
        data_dir: &Path,
        link: Arc<dyn Link>,
        catalog: Arc<dyn CatalogClient>,
        changes: watch::Receiver<Arc<State>>,
        runtime: Handle,
    ) -> Arc<LogHost> {
        LogHost::start_with_reserve(data_dir, DISK_RESERVE_BYTES, link, catalog, changes, runtime)
    }

    /// Appends leave `disk_reserve_bytes` free, up to 256 MiB. Given the reserve of the node's health check, they are not
    /// refused for lack of space while the node is healthy.
    pub fn start_with_reserve(
        data_dir: &Path,
        disk_reserve_bytes: u64,
        link: Arc<dyn Link>,
        catalog: Arc<dyn CatalogClient>,
        changes: watch::Receiver<Arc<State>>,
        runtime: Handle,
    ) -> Arc<LogHost> {
        let root = data_dir.join("streams").join(catalog.snapshot().cluster().to_string());
        let host = Arc::new(LogHost {
            root,
            disk_reserve_bytes: disk_reserve_bytes.min(DISK_RESERVE_BYTES),
            link,
            catalog,
            runtime,
            logs: Mutex::default(),
            verified: Mutex::default(),
            lost: Mutex::default(),
        });
        let weak = Arc::downgrade(&host);
        let handler = move |request: rpc::Request| {
            let answer = LogHost::answer(weak.clone(), request.caller, request.body);
            answer.map(|done| Ok(done.unwrap_or_else(|error| pack(&Err::<(), _>(error), &[])))).into_stream().boxed()
        };
        host.link.serve(&LOG, Arc::new(handler));
        let states = changes.clone();
        let task = Task::new("stream-logs").until(move || states.has_changed().is_err());
        // A restart would forget which logs are being copied.
        host.runtime.spawn(task.exit_on_failure(host.clone().run(changes)));
        host
    }

    /// Deletes the log of a dropped table whose time to undelete is over.
    pub fn purge(&self, tombstone: &Tombstone) -> io::Result<()> {
        if !matches!(tombstone.subject, Subject::Table(_)) {
            return Ok(());
        }
        self.logs().remove(&tombstone.table);
        lock(&self.verified).remove(&tombstone.table);
        lock(&self.lost).remove(&tombstone.table);
        remove_dir(&self.root.join(tombstone.table.to_string()))
    }

    /// The oldest offset in any copy of the table's log on this server. Blocks.
    pub fn oldest_stored(&self, table: TableIncarnation) -> io::Result<Option<u64>> {
        let (dir, mut offsets) = (self.root.join(table.to_string()), Vec::new());
        if dir.try_exists()? {
            for epoch in fs::read_dir(dir)? {
                for file in fs::read_dir(epoch?.path())? {
                    offsets.extend(file?.file_name().to_str().and_then(file_offset));
                }
            }
        }
        Ok(offsets.into_iter().min())
    }

    /// Whether this process has created the log, or compared its copy with another in-sync one. A server cannot tell a
    /// crash from a restore of its directory, so until then it neither drops a silent follower nor replaces a silent host.
    pub(super) fn is_verified(&self, table: TableIncarnation) -> bool {
        lock(&self.verified).contains(&table)
    }

    pub(super) fn mark_verified(&self, table: TableIncarnation) {
        lock(&self.verified).insert(table);
    }

    fn logs(&self) -> MutexGuard<'_, HashMap<TableIncarnation, Opened>> {
        lock(&self.logs)
    }

    fn log(&self, table: TableIncarnation, epoch: u64) -> Result<Arc<Leader>, LogError> {
        self.logs().get(&table).filter(|open| open.0 == epoch).ok_or(LogError::Moving)?.1.clone()
    }

    pub(super) fn table_dir(&self, table: TableIncarnation) -> PathBuf {
        self.root.join(table.to_string())
    }

    fn dir(&self, table: TableIncarnation, epoch: u64) -> PathBuf {
        self.table_dir(table).join(epoch.to_string())
    }

    async fn answer(host: Weak<LogHost>, caller: NodeId, frame: Bytes) -> Result<Bytes, LogError> {
        let host = host.upgrade().ok_or(LogError::Moving)?;
        let (Request { table, epoch, call }, body) = unpack(&frame)?;
        let is_lost = || matches!(call, Call::Base | Call::Follow(_)) && lock(&host.lost).get(&table) == Some(&epoch);
        let leader = host.log(table, epoch).map_err(|error| if is_lost() { LOST } else { error })?;
        match call {
            Call::Append { key } => {
                let state = host.catalog.snapshot();
                let backlog_max = state.table(table).and_then(|table| backlog_max(table)).ok_or(LogError::Moving)?;
                let writer = leader.clone();
                let appended = host.blocking(move || writer.append(key, &body, backlog_max)).await?;
                leader.await_followers(appended.first_offset + u64::from(appended.rows)).await?;
                return Ok(reply(appended, &[]));
            }
            Call::Read { offset, wait_ms } => {
                leader.await_rows(offset, Duration::from_millis(wait_ms).min(WAIT_MAX)).await
            }
            Call::Follow(follow) => leader.await_frames(caller, follow).await,
            _ => {}
        }
        let work = move || match call {
            Call::Append { .. } => unreachable!("it was answered above"),
            Call::Read { offset, .. } => leader.read(offset).map(|(end, frames)| reply(end, &frames)),
            Call::Offset { time_ms } => Ok(reply(leader.offset_at(time_ms)?, &[])),
            Call::Freeze => Ok(reply(leader.freeze()?, &[])),
            Call::File { name } => Ok(reply((), &fs::read(log_file(&leader.log.dir, &name)?)?)),
            Call::Base => Ok(reply(follower::read_base(&leader.log.dir)?, &[])),
            Call::Snapshot => Ok(leader.log.snapshot().map(|(oldest, keys)| reply(oldest, &keys))?),
            Call::Follow(follow) => leader.frames(follow).map(|(followed, frames)| reply(followed, &frames)),
        };
        host.blocking(work).await
    }

    pub(super) async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, LogError> + Send + 'static,
    ) -> Result<T, LogError> {
        let joined = self.runtime.spawn_blocking(work).await;
        report_join("stream-log", joined).unwrap_or_else(|| Err(failed("the server is stopping, or a task crashed")))
    }

    /// Runs one task per table at a time, so that a long copy delays no other table.
    async fn run(self: Arc<Self>, mut changes: watch::Receiver<Arc<State>>) {
        let mut running = HashMap::<TableIncarnation, JoinHandle<()>>::new();
        loop {
            for (_, task) in running.extract_if(|_, task| task.is_finished()).collect::<Vec<_>>() {
                report_join("stream-log-maintenance", task.await);
            }
            let state = changes.borrow_and_update().clone();
            let embedded =
                state.tables().filter(|table| table.stream().partition(0).is_some() && backlog_max(table).is_some());
            for table in embedded.cloned() {
                let host = self.clone();
                running.entry(table.incarnation).or_insert_with(|| {
                    self.runtime.spawn(async move {
                        if let Err(error) = host.serve_table(table.incarnation).await {
                            tracing::warn!(table = %table.name, %error, "cannot open, copy or trim the stream log");
                        }
                    })
                });
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
            if let Ok(Err(_)) = tokio::time::timeout(RETRY_INTERVAL, changes.changed()).await {
                return;
            }
        }
    }

    /// Maintains a log once, or follows it for as long as this server is a follower.
    async fn serve_table(self: Arc<Self>, table: TableIncarnation) -> Result<(), LogError> {
        loop {
            let host = self.clone();
            let Some(at) = self.blocking(move || host.maintain(table)).await? else { return Ok(()) };
            follower::follow(self.clone(), table, at).await?;
        }
    }

    /// Returns the log to follow, if any.
    fn maintain(&self, table: TableIncarnation) -> Result<Option<StreamLog>, LogError> {
        let (state, local) = (self.catalog.snapshot(), self.link.local());
        let Some(stream) = state.table(table).map(|table| table.stream()) else { return Ok(None) };
        let Some(partition) = stream.partition(0) else { return Ok(None) };
        let (consumers, offset) = (state.consumers(table, 0), partition.consuming.start.offset);
        let is_next_host = consumers.first() == Some(&local);
        let Some(at) = stream.log() else {
            if is_next_host {
                self.install(table, 0, |dir| Ok(Log::create(dir, offset)?))?;
            }
            return Ok(None);
        };
        let replace_lost = |dir: &Path| {
            tracing::error!(%table, "the stream log is lost with its uncommitted rows; starting a new one");
            Ok(Log::create(dir, offset + LOST_LOG_GAP)?)
        };
        if follower::must_follow(&state, table, at, local) {
            self.close_below(table, at.epoch);
            return Ok(Some(at));
        }
        if at.host != local {
            self.remove_epochs_below(table, at.epoch + 1)?;
            match state.topology().node(at.host) {
                _ if !is_next_host || consumers.contains(&at.host) => {}
                None => self.install(table, at.epoch, replace_lost)?,
                Some(_) if state.feature_level() >= feature_level::REPLICATED_LOG => {}
                Some(_) => self.install(table, at.epoch, |dir| self.copy(table, at, dir))?,
            }
            return Ok(None);
        }

        if self.log(table, at.epoch).is_err() {
            // This server's catalog may be from before a follower was listed that now has more rows.
            let may_have_followers = consumers.len() > 1 && state.feature_level() >= feature_level::REPLICATED_LOG;
            if may_have_followers && !has_followers(&state, table) {
                self.catalog.barrier().map_err(failed)?;
                let latest = self.catalog.snapshot();
                if has_followers(&latest, table) || latest.table(table).and_then(|of| of.stream().log()) != Some(at) {
                    return Ok(None);
                }
            }
            let dir = self.dir(table, at.epoch);
            self.close_below(table, at.epoch);
            if !dir.try_exists()? && !follower::promote(&self.table_dir(table), at.epoch, &dir)? {
                lock(&self.lost).insert(table, at.epoch);
                return self.install(table, at.epoch, replace_lost).map(|()| None);
            }
            self.remove_epochs_below(table, at.epoch)?;
            let opened = Leader::open(&dir, self.disk_reserve_bytes, &state, table);
            if opened.as_ref().is_err_and(is_damage) {
                lock(&self.lost).insert(table, at.epoch);
            }
            self.logs().insert(table, (at.epoch, opened.map(Arc::new).map_err(LogError::from)));
        }
        let leader = self.log(table, at.epoch)?;
        if leader.log.is_frozen() && consumers.contains(&local) {
            return self.install(table, at.epoch, |dir| self.copy(table, at, dir)).map(|()| None);
        }
        let trimmed = leader.log.trim(partition.first_open().start.offset);
        if leader.covers_any(&state.log_followers(table).nodes) {
            self.mark_verified(table);
        }
        let is_verified = self.is_verified(table) || !has_followers(&state, table);
        let choose = |lag_max| leader.choose_followers(&state, table, local, lag_max, is_verified);
        let mut change = choose(LAG_MAX)?;
        if change.is_some() && !block_on(reaches_controllers(&self.link, &state)) {
            change = choose(CUT_OFF_DELAY)?;
        }
        if let Some(change) = change {
            self.propose(change)?;
            // Appends that wait for a dropped follower can go on at once.
            let state = self.catalog.snapshot();
            if state.table(table).and_then(|table| table.stream().log()) == Some(at) {
                leader.adopt_followers(&state, table);
            }
        }
        Ok(trimmed.map(|()| None)?)
    }

    /// Fills the directory of the epoch after `epoch`, and makes this server the host.
    fn install(
        &self,
        table: TableIncarnation,
        epoch: u64,
        fill: impl FnOnce(&Path) -> Result<(), LogError>,
    ) -> Result<(), LogError> {
        self.catalog.barrier().map_err(failed)?;
        let state = self.catalog.snapshot();
        let latest = state.table(table).map(|table| table.stream().log().map_or(0, |log| log.epoch));
        // A follower has the rows, and takes over.
        if latest != Some(epoch) || (self.log(table, epoch).is_err() && has_followers(&state, table)) {
            return Ok(());
        }
        let dir = self.dir(table, epoch + 1);
        // An earlier attempt's directory stays, because its proposal may still commit.
        if !dir.try_exists()? {
            let partial = dir.with_extension("partial");
            remove_dir(&partial)?;
            fs::create_dir_all(&partial)?;
            fill(&partial)?;
            sync_dir(&partial)?;
            fs::rename(&partial, &dir)?;
        }
        dir.ancestors().skip(1).take(4).try_for_each(sync_dir)?;
        // The old copy is deleted next, so this one must be whole.
        Log::open(&dir)?;
        self.mark_verified(table);
        self.propose(RealtimeChange::MoveStreamLog { table, expected_epoch: epoch, host: self.link.local() })?;
        self.maintain(table).map(drop)
    }

    /// Blocks.
    pub(super) fn propose(&self, change: RealtimeChange) -> Result<(), LogError> {
        self.catalog.propose(Command::new(self.catalog.operation(), Body::Realtime(change))).map(drop).map_err(failed)
    }

    fn copy(&self, table: TableIncarnation, from: StreamLog, to: &Path) -> Result<(), LogError> {
        let (names, _) = block_on(call::<Vec<String>>(&*self.link, table, from, Call::Freeze, &[]))?;
        for name in names {
            let path = log_file(to, &name)?;
            let ((), bytes) = block_on(call(&*self.link, table, from, Call::File { name }, &[]))?;
            write_synced(&path, &bytes)?;
        }
        Ok(())
    }

    /// Stops serving the table's log if it is of an earlier epoch.
    fn close_below(&self, table: TableIncarnation, limit: u64) {
        let closed: Vec<_> = self.logs().extract_if(|other, (epoch, _)| *other == table && *epoch < limit).collect();
        for leader in closed.into_iter().filter_map(|(_, (_, leader))| leader.ok()) {
            leader.log.close();
        }
    }

    fn remove_epochs_below(&self, table: TableIncarnation, limit: u64) -> io::Result<()> {
        self.close_below(table, limit);
        let dir = self.table_dir(table);
        if dir.try_exists()? {
            for entry in fs::read_dir(dir)? {
                let path = entry?.path();
                if path.file_stem().and_then(|stem| stem.to_str()?.parse().ok()).is_some_and(|epoch: u64| epoch < limit)
                {
                    remove_dir(&path)?;
                }
            }
        }
        Ok(())
    }
}

fn has_followers(state: &State, table: TableIncarnation) -> bool {
    state.log_followers(table).nodes.iter().any(|node| state.topology().node(*node).is_some())
}

/// `None` unless the table uses the embedded stream.
fn backlog_max(table: &Table) -> Option<u64> {
    match StreamConfig::of(table.config().ok()?).ok()?.source {
        StreamSource::Embedded { backlog_bytes_max } => Some(backlog_bytes_max),
        StreamSource::Kafka(_) => None,
    }
}

fn log_file(dir: &Path, name: &str) -> Result<PathBuf, LogError> {
    is_log_file(name).then(|| dir.join(name)).ok_or_else(|| failed(format!("{name:?} is not a file of a log")))
}

fn reply(head: impl Serialize, body: &[u8]) -> Bytes {
    pack(&Ok::<_, LogError>(head), body)
}

pub(super) fn failed(error: impl ToString) -> LogError {
    LogError::Failed(error.to_string())
}

/// Renames it first, because a crash must not leave a copy that lacks some of its files.
pub(super) fn remove_dir(dir: &Path) -> io::Result<()> {
    let ignore_missing = |error: io::Error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) };
    let deleted = dir.with_extension("deleted");
    fs::remove_dir_all(&deleted).or_else(ignore_missing)?;
    fs::rename(dir, &deleted).or_else(ignore_missing)?;
    fs::remove_dir_all(&deleted).or_else(ignore_missing)
}
