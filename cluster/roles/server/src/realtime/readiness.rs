//! Decides whether a replica of a partition may answer queries, and how brokers should rank it.

use cluster_routing::partitions::Freshness;
use std::time::{Duration, Instant};

/// A replica is fresh if it has everything that the stream held this long ago.
const FRESH_WITHIN: Duration = Duration::from_secs(5);
/// After a restart or a move, a replica stops waiting for the stream when it has not advanced for this long.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(5);
/// It stops sooner if it has not heard from the stream at all.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// A replica that has been behind another one's offset for this long is taken out of routes.
const BEHIND_MAX: Duration = Duration::from_secs(2);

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
    /// The journal, the other replicas or a pause show that no query has read past `offset`.
    pub confirmed: bool,
    /// Another replica has shown rows that this one lacks.
    pub behind_peers: bool,
}

pub(super) struct Readiness {
    recovering: bool,
    /// It has had every row that a query had seen.
    complete: bool,
    ready: bool,
    timed_out: bool,
    started: Instant,
    last_at_head: Instant,
    last_level_with_peers: Instant,
    /// The offset, and when it last changed.
    moved: (u64, Instant),
    /// An end offset to reach, and when it was seen.
    target: Option<(u64, Instant)>,
    caught_up_as_of: Option<Instant>,
}

impl Readiness {
    pub fn new(recovering: bool, now: Instant) -> Readiness {
        Readiness {
            recovering,
            complete: !recovering,
            ready: false,
            timed_out: false,
            started: now,
            last_at_head: now,
            last_level_with_peers: now,
            moved: (0, now),
            target: None,
            caught_up_as_of: None,
        }
    }

    pub fn is_complete(&self) -> bool {
        self.complete
    }

    pub fn is_ready(&self) -> bool {
        self.ready
    }

    /// When it saw the last end of the stream that it has reached.
    pub fn caught_up_as_of(&self) -> Option<Instant> {
        self.caught_up_as_of
    }

    /// Whether its recovery is stuck.
    pub fn is_incomplete(&self) -> bool {
        self.timed_out && !self.ready
    }

    pub fn update(&mut self, progress: &Progress, now: Instant) -> Freshness {
        if progress.offset != self.moved.0 {
            self.moved = (progress.offset, now);
        }
        if !progress.behind_peers {
            self.last_level_with_peers = now;
        }
        // A recreated topic may never reach an earlier target.
        self.target = progress.end_offset.map(|end| self.target.filter(|(old, _)| *old <= end).unwrap_or((end, now)));
        if let Some((_, seen)) = self.target.take_if(|(end, _)| progress.offset >= *end) {
            self.caught_up_as_of = Some(seen);
        }
        self.timed_out = progress.at_head && now - self.moved.1 >= RECOVERY_TIMEOUT;
        if progress.at_head {
            self.last_at_head = now;
            let caught_up = self.caught_up_as_of.is_some();
            let has_no_stream = progress.end_offset.is_none() && now - self.started >= CONNECT_TIMEOUT;
            let has_waited = caught_up || progress.paused || progress.full || self.timed_out || has_no_stream;
            self.complete |= caught_up || progress.confirmed;
            self.ready |= self.complete && (has_waited || !self.recovering);
        }

        let is_recent = self.caught_up_as_of.is_some_and(|at| now - at < FRESH_WITHIN);
        if !self.ready || now - self.last_at_head >= FRESH_WITHIN || now - self.last_level_with_peers >= BEHIND_MAX {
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
    fn ranks<const N: usize>(
        recovering: bool,
        steps: [(u64, u64, Option<u64>); N],
        change: impl Fn(u64, &mut Progress),
    ) -> [Freshness; N] {
        let start = Instant::now();
        let mut readiness = Readiness::new(recovering, start);
        steps.map(|(second, offset, end_offset)| {
            let mut progress = Progress { at_head: true, offset, end_offset, ..Progress::default() };
            change(second, &mut progress);
            readiness.update(&progress, start + Duration::from_secs(second))
        })
    }

    #[test]
    fn a_busy_stream_is_fresh_without_ever_reaching_its_end() {
        let steps = [(0, 0, Some(10)), (1, 12, Some(20)), (2, 13, Some(30)), (9, 14, Some(99))];
        assert_eq!(ranks(false, steps, |_, _| ()), [Lagging, Fresh, Fresh, Lagging]);
        assert_eq!(ranks(true, steps, |_, _| ()), [Loading, Fresh, Fresh, Lagging]);
    }

    #[test]
    fn a_restart_without_the_stream_answers_only_with_all_rows() {
        let steps = [(0, 7, None), (2, 7, None), (60, 7, None)];
        assert_eq!(ranks(true, steps, |_, _| ()), [Loading; 3]);
        assert_eq!(ranks(true, steps, |_, progress| progress.confirmed = true), [Loading, Lagging, Lagging]);
    }

    #[test]
    fn a_replica_that_stays_behind_another_leaves_the_routes() {
        let steps = [(0, 7, None), (1, 7, None), (3, 7, None), (4, 9, None)];
        let behind = |second, progress: &mut Progress| progress.behind_peers = (1..4).contains(&second);
        assert_eq!(ranks(false, steps, behind), [Lagging, Lagging, Loading, Lagging]);
    }
}
