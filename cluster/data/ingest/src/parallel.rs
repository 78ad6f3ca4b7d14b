//! The same work on many things at once.

use cluster_types::sync::lock;
use std::cmp::Ordering;
use std::sync::{Mutex, PoisonError};

/// Calls `f` for every item, on this thread and as many others as make `threads`; answers come in the order of the items.
pub(crate) fn map<T: Send, R: Send>(threads: usize, items: Vec<T>, f: impl Fn(T) -> R + Sync) -> Vec<R> {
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
        (0..others).for_each(|_| drop(scope.spawn(work)));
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
