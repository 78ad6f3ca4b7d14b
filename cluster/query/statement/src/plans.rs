//! Plans by the shape of their query, bounded (E-3).
//!
//! A first look-up by shape says which literals are parameters; the others' values are part of the second key. Queries read
//! one version of the table and take no lock: a new plan, which has cost far more, makes the next version.

use crate::params::ParamSlot;
use crate::shape::{Role, Shape};
use arc_swap::ArcSwap;
use cluster_types::sync::lock;
use std::collections::HashMap;
use std::hash::{BuildHasher, Hasher, RandomState};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Plans of type `P`.
#[derive(Debug)]
pub struct PlanCache<P> {
    entries: usize,
    known: ArcSwap<Known<P>>,
    /// Counts the plans that were added: the time by which an entry was last used.
    clock: AtomicU64,
    adding: Mutex<()>,
}

#[derive(Debug)]
struct Known<P> {
    /// By shape: which literals are parameters.
    shapes: HashMap<Arc<[u8]>, Arc<[Role]>, Seed>,
    plans: HashMap<Arc<[u8]>, Arc<Entry<P>>, Seed>,
}

#[derive(Debug)]
struct Entry<P> {
    plan: Arc<P>,
    used: AtomicU64,
    shape: Arc<[u8]>,
    bytes: usize,
}

impl<P> Known<P> {
    fn bytes(&self) -> usize {
        self.plans.values().map(|entry| entry.bytes).sum()
    }
}

impl<P> Clone for Known<P> {
    fn clone(&self) -> Self {
        Known { shapes: self.shapes.clone(), plans: self.plans.clone() }
    }
}

impl<P> PlanCache<P> {
    pub fn new(entries: usize) -> PlanCache<P> {
        let seed = Seed(RandomState::new().hash_one(0u64));
        let known = Known { shapes: HashMap::with_hasher(seed), plans: HashMap::with_hasher(seed) };
        PlanCache { entries, known: ArcSwap::from_pointee(known), clock: AtomicU64::new(0), adding: Mutex::default() }
    }

    pub fn get(&self, shape: &mut Shape<'_>) -> Option<Arc<P>> {
        let known = self.known.load();
        let roles = known.shapes.get(shape.key())?;
        let entry = shape.with_fixed(roles, |key| known.plans.get(key))?;
        let now = self.clock.load(Ordering::Relaxed);
        // Written once a version, so that threads do not take the line from each other.
        if entry.used.load(Ordering::Relaxed) != now {
            entry.used.store(now, Ordering::Relaxed);
        }
        Some(entry.plan.clone())
    }

    /// The same for queries that one plan will do for, as far as that is known.
    pub fn likeness(&self, shape: &mut Shape<'_>) -> u64 {
        let known = self.known.load();
        let hash = |key: &[u8]| known.plans.hasher().hash_one(key);
        match known.shapes.get(shape.key()) {
            Some(roles) => shape.with_fixed(roles, hash),
            None => hash(shape.key()),
        }
    }

    /// The roles in the latest plan of this shape.
    pub fn roles(&self, shape: &Shape<'_>) -> Option<Arc<[Role]>> {
        self.known.load().shapes.get(shape.key()).cloned()
    }

    /// `params` are the plan's.
    pub fn insert(&self, shape: &mut Shape<'_>, params: &[ParamSlot], plan: &Arc<P>) {
        self.insert_sized(shape, params, plan, 0);
    }

    /// [`PlanCache::insert`] for a plan that takes `bytes` of memory.
    pub fn insert_sized(&self, shape: &mut Shape<'_>, params: &[ParamSlot], plan: &Arc<P>, bytes: usize) {
        self.insert_with_roles(shape, roles(shape, params), plan, bytes);
    }

    /// [`PlanCache::insert_sized`] with the role of each literal.
    pub fn insert_with_roles(&self, shape: &mut Shape<'_>, roles: Vec<Role>, plan: &Arc<P>, bytes: usize) {
        if self.entries == 0 {
            return;
        }
        let key: Arc<[u8]> = shape.with_fixed(&roles, |key| key.into());
        let _adding = lock(&self.adding);
        let used = self.clock.fetch_add(1, Ordering::Relaxed) + 1;
        let mut known = Known::clone(&self.known.load());
        let shape = known.shapes.get_key_value(shape.key()).map_or_else(|| shape.key().into(), |(key, _)| key.clone());
        known.shapes.insert(shape.clone(), roles.into());
        known.plans.insert(key, Arc::new(Entry { plan: plan.clone(), used: AtomicU64::new(used), shape, bytes }));
        self.evict_and_store(known, usize::MAX);
    }

    /// Evicts plans until those left take at most `bytes_max`.
    pub fn trim(&self, bytes_max: usize) {
        let _adding = lock(&self.adding);
        if self.known.load().bytes() > bytes_max {
            self.evict_and_store(Known::clone(&self.known.load()), bytes_max);
        }
    }

    fn evict_and_store(&self, mut known: Known<P>, bytes_max: usize) {
        known.plans.retain(|_, entry| {
            if entry.bytes > bytes_max {
                known.shapes.remove(&entry.shape);
            }
            entry.bytes <= bytes_max
        });
        while known.plans.len() > self.entries || known.bytes() > bytes_max {
            let used = |entry: &Entry<P>| entry.used.load(Ordering::Relaxed);
            let Some(oldest) = known.plans.iter().min_by_key(|(_, e)| used(e)).map(|(k, _)| k.clone()) else { break };
            if let Some(gone) = known.plans.remove(&oldest)
                && !known.plans.values().any(|e| Arc::ptr_eq(&e.shape, &gone.shape))
            {
                known.shapes.remove(&gone.shape);
            }
        }
        self.known.store(Arc::new(known));
    }

    /// Plans held.
    pub fn len(&self) -> usize {
        self.known.load().plans.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// The literals of these parameters are parameters, and the others are fixed.
pub fn roles(shape: &Shape<'_>, params: &[ParamSlot]) -> Vec<Role> {
    let mut roles = vec![Role::Fixed; shape.literals()];
    for slot in params {
        if let Some(role) = roles.get_mut(slot.literal as usize) {
            *role = Role::Parameter;
        }
    }
    roles
}

/// Hashes the bytes of a key at once. The seed is the process's own, so that nobody can send keys that meet.
#[derive(Debug, Clone, Copy)]
struct Seed(u64);

impl BuildHasher for Seed {
    type Hasher = KeyHasher;

    fn build_hasher(&self) -> KeyHasher {
        KeyHasher(self.0)
    }
}

struct KeyHasher(u64);

impl Hasher for KeyHasher {
    fn write(&mut self, bytes: &[u8]) {
        self.0 = xxh3_64_with_seed(bytes, self.0);
    }

    /// Of a slice, whose bytes follow: their hash counts them.
    fn write_usize(&mut self, _length: usize) {}

    fn finish(&self) -> u64 {
        self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lexer::tokens;
    use shard_plan::Type;

    fn with_shape<T>(sql: &str, look: impl FnOnce(&mut Shape<'_>) -> T) -> T {
        look(&mut Shape::of(sql, &tokens(sql).unwrap(), Vec::new()))
    }

    #[test]
    fn the_plan_that_was_not_used_goes_first() {
        let cache = PlanCache::new(3);
        let params = [ParamSlot { literal: 0, away: 0, negated: false, ty: Type::INT, list: false }];
        let add = |sql: &str, plan: u32| with_shape(sql, |shape| cache.insert(shape, &params, &Arc::new(plan)));
        let get = |sql: &str| with_shape(sql, |shape| cache.get(shape).map(|plan| *plan));
        add("a = 1 LIMIT 1", 1);
        add("a = 1 LIMIT 2", 2);
        add("b = 1 LIMIT 2", 3);
        let like = |sql: &str| with_shape(sql, |shape| cache.likeness(shape));
        assert!(like("b = 1 LIMIT 2") == like("b = 7 LIMIT 2") && like("b = 1 LIMIT 2") != like("b = 1 LIMIT 3"));
        assert!(like("d = 1 LIMIT 2") == like("d = 1 LIMIT 3"));
        assert_eq!((get("a = 5 LIMIT 1"), get("a = 5 LIMIT 3")), (Some(1), None));
        add("c = 1", 4);
        let left = ["a = 6 LIMIT 1", "a = 6 LIMIT 2", "b = 6 LIMIT 2", "c = 6"].map(get);
        assert_eq!(left, [Some(1), None, Some(3), Some(4)]);
        assert_eq!(cache.len(), 3);
    }
}
