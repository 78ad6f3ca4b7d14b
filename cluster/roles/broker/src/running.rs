//! The queries that run now: listed, counted against the limit, and cancelled by id.

use super::slots::{Slot, Slots};
use crate::query_log::QueryLog;
use cluster_auth::Principal;
use cluster_sql::Plan;
use cluster_types::sync::lock;
use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Instant;

/// Lists that the queries are spread over by id: one that begins or ends hardly ever waits for another.
const LISTS: usize = 16;

/// How a query is stopped from outside.
pub trait Cancel: Send + Sync {
    fn cancel(&self);

    /// The memory that stopping it would free.
    fn memory_bytes(&self) -> u64 {
        0
    }

    /// Whether it needs the permission to delete from its table.
    fn is_delete(&self) -> bool {
        false
    }
}

/// All running queries of a broker.
pub struct RunningQueries {
    next: AtomicU64,
    /// Makes ids of one start of the process unlike those of another.
    base: u64,
    queries: [Mutex<HashMap<u64, Entry>>; LISTS],
    slots: Arc<Slots>,
    pub(crate) log: QueryLog,
}

/// A query's user, and its plan once it has one.
pub(crate) type Owner = (Principal, Option<Arc<Plan>>);

struct Entry {
    sql: Arc<str>,
    client_id: Option<String>,
    owner: Option<Owner>,
    started: Instant,
    cancel: Arc<dyn Cancel>,
}

/// A running query as it is listed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listed {
    pub id: u64,
    pub client_id: Option<String>,
    pub sql: String,
    pub running_ms: u64,
}

impl RunningQueries {
    /// `limit` queries run at once.
    pub fn new(limit: usize, base: u64) -> Arc<RunningQueries> {
        Arc::new(RunningQueries {
            next: AtomicU64::new(0),
            base,
            queries: Default::default(),
            slots: Slots::new(limit),
            log: QueryLog::default(),
        })
    }

    /// An id for a query; ids are not used twice.
    pub fn next_id(&self) -> u64 {
        self.base + self.next.fetch_add(1, Ordering::Relaxed)
    }

    pub fn limit(&self) -> usize {
        self.slots.count()
    }

    /// Waits for one of the slots until `deadline`. `None`: all were taken all the time.
    pub async fn slot(&self, deadline: Instant) -> Option<Slot> {
        self.slots.take(deadline).await
    }

    /// Lists the query until the guard is dropped. Dropping it early, as when the client goes away, cancels the query.
    pub fn register(
        self: &Arc<Self>,
        id: u64,
        sql: Arc<str>,
        client_id: Option<&str>,
        cancel: Arc<dyn Cancel>,
    ) -> Guard {
        self.register_for(id, sql, client_id, None, cancel)
    }

    pub(crate) fn register_for(
        self: &Arc<Self>,
        id: u64,
        sql: Arc<str>,
        client_id: Option<&str>,
        owner: Option<Owner>,
        cancel: Arc<dyn Cancel>,
    ) -> Guard {
        let client_id = client_id.map(str::to_owned);
        let entry = Entry { sql, client_id, owner, started: Instant::now(), cancel: cancel.clone() };
        self.list_of(id).insert(id, entry);
        Guard { queries: self.clone(), id, cancel, done: false }
    }

    pub fn list(&self) -> Vec<Listed> {
        let mut listed = Vec::new();
        self.each(|id, entry| {
            listed.push(Listed {
                id,
                client_id: entry.client_id.clone(),
                sql: beginning(&entry.sql).to_owned(),
                running_ms: u64::try_from(entry.started.elapsed().as_millis()).unwrap_or(u64::MAX),
            });
        });
        listed.sort_by_key(|query| query.id);
        listed
    }

    /// `None` without login, and once the query has ended.
    pub(crate) fn user_of(&self, id: u64) -> Option<Principal> {
        Some(self.list_of(id).get(&id)?.owner.as_ref()?.0.clone())
    }

    /// Cancels the queries that `select` picks by their user, plan, client's id and [`Cancel::is_delete`]. False if there are none.
    pub(crate) fn cancel_owned(&self, mut select: impl FnMut(&Principal, Option<&Plan>, Option<&str>, bool) -> bool) -> bool {
        let mut found = Vec::new();
        self.each(|_, entry| {
            if let Some((user, plan)) = &entry.owner
                && select(user, plan.as_deref(), entry.client_id.as_deref(), entry.cancel.is_delete())
            {
                found.push(entry.cancel.clone());
            }
        });
        for cancel in &found {
            cancel.cancel();
        }
        !found.is_empty()
    }

    /// `None` once the query has ended.
    pub fn memory_bytes(&self, id: u64) -> Option<u64> {
        self.list_of(id).get(&id).map(|entry| entry.cancel.memory_bytes())
    }

    pub fn len(&self) -> usize {
        self.queries.iter().map(|list| lock(list).len()).sum()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Cancels by the id that the broker gave. False: no such query runs.
    pub fn cancel(&self, id: u64) -> bool {
        let found = self.list_of(id).get(&id).map(|entry| entry.cancel.clone());
        found.is_some_and(|cancel| {
            cancel.cancel();
            true
        })
    }

    /// Cancels all queries with the id that their client gave. False: none runs.
    pub fn cancel_client(&self, client_id: &str) -> bool {
        let mut found = Vec::new();
        self.each(|_, entry| {
            if entry.client_id.as_deref() == Some(client_id) {
                found.push(entry.cancel.clone());
            }
        });
        found.iter().for_each(|cancel| cancel.cancel());
        !found.is_empty()
    }

    fn list_of(&self, id: u64) -> MutexGuard<'_, HashMap<u64, Entry>> {
        lock(&self.queries[(id % LISTS as u64) as usize])
    }

    fn each(&self, mut look: impl FnMut(u64, &Entry)) {
        for list in &self.queries {
            lock(list).iter().for_each(|(id, entry)| look(*id, entry));
        }
    }
}

/// What is shown of a long statement.
fn beginning(sql: &str) -> &str {
    const LISTED_BYTES: usize = 10_000;
    let end = (0..=LISTED_BYTES.min(sql.len())).rev().find(|at| sql.is_char_boundary(*at)).unwrap_or(0);
    &sql[..end]
}

/// A query's place in the list.
pub struct Guard {
    queries: Arc<RunningQueries>,
    id: u64,
    cancel: Arc<dyn Cancel>,
    done: bool,
}

impl Guard {
    /// Adds what planning has found out.
    pub(crate) fn update(&self, client_id: Option<&str>, plan: Option<&Arc<Plan>>) {
        if let Some(entry) = self.queries.list_of(self.id).get_mut(&self.id) {
            entry.client_id = entry.client_id.take().or_else(|| client_id.map(str::to_owned));
            if let Some(((_, known), plan)) = entry.owner.as_mut().zip(plan) {
                *known = Some(plan.clone());
            }
        }
    }

    /// The query has ended by itself.
    pub fn finish(mut self) {
        self.done = true;
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        if !self.done {
            self.cancel.cancel();
        }
        self.queries.list_of(self.id).remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::AtomicBool;

    #[derive(Default)]
    struct Flag(AtomicBool);

    impl Cancel for Flag {
        fn cancel(&self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }

    fn register(queries: &Arc<RunningQueries>, client: Option<&str>) -> (Arc<Flag>, u64, Guard) {
        let flag = Arc::new(Flag::default());
        let id = queries.next_id();
        let guard = queries.register(id, "SELECT 1".into(), client, flag.clone());
        (flag, id, guard)
    }

    #[test]
    fn cancel_by_either_id() {
        let queries = RunningQueries::new(4, 100);
        let (first, first_id, first_guard) = register(&queries, None);
        let (second, _, _second_guard) = register(&queries, Some("mine"));
        assert!(queries.cancel(first_id) && first.0.load(Ordering::Relaxed) && !second.0.load(Ordering::Relaxed));
        assert!(queries.cancel_client("mine") && second.0.load(Ordering::Relaxed));
        assert!(!queries.cancel_client("other") && !queries.cancel(7));
        first_guard.finish();
        assert!(!queries.cancel(first_id));
        assert_eq!(queries.list().len(), 1);
    }

    #[test]
    fn a_dropped_guard_cancels_and_a_finished_one_does_not() {
        let queries = RunningQueries::new(4, 0);
        let (dropped, _, guard) = register(&queries, None);
        drop(guard);
        let (finished, _, guard) = register(&queries, None);
        guard.finish();
        assert!(dropped.0.load(Ordering::Relaxed) && !finished.0.load(Ordering::Relaxed));
        assert!(queries.is_empty());
    }
}
