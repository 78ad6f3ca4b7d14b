//! Memory reservations for request bodies and loads.

use crate::ApiError;
use axum::http::StatusCode;
use cluster_base::net::shed_stalled_clients;
use cluster_types::TableIncarnation;
use cluster_types::sync::lock;
use shard::memory::{MemoryPool, OutOfMemory, Purpose, Reservation};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};

/// A body of this size costs no more than its connection's buffers.
const UNCOUNTED_BODY_BYTES: usize = 64 << 10;
const BODY_WAIT: Duration = Duration::from_secs(5);
const LOAD_BYTES_MAX: u64 = 1536 << 20;
/// Each takes one of the threads for REST calls, of which a node has at least 32.
const LOADS_MAX: usize = 24;
const LOADS_PER_TABLE_MAX: usize = LOADS_MAX / 2;
/// How long a load waits for memory while no other load is ahead of it.
const LOAD_WAIT: Duration = Duration::from_secs(60);
const RETRY: Duration = Duration::from_millis(20);

fn unavailable(error: OutOfMemory) -> ApiError {
    ApiError::new(StatusCode::SERVICE_UNAVAILABLE, error.to_string())
}

/// Grows a body's reservation to cover `length` bytes and the copy that joins them.
pub(crate) async fn reserve_body(held: &mut Option<Reservation>, length: usize) -> Result<(), ApiError> {
    if length <= UNCOUNTED_BODY_BYTES {
        return Ok(());
    }
    let (held, started) =
        (held.get_or_insert_with(|| MemoryPool::global().reservation(Purpose::Requests)), Instant::now());
    while let Err(error) = held.try_resize(2 * length as u64) {
        if started.elapsed() >= BODY_WAIT {
            return Err(unavailable(error));
        }
        shed_stalled_clients();
        tokio::time::sleep(RETRY).await;
    }
    Ok(())
}

fn load_bytes() -> u64 {
    MemoryPool::global().share(Purpose::Load).min(LOAD_BYTES_MAX)
}

/// Admits as many loads into one table as fit in memory together. A load frees its memory before it waits for servers,
/// so without these limits tables with sick servers could take all threads for REST calls.
pub(crate) async fn admit_load(table: TableIncarnation) -> (OwnedSemaphorePermit, SemaphorePermit<'static>) {
    static NODE: Semaphore = Semaphore::const_new(LOADS_MAX);
    static TABLES: Mutex<BTreeMap<TableIncarnation, Arc<Semaphore>>> = Mutex::new(BTreeMap::new());
    let semaphore = {
        let fitting = MemoryPool::global().share(Purpose::Load) / load_bytes().max(1);
        let permits = (fitting as usize).clamp(1, LOADS_PER_TABLE_MAX);
        let mut tables = lock(&TABLES);
        tables.retain(|_, semaphore| Arc::strong_count(semaphore) > 1);
        tables.entry(table).or_insert_with(|| Arc::new(Semaphore::new(permits))).clone()
    };
    let of_table = semaphore.acquire_owned().await.expect("it is never closed");
    (of_table, NODE.acquire().await.expect("it is never closed"))
}

/// Waits for the memory of one load. The size depends on the limit alone, because it decides how a file is cut
/// into segments. Half of it must be free; the rest may come from the headroom, at the expense of large queries.
pub(crate) async fn reserve_load() -> Result<Reservation, ApiError> {
    let pool = MemoryPool::global();
    let (bytes, mut since) = (load_bytes(), Instant::now());
    loop {
        match pool.try_reserve(Purpose::Load, bytes / 2).and_then(|mut half| half.try_resize(bytes).map(|()| half)) {
            Ok(reservation) => return Ok(reservation),
            Err(_) if pool.reserved(Purpose::Load) > 0 => since = Instant::now(),
            Err(error) if since.elapsed() >= LOAD_WAIT => return Err(unavailable(error)),
            Err(_) => {}
        }
        tokio::time::sleep(RETRY).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[test]
    fn loads_are_limited_per_table_and_per_node() {
        let admit_all =
            |table| Vec::from_iter(std::iter::from_fn(|| admit_load(TableIncarnation(table)).now_or_never()));
        let (first, second) = (admit_all(1), admit_all(2));
        assert_eq!((first.len(), second.len(), admit_all(3).len()), (12, 12, 0));
        drop(first);
        assert_eq!(admit_all(3).len(), 12);
    }
}
