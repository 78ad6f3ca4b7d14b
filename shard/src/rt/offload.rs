//! Runs work whose steps are too long for a shard on a thread of its own, which the kernel can preempt.
//!
//! A proxy stays on the shard to pass on wake-ups. The thread inherits the shard's CPUs, but runs at a lower priority.

use crate::io::memory::Placement;
use crate::io::reads::{Blocking, ReadDone, ReadQueue, ReadRequest};
use crate::io::ring::{ReadLimits, read_blocking};
use crate::rt::lower_priority_after;
use crate::rt::task::{Progress, SLICE_MAX, Slice, Work};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::{Duration, Instant};

const STACK_BYTES: usize = 16 << 20;

/// Runs `work` on a new thread of low priority, or drops it if there is none.
pub(crate) fn spawn_slow(work: impl FnOnce() + Send + 'static) {
    let started = std::thread::Builder::new().name("slow-scan".to_owned()).stack_size(STACK_BYTES).spawn(|| {
        lower_priority_after(Duration::ZERO);
        work();
    });
    if let Err(error) = started {
        tracing::warn!(%error, "cannot start a thread for a slow scan");
    }
}

pub(crate) struct Offloaded {
    unstarted: Option<(Box<dyn Work>, flume::Receiver<()>)>,
    wake: flume::Sender<()>,
}

impl Offloaded {
    pub fn new(work: Box<dyn Work>) -> Offloaded {
        let (wake, woken) = flume::bounded(1);
        Offloaded { unstarted: Some((work, woken)), wake }
    }
}

impl Work for Offloaded {
    fn run(&mut self, slice: &Slice<'_>) -> Progress {
        if let Some((mut work, woken)) = self.unstarted.take() {
            let (shard, task, inbox, proxy) = (slice.shard, slice.task, slice.inbox.clone(), slice.waker());
            let reads = BlockingReads(Placement::local(), slice.reads.ring_limits());
            let run = move || {
                while !woken.is_disconnected() {
                    let until = Instant::now() + SLICE_MAX;
                    match work.run(&Slice { shard, until, task, inbox: &inbox, reads: &reads }) {
                        Progress::Again => {}
                        Progress::Waiting if woken.recv().is_ok() => {}
                        Progress::Waiting | Progress::Done => return,
                    }
                }
            };
            // Work that is dropped unfinished, after a panic or without a thread, fails its query.
            spawn_slow(move || {
                let _ = catch_unwind(AssertUnwindSafe(run));
                proxy.wake();
            });
        }
        match self.wake.try_send(()) {
            Err(flume::TrySendError::Disconnected(())) => Progress::Done,
            _ => Progress::Waiting,
        }
    }

    fn name(&self) -> &'static str {
        "offload"
    }
}

struct BlockingReads(Placement, Option<ReadLimits>);

impl ReadQueue for BlockingReads {
    fn read(&self, request: ReadRequest, done: ReadDone) {
        done(read_blocking(request, self.0, self.1));
    }

    fn run(&self, work: Blocking) {
        work();
    }
}
