//! Which runs of a key index answer for the segments of one snapshot.

use super::column::{KeyColumn, address};
use super::run::{Builder, Run};
use crate::lock;
use crate::source::{ColumnKind, SegmentHandle};
use segfmt::{RowSet, ScalarRef};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock, Weak};

/// The position of a run's segment that is not in the snapshot.
pub(crate) const ABSENT: u32 = u32::MAX;
/// A query indexes this many rows itself, such as the last ones of a consuming segment.
const INLINE_ROWS: u64 = 4096;
const SAMPLED_SEGMENTS: usize = 4;

#[derive(Debug)]
pub(crate) struct KeyView {
    pub column: Arc<KeyColumn>,
    version: u64,
    runs: Vec<PlacedRun>,
    /// One of them, which only this view has.
    _own: Option<Arc<Run>>,
    /// The segments that no run has, ascending, and their rows.
    pub uncovered: Vec<u32>,
    pub uncovered_rows: u64,
    distinct: OnceLock<u64>,
}

/// A run, and the position in the snapshot of each slot. An idle snapshot must not keep replaced runs alive.
type PlacedRun = (Weak<Run>, Box<[u32]>);

impl KeyView {
    pub fn new(column: Arc<KeyColumn>, segments: &[Arc<SegmentHandle>]) -> KeyView {
        let (mut runs, mut uncovered): (Vec<PlacedRun>, _) = (Vec::new(), Vec::new());
        let state = lock(&column.state);
        let (version, is_active) = (column.version.load(Relaxed), state.is_active);
        for (segment, position) in segments.iter().zip(0..) {
            let Some((run, slot)) = state.slots.get(&address(segment.source())) else {
                uncovered.push(position);
                continue;
            };
            let at = runs.iter().rposition(|(known, _)| known.as_ptr() == Arc::as_ptr(run)).unwrap_or_else(|| {
                runs.push((Arc::downgrade(run), vec![ABSENT; run.sources.len()].into()));
                runs.len() - 1
            });
            match &mut runs[at].1[*slot as usize] {
                free @ &mut ABSENT => *free = position,
                // The snapshot lists one source twice.
                _ => uncovered.push(position),
            }
        }
        drop(state);
        let sources = || uncovered.iter().map(|position| segments[*position as usize].source());
        let mut uncovered_rows = sources().map(|source| source.rows()).sum();
        let build = || {
            let mut builder = Builder::new(&column.context.quota).ok()?;
            sources().try_for_each(|source| builder.add_segment(source, &column.reference)).ok()?;
            builder.finish().ok()?
        };
        let is_small = is_active && uncovered_rows <= INLINE_ROWS && sources().all(|source| source.in_memory());
        let own = is_small.then(build).flatten();
        if let Some(own) = &own {
            runs.push((Arc::downgrade(own), std::mem::take(&mut uncovered).into()));
            uncovered_rows = 0;
        }
        KeyView { column, version, runs, _own: own, uncovered, uncovered_rows, distinct: OnceLock::new() }
    }

    /// The runs, in the order of [`KeyView::positions`]. `None` if the view is out of date.
    pub fn runs(&self) -> Option<Vec<Arc<Run>>> {
        if !self.column.is_used.load(Relaxed) {
            self.column.is_used.store(true, Relaxed);
        }
        if !self.uncovered.is_empty() && self.version != self.column.version.load(Relaxed) {
            return None;
        }
        self.runs.iter().map(|(run, _)| run.upgrade()).collect()
    }

    pub fn positions(&self, run: usize) -> &[u32] {
        &self.runs[run].1
    }

    /// An estimate of the most different values in a segment. A new column is null in the old ones, so several are looked at.
    pub fn distinct(&self, segments: &[Arc<SegmentHandle>]) -> u64 {
        let of = |segment: &Arc<SegmentHandle>| {
            let column = segment.source().column_for_rows(&self.column.reference.name)?;
            let ColumnKind::Stored(stored) = column.kind else { return None };
            let (column, rows) = (stored.column(), segment.rows());
            let ends = column.min(RowSet::NonNull).ok().flatten().zip(column.max(RowSet::NonNull).ok().flatten());
            Some(match (column.cardinality(), ends.as_ref().map(|(min, max)| (min.as_scalar(), max.as_scalar()))) {
                (Some(entries), _) => entries.into(),
                (_, Some((ScalarRef::Int(min), ScalarRef::Int(max)))) => rows.min(max.abs_diff(min).saturating_add(1)),
                _ => rows,
            })
        };
        *self.distinct.get_or_init(|| {
            let Some(largest) = segments.iter().max_by_key(|segment| segment.rows()) else { return 0 };
            let sample = segments.iter().rev().step_by(segments.len().div_ceil(SAMPLED_SEGMENTS));
            sample.filter_map(of).fold(of(largest).unwrap_or(largest.rows()), u64::max)
        })
    }
}
