//! Which half of a hybrid table answers for a row, and what that allows tasks and retention to do.

use super::TimeRanges;
use cluster_catalog::Segment;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// A time that is further than this ahead of its segment's push is taken for a mistake. Allows for any time zone.
pub const FUTURE_MS: i64 = cluster_catalog::replacement::FUTURE_MS;

/// These keep the watermark within the size of a catalog record.
const SKIPPED_MAX: usize = 500;
const ENDS_AT_DELETION_MAX: usize = 2000;

/// What tasks have made permanent. It changes only in the transaction that publishes their segments.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Watermark {
    /// The times for which pushed rows replace the stream's.
    pub(super) replaced: TimeRanges,
    pub(super) moved: Option<Moved>,
}

/// The OFFLINE half has the rows before `end_ms` of exactly the listed REALTIME segments.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Moved {
    pub end_ms: i64,
    /// By partition, the first sequence that is not listed.
    pub sequences: BTreeMap<u32, u64>,
    /// The listed segments that have no sequence, such as merged ones.
    pub names: BTreeSet<String>,
    /// Whether it also has their rows without a time.
    pub null_times: bool,
    /// The first time from `end_ms` on in those that start before it. Lets the task skip empty buckets.
    pub next_ms: Option<i64>,
    /// Exceptions to `sequences`: deleted before the task saw them. After an undelete, their rows are late rows.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub skipped: BTreeSet<String>,
    /// Ascending log times, each with the `end_ms` of the listed segments that were deleted by then.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ends_at_deletion: Vec<(i64, i64)>,
    /// The log time and the `end_ms` of the last move by a node that records nothing else.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub untracked: Option<(i64, i64)>,
    /// Only such nodes have moved rows. They copy none without a time, so `null_times` does not apply yet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub null_times_pending: bool,
    /// Listed segments that were deleted by this log time missed the run that ended `null_times_pending`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub null_times_missed_ms: Option<i64>,
}

impl Watermark {
    /// How far the move to offline has come, exclusive.
    pub fn moved_ms(&self) -> Option<i64> {
        Some(self.moved.as_ref()?.end_ms)
    }

    /// Whether the task has settled which half answers for rows without a time.
    pub fn decides_null_times(&self) -> bool {
        self.moved.as_ref().is_some_and(|moved| !moved.null_times_pending)
    }

    /// Whether the task has copied this REALTIME segment's rows before the watermark.
    pub fn lists(&self, name: &str) -> bool {
        self.moved.as_ref().is_some_and(|moved| {
            moved.names.contains(name)
                || (place_in_stream(name).is_some_and(|(id, sequence)| moved.sequences.get(&id) > Some(&sequence))
                    && !moved.skipped.contains(name))
        })
    }

    /// The sequence after those of the partition's segments that it lists.
    pub fn first_unlisted(&self, partition: u32) -> Option<u64> {
        self.moved.as_ref()?.sequences.get(&partition).copied()
    }

    /// The part of a listed segment's `times` that the task has passed since its deletion, and so will never copy.
    pub fn missed_times(&self, name: &str, deleted_ms: i64, times: Range<i64>) -> Option<Range<i64>> {
        let moved = self.moved.as_ref().filter(|_| self.lists(name))?;
        let (_, copied_ms) = moved.ends_at_deletion.iter().find(|(time_ms, _)| deleted_ms <= *time_ms)?;
        let missed = self.replaced.first_gap(times.start.max(*copied_ms))..times.end.min(moved.end_ms);
        (!missed.is_empty()).then_some(missed)
    }

    /// Whether a deleted segment's rows without a time count as copied, but are not.
    pub fn missed_null_times(&self, name: &str, deleted_ms: i64) -> bool {
        let missed_ms = self.moved.as_ref().filter(|moved| moved.null_times).and_then(|of| of.null_times_missed_ms);
        self.lists(name) && Some(deleted_ms) <= missed_ms
    }

    /// Records what the move from `before` has not copied. `deleted` has the segments' names and times of deletion.
    pub(super) fn note_deleted(&mut self, before: &Watermark, deleted: &BTreeMap<&str, i64>) {
        let mut unseen = deleted.keys().filter(|name| self.lists(name) && !before.lists(name));
        let skipped = unseen.by_ref().take(SKIPPED_MAX).map(|name| (*name).to_owned()).collect();
        let left_out_ms = unseen.map(|name| deleted[name]).max();
        let Some(moved) = &mut self.moved else { return };
        moved.skipped = skipped;
        if let (Some(before), Some(first), Some(last)) = (&before.moved, deleted.values().min(), deleted.values().max())
        {
            let ends = &mut moved.ends_at_deletion;
            ends.extend(before.ends_at_deletion.iter().filter(|(time_ms, _)| time_ms >= first));
            if before.end_ms < moved.end_ms && ends.last().is_none_or(|(time_ms, _)| time_ms < last) {
                ends.push((*last, before.end_ms));
            }
            moved.null_times_missed_ms =
                if before.null_times_pending { Some(*last) } else { before.null_times_missed_ms };
        }
        // Those left out count as listed, so any row that was deleted by then may be missing.
        if let Some(left_out_ms) = left_out_ms {
            moved.ends_at_deletion.retain(|(time_ms, _)| *time_ms > left_out_ms);
            moved.ends_at_deletion.insert(0, (left_out_ms, i64::MIN));
        }
        // The oldest deletions share the earliest of their ends, which can only refuse more undeletes.
        let ends = &mut moved.ends_at_deletion;
        if let Some(excess) = ends.len().checked_sub(ENDS_AT_DELETION_MAX) {
            ends[excess].1 = ends[0].1;
            ends.drain(..excess);
        }
    }

    /// Lists segments that were merged from listed ones.
    pub fn list(&mut self, names: impl IntoIterator<Item = String>) {
        if let Some(moved) = &mut self.moved {
            moved.names.extend(names);
            moved.next_ms = Some(moved.end_ms);
        }
    }

    /// Forgets the listed names for which `keep` is false.
    pub fn retain_names(&mut self, keep: impl Fn(&str) -> bool) {
        if let Some(moved) = &mut self.moved {
            moved.names.retain(|name| keep(name));
        }
    }

    /// Takes the first time that a run of the task has read and left in the stream.
    pub fn note_remaining(&mut self, time_ms: Option<i64>) {
        if let Some(moved) = &mut self.moved {
            moved.next_ms = moved.next_ms.into_iter().chain(time_ms).min();
        }
    }
}

/// The partition and sequence in `table__partition__sequence__time`. Unlike offsets, the name survives an undelete.
pub(super) fn place_in_stream(name: &str) -> Option<(u32, u64)> {
    let mut parts = name.rsplit("__");
    let is_time = parts.next()?.ends_with('Z');
    let sequence = parts.next()?.parse().ok()?;
    is_time.then_some((parts.next()?.parse().ok()?, sequence))
}

/// What the time ranges in the catalog do not say about the pushed rows. The leader finds it out after each push.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct PushSurvey {
    pub has_null_times: bool,
    /// The newest other time in the segments that have future ones.
    pub newest_before_future_ms: Option<i64>,
    pub future_ms: Vec<i64>,
    /// The stream lacks rows of the last push period before this time.
    pub stream_start_ms: Option<i64>,
    /// The stream has more rows in the last push period than were pushed.
    pub stream_has_more: bool,
    /// The unit to which the batch job has rounded times down. It divides the push period.
    pub rounding_ms: Option<i64>,
    /// The times may be rounded, and the stream has too few rows yet to tell.
    pub is_rounding_open: bool,
    /// The newest pushed time, if it looks rounded and nothing tells whether its rows include the stream's next ones.
    pub possibly_rounded_ms: Option<i64>,
    /// That time and the rest of its unit, while the stream has no rows in the rest.
    pub empty_unit_ms: Option<Range<i64>>,
    /// The newest offline time that was surveyed.
    pub newest_ms: Option<i64>,
    /// When the latest of the surveyed segments was pushed.
    pub pushed_ms: Option<i64>,
    /// The unit that divides all of the newest pushed times, if it is at least a second.
    pub precision_ms: Option<i64>,
}

/// The pushed rows that the move to offline has not passed.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Pushed {
    pub times: Range<i64>,
    /// The start of their last push period, which may be incomplete.
    pub last_period_ms: i64,
    /// They replace the stream's rows before this time.
    answered_ms: i64,
}

/// Which half answers for rows without a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum NullTimes {
    Stream,
    /// Pushed rows replace the stream's.
    Pushed,
    /// The task moves them like rows before the watermark.
    Moved,
}

/// The OFFLINE half answers for [`Split::offline_times`]. The stream answers for the other times, and for the rows that
/// are neither in [`Split::replaced_times`] nor in a segment that the watermark lists.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Split<'a> {
    pub watermark: Watermark,
    /// `None` until the first one. It may be of an earlier version of the OFFLINE half.
    pub survey: Option<PushSurvey>,
    pub(super) offline: Vec<&'a Segment>,
    pub(super) realtime: Vec<&'a Segment>,
    pub(super) push_period_ms: i64,
    /// The time boundary that an operator has set, inclusive.
    pub(super) fixed_ms: Option<i64>,
}

/// Whether a segment has a time far ahead of its push, or one too large to be a time.
pub fn has_future_times(segment: &Segment) -> bool {
    segment.has_future_times_at(segment.pushed_ms)
}

fn is_future(segment: &Segment, time_ms: i64) -> bool {
    time_ms > segment.pushed_ms.saturating_add(FUTURE_MS)
}

fn time_range(segment: &Segment) -> Option<(i64, i64)> {
    segment.min_time_ms.zip(segment.max_time_ms)
}

impl<'a> Split<'a> {
    /// The newest offline time that is not in the future.
    pub fn newest_offline_ms(&self) -> Option<i64> {
        self.offline_ranges().map(|(_, max)| max).max()
    }

    /// The time ranges of the offline segments, without future times.
    fn offline_ranges(&self) -> impl Iterator<Item = (i64, i64)> {
        self.offline.iter().filter_map(|segment| {
            let min = segment.min_time_ms.filter(|min| !is_future(segment, *min))?;
            let surveyed = || self.survey.as_ref()?.newest_before_future_ms;
            let max = if has_future_times(segment) { surveyed() } else { segment.max_time_ms };
            Some((min, max.unwrap_or(min).max(min)))
        })
    }

    /// A task publishes only rows before the watermark, so later ones were pushed.
    pub fn pushed(&self) -> Option<Pushed> {
        let moved_ms = self.watermark.moved_ms();
        let ahead = self.offline_ranges().filter(|(_, max)| Some(*max) >= moved_ms);
        let (min, max) = ahead.reduce(|a, b| (a.0.min(b.0), a.1.max(b.1)))?;
        // A rounded row stands for every event until the next rounded time.
        let unit_ms = self.survey.as_ref().and_then(|survey| survey.rounding_ms).unwrap_or(1);
        let times = moved_ms.map_or(i64::MIN, |moved_ms| moved_ms.max(min))..max + unit_ms;
        let last_period_ms = times.end.saturating_sub(self.push_period_ms).max(times.start);
        let stream_start_ms = self.survey.as_ref().and_then(|survey| survey.stream_start_ms);
        let answered_ms = match self.fixed_ms {
            Some(fixed_ms) => fixed_ms.saturating_add(unit_ms),
            None => stream_start_ms.unwrap_or(i64::MIN).clamp(last_period_ms, times.end),
        };
        Some(Pushed { times, last_period_ms, answered_ms })
    }

    /// Whether the stream's rows decide who answers for the last push period.
    pub fn is_last_period_open(&self, pushed: &Pushed) -> bool {
        self.fixed_ms.is_none() && !self.watermark.replaced.covers(pushed.last_period_ms, pushed.times.end - 1)
    }

    fn replaced_until_now(&self) -> TimeRanges {
        if self.offline.is_empty() && self.watermark.moved.is_none() {
            return TimeRanges::default();
        }
        self.watermark.replaced.with(self.pushed().map(|pushed| pushed.times.start..pushed.answered_ms))
    }

    /// The times for which pushed rows replace the stream's. A pushed row with a future time replaces only that instant.
    pub fn replaced_times(&self) -> TimeRanges {
        let surveyed = self.survey.iter().flat_map(|survey| &survey.future_ms);
        let instants = surveyed.map(|time| (*time).min(i64::MAX - 1)).map(|time| time..time + 1);
        self.replaced_until_now().with(instants)
    }

    pub fn offline_times(&self) -> TimeRanges {
        self.replaced_times().with(self.watermark.moved_ms().map(|end| i64::MIN..end))
    }

    /// The end of the offline times apart from future ones, exclusive. `None` if the stream answers alone.
    pub fn boundary_ms(&self) -> Option<i64> {
        self.replaced_until_now().ranges().last().map(|range| range.end).max(self.watermark.moved_ms())
    }

    /// The time of the pushed rows that answer now, and may include events for which the stream answers too.
    pub fn possible_overlap_ms(&self) -> Option<i64> {
        self.survey.as_ref()?.possibly_rounded_ms.filter(|time| self.is_last_answered(*time))
    }

    /// The unit in which a row of the stream would cause a possible overlap.
    pub fn empty_unit_ms(&self) -> Option<Range<i64>> {
        self.survey.as_ref()?.empty_unit_ms.clone().filter(|unit| self.is_last_answered(unit.start))
    }

    fn is_last_answered(&self, time_ms: i64) -> bool {
        self.pushed().is_some_and(|pushed| pushed.times.contains(&time_ms) && pushed.answered_ms == time_ms + 1)
    }

    /// `None` if it is not known whether such rows were pushed.
    pub fn null_times(&self) -> Option<NullTimes> {
        Some(match self.watermark.moved.as_ref().filter(|moved| !moved.null_times_pending) {
            Some(moved) if moved.null_times => NullTimes::Moved,
            None if !self.survey.as_ref()?.has_null_times => NullTimes::Stream,
            _ => NullTimes::Pushed,
        })
    }

    /// The REALTIME segments that still answer for a row with a time.
    pub fn uncopied(&self) -> impl Iterator<Item = &'a Segment> {
        let (offline, replaced) = (self.offline_times(), self.replaced_times());
        self.realtime.iter().copied().filter(move |segment| {
            let hidden = if self.watermark.lists(&segment.name) { &offline } else { &replaced };
            time_range(segment).is_none_or(|(min, max)| !hidden.covers(min, max))
        })
    }

    /// Whether rows that belong before the watermark may have been committed since it last moved.
    pub fn has_late_rows(&self) -> bool {
        let Some(moved_ms) = self.watermark.moved_ms() else { return false };
        let replaced = self.replaced_times();
        self.realtime.iter().filter(|segment| !self.watermark.lists(&segment.name)).any(|segment| {
            time_range(segment).is_none_or(|(min, max)| replaced.first_gap(min) <= max.min(moved_ms.saturating_sub(1)))
        })
    }

    /// No committed row from the watermark on that is left to move is older than this.
    pub fn next_to_move_ms(&self) -> Option<i64> {
        let skipped = self.replaced_times().with(self.pushed().map(|pushed| pushed.times));
        let first_of = |segment: &&Segment| {
            let listed = self.watermark.moved.as_ref().filter(|_| self.watermark.lists(&segment.name));
            let (min, max) = time_range(segment).or(listed.map(|_| (i64::MIN, i64::MAX)))?;
            let from = match listed {
                Some(moved) if min < moved.end_ms => moved.next_ms?,
                _ => min,
            };
            let from = from.max(self.watermark.moved_ms().unwrap_or(i64::MIN));
            Some(skipped.first_gap(from)).filter(|first| *first <= max)
        };
        self.realtime.iter().filter_map(first_of).min()
    }

    /// The pushed rows that a watermark at `end_ms` would make visible in place of the stream's.
    pub fn pushed_hidden_before(&self, end_ms: i64) -> Option<Pushed> {
        let replaced = self.replaced_times();
        self.pushed().filter(|of| of.times.start < end_ms && !replaced.covers(of.times.start, of.times.end - 1))
    }

    /// The split once the committed rows before `end_ms` are copied. `sequences` has each partition's first uncommitted one.
    pub fn moved_until(&self, end_ms: i64, sequences: BTreeMap<u32, u64>) -> Split<'a> {
        let before = self.watermark.moved.as_ref();
        let end_ms = before.map_or(end_ms, |moved| moved.end_ms.max(end_ms));
        let moved = Moved {
            end_ms,
            sequences,
            names: before.map(|moved| moved.names.clone()).unwrap_or_default(),
            null_times: self.null_times() != Some(NullTimes::Pushed),
            next_ms: before.filter(|moved| moved.end_ms == end_ms).and_then(|moved| moved.next_ms),
            untracked: before.and_then(|moved| moved.untracked),
            ..Moved::default()
        };
        let reached = self.pushed().filter(|pushed| pushed.times.start < end_ms);
        let kept =
            if self.offline.is_empty() && before.is_none() { &TimeRanges::default() } else { &self.watermark.replaced };
        let replaced = kept.with(reached.map(|of| of.times.start..of.times.end.max(of.answered_ms)));
        let mut watermark = Watermark { replaced, moved: Some(moved) };

        let unlisted = self.realtime.iter().map(|segment| &*segment.name).filter(|name| !watermark.lists(name));
        let unlisted: Vec<_> = unlisted.map(str::to_owned).collect();
        watermark.moved.iter_mut().for_each(|moved| moved.names.extend(unlisted.iter().cloned()));
        Split { watermark, ..self.clone() }
    }

    /// Tells whether a segment may have rows with a time that must be copied on the way from this split to `after`.
    pub fn needs_copy(&self, after: &Split<'_>) -> impl Fn(&Segment) -> bool {
        let (offline, replaced) = (self.offline_times(), after.replaced_times());
        let (start_ms, end_ms) = (self.watermark.moved_ms(), after.watermark.moved_ms());
        move |segment| {
            let is_listed = self.watermark.lists(&segment.name);
            let has_more = |(min, max)| {
                Some(min) < end_ms && !replaced.covers(min, max) && !(is_listed && offline.covers(min, max))
            };
            (!is_listed || start_ms < end_ms) && time_range(segment).is_none_or(has_more)
        }
    }

    /// The watermark that keeps the boundary from falling back into pushed rows that are rolled up until `end_ms`.
    pub fn rolled_up_until(&self, end_ms: i64) -> Watermark {
        let rolled_up = self.pushed().map(|pushed| pushed.times.start..end_ms.min(pushed.answered_ms));
        Watermark { replaced: self.watermark.replaced.with(rolled_up), ..self.watermark.clone() }
    }
}
