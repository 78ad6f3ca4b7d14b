//! One memory limit for the dictionaries, chunks and batches of all columns.

use crate::error::{Error, Result};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// A share of the limit, released on drop.
pub(crate) struct Reservation {
    limit: usize,
    total: Arc<AtomicUsize>,
    bytes: usize,
}

impl Reservation {
    pub fn with_limit(limit: usize) -> Reservation {
        Reservation { limit, total: Arc::default(), bytes: 0 }
    }

    /// Another share of the same limit.
    pub fn reserve(&self, bytes: usize) -> Result<Reservation> {
        let mut other = Reservation { limit: self.limit, total: self.total.clone(), bytes: 0 };
        other.resize(bytes)?;
        Ok(other)
    }

    pub fn resize(&mut self, bytes: usize) -> Result<()> {
        // All shares belong to one reader, so nothing changes the total between the load and the store.
        let others = self.total.load(Relaxed) - self.bytes;
        if bytes > self.limit - others {
            return Err(Error::TooLarge(format!("decoding it needs more than {} bytes of memory", self.limit)));
        }
        self.total.store(others + bytes, Relaxed);
        self.bytes = bytes;
        Ok(())
    }

    pub fn grow(&mut self, bytes: usize) -> Result<()> {
        self.resize(self.bytes.saturating_add(bytes))
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Relaxed);
    }
}
