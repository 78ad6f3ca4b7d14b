//! Keeps the side indexes of the loaded segments equal to their table configs. Queries scan until an index is attached.
//!
//! A segment has at most one task at a time, which alone writes to its folder. An outdated task is cancelled and awaited.

use super::plan::ReplicaId;
use super::{Handles, Replicas};
use crate::side_files;
use cluster_base::gauges::Gauges;
use cluster_base::tasks::report_join;
use cluster_base::tasks::report_panic;
use cluster_catalog::State;
use cluster_types::error_chain;
use cluster_types::retry::RetryPolicy;
use cluster_types::sync::lock;
use futures_util::FutureExt;
use segfmt::side_index::SideIndexSpec;
use shard::{CancelToken, SegmentHandle};
use std::collections::HashMap;
use std::io;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Mutex, OnceLock, PoisonError, Weak};
use std::time::{Duration, Instant};
use tokio::sync::{Notify, Semaphore};
use tokio::task::spawn_blocking;

/// Batches the changes of a busy catalog.
const PASS_INTERVAL: Duration = Duration::from_millis(100);
/// How often files are checked for changes.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
const MEMORY_RETRY: RetryPolicy = RetryPolicy::constant_millis(2_000);
const FAILURE_RETRY: RetryPolicy = RetryPolicy::constant_millis(60_000);
/// Lets other work take the build permit between two indexes.
const BUILD_PAUSE: Duration = Duration::from_millis(10);
/// Threads that open files, and threads that build or wait for the build throttle.
const OPENERS: usize = 2;
const BUILDERS: usize = 8;

pub(super) struct SideIndexTasks {
    tasks: Mutex<HashMap<ReplicaId, Arc<Task>>>,
    openers: Semaphore,
    builders: Semaphore,
    pub wake: Notify,
}

struct Task {
    /// Dangling for a task that only deletes the folder.
    segment: Weak<SegmentHandle>,
    wanted: Arc<[SideIndexSpec]>,
    cancel: CancelToken,
    outcome: OnceLock<Result<(), Failure>>,
}

impl Task {
    fn is_damaged(&self) -> bool {
        self.segment.upgrade().is_some_and(|segment| segment.side_indexes().iter().any(|index| !index.is_intact()))
    }
}

struct Failure {
    kind: io::ErrorKind,
    reason: String,
    retry_at: Instant,
}

/// Stops a build when the runtime drops its task.
struct CancelOnDrop(CancelToken);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.cancel();
    }
}

impl SideIndexTasks {
    pub fn new() -> SideIndexTasks {
        let (openers, builders) = (Semaphore::new(OPENERS), Semaphore::new(BUILDERS));
        SideIndexTasks { tasks: Mutex::default(), openers, builders, wake: Notify::new() }
    }

    /// The segments whose folders may still be written to.
    pub fn unfinished(&self) -> Vec<ReplicaId> {
        lock(&self.tasks).iter().filter(|(_, task)| task.outcome.get().is_none()).map(|(id, _)| *id).collect()
    }

    pub fn measure(&self, out: &mut Gauges) {
        let (mut pending, mut failed, mut bytes) = (0, 0, 0);
        for task in lock(&self.tasks).values() {
            pending += u32::from(task.outcome.get().is_none());
            failed += u32::from(matches!(task.outcome.get(), Some(Err(_))));
            bytes +=
                task.segment.upgrade().iter().flat_map(|s| s.side_indexes()).map(|index| index.bytes()).sum::<u64>();
        }
        out.set("side_indexes_pending", "Segments whose side indexes are not built yet", &[], f64::from(pending));
        out.set("side_indexes_failed", "Segments whose last index build failed", &[], f64::from(failed));
        out.set("side_index_bytes", "Size of the open side indexes", &[], bytes as f64);
    }
}

impl Replicas {
    /// Builds and deletes side indexes until the catalog closes.
    pub async fn maintain_side_indexes(self: Arc<Self>) {
        let (mut catalog, mut checked) = (self.catalog.clone(), Instant::now());
        // Segments may have moved, and configs changed, while this server was down.
        let mut suspects = self.files.indexed_segments();
        loop {
            catalog.mark_unchanged();
            self.reconcile_side_indexes(&std::mem::take(&mut suspects));
            tokio::time::sleep(PASS_INTERVAL).await;
            tokio::select! {
                changed = catalog.changed() => if changed.is_err() { return },
                () = self.side_indexes.wake.notified() => {}
                () = tokio::time::sleep(CHECK_INTERVAL) => {}
            }
            if checked.elapsed() >= CHECK_INTERVAL {
                let this = self.clone();
                let joined = spawn_blocking(move || this.damaged_side_indexes()).await;
                suspects = report_join("side-indexes", joined).unwrap_or_default();
                checked = Instant::now();
            }
        }
    }

    /// Whether a loaded segment has exactly the wanted indexes. The error is that of its last build.
    pub(crate) fn has_side_indexes(&self, id: ReplicaId, wanted: &[SideIndexSpec]) -> io::Result<bool> {
        let Some(task) = lock(&self.side_indexes.tasks).get(&id).cloned() else { return Ok(wanted.is_empty()) };
        match task.outcome.get().filter(|_| *task.wanted == *wanted && !task.cancel.is_cancelled()) {
            None => Ok(false),
            Some(Ok(())) => Ok(!task.is_damaged()),
            Some(Err(failure)) => Err(io::Error::new(failure.kind, failure.reason.clone())),
        }
    }

    fn damaged_side_indexes(&self) -> Vec<ReplicaId> {
        let tasks = lock(&self.side_indexes.tasks).clone();
        tasks.into_iter().filter(|(_, task)| task.is_damaged()).map(|(id, _)| id).collect()
    }

    /// Starts a task for each segment whose wanted indexes have changed, and for `suspects`.
    fn reconcile_side_indexes(self: &Arc<Self>, suspects: &[ReplicaId]) {
        let mut tasks = lock(&self.side_indexes.tasks);
        let state = self.catalog.borrow().clone();
        let mut goals = wanted_indexes(&state, &self.handles.read().unwrap_or_else(PoisonError::into_inner));
        for id in tasks.keys().chain(suspects) {
            goals.entry(*id).or_default();
        }
        for id in suspects {
            if tasks.get(id).is_some_and(|task| task.outcome.get().is_some()) {
                tasks.remove(id);
            }
        }
        for (id, (segment, wanted)) in goals {
            let is_current =
                |task: &Task| task.segment.ptr_eq(&segment) && task.wanted == wanted && !task.cancel.is_cancelled();
            match tasks.get(&id).map(|task| (task.outcome.get(), is_current(task))) {
                Some((None, true)) => {}
                Some((None, false)) => tasks[&id].cancel.cancel(),
                Some((Some(Err(failure)), true)) if Instant::now() < failure.retry_at => {}
                Some((Some(Ok(())), true)) => {
                    if wanted.is_empty() {
                        tasks.remove(&id);
                    }
                }
                _ => {
                    let task = Arc::new(Task { segment, wanted, cancel: CancelToken::new(), outcome: OnceLock::new() });
                    tasks.insert(id, task.clone());
                    tokio::spawn(self.clone().run_index_task(id, task));
                }
            }
        }
    }

    async fn run_index_task(self: Arc<Self>, id: ReplicaId, task: Arc<Task>) {
        let outcome = AssertUnwindSafe(self.update_folder(id, &task)).catch_unwind().await.unwrap_or_else(|panic| {
            report_panic("side-indexes", &*panic);
            Err(io::Error::other("the build crashed; see the server's log"))
        });
        let outcome = outcome.map_err(|error| {
            let reason = error_chain(&error);
            if !task.cancel.is_cancelled() {
                tracing::warn!(%reason, "side indexes are incomplete; queries scan until a retry succeeds");
            }
            let retry = if error.kind() == io::ErrorKind::OutOfMemory { MEMORY_RETRY } else { FAILURE_RETRY };
            Failure { kind: error.kind(), reason, retry_at: Instant::now() + retry.backoff().next_delay() }
        });
        task.outcome.get_or_init(|| outcome);
        self.side_indexes.wake.notify_one();
    }

    async fn update_folder(self: &Arc<Self>, id: ReplicaId, task: &Arc<Task>) -> io::Result<()> {
        let missing = {
            let _thread = self.side_indexes.openers.acquire().await;
            let loaded = self.handles.read().unwrap_or_else(PoisonError::into_inner).get(&id).cloned();
            let (folder, task) = (self.files.index_folder(id), task.clone());
            spawn_blocking(move || match task.segment.upgrade().or(loaded) {
                Some(segment) => side_files::open(&folder, &segment, &task.wanted),
                None => side_files::remove_folder(&folder).map(|()| Vec::new()),
            })
            .await??
        };
        let (shutdown, mut outcome) = (CancelOnDrop(CancelToken::new()), Ok(()));
        for spec in missing {
            let _thread = self.side_indexes.builders.acquire().await;
            tokio::time::sleep(BUILD_PAUSE).await;
            if task.cancel.is_cancelled() {
                break;
            }
            let (this, task, shutdown) = (self.clone(), task.clone(), shutdown.0.clone());
            let built = spawn_blocking(move || {
                this.throttles().run_build(|| {
                    let Some(segment) = task.segment.upgrade() else { return Ok(()) };
                    let is_cancelled = || task.cancel.is_cancelled() || shutdown.is_cancelled();
                    side_files::build(&this.files.index_folder(id), &segment, &spec, &is_cancelled).map_err(|error| {
                        let what = format!("the {} index of {} in {}", spec.kind.name(), spec.column, segment.name());
                        io::Error::new(error.kind(), format!("cannot build {what}: {error}"))
                    })
                })
            });
            // One index that fails does not hold up the others.
            let built = built.await?;
            outcome = outcome.and(built);
        }
        outcome
    }
}

type Goal = (Weak<SegmentHandle>, Arc<[SideIndexSpec]>);

/// Leaves out segments that are not visible yet, or are loaded only for queries that began before their replacement.
fn wanted_indexes(state: &State, handles: &Handles) -> HashMap<ReplicaId, Goal> {
    let mut goals = HashMap::new();
    for table in state.tables() {
        let schema = state.schema(&table.schema).and_then(|row| row.schema().ok());
        let wanted = table.config().ok().zip(schema).map(|(config, schema)| config.side_indexes(schema));
        let Some(wanted) = wanted.filter(|wanted| !wanted.is_empty()).map(Arc::<[_]>::from) else { continue };
        for segment in table.segments() {
            let id = (table.incarnation, segment.ordinal, segment.generation);
            goals.extend(handles.get(&id).map(|handle| (id, (Arc::downgrade(handle), wanted.clone()))));
        }
    }
    goals
}
