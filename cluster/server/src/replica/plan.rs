//! Decides what a server loads, unloads and deletes. Pure: the simulator runs the same functions.

use cluster_catalog::{State, Table};
use cluster_routing::observed::ServerReport;
use cluster_types::{Generation, NodeId, SegmentOrdinal, TableIncarnation};
use std::collections::BTreeMap;

pub type ReplicaId = (TableIncarnation, SegmentOrdinal, Generation);

/// How long a segment stays loaded after it stops being assigned, for brokers that still route by an older version.
const RETIRE_MS: u64 = 120_000;
/// The same on a single node, whose queries pin their segments when they start.
const RETIRE_ALONE_MS: u64 = 500;
const RETRY_MS_MAX: u64 = 30_000;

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
}

/// Moves one server towards its assignment. Times are milliseconds on a monotonic clock.
#[derive(Debug, Clone)]
pub struct Reconciler {
    node: NodeId,
    entries: BTreeMap<ReplicaId, Entry>,
}

impl Reconciler {
    pub fn new(node: NodeId) -> Reconciler {
        Reconciler { node, entries: BTreeMap::new() }
    }

    /// A segment that the catalog does not list is unloaded, never deleted: only a tombstone or a release deletes.
    pub fn step(&mut self, state: &State, now: u64) -> Vec<Action> {
        let topology = state.topology();
        let mut unassigned = std::mem::take(&mut self.entries);
        let mut actions = Vec::new();
        for (id, name, key, bytes, digest) in state.tables().flat_map(|table| generations(table)) {
            let replica = || Replica { id, name: name.into(), key: key.into(), bytes, digest: digest.into() };
            let absent = Entry { phase: Phase::Deleted, failures: 0, reason: None };
            if topology.replicas(id.0, id.1).contains(&self.node) {
                let mut entry = unassigned.remove(&id).unwrap_or(absent);
                match &mut entry.phase {
                    Phase::Loading => {}
                    Phase::Loaded { unload_at } => *unload_at = None,
                    Phase::Failed { retry_at } if now < *retry_at => {}
                    Phase::Failed { .. } | Phase::Deleted => {
                        entry.phase = Phase::Loading;
                        actions.push(Action::Load { replica: replica(), suspect: entry.failures > 0 });
                    }
                }
                self.entries.insert(id, entry);
            } else if topology.released(id.0, id.1, self.node) {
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
        for (id, mut entry) in unassigned {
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
        actions
    }

    /// Records the outcome of a load, or that a scan found a loaded copy damaged.
    pub fn finished(&mut self, id: ReplicaId, outcome: Result<(), String>, now: u64) {
        let Some(entry) = self.entries.get_mut(&id) else { return };
        entry.reason = outcome.err();
        if entry.reason.is_none() {
            (entry.phase, entry.failures) = (Phase::Loaded { unload_at: None }, 0);
        } else {
            entry.phase = Phase::Failed { retry_at: now + (100 << entry.failures.min(16)).min(RETRY_MS_MAX) };
            entry.failures = entry.failures.saturating_add(1);
        }
    }

    /// Makes every failed load due.
    pub fn retry_now(&mut self) {
        for entry in self.entries.values_mut() {
            if let Phase::Failed { retry_at } = &mut entry.phase {
                *retry_at = 0;
            }
        }
    }

    /// When `step` has work without a change of the catalog.
    pub fn next_wakeup(&self) -> Option<u64> {
        let due = |entry: &Entry| match entry.phase {
            Phase::Loaded { unload_at } => unload_at,
            Phase::Failed { retry_at } => Some(retry_at),
            Phase::Loading | Phase::Deleted => None,
        };
        self.entries.values().filter_map(due).min()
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
