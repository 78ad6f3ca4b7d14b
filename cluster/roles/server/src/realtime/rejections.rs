//! The share of a partition's recent messages that became dead letters.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

const WINDOW: Duration = Duration::from_secs(15 * 60);
const BUCKET: Duration = Duration::from_secs(30);
/// The alert `GamayMessagesRejected` has the same threshold.
const SHARE_MAX: f64 = 0.05;

struct Bucket {
    start: Instant,
    messages: usize,
    rejected: usize,
}

/// A sliding window, oldest bucket first.
#[derive(Default)]
pub(super) struct Rejections(VecDeque<Bucket>);

impl Rejections {
    pub fn record(&mut self, messages: usize, rejected: usize, now: Instant) {
        match self.0.back_mut().filter(|bucket| now - bucket.start < BUCKET) {
            Some(bucket) => {
                bucket.messages += messages;
                bucket.rejected += rejected;
            }
            None => {
                self.0.retain(|bucket| now - bucket.start < WINDOW);
                self.0.push_back(Bucket { start: now, messages, rejected });
            }
        }
    }

    /// 0 without messages.
    pub fn share(&self, now: Instant) -> f64 {
        let recent = || self.0.iter().filter(|bucket| now - bucket.start < WINDOW);
        let messages: usize = recent().map(|bucket| bucket.messages).sum();
        let rejected: usize = recent().map(|bucket| bucket.rejected).sum();
        rejected as f64 / messages.max(1) as f64
    }

    pub fn warning(&self, now: Instant) -> Option<String> {
        let share = self.share(now);
        (share > SHARE_MAX).then(|| {
            format!(
                "{:.0}% of the messages of the last {} minutes were rejected; system.dead_letters has the reasons",
                100.0 * share,
                WINDOW.as_secs() / 60
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_warning_follows_the_recent_share() {
        let start = Instant::now();
        let minute = |count: u64| start + Duration::from_secs(60 * count);
        let mut rejections = Rejections::default();
        assert_eq!(rejections.share(start), 0.0);
        rejections.record(100, 5, start);
        assert_eq!(rejections.warning(start), None);
        rejections.record(100, 45, minute(10));
        assert!(rejections.warning(minute(10)).unwrap().starts_with("25% "));
        assert!(rejections.warning(minute(16)).unwrap().starts_with("45% "));
        assert_eq!(rejections.warning(minute(26)), None);
        rejections.record(1, 0, minute(26));
        assert_eq!(rejections.0.len(), 1);
    }
}
