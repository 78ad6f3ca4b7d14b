//! The Tokio runtimes of a node (E-15): *edge* answers HTTP, plans, reduces and encodes at normal priority; *bulk* (builds,
//! downloads) and *above* (queries above the leaves) run what may take long at nice 15, so that it never stands in front of a
//! small query. Shards have threads of their own.

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use tokio::runtime::{Builder, Handle, Runtime};

/// Nice value of bulk threads (E-15).
pub(crate) const BULK_NICE: i32 = 15;

/// A request to the controller keeps its thread while it waits for a server, so a few must not be able to take them all.
const REQUEST_THREADS_MIN: usize = 32;

/// Stack of a query above the leaves: DataFusion follows a chain of ANDs term by term. Only what is used of it takes memory.
const STACK_BYTES: usize = 256 << 20;

#[derive(Debug)]
pub struct Runtimes {
    edge: Runtime,
    bulk: Runtime,
    /// Only its blocking threads work: DataFusion does not return between two batches, so the kernel shares the cores between
    /// queries.
    above: Runtime,
}

impl Runtimes {
    /// `cores` is what the process may use, `queries` how many run at once; edge threads run on `edge_cpus`, if there are any.
    ///
    /// Each edge thread has a part of the CPUs for itself. Beside a long scan Linux leaves two of them waiting for each other
    /// on one CPU, since it moves a thread that waits only to a CPU that is idle.
    pub fn start(cores: usize, queries: usize, edge_cpus: &[usize]) -> io::Result<Runtimes> {
        Runtimes::start_with(cores, cores.clamp(1, 4), queries, edge_cpus, BULK_NICE)
    }

    /// `join_nice` is the nice value of the threads that run joins, windows and subqueries.
    pub(crate) fn start_with(
        cores: usize,
        edge_threads: usize,
        queries: usize,
        edge_cpus: &[usize],
        join_nice: i32,
    ) -> io::Result<Runtimes> {
        let all: Arc<[usize]> = shard::usable_cpus().into();
        let own = if edge_cpus.is_empty() { all.to_vec() } else { edge_cpus.to_vec() };
        let workers = edge_threads.min(own.len().max(1));
        // On CPUs that others use too, a thread must be able to leave a busy one.
        let parts = if edge_cpus.is_empty() { workers.min(4) } else { workers };
        let (settled, settling) = mpsc::channel();
        let (started, everywhere) = (AtomicUsize::new(0), all.clone());
        let edge = Builder::new_multi_thread()
            .worker_threads(workers)
            .max_blocking_threads(workers.max(16))
            .thread_name("edge")
            .thread_stack_size(STACK_BYTES)
            .on_thread_start(move || {
                // The workers come first; what starts later runs blocking calls.
                let number = started.fetch_add(1, Ordering::Relaxed);
                settle(if number < workers { part(&own, number % parts, parts) } else { &everywhere });
                let _ = settled.send(());
            })
            .enable_all()
            .build()?;
        settling.iter().take(workers).for_each(drop);
        // These threads are started by edge threads too, and would stay on their CPUs.
        let behind = |nice: i32| {
            let all = all.clone();
            move || {
                settle(&all);
                lower_priority(nice);
            }
        };
        let bulk = Builder::new_multi_thread()
            .worker_threads(cores.max(1))
            .max_blocking_threads((cores * 2).max(REQUEST_THREADS_MIN))
            .thread_name("bulk")
            .on_thread_start(behind(BULK_NICE))
            .enable_all()
            .build()?;
        let above = Builder::new_current_thread()
            .thread_stack_size(STACK_BYTES)
            .max_blocking_threads(queries.max(1))
            .thread_name("above")
            .on_thread_start(behind(join_nice))
            .build()?;
        Ok(Runtimes { edge, bulk, above })
    }

    pub fn edge(&self) -> &Handle {
        self.edge.handle()
    }

    pub fn bulk(&self) -> &Handle {
        self.bulk.handle()
    }

    /// A thread for each query.
    pub fn above(&self) -> &Handle {
        self.above.handle()
    }

    /// Ends all; what still runs after `grace` is left behind.
    pub fn shutdown(self, grace: std::time::Duration) {
        self.edge.shutdown_timeout(grace);
        self.above.shutdown_timeout(grace);
        self.bulk.shutdown_timeout(grace);
    }
}

/// One of `parts` parts of neighbouring CPUs, each as large as the next give or take one.
fn part(cpus: &[usize], number: usize, parts: usize) -> &[usize] {
    &cpus[cpus.len() * number / parts..cpus.len() * (number + 1) / parts]
}

fn settle(cpus: &[usize]) {
    if let Err(error) = shard::run_on(cpus) {
        tracing::warn!(%error, "a thread cannot choose its CPUs, so that small queries may wait for each other");
    }
}

fn lower_priority(nice: i32) {
    if let Err(error) = shard::yield_to_edge(nice) {
        tracing::warn!(%error, "bulk threads keep normal priority, so that long queries can delay short ones");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bulk_threads_are_nice_and_edge_threads_are_not() {
        let runtimes = Runtimes::start(2, 2, &[]).unwrap();
        let nice = || rustix::process::getpriority_process(None).unwrap();
        let here = nice();
        let bulk = runtimes.edge().block_on(async {
            let bulk = runtimes.bulk().spawn(async move { nice() }).await.unwrap();
            let blocking = runtimes.bulk().spawn_blocking(nice).await.unwrap();
            let above = runtimes.above().spawn_blocking(nice).await.unwrap();
            (bulk, blocking, above)
        });
        let edge = runtimes.edge().block_on(async { tokio::spawn(async move { nice() }).await.unwrap() });
        assert_eq!(bulk, (BULK_NICE, BULK_NICE, BULK_NICE));
        assert_eq!(edge, here);
        runtimes.shutdown(std::time::Duration::from_secs(1));
    }

    #[test]
    fn edge_threads_share_no_cpu_and_what_they_start_may_run_anywhere() {
        let all = shard::usable_cpus();
        let runtimes = Runtimes::start(all.len(), 2, &[]).unwrap();
        let workers = all.len().min(4);
        // All at once, so that each worker has one.
        let met = Arc::new(std::sync::Barrier::new(workers));
        let places: Vec<_> = (0..workers)
            .map(|_| {
                let met = met.clone();
                runtimes.edge().spawn(async move {
                    met.wait();
                    shard::usable_cpus()
                })
            })
            .collect();
        let mut places: Vec<usize> = runtimes
            .edge()
            .block_on(async { futures_util::future::join_all(places).await })
            .into_iter()
            .flat_map(Result::unwrap)
            .collect();
        places.sort_unstable();
        assert_eq!(places, all);
        let started = runtimes.edge().block_on(async {
            let (bulk, above) = (runtimes.bulk().clone(), runtimes.above().clone());
            tokio::spawn(async move {
                let helper = tokio::task::spawn_blocking(shard::usable_cpus).await.unwrap();
                (
                    helper,
                    bulk.spawn_blocking(shard::usable_cpus).await.unwrap(),
                    above.spawn_blocking(shard::usable_cpus).await.unwrap(),
                )
            })
            .await
            .unwrap()
        });
        assert_eq!(started, (all.clone(), all.clone(), all));
        runtimes.shutdown(std::time::Duration::from_secs(1));
    }

    #[test]
    fn parts_of_cpus_leave_none_out() {
        let cpus: Vec<usize> = (0..7).collect();
        assert_eq!((part(&cpus, 0, 3), part(&cpus, 1, 3), part(&cpus, 2, 3)), (&cpus[..2], &cpus[2..4], &cpus[4..]));
    }
}
