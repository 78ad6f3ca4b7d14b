//! The same work on many things at once.

use cluster_types::sync::lock;
use std::cmp::Ordering;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Mutex, PoisonError};
use std::thread::Builder;

/// Calls `f` for every item, on this thread and as many others as make `threads`; answers come in the order of the items.
pub fn map<T: Send, R: Send>(threads: usize, items: Vec<T>, f: impl Fn(T) -> R + Sync) -> Vec<R> {
    map_on(Builder::new, threads, items, f)
}

/// Like [`map`], but no call starts after one has failed. The stacks are large enough to plan a derived column.
pub fn try_map<T: Sync, R: Send, E: Send>(
    threads: usize,
    items: &[T],
    f: impl Fn(&T) -> Result<R, E> + Sync,
) -> Result<Vec<R>, E> {
    let failed = AtomicBool::new(false);
    let call = |item: &T| (!failed.load(Relaxed)).then(|| f(item).inspect_err(|_| failed.store(true, Relaxed)));
    map_on(|| Builder::new().stack_size(8 << 20), threads, items.iter().collect(), call).into_iter().flatten().collect()
}

fn map_on<T: Send, R: Send>(
    thread: fn() -> Builder,
    threads: usize,
    items: Vec<T>,
    f: impl Fn(T) -> R + Sync,
) -> Vec<R> {
    let others = threads.min(items.len()).saturating_sub(1);
    let answers = Mutex::new(Vec::with_capacity(items.len()));
    let rest = Mutex::new(items.into_iter().enumerate());
    let work = || {
        loop {
            let next = lock(&rest).next();
            let Some((i, item)) = next else { return };
            let answer = f(item);
            lock(&answers).push((i, answer));
        }
    };
    std::thread::scope(|scope| {
        // If a thread cannot start, the others do its share.
        (0..others).for_each(|_| drop(thread().spawn_scoped(scope, work)));
        work();
    });
    let mut answers = answers.into_inner().unwrap_or_else(PoisonError::into_inner);
    answers.sort_unstable_by_key(|(i, _)| *i);
    answers.into_iter().map(|(_, answer)| answer).collect()
}

/// Sorts items of which no two are equal.
pub(crate) fn sort<T: Send>(threads: usize, items: &mut [T], compare: impl Fn(&T, &T) -> Ordering + Sync) {
    let part = items.len().div_ceil(threads.max(1)).max(1);
    map(threads, items.chunks_mut(part).collect(), |part| part.sort_unstable_by(&compare));
    // This sort finds the parts that are in order, and merges them.
    items.sort_by(compare);
}
