//! Of queries that would do the same work at once, one does it, and the others find what it leaves.

use cluster_types::sync::lock;
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::sync::Semaphore;

/// Works that are remembered for having left nothing.
const VAIN: usize = 256;

#[derive(Debug)]
pub struct Turns {
    /// By the work's key: closed when it ends.
    taken: Mutex<HashMap<u64, Arc<Semaphore>>>,
    vain: [AtomicU64; VAIN],
}

/// The right to do a work, until this is dropped.
#[derive(Debug)]
pub struct Turn(Option<(Arc<Turns>, u64)>);

impl Turns {
    pub fn new() -> Arc<Turns> {
        Arc::new(Turns { taken: Mutex::default(), vain: std::array::from_fn(|_| AtomicU64::new(0)) })
    }

    /// Takes the turn for a work. `None`: somebody else had it, and has ended.
    pub async fn take(self: &Arc<Self>, work: u64) -> Option<Turn> {
        if self.vain_at(work).load(Ordering::Relaxed) == work {
            return Some(Turn(None));
        }
        let ended = match self.lock().entry(work) {
            Entry::Occupied(taken) => taken.get().clone(),
            Entry::Vacant(free) => {
                free.insert(Arc::new(Semaphore::new(0)));
                return Some(Turn(Some((self.clone(), work))));
            }
        };
        // It has no permits, and is closed at the end.
        let _ = ended.acquire().await;
        None
    }

    /// The work left nothing that others could find: nobody waits for it again.
    pub fn left_nothing(&self, work: u64) {
        self.vain_at(work).store(work, Ordering::Relaxed);
    }

    fn vain_at(&self, work: u64) -> &AtomicU64 {
        &self.vain[(work % VAIN as u64) as usize]
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<u64, Arc<Semaphore>>> {
        // Each change is one insert or remove.
        lock(&self.taken)
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        if let Some((turns, work)) = &self.0
            && let Some(ended) = turns.lock().remove(work)
        {
            ended.close();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[tokio::test]
    async fn the_second_waits_for_the_first() {
        let turns = Turns::new();
        let first = turns.take(7).await.unwrap();
        assert!(turns.take(8).await.is_some());
        let second = tokio::spawn({
            let turns = turns.clone();
            async move { turns.take(7).await.is_none() }
        });
        tokio::time::sleep(Duration::from_millis(20)).await;
        assert!(!second.is_finished());
        drop(first);
        assert!(second.await.unwrap());
        let _again = turns.take(7).await.unwrap();
        turns.left_nothing(7);
        assert!(turns.take(7).await.is_some());
    }
}
