//! Notices a step that is too long for a shard. Its query then starts again on threads of its own.

use crate::rt::affinity::cpu_time;
use shard_plan::limits::WorkLimit;
use std::cell::Cell;
use std::sync::Once;
use std::time::{Duration, Instant};

/// Stops a step before it begins a large piece of work.
const BYTES_MAX: usize = 32 << 20;
/// CPU time, so that a busy machine restarts nothing.
const TIME_MAX: Duration = Duration::from_millis(25);
/// Reading the CPU time is a system call, which shorter steps do not make.
const UNMEASURED: Duration = Duration::from_millis(2);

thread_local! {
    /// When the step began, and the thread's CPU time when it was first found to be slow.
    static STEP: Cell<Option<(Instant, Option<Duration>)>> = const { Cell::new(None) };
    static CHECKED: Cell<bool> = const { Cell::new(false) };
}

pub(crate) struct StepLimit {
    _bytes: WorkLimit,
}

impl StepLimit {
    pub fn new(now: Instant) -> StepLimit {
        STEP.set(Some((now, None)));
        StepLimit { _bytes: WorkLimit::new(BYTES_MAX) }
    }
}

impl Drop for StepLimit {
    fn drop(&mut self) {
        STEP.set(None);
    }
}

pub(super) fn is_too_long(now: Instant) -> bool {
    CHECKED.set(true);
    match STEP.get() {
        Some((_, Some(since))) => return cpu_time() - since > TIME_MAX,
        Some((began, None)) if now - began > UNMEASURED => STEP.set(Some((began, Some(cpu_time())))),
        _ => {}
    }
    false
}

/// Makes a step that panics count as checked, because printing a backtrace takes longer than any step may.
pub(crate) fn exempt_panics() {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let previous = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            CHECKED.set(true);
            previous(panic);
        }));
    });
}

/// Whether a step on this thread has checked its deadline midway since the last call.
pub(crate) fn take_checked() -> bool {
    CHECKED.take()
}
