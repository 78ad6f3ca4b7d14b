//! Why a partition does not advance, and what an operator can do about it.

use cluster_stream::StreamError;
use shard::memory::OutOfMemory;
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Shorter waits are part of normal operation.
const GRACE: Duration = Duration::from_secs(1);

pub(super) enum Stall {
    Loading(Arc<str>),
    Full,
    Memory(OutOfMemory),
    DeadLetters(std::io::Error),
    BadMessage { offset: u64, reason: String },
    Stream { error: StreamError, in_sealed_segment: bool },
}

impl Stall {
    pub fn lasts(&self, since: Instant) -> bool {
        matches!(self, Stall::BadMessage { .. }) || since.elapsed() >= GRACE
    }

    pub fn stream_lost_data(&self) -> bool {
        use StreamError::{OffsetExpired, TopicRecreated, Truncated};
        matches!(self, Stall::Stream { error: OffsetExpired { .. } | TopicRecreated { .. } | Truncated { .. }, .. })
    }
}

impl fmt::Display for Stall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Stall::Loading(name) => write!(f, "waiting for segment {name} to load; system.segments shows load errors"),
            Stall::Full => {
                write!(f, "the consuming segment is full and waits for commits; check `gamay cluster status`")
            }
            Stall::Memory(refusal) => refusal.fmt(f),
            Stall::DeadLetters(error) => write!(f, "cannot record a bad message: {error}"),
            Stall::BadMessage { offset, reason } => write!(
                f,
                "bad message at offset {offset}: {reason}; correct the table, set stream.bad.message.policy to \
                 deadLetter, or reset the offset to {}",
                offset + 1
            ),
            Stall::Stream { error, .. } if !self.stream_lost_data() => error.fmt(f),
            Stall::Stream { error, in_sealed_segment: false } => write!(f, "{error}; reset the offsets to continue"),
            Stall::Stream { error, in_sealed_segment: true } => write!(
                f,
                "{error}; unless another replica commits the sealed segment, reset the offsets and discard it"
            ),
        }
    }
}
