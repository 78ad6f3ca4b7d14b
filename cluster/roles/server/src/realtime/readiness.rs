//! Decides whether a replica of a partition may answer queries, and how brokers should rank it.

use cluster_routing::partitions::Freshness;
use std::time::{Duration, Instant};

/// A replica is fresh if it has everything that the stream held this long ago.
const FRESH_WITHIN: Duration = Duration::from_secs(5);
/// After a restart or a move, a replica that cannot read its uncommitted rows again serves the others after this long.
const RECOVERY_PATIENCE: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Progress {
    /// It has all committed and sealed rows.
    pub at_head: bool,
    pub offset: u64,
    pub end_offset: Option<u64>,
    pub paused: bool,
    /// The consuming segment has reached a flush threshold.
    pub full: bool,
    pub stalled: bool,
}

pub(super) struct Readiness {
    recovering: bool,
    ready: bool,
    last_at_head: Instant,
    /// The offset, and when it last changed.
    moved: (u64, Instant),
    /// An end offset to reach, and when it was seen.
    target: Option<(u64, Instant)>,
    complete_as_of: Option<Instant>,
}

impl Readiness {
    pub fn new(recovering: bool, now: Instant) -> Readiness {
        Readiness { recovering, ready: false, last_at_head: now, moved: (0, now), target: None, complete_as_of: None }
    }

    pub fn is_ready(&self) -> bool {
        self.ready
    }

    pub fn update(&mut self, progress: &Progress, now: Instant) -> Freshness {
        if progress.offset != self.moved.0 {
            self.moved = (progress.offset, now);
        }
        // A recreated topic may never reach an earlier target.
        self.target = progress.end_offset.map(|end| self.target.filter(|(old, _)| *old <= end).unwrap_or((end, now)));
        if let Some((_, seen)) = self.target.take_if(|(end, _)| progress.offset >= *end) {
            self.complete_as_of = Some(seen);
        }
        if progress.at_head {
            self.last_at_head = now;
            let recovered = self.complete_as_of.is_some() || progress.paused || progress.full;
            self.ready |= !self.recovering || recovered || now - self.moved.1 >= RECOVERY_PATIENCE;
        }
        let is_recent = self.complete_as_of.is_some_and(|at| now - at < FRESH_WITHIN);
        if !self.ready || now - self.last_at_head >= FRESH_WITHIN {
            Freshness::Loading
        } else if progress.paused || (is_recent && !progress.stalled) {
            Freshness::Fresh
        } else {
            Freshness::Lagging
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Freshness::{Fresh, Lagging, Loading};

    /// Each step is the second, the offset and the end of the stream.
    fn ranks<const N: usize>(recovering: bool, steps: [(u64, u64, Option<u64>); N]) -> [Freshness; N] {
        let start = Instant::now();
        let mut readiness = Readiness::new(recovering, start);
        steps.map(|(second, offset, end_offset)| {
            let progress = Progress { at_head: true, offset, end_offset, ..Progress::default() };
            readiness.update(&progress, start + Duration::from_secs(second))
        })
    }

    #[test]
    fn a_busy_stream_is_fresh_without_ever_reaching_its_end() {
        let steps = [(0, 0, Some(10)), (1, 12, Some(20)), (2, 13, Some(30)), (9, 14, Some(99))];
        assert_eq!(ranks(false, steps), [Lagging, Fresh, Fresh, Lagging]);
        assert_eq!(ranks(true, steps), [Loading, Fresh, Fresh, Lagging]);
    }

    #[test]
    fn a_restart_without_the_stream_serves_the_committed_rows_in_the_end() {
        assert_eq!(ranks(true, [(0, 7, None), (4, 7, None), (6, 7, None)]), [Loading, Loading, Lagging]);
    }
}
