//! A server's logs: serves them, trims them after commits, and takes over those of the partitions it consumes.
//!
//! A move freezes the log of epoch `e` for good, copies it to the directory of `e + 1`, and then swaps the epoch in the catalog.
//! So at most one copy takes writes, and it has every acknowledged row. After an abandoned move the host moves the log to itself.

use std::collections::HashMap;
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
use cluster_types::stream_config::StreamSource;
use cluster_types::sync::lock;
use cluster_types::{StreamConfig, TableIncarnation};
use futures_util::{FutureExt, StreamExt};
use serde::Serialize;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::client::call;
use super::keys::write_synced;
use super::log::{Log, file_offset, is_log_file};
use super::protocol::{Call, LOG, LogError, Request, pack, unpack};

const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const WAIT_MAX: Duration = Duration::from_secs(5);
/// The replacement of a lost log starts this far ahead, so that no offset is used twice and consumers record the loss.
const LOST_LOG_GAP: u64 = 1_000_000_000_000;

/// The epoch, and the log or why it did not open.
type Opened = (u64, Result<Arc<Log>, LogError>);

pub struct LogHost {
    root: PathBuf,
    link: Arc<dyn Link>,
    catalog: Arc<dyn CatalogClient>,
    runtime: Handle,
    logs: Mutex<HashMap<TableIncarnation, Opened>>,
}

impl LogHost {
    pub fn start(
        data_dir: &Path,
        link: Arc<dyn Link>,
        catalog: Arc<dyn CatalogClient>,
        changes: watch::Receiver<Arc<State>>,
        runtime: Handle,
    ) -> Arc<LogHost> {
        let root = data_dir.join("streams").join(catalog.snapshot().cluster().to_string());
        let host = Arc::new(LogHost { root, link, catalog, runtime, logs: Mutex::default() });
        let weak = Arc::downgrade(&host);
        let handler = move |request: rpc::Request| {
            let answer = LogHost::answer(weak.clone(), request.body);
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

    fn logs(&self) -> MutexGuard<'_, HashMap<TableIncarnation, Opened>> {
        lock(&self.logs)
    }

    fn log(&self, table: TableIncarnation, epoch: u64) -> Result<Arc<Log>, LogError> {
        self.logs().get(&table).filter(|open| open.0 == epoch).ok_or(LogError::Moving)?.1.clone()
    }

    fn dir(&self, table: TableIncarnation, epoch: u64) -> PathBuf {
        self.root.join(format!("{table}/{epoch}"))
    }

    async fn answer(host: Weak<LogHost>, frame: Bytes) -> Result<Bytes, LogError> {
        let host = host.upgrade().ok_or(LogError::Moving)?;
        let (Request { table, epoch, call }, body) = unpack(&frame)?;
        let log = host.log(table, epoch)?;
        if let Call::Read { offset, wait_ms } = call {
            let (mut durable, wait) = (log.durable.subscribe(), Duration::from_millis(wait_ms).min(WAIT_MAX));
            // After a timeout the read returns no frames.
            drop(tokio::time::timeout(wait, durable.wait_for(|end| *end != offset)).await);
        }
        let state = host.catalog.snapshot();
        let work = move || match call {
            Call::Append { key } => {
                let backlog_max = state.table(table).and_then(|table| backlog_max(table)).ok_or(LogError::Moving)?;
                Ok(reply(log.append(key, &body, cluster_types::clock::now_ms(), backlog_max)?, &[]))
            }
            // A frozen log's end may no longer be the stream's.
            Call::Read { offset, .. } if log.is_frozen() && offset > *log.durable.borrow() => Err(LogError::Moving),
            Call::Read { offset, .. } => {
                log.note_consumed(offset);
                log.read(offset).map(|(end, frames)| reply(end, &frames))
            }
            Call::Offset { time_ms } => Ok(reply(log.offset_at(time_ms)?, &[])),
            Call::Freeze => Ok(reply(log.freeze()?, &[])),
            Call::File { name } => Ok(reply((), &fs::read(log_file(&log.dir, &name)?)?)),
        };
        host.runtime.spawn_blocking(work).await.map_err(failed)?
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
                    self.runtime.spawn_blocking(move || {
                        if let Err(error) = host.maintain(table.incarnation) {
                            tracing::warn!(table = %table.name, %error, "cannot open, trim or move the stream log");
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

    fn maintain(&self, table: TableIncarnation) -> Result<(), LogError> {
        let (state, local) = (self.catalog.snapshot(), self.link.local());
        let Some(stream) = state.table(table).map(|table| table.stream()) else { return Ok(()) };
        let Some(partition) = stream.partition(0) else { return Ok(()) };
        let (consumers, offset) = (state.consumers(table, 0), partition.consuming.start.offset);
        let is_next_host = consumers.first() == Some(&local);
        let Some(at) = stream.log() else {
            return if is_next_host { self.install(table, 0, |dir| Ok(Log::create(dir, offset)?)) } else { Ok(()) };
        };
        let replace_lost = |dir: &Path| {
            tracing::error!(%table, "the stream log is lost with its uncommitted rows; starting a new one");
            Ok(Log::create(dir, offset + LOST_LOG_GAP)?)
        };
        self.remove_epochs_below(table, at.epoch + u64::from(at.host != local))?;
        if at.host != local {
            return match state.topology().node(at.host) {
                _ if !is_next_host || consumers.contains(&at.host) => Ok(()),
                Some(_) => self.install(table, at.epoch, |dir| self.copy(table, at, dir)),
                None => self.install(table, at.epoch, replace_lost),
            };
        }
        if self.log(table, at.epoch).is_err() {
            let dir = self.dir(table, at.epoch);
            if !dir.try_exists()? {
                return self.install(table, at.epoch, replace_lost);
            }
            let opened = Log::open(&dir).map(Arc::new).map_err(LogError::from);
            self.logs().insert(table, (at.epoch, opened));
        }
        let log = self.log(table, at.epoch)?;
        if log.is_frozen() && consumers.contains(&local) {
            return self.install(table, at.epoch, |dir| self.copy(table, at, dir));
        }
        Ok(log.trim(partition.first_open().start.offset)?)
    }

    /// Fills the directory of the epoch after `epoch`, and makes this server the host.
    fn install(
        &self,
        table: TableIncarnation,
        epoch: u64,
        fill: impl FnOnce(&Path) -> Result<(), LogError>,
    ) -> Result<(), LogError> {
        self.catalog.barrier().map_err(failed)?;
        let latest = self.catalog.snapshot().table(table).map(|table| table.stream().log().map_or(0, |log| log.epoch));
        if latest != Some(epoch) {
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
        let change = RealtimeChange::MoveStreamLog { table, expected_epoch: epoch, host: self.link.local() };
        self.catalog.propose(Command::new(self.catalog.operation(), Body::Realtime(change))).map_err(failed)?;
        self.maintain(table)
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

    fn remove_epochs_below(&self, table: TableIncarnation, limit: u64) -> io::Result<()> {
        self.logs().retain(|other, (epoch, _)| *other != table || *epoch >= limit);
        let dir = self.root.join(table.to_string());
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

fn failed(error: impl ToString) -> LogError {
    LogError::Failed(error.to_string())
}

fn remove_dir(dir: &Path) -> io::Result<()> {
    fs::remove_dir_all(dir).or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}
