//! Start, end and revert of a replacement.

use super::{Entry, EntryState, Lineage, WINDOW_MS};
use crate::push::SegmentFile;
use crate::replace::Replacement;
use crate::{Controller, Error, Result};
use cluster_catalog::deletion::Deletion;
use cluster_catalog::jobs::Transaction;
use cluster_catalog::replacement::ReplaceSegments;
use cluster_catalog::state::Subject;
use cluster_catalog::{Body, NewSegment, Table};
use cluster_types::OperationId;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;

const ATTEMPTS_MAX: usize = 20;
/// Leaves room in the record for the generations that the end adds.
const ENTRY_BYTES_MAX: usize = 160 * 1024;
const SEGMENTS_MAX: usize = 5_000;

type CustomMap = BTreeMap<String, String>;

impl Controller {
    /// Returns the entry's id. `force_cleanup` reverts open replacements of the same segments.
    pub fn start_replacement(
        &self,
        table: &Table,
        (segments_from, segments_to): (BTreeSet<String>, BTreeSet<String>),
        custom_map: CustomMap,
        force_cleanup: bool,
    ) -> Result<String> {
        let state = EntryState::InProgress;
        let entry = Entry { segments_from, segments_to, state, timestamp: 0, custom_map, replaced: Vec::new() };
        let id = self.next_operation().to_string();
        self.change_lineage(table, |lineage, mut changes| {
            check_new(lineage.table, &entry)?;
            let overlaps = |open: &Entry| {
                !open.segments_from.is_disjoint(&entry.segments_from)
                    || !open.segments_to.is_disjoint(&entry.segments_to)
            };
            for (other, open) in lineage.open().filter(|(_, open)| overlaps(open)) {
                if !force_cleanup {
                    return Err(Error::Refused(format!(
                        "the open replacement `{other}` has some of these segments; end it, or pass forceCleanup=true"
                    )));
                }
                lineage.abort_uploads(&mut changes, open, &[]);
                lineage.save(&mut changes, other, &Entry { state: EntryState::Reverted, ..open.clone() });
            }
            lineage.save(&mut changes, &id, &entry);
            self.propose(Body::Transaction(changes)).map(drop)
        })?;
        Ok(id)
    }

    /// Swaps the segments. `only` narrows `segmentsTo`, unless it is empty. Repeating it changes nothing.
    pub fn end_replacement(&self, table: &Table, id: &str, only: &BTreeSet<String>, custom: &CustomMap) -> Result<()> {
        self.change_lineage(table, |lineage, mut changes| {
            let (mut entry, table) = (lineage.require(id)?, lineage.table);
            match entry.state {
                EntryState::InProgress => {}
                EntryState::Completed => return Ok(()),
                EntryState::Reverted => return Err(Error::Refused(format!("replacement `{id}` was reverted"))),
            }
            if let Some(name) = only.difference(&entry.segments_to).next() {
                return Err(Error::Invalid(format!("replacement `{id}` was not started with segment `{name}`")));
            }
            let wanted = if only.is_empty() { &entry.segments_to } else { only }.clone();
            let (pushes, outputs) = uploads(table, &wanted)?;
            self.replacing_cluster()?.await_staged(table.incarnation, &outputs)?;
            lineage.abort_uploads(&mut changes, &entry, &pushes);
            let inputs: Vec<_> = entry.segments_from.iter().filter_map(|name| table.segment(name)).collect();
            crate::quota::check_growth(table, inputs.iter().map(|input| input.bytes).sum(), &outputs)?;
            let inputs: Vec<_> = inputs.iter().map(|input| (input.ordinal, input.generation)).collect();
            (entry.state, entry.segments_to, entry.replaced) = (EntryState::Completed, wanted, inputs.clone());
            entry.custom_map.extend(custom.clone());
            lineage.save(&mut changes, id, &entry);
            let (source, target, window_ms) = (table.incarnation, table.incarnation, WINDOW_MS as u64);
            changes.command(Body::ReplaceSegments(ReplaceSegments { source, inputs, target, pushes, window_ms }));
            self.propose(Body::Transaction(changes)).map(drop)
        })
    }

    /// Brings back the replaced segments. An open replacement is reverted only with `force`.
    pub fn revert_replacement(&self, table: &Table, id: &str, force: bool, custom: &CustomMap) -> Result<()> {
        self.change_lineage(table, |lineage, mut changes| {
            let mut entry = lineage.require(id)?;
            let before = std::mem::replace(&mut entry.state, EntryState::Reverted);
            entry.custom_map.extend(custom.clone());
            lineage.save(&mut changes, id, &entry);
            match before {
                EntryState::Reverted => Ok(()),
                EntryState::Completed => self.restore_replaced(lineage, &entry, changes),
                EntryState::InProgress if force => {
                    lineage.abort_uploads(&mut changes, &entry, &[]);
                    self.propose(Body::Transaction(changes)).map(drop)
                }
                EntryState::InProgress => Err(Error::Refused(format!(
                    "replacement `{id}` is in progress; pass forceRevert=true to abandon it"
                ))),
            }
        })
    }

    /// Pushes copies of the old files, so that servers have loaded them before queries need them.
    fn restore_replaced(&self, lineage: &Lineage<'_>, entry: &Entry, mut changes: Transaction) -> Result<()> {
        let (table, since) = (lineage.table, self.state().applied_index());
        changes.command(Body::Deletion(Deletion::ExpectNoDelete { table: table.incarnation, since }));
        let visible = |name: &String| {
            let gone = || format!("segment `{name}` has since been replaced or deleted; undo that first");
            table.segment(name).cloned().ok_or_else(|| Error::Refused(gone()))
        };
        let inputs = entry.segments_to.iter().map(visible).collect::<Result<Vec<_>>>()?;
        let (folder, mut outputs) = (self.scratch_folder("revert")?, Vec::new());
        for tombstone in self.recoverable().iter().filter(|tombstone| tombstone.table == table.incarnation) {
            let Subject::Segment { name, slot: Some(slot), key: Some(key), bytes } = &tombstone.subject else {
                continue;
            };
            if entry.replaced.contains(slot) {
                let (copy, path) = (self.local_copy(name, key, *bytes)?, folder.path().join(tombstone.id.to_string()));
                fs::hard_link(&copy.path, &path).map_err(Error::io("link", &path))?;
                outputs.push(SegmentFile { name: name.clone(), path, checked: true });
            }
        }
        if outputs.len() < entry.replaced.len() {
            return Err(Error::Refused("the replaced segments are no longer kept; push them again".to_owned()));
        }
        let replacement = Replacement { source: table, inputs: &inputs, target: table, outputs, changes };
        self.replace_recording(replacement, Vec::new()).map(drop)
    }

    /// Runs `change` on the latest state, and again after a conflict.
    fn change_lineage(&self, table: &Table, change: impl Fn(&Lineage<'_>, Transaction) -> Result<()>) -> Result<()> {
        self.replacing_cluster()?;
        for _ in 0..ATTEMPTS_MAX {
            self.catalog.barrier()?;
            let state = self.state();
            let lineage = Lineage::of(&state, table);
            match change(&lineage, lineage.transaction()) {
                Err(error) if crate::assign::is_stale(&error) => {}
                result => return result,
            }
        }
        Err(Error::Busy("other changes of these segments keep conflicting with this one; try again".to_owned()))
    }
}

fn check_new(table: &Table, entry: &Entry) -> Result<()> {
    let (from, to) = (&entry.segments_from, &entry.segments_to);
    if !(1..=SEGMENTS_MAX).contains(&from.len().max(to.len())) {
        return Err(Error::Invalid(format!("segmentsFrom or segmentsTo must have 1 to {SEGMENTS_MAX} names")));
    }
    if serde_json::json!(entry).to_string().len() > ENTRY_BYTES_MAX {
        return Err(Error::TooLarge { what: "the replacement".to_owned(), limit: ENTRY_BYTES_MAX as u64 });
    }
    crate::realtime::rules::check_added(table, from.union(to).map(String::as_str))?;
    if let Some(name) = from.iter().find(|name| table.segment(name).is_none()) {
        return Err(Error::not_found("segment", name, None));
    }
    match to.iter().find(|name| table.segment(name).is_some()) {
        Some(name) => {
            Err(Error::Exists { what: "segment", name: name.clone(), advice: "; segmentsTo needs new names" })
        }
        None => Ok(()),
    }
}

/// The newest stored pushes that hold each of `names` once, and their segments.
fn uploads(table: &Table, names: &BTreeSet<String>) -> Result<(Vec<OperationId>, Vec<NewSegment>)> {
    let mut stored: Vec<_> = table.staged().filter(|(_, push)| push.is_stored()).collect();
    stored.sort_by_key(|(_, push)| Reverse(push.since_ms));
    let (mut missing, mut pushes, mut segments) = (names.clone(), Vec::new(), Vec::new());
    for (id, push) in stored {
        if push.segments().next().is_some() && push.segments().all(|segment| missing.contains(&segment.name)) {
            pushes.push(*id);
            segments.extend(push.segments().filter(|segment| missing.remove(&segment.name)).cloned());
        }
    }
    match missing.first() {
        Some(name) => Err(Error::Refused(format!("segment `{name}` has not been pushed yet"))),
        None => Ok((pushes, segments)),
    }
}
