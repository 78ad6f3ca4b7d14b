//! Decoded plans by hash. A cached plan keeps its bound expressions between requests.

use bytes::Bytes;
use cluster_leaf::protocol::{EncodedPlan, Failure};
use shard_plan::LeafPlan;
use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, PoisonError, RwLock};

const PLANS_MAX: usize = 4096;
const ENCODED_BYTES_MAX: usize = 8 << 20;

#[derive(Default)]
pub(super) struct PlanCache(RwLock<Plans>);

#[derive(Default)]
struct Plans {
    by_hash: HashMap<u128, Arc<LeafPlan>>,
    /// Hash and encoded size, oldest first.
    queue: VecDeque<(u128, usize)>,
    bytes: usize,
}

impl PlanCache {
    /// `bytes` is empty if the broker expects a hit.
    pub fn resolve(&self, hash: u128, bytes: Bytes) -> Result<Arc<LeafPlan>, Failure> {
        if let Some(plan) = self.0.read().unwrap_or_else(PoisonError::into_inner).by_hash.get(&hash) {
            return Ok(plan.clone());
        }
        if bytes.is_empty() {
            return Err(Failure::UnknownPlan);
        }
        let size = bytes.len();
        let plan = Arc::new(EncodedPlan { hash, bytes }.decode()?);
        let mut plans = self.0.write().unwrap_or_else(PoisonError::into_inner);
        if size <= ENCODED_BYTES_MAX && plans.by_hash.insert(hash, plan.clone()).is_none() {
            plans.queue.push_back((hash, size));
            plans.bytes += size;
        }
        while (plans.queue.len() > PLANS_MAX || plans.bytes > ENCODED_BYTES_MAX)
            && let Some((oldest, size)) = plans.queue.pop_front()
        {
            plans.by_hash.remove(&oldest);
            plans.bytes -= size;
        }
        Ok(plan)
    }
}
