//! A memory limit that the caches of one kind on a node share.

use crate::error::Result;
use shard_plan::Error as PlanError;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

#[derive(Debug)]
pub(crate) struct Quota {
    /// What it limits, in the plural.
    name: &'static str,
    limit: u64,
    used: AtomicU64,
}

impl Quota {
    pub fn new(name: &'static str, limit: u64) -> Arc<Quota> {
        Arc::new(Quota { name, limit, used: AtomicU64::new(0) })
    }

    pub fn limit(&self) -> u64 {
        self.limit
    }

    pub fn used(&self) -> u64 {
        self.used.load(Relaxed)
    }

    pub fn reserve(self: &Arc<Self>, bytes: usize) -> Result<Reservation> {
        let reservation = Reservation { quota: self.clone(), bytes: AtomicU64::new(0) };
        reservation.grow(bytes)?;
        Ok(reservation)
    }
}

/// Released on drop.
#[derive(Debug)]
pub(crate) struct Reservation {
    quota: Arc<Quota>,
    bytes: AtomicU64,
}

impl Reservation {
    pub fn grow(&self, bytes: usize) -> Result<()> {
        let (Quota { name, limit, used }, bytes) = (&*self.quota, bytes as u64);
        if used.try_update(Relaxed, Relaxed, |used| Some(used + bytes).filter(|total| total <= limit)).is_err() {
            let message = format!("{name} need more than {limit} bytes: give the node more memory");
            return Err(PlanError::Memory(message).into());
        }
        self.bytes.fetch_add(bytes, Relaxed);
        Ok(())
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.quota.used.fetch_sub(*self.bytes.get_mut(), Relaxed);
    }
}
