//! Decides whether a node's catalog is recent enough for queries. Pure.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use crate::{Cause, Problem};

/// How long a change that another node has may take to arrive. A controller waits longer before it acknowledges it.
const GRACE: Duration = Duration::from_secs(1);
/// How long a node that hears from too few others trusts its catalog.
const ISOLATION_MAX: Duration = Duration::from_secs(12);
/// How long queries wait for a stale catalog before they are flagged.
pub(crate) const PATIENCE: Duration = Duration::from_secs(2);
/// Checks follow each other faster, unless the process is stalled.
const STEP_MAX: Duration = Duration::from_millis(500);

/// A recovery epoch and an applied index.
pub(crate) type Progress = (u64, u64);

#[derive(Default)]
pub(crate) struct Freshness {
    required: Progress,
    /// What is required later, and from when on. Both ascend.
    pending: VecDeque<(Instant, Progress)>,
    /// When a quorum or most witnesses were last reached.
    pub contact: Option<Instant>,
    /// How long the catalog has been stale, without the time in which this process did not run.
    pub stale_for: Option<Duration>,
    advanced: Option<Instant>,
}

/// The part of an interval that counts as waiting. While the process is stalled, its catalog cannot catch up either.
pub(crate) fn without_stall(interval: Duration) -> Duration {
    interval.min(STEP_MAX)
}

impl Freshness {
    /// After a gap in a node's heartbeats there is no grace, because its changes may be old.
    pub fn hear(&mut self, progress: Progress, after_gap: bool, now: Instant) {
        if after_gap {
            self.required = self.required.max(progress);
        } else if progress > self.pending.back().map_or(self.required, |(_, newest)| *newest) {
            self.pending.push_back((now + GRACE, progress));
        }
    }

    /// Forgets what was heard, because some of it was wrong. The next heartbeats repeat the rest.
    pub fn forget(&mut self) {
        (self.required, self.pending) = Default::default();
    }

    pub fn advance(&mut self, own: Progress, now: Instant) {
        while let Some((_, progress)) = self.pending.pop_front_if(|(due, _)| *due <= now) {
            self.required = self.required.max(progress);
        }
        let step = without_stall(now.saturating_duration_since(self.advanced.replace(now).unwrap_or(now)));
        self.stale_for = self.problem(own, now).map(|_| self.stale_for.map_or(Duration::ZERO, |before| before + step));
    }

    pub fn required_index(&self) -> u64 {
        self.required.1
    }

    pub fn is_behind(&self, own: Progress) -> bool {
        own < self.required
    }

    /// When the catalog becomes stale if nothing more is heard.
    pub fn current_until(&self, own: Progress) -> Option<Instant> {
        self.contact.filter(|_| !self.is_behind(own)).map(|contact| contact + ISOLATION_MAX)
    }

    pub fn problem(&self, own: Progress, now: Instant) -> Option<Problem> {
        if self.is_behind(own) {
            let message = "its catalog lacks changes that other nodes have; unless a controller was restored from a copy, \
                           check its disk and its links to the controllers";
            return Some(Problem::new(Cause::Behind, message));
        }
        let message =
            "it reaches neither a quorum of controllers nor most witnesses (brokers and servers); check the network";
        self.current_until(own).is_none_or(|until| now >= until).then(|| Problem::new(Cause::Isolated, message))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cause(freshness: &mut Freshness, own: Progress, now: Instant) -> Option<Cause> {
        freshness.advance(own, now);
        freshness.problem(own, now).map(|problem| problem.cause)
    }

    #[test]
    fn a_change_has_a_grace_period_unless_its_age_is_unknown() {
        let now = Instant::now();
        let mut freshness = Freshness { contact: Some(now), ..Freshness::default() };
        freshness.hear((0, 5), false, now);
        assert_eq!(cause(&mut freshness, (0, 4), now), None);
        assert_eq!(cause(&mut freshness, (0, 4), now + GRACE), Some(Cause::Behind));
        assert_eq!(cause(&mut freshness, (0, 5), now + GRACE), None);

        freshness.hear((1, 2), true, now + GRACE);
        assert_eq!(cause(&mut freshness, (0, 9), now + GRACE), Some(Cause::Behind));
    }

    #[test]
    fn a_stall_of_the_process_does_not_use_up_the_patience() {
        let (now, mut freshness) = (Instant::now(), Freshness::default());
        freshness.advance((0, 1), now);
        freshness.advance((0, 1), now + 3 * PATIENCE);
        assert_eq!(freshness.stale_for, Some(STEP_MAX));
    }

    #[test]
    fn a_node_without_contact_trusts_its_catalog_for_a_bounded_time() {
        let (now, mut freshness) = (Instant::now(), Freshness::default());
        assert_eq!(cause(&mut freshness, (0, 1), now), Some(Cause::Isolated));
        freshness.contact = Some(now);
        assert_eq!(cause(&mut freshness, (0, 1), now + ISOLATION_MAX / 2), None);
        assert_eq!(cause(&mut freshness, (0, 1), now + ISOLATION_MAX), Some(Cause::Isolated));
    }
}
