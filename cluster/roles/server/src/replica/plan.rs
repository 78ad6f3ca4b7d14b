//! Decides what a server loads, unloads and deletes. Pure: the simulator runs the same functions.

use super::Settings;
use cluster_catalog::replacement::REWRITE_KEY_SUFFIX;
use cluster_catalog::{Segment, State, Table};
use cluster_deepstore::shared_store_url;
use cluster_routing::observed::ServerReport;
use cluster_types::retry::RetryPolicy;
use cluster_types::{Generation, NodeId, NodeRole, SegmentOrdinal, TableIncarnation};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub type ReplicaId = (TableIncarnation, SegmentOrdinal, Generation);

/// How long a segment stays loaded after it is replaced or dropped, for brokers that still route by an older version.
const RETIRE_MS: u64 = 120_000;
/// The same on a single node, whose queries pin their segments when they start.
const RETIRE_ALONE_MS: u64 = 500;
/// How soon a table is reconciled again after one of its loads has ended.
const RECHECK_MS: u64 = 100;
const RETRY: RetryPolicy = RetryPolicy::from_millis(100, 30_000);

/// A visible or staged segment generation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Replica {
    pub id: ReplicaId,
    pub name: String,
    pub key: String,
    pub bytes: u64,
    pub digest: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Open the local copy, downloading it if needed, then call [`Reconciler::finished`].
    Load {
        replica: Replica,
        /// An earlier load or scan failed, so the local copy must be read in full.
        suspect: bool,
    },
    Unload(ReplicaId),
    /// Delete the local copy, if there is one: the catalog records that it was moved to other servers.
    Delete(Replica),
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Phase {
    Loading,
    Loaded { unload_at: Option<u64> },
    Failed { retry_at: u64 },
    Deleted,
}

#[derive(Debug, Clone)]
struct Entry {
    phase: Phase,
    failures: u32,
    reason: Option<String>,
    /// It came with a push or commit rather than a move or repair.
    is_new: bool,
    /// What the catalog said before the segment was replaced, dropped or moved.
    retired: Option<Arc<Segment>>,
}

fn visible_segment(table: &Table, id: ReplicaId) -> Option<Arc<Segment>> {
    table.segment_by_ordinal(id.1).filter(|segment| segment.generation == id.2).cloned()
}

/// Moves one server towards its assignment. Times are milliseconds on a monotonic clock.
#[derive(Debug, Clone)]
pub struct Reconciler {
    node: NodeId,
    entries: BTreeMap<ReplicaId, Entry>,
    /// The table and assignment version that were last reconciled, so that a step skips unchanged tables.
    seen: BTreeMap<TableIncarnation, (Arc<Table>, Option<u64>)>,
    /// When a table has work without a change of the catalog.
    wakeups: BTreeMap<TableIncarnation, u64>,
}

impl Reconciler {
    pub fn new(node: NodeId) -> Reconciler {
        Reconciler { node, entries: BTreeMap::new(), seen: BTreeMap::new(), wakeups: BTreeMap::new() }
    }

    /// A segment that the catalog does not list is unloaded, never deleted: only a tombstone or a release deletes.
    pub fn step(&mut self, state: &State, now: u64) -> Vec<Action> {
        let mut changed: BTreeSet<_> = self.wakeups.extract_if(.., |_, at| *at <= now).map(|(id, _)| id).collect();
        changed.extend(self.seen.extract_if(.., |id, _| state.table(*id).is_none()).map(|(id, _)| id));
        let mut previous = BTreeMap::new();
        for table in state.tables() {
            let version = state.topology().assignment(table.incarnation).map(|assignment| assignment.version());
            let before = self.seen.insert(table.incarnation, (table.clone(), version));
            if before.as_ref().is_none_or(|before| !Arc::ptr_eq(&before.0, table) || before.1 != version) {
                changed.insert(table.incarnation);
                previous.extend(before.map(|before| (table.incarnation, before.0)));
            }
        }
        changed.into_iter().flat_map(|table| self.step_table(state, table, previous.get(&table), now)).collect()
    }

    fn step_table(
        &mut self,
        state: &State,
        table: TableIncarnation,
        previous: Option<&Arc<Table>>,
        now: u64,
    ) -> Vec<Action> {
        let topology = state.topology();
        // Without a shared store, a controller's copy may be the deep store's, which only a tombstone deletes.
        let is_deep_store = shared_store_url(state).is_none()
            && topology.node(self.node).is_some_and(|node| node.roles.contains(NodeRole::Controller));
        let ids = (table, SegmentOrdinal(0), Generation(0))..=(table, SegmentOrdinal(u32::MAX), Generation(u32::MAX));
        let mut unassigned: BTreeMap<_, _> = self.entries.extract_if(ids.clone(), |_, _| true).collect();
        let mut actions = Vec::new();
        for (id, name, key, bytes, digest) in state.table(table).into_iter().flat_map(|table| generations(table)) {
            let replica = || Replica { id, name: name.into(), key: key.into(), bytes, digest: digest.into() };
            let absent = Entry { phase: Phase::Deleted, failures: 0, reason: None, is_new: false, retired: None };
            if topology.replicas(id.0, id.1).contains(&self.node) {
                let mut entry = unassigned.remove(&id).unwrap_or(absent);
                match &mut entry.phase {
                    Phase::Loading => {}
                    Phase::Loaded { unload_at } => *unload_at = None,
                    Phase::Failed { retry_at } if now < *retry_at => {}
                    Phase::Failed { .. } | Phase::Deleted => {
                        // By version, because a partial catalog also lacks the segments of other servers.
                        let visible = state.table(table).and_then(|table| visible_segment(table, id));
                        let lacks = |table: &Arc<Table>| visible.is_none_or(|of| of.visible_since > table.version);
                        entry.is_new |=
                            previous.or(state.table(table)).is_some_and(lacks) && !key.ends_with(REWRITE_KEY_SUFFIX);
                        entry.phase = Phase::Loading;
                        actions.push(Action::Load { replica: replica(), suspect: entry.failures > 0 });
                    }
                }
                self.entries.insert(id, entry);
            } else if !is_deep_store && topology.released(id.0, id.1, self.node) {
                match unassigned.get(&id).map(|entry| &entry.phase) {
                    Some(Phase::Loading) => continue,
                    Some(Phase::Loaded { unload_at }) if unload_at.is_none_or(|at| now < at) => continue,
                    Some(Phase::Deleted) => {}
                    Some(Phase::Loaded { .. }) => actions.extend([Action::Unload(id), Action::Delete(replica())]),
                    Some(Phase::Failed { .. }) | None => actions.push(Action::Delete(replica())),
                }
                unassigned.remove(&id);
                self.entries.insert(id, absent);
            }
        }
        let grace = if topology.nodes().len() > 1 { RETIRE_MS } else { RETIRE_ALONE_MS };
        // Brokers find a moved segment from the reports of its new servers, even with an old catalog.
        let release_delay = Settings::of(state.configs()).release_delay_ms;
        for (id, mut entry) in unassigned {
            entry.retired = previous.and_then(|table| visible_segment(table, id)).or(entry.retired.take());
            let grace = if topology.released(id.0, id.1, self.node) { release_delay } else { grace };
            match &mut entry.phase {
                Phase::Loaded { unload_at: Some(at) } if now >= *at => {
                    actions.push(Action::Unload(id));
                    continue;
                }
                Phase::Loaded { unload_at } => *unload_at = unload_at.or(Some(now + grace)),
                Phase::Loading => {}
                Phase::Failed { .. } | Phase::Deleted => continue,
            }
            self.entries.insert(id, entry);
        }
        let due = |(_, entry): (_, &Entry)| match entry.phase {
            Phase::Loaded { unload_at } => unload_at,
            Phase::Failed { retry_at } => Some(retry_at),
            Phase::Loading | Phase::Deleted => None,
        };
        self.wakeups.remove(&table);
        self.wakeups.extend(self.entries.range(ids).filter_map(due).min().map(|at| (table, at)));
        actions
    }

    /// The catalog's entry as of the last step. It is kept until the segment is unloaded.
    pub(super) fn last_listed(&self, id: ReplicaId) -> Option<Arc<Segment>> {
        let visible = self.seen.get(&id.0).and_then(|(table, _)| visible_segment(table, id));
        visible.or_else(|| self.entries.get(&id)?.retired.clone())
    }

    /// Records the outcome of a load, or that a scan found a loaded copy damaged.
    pub fn finished(&mut self, id: ReplicaId, outcome: Result<(), String>, now: u64) {
        let Some(entry) = self.entries.get_mut(&id) else { return };
        let wakeup = self.wakeups.entry(id.0).or_insert(u64::MAX);
        *wakeup = (now + RECHECK_MS).min(*wakeup);
        entry.reason = outcome.err();
        if entry.reason.is_none() {
            (entry.phase, entry.failures) = (Phase::Loaded { unload_at: None }, 0);
        } else {
            // Differs between servers and segments, and repeats in the simulator.
            let seed = self.node.0 ^ (u64::from(id.1.0) << 32) ^ now;
            entry.phase = Phase::Failed { retry_at: now + RETRY.delay(entry.failures, seed).as_millis() as u64 };
            entry.failures = entry.failures.saturating_add(1);
        }
    }

    /// Makes every failed load due.
    pub fn retry_now(&mut self) {
        for (id, entry) in &mut self.entries {
            if let Phase::Failed { retry_at } = &mut entry.phase {
                *retry_at = 0;
                self.wakeups.insert(id.0, 0);
            }
        }
    }

    /// Ends the grace period of the retired replicas for which `is_due` holds. Returns how many are still open.
    pub(super) fn retire_now(&mut self, is_due: impl Fn(ReplicaId) -> bool) -> usize {
        let mut open = 0;
        for (id, entry) in self.entries.iter_mut().filter(|(id, _)| is_due(**id)) {
            if let Phase::Loaded { unload_at } = &mut entry.phase {
                *unload_at = Some(0);
                self.wakeups.insert(id.0, 0);
            }
            open += usize::from(matches!(entry.phase, Phase::Loading | Phase::Loaded { .. }));
        }
        open
    }

    /// When `step` has work without a change of the catalog.
    pub fn next_wakeup(&self) -> Option<u64> {
        self.wakeups.values().copied().min()
    }

    pub(super) fn is_new(&self, id: ReplicaId) -> bool {
        self.entries.get(&id).is_some_and(|entry| entry.is_new)
    }

    pub(super) fn pending(&self) -> usize {
        self.entries.values().filter(|entry| matches!(entry.phase, Phase::Loading | Phase::Failed { .. })).count()
    }

    pub fn report(&self) -> ServerReport {
        let mut report = ServerReport::default();
        for (&(table, ordinal, generation), entry) in &self.entries {
            if let Phase::Loaded { .. } = entry.phase {
                report.tables.entry(table).or_default().loaded.insert(ordinal, generation);
            } else if let Some(reason) = &entry.reason {
                report.tables.entry(table).or_default().failed.push((ordinal, generation, reason.clone()));
            }
        }
        report
    }
}

/// Id, name, key, length and digest of a table's visible segments, and of staged ones whose files have been stored.
fn generations(table: &Table) -> impl Iterator<Item = (ReplicaId, &str, &str, u64, &str)> {
    let id = table.incarnation;
    let visible =
        table.segments().map(move |s| ((id, s.ordinal, s.generation), &*s.name, &*s.key, s.bytes, &*s.digest));
    let staged = table.staged().filter(|(_, push)| push.is_stored()).flat_map(|(_, push)| push.segments());
    visible.chain(
        staged.filter_map(move |s| Some(((id, s.ordinal?, s.generation?), &*s.name, &*s.key, s.bytes, &*s.digest))),
    )
}
