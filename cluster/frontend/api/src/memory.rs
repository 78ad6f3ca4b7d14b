//! Memory reservations for request bodies and loads.

use crate::ApiError;
use axum::http::StatusCode;
use cluster_base::net::shed_stalled_clients;
use shard::memory::{MemoryPool, OutOfMemory, Purpose, Reservation};
use std::time::{Duration, Instant};

/// A body of this size costs no more than its connection's buffers.
const UNCOUNTED_BODY_BYTES: usize = 64 << 10;
const BODY_WAIT: Duration = Duration::from_secs(5);
const LOAD_BYTES_MAX: u64 = 1536 << 20;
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

/// Waits for the memory of one load. The size depends on the limit alone, because it decides how a file is cut
/// into segments. Half of it must be free; the rest may come from the headroom, at the expense of large queries.
pub(crate) async fn reserve_load() -> Result<Reservation, ApiError> {
    let pool = MemoryPool::global();
    let (bytes, mut since) = (pool.share(Purpose::Load).min(LOAD_BYTES_MAX), Instant::now());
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
