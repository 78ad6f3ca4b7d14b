//! State that the partitions of one execution of an operator share.

use cluster_types::sync::lock;
use std::fmt;
use std::sync::Mutex;

/// The operator lets go of the state once every partition has it, so that it is freed with their streams. A partition that is
/// executed again, as the left side of a nested-loop join may be, starts another execution.
pub struct SharedState<T>(Mutex<Option<(T, Vec<bool>)>>);

impl<T: Clone> SharedState<T> {
    pub fn get(&self, partition: usize, partitions: usize, create: impl FnOnce() -> T) -> T {
        let mut slot = lock(&self.0);
        let current = slot.take().filter(|(_, started)| !started[partition]);
        let (state, mut started) = current.unwrap_or_else(|| (create(), vec![false; partitions]));
        started[partition] = true;
        if started.contains(&false) {
            *slot = Some((state.clone(), started));
        }
        state
    }
}

impl<T> Default for SharedState<T> {
    fn default() -> Self {
        SharedState(Mutex::new(None))
    }
}

impl<T> fmt::Debug for SharedState<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SharedState")
    }
}
