//! Threads for the partitions of one query.
//!
//! DataFusion can compute for minutes between two batches, so queries do not share threads: the kernel shares the cores.

use crate::error::{Result, SqlError};
use crate::execution::execute::ended;
use crate::functions::batch_memory::{self, BATCH_ROWS};
use crate::functions::watch;
use cluster_types::ErrorCode;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use tokio::runtime::{Builder, Runtime};

/// Plans are walked recursively. Only touched pages cost memory.
const STACK_BYTES: usize = 256 << 20;
/// Workers of all queries, per core. Beyond that a query has its own thread only.
const WORKERS_PER_CORE: usize = 2;

static RUNNING: AtomicUsize = AtomicUsize::new(0);

struct Workers {
    runtime: Option<Runtime>,
    count: usize,
    stop: Arc<AtomicBool>,
}

/// Runs `work` and the tasks that it spawns on up to `wanted` threads, under the limits of the calling thread's query.
/// All of them have ended when this returns. `None`: rows were too wide for the batch size.
pub async fn run<T: Send + 'static>(
    wanted: usize,
    cores: usize,
    work: impl Future<Output = Result<T>> + Send + 'static,
) -> Result<Option<T>> {
    let free = |running: usize| (cores * WORKERS_PER_CORE).saturating_sub(running).min(wanted);
    let taken = RUNNING.try_update(Ordering::Relaxed, Ordering::Relaxed, |running| {
        (free(running) > 1).then(|| running + free(running))
    });
    let Ok(before) = taken else {
        let outcome = work.await;
        return if batch_memory::batch_rows() < BATCH_ROWS { Ok(None) } else { outcome.map(Some) };
    };
    let mut workers = Workers { runtime: None, count: free(before), stop: Arc::default() };
    let too_wide = Arc::new(AtomicBool::new(false));
    let (query, sizing, noted) =
        (watch::Helper::of_this_thread(workers.stop.clone()), batch_memory::sizing(), too_wide.clone());
    let runtime = Builder::new_multi_thread()
        .worker_threads(workers.count)
        .thread_name("stage")
        .thread_stack_size(STACK_BYTES)
        .enable_time()
        .on_thread_park(watch::release_cpu)
        .on_thread_start(move || {
            query.enter();
            batch_memory::adopt(sizing);
        })
        .on_thread_stop(move || {
            noted.fetch_or(batch_memory::batch_rows() < BATCH_ROWS, Ordering::Relaxed);
            watch::Helper::leave();
        })
        .build()
        .map_err(|error| SqlError::new(ErrorCode::ServerOutOfCapacity, format!("no threads for the query: {error}")))?;
    let outcome = workers.runtime.insert(runtime).spawn(work).await;
    drop(workers);
    match outcome.map_err(ended)? {
        Err(_) if too_wide.load(Ordering::Relaxed) => Ok(None),
        outcome => outcome.map(Some),
    }
}

impl Drop for Workers {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        // Waiting for the threads frees the query's memory before it ends. Tokio refuses to wait on a thread that runs tasks.
        let runtime = &mut self.runtime;
        std::thread::scope(|scope| drop(std::thread::Builder::new().spawn_scoped(scope, || drop(runtime.take()))));
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
        RUNNING.fetch_sub(self.count, Ordering::Relaxed);
    }
}
