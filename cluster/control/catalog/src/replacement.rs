//! Swaps exactly the given segment generations for staged ones, in one step.

use std::collections::BTreeSet;
use std::sync::Arc;

use cluster_types::feature_level;
use cluster_types::{Generation, OperationId, SegmentOrdinal, TableIncarnation};
use serde::{Deserialize, Serialize};

use crate::apply::remove;
use crate::check::{check_count, invalid};
use crate::command::PushSegments;
use crate::state::{StagedPush, TombstoneReason};
use crate::{Outcome, PushMode, Rejection, Segment, State, Table};

/// The most inputs, and the most pushes, of one replacement.
pub const INPUTS_MAX: usize = 10_000;
/// How long a push that refreshes a segment keeps rewrites of it out. An older push is taken to have died.
const REFRESH_PRIORITY_MS: i64 = 10 * 60 * 1000;

/// A time that is further than this ahead of its segment's push does not move the time boundary of a hybrid table.
pub const FUTURE_MS: i64 = 24 * 3_600_000;

/// A conflict unless all inputs are visible. An output may have the name of an input, but of no other segment.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ReplaceSegments {
    pub source: TableIncarnation,
    pub inputs: Vec<(SegmentOrdinal, Generation)>,
    pub target: TableIncarnation,
    /// The staged pushes of `target` that hold the outputs.
    pub pushes: Vec<OperationId>,
    /// How long the files of the inputs are kept.
    pub window_ms: u64,
}

/// Ends the deep-store key of every segment that was built from other segments.
pub const REWRITE_KEY_SUFFIX: &str = "-rewrite";

impl StagedPush {
    /// Whether it comes from a background job rather than from a user.
    pub fn is_rewrite(&self) -> bool {
        self.segments().next().is_some_and(|segment| segment.key.ends_with(REWRITE_KEY_SUFFIX))
    }
}

impl State {
    pub(crate) fn replace_segments(&mut self, body: &ReplaceSegments) -> Result<Outcome, Rejection> {
        self.require_level(feature_level::SEGMENT_REPLACEMENT, "segment replacement")?;
        check_count("the number of replaced segments", body.inputs.len().max(body.pushes.len()), INPUTS_MAX)?;
        let mut inputs = self.require_inputs(body)?;
        let (replaced, mut outputs) = (inputs.len() as u64, Vec::new());
        let table = self.require_table(body.target)?.name.clone();
        for push in &body.pushes {
            let staged = self.change_unseen(body.target, |table| table.staged.remove(push));
            let staged = staged.ok_or_else(|| Rejection::NoPush { table: table.clone(), push: *push })?;
            if !staged.is_stored() {
                return Err(invalid("replacement", format!("the files of push {push} are not stored yet")));
            }
            outputs.extend(staged.segments.iter().cloned());
        }
        let target = self.require_table(body.target)?;
        let mut rewritten = Vec::new();
        for existing in outputs.iter().filter_map(|output| target.segment(&output.name)) {
            let Some(at) = inputs.iter().position(|input| input.key == existing.key) else {
                return Err(Rejection::SegmentExists { table, name: existing.name.to_string() });
            };
            // Publishing replaces it, and keeps its stream offsets.
            rewritten.push(inputs.remove(at));
        }
        if !inputs.is_empty() {
            self.change(body.source, |table| inputs.iter().for_each(|input| remove(table, input)));
            self.bury_segments(body.source, TombstoneReason::Replaced, inputs, body.window_ms);
        }
        if let Some(&push) = body.pushes.first() {
            let (table, mode, window_ms) = (body.target, PushMode::ReplaceByName, body.window_ms);
            let last = PushSegments { table, push, part: 0, last: true, mode, segments: Vec::new(), window_ms };
            self.publish(&last, &outputs)?;
            self.keep_push_times(body.target, &rewritten);
        }
        self.abandon_outdated_rewrites(body);
        let version = self.require_table(body.target)?.version;
        Ok(Outcome::Pushed { version, segments: outputs.len() as u64, replaced })
    }

    /// Other rewrites of the inputs can no longer succeed, and servers would keep those of a dead node loaded.
    fn abandon_outdated_rewrites(&mut self, body: &ReplaceSegments) {
        let is_input = |ordinal| body.inputs.iter().any(|(input, _)| Some(*input) == ordinal);
        let source = self.tables[&body.source].clone();
        for (id, push) in source.staged().filter(|(_, push)| push.is_rewrite() && push.is_stored()) {
            if push.segments().any(|segment| is_input(segment.ordinal)) {
                self.abandon(body.source, *id, 0);
            }
        }
    }

    fn require_inputs(&self, body: &ReplaceSegments) -> Result<Vec<Arc<Segment>>, Rejection> {
        let source = self.require_table(body.source)?;
        let refreshed = self.being_refreshed(source);
        let require = |&(ordinal, generation): &(SegmentOrdinal, Generation)| {
            let visible = source.segment_by_ordinal(ordinal);
            let unchanged = visible.filter(|found| found.generation == generation && !refreshed.contains(&ordinal));
            unchanged.cloned().ok_or_else(|| Rejection::Conflict {
                what: format!("segment {ordinal} of table `{}`", source.name),
                expected: generation.0.into(),
                found: visible.map_or(0, |found| u64::from(found.generation.0)).max(u64::from(generation.0) + 1),
            })
        };
        body.inputs.iter().collect::<BTreeSet<_>>().into_iter().map(require).collect()
    }

    /// Replacing these now would make a user's push fail, or bring back rows that were merged away.
    fn being_refreshed(&self, table: &Table) -> BTreeSet<SegmentOrdinal> {
        let pushes = table.staged.values();
        let recent = pushes.filter(|push| !push.is_rewrite() && self.log_time_ms - push.since_ms < REFRESH_PRIORITY_MS);
        recent.flat_map(|push| push.segments()).filter_map(|segment| segment.ordinal).collect()
    }
}
