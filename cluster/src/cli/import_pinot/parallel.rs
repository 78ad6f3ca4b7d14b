use anyhow::Result;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The results in the order of `items`. No call starts after one has failed.
pub(super) fn try_map<I: Sync, T: Send + Sync>(
    items: &[I],
    threads: usize,
    call: impl Fn(&I) -> Result<T> + Sync,
) -> Result<Vec<T>> {
    let next = AtomicUsize::new(0);
    let results: Vec<_> = items.iter().map(|_| OnceLock::new()).collect();
    let work = || {
        for at in std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed)).take_while(|at| *at < items.len()) {
            if results[at].get_or_init(|| call(&items[at])).is_err() {
                next.store(items.len(), Ordering::Relaxed);
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..threads.min(items.len()) {
            // Planning a derived column recurses as deeply as on the main thread.
            std::thread::Builder::new().stack_size(8 << 20).spawn_scoped(scope, work)?;
        }
        anyhow::Ok(())
    })?;
    results.into_iter().filter_map(OnceLock::into_inner).collect()
}
