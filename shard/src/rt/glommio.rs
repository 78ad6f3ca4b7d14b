//! glommio executors: the same loop as plain threads, with reads by io_uring. Each shard has a [`Ring`] for them.
//!
//! Traps that shape this file:
//!
//! * A failed start shows only at the join, so every shard reports when it runs.
//! * glommio 0.9 loses wake-ups: when its preempt timer fires after it collected completions and before it ran the tasks
//!   that those woke (a busy machine takes the core away for that long), it takes "preempted" for "nothing to run" and
//!   sleeps. So the timer is set to [`NEVER`], and nothing else here ends up in the ring that it shares with wakers of
//!   other threads: a shard that waits for reads does not wait for a waker, it reads a socket of its own, the [`Bell`].
//! * Without that timer nobody looks at the reactor while scans run, so the loop takes a [`turn`] of it while its tasks
//!   are pending.
//! * `shared_channel` panics outside glommio, so the inbox is a flume channel.

use crate::io::reads::{Blocking, PreadPool};
use crate::io::ring::{ReadLimits, Ring};
use crate::io::{self, ReadDone, ReadQueue, ReadRequest};
use crate::rt::bell::Bell;
use crate::rt::schedule::Scheduler;
use crate::rt::threads::{accept, sleep};
use crate::rt::{Seat, panic_text};
use futures_lite::AsyncReadExt;
use glommio::net::UnixStream;
use glommio::{LocalExecutorBuilder, Placement};
use std::cell::{Cell, RefCell};
use std::io::Read;
use std::os::fd::{AsFd, FromRawFd, IntoRawFd};
use std::os::unix::net::UnixStream as StdUnixStream;
use std::panic::AssertUnwindSafe;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// A preempt timer that does not fire.
const NEVER: Duration = Duration::from_secs(1 << 31);

/// What a turn of the reactor takes at least, and how long glommio looks for completions before it sleeps: longer, so that a
/// turn does not become a sleep.
const TURN: Duration = Duration::from_micros(5);
const SPIN: Duration = Duration::from_micros(20);
/// What a shard that rests sleeps at once while glommio has pending tasks: nothing else wakes it.
const NAP: Duration = Duration::from_micros(200);
/// The least that glommio accepts. Segment reads do not use its buffers.
const IO_MEMORY: usize = 64 << 10;

pub(crate) fn spawn(
    seat: Seat,
    bell: (Arc<Bell>, StdUnixStream),
    limits: ReadLimits,
    readers: PreadPool,
) -> Result<std::thread::JoinHandle<()>, String> {
    let placement = seat.cpu.map_or(Placement::Unbound, Placement::Fixed);
    let name = format!("shard-{}", seat.shard);
    let shard = seat.shard;
    let death = seat.death.clone();
    let (bell, heard) = bell;
    let polled = heard.try_clone().map_err(|e| format!("no socket to wake a shard: {e}"))?;
    polled.set_nonblocking(true).map_err(|e| format!("no socket to wake a shard: {e}"))?;
    let ring = Ring::new(limits).map_err(|e| format!("io_uring cannot be set up: {e}"))?;
    let builder = LocalExecutorBuilder::new(placement)
        .name(&name)
        .io_memory(IO_MEMORY)
        .ring_depth(128)
        .spin_before_park(SPIN)
        .preempt_timer(NEVER);
    // The executor is made, run and torn down inside a thread of ours, so that its end is seen like any other's.
    std::thread::Builder::new()
        .name(name)
        .spawn(move || {
            let outcome = std::panic::catch_unwind(AssertUnwindSafe(|| match builder.make() {
                Ok(executor) => executor.run(async move {
                    // SAFETY: the descriptor is open and `into_raw_fd` gave up its ownership: this is its only owner.
                    let heard = unsafe { UnixStream::from_raw_fd(heard.into_raw_fd()) };
                    let reads = RingReads { ring: RefCell::new(ring), readers, in_flight: Rc::default() };
                    run(seat, bell, heard, polled, reads).await;
                }),
                Err(e) => {
                    let _ = seat.ready.send(Err(format!("glommio does not start: {e}")));
                }
            }));
            if let Err(payload) = outcome {
                death(shard, &panic_text(&*payload));
            }
        })
        .map_err(|e| format!("no thread for a shard: {e}"))
}

/// `heard` and `polled` are the same socket, for waiting in the reactor and beside the ring.
async fn run(seat: Seat, bell: Arc<Bell>, mut heard: UnixStream, mut polled: StdUnixStream, reads: RingReads) {
    let mut rung = [0; 64];
    // The starter may have given up waiting; then the stop message is on its way.
    let _ = seat.ready.send(Ok(seat.settle()));
    let mut scheduler = Scheduler::new(seat.shard, seat.metrics.clone(), seat.pace.clone());
    loop {
        if !reads.ring.borrow().is_idle() {
            reads.ring.borrow_mut().poll();
        }
        while let Ok(message) = seat.receiver.try_recv() {
            if !accept(&mut scheduler, &seat, message) {
                return;
            }
        }
        if scheduler.run_one(&seat.inbox, &reads) {
            if reads.in_flight.get() > 0 {
                turn().await;
            }
        } else if !reads.ring.borrow().is_idle() {
            let has_tasks = reads.in_flight.get() > 0;
            let timeout = if has_tasks { Some(NAP) } else { scheduler.rest() };
            bell.announce_sleep();
            if seat.receiver.is_empty() && reads.ring.borrow_mut().wait(Some(polled.as_fd()), timeout) {
                // Only empties the socket.
                let _ = polled.read(&mut rung);
            }
            bell.awake();
            if has_tasks {
                turn().await;
            }
        } else if reads.in_flight.get() == 0 {
            // The reactor has nothing to say, and the channel wakes a thread sooner than the ring does.
            if !sleep(&mut scheduler, &seat) {
                return;
            }
        } else if let Some(rest) = scheduler.rest() {
            glommio::timer::sleep(rest.clamp(TURN, NAP)).await;
        } else {
            bell.announce_sleep();
            if seat.receiver.is_empty()
                && let Err(e) = heard.read(&mut rung).await
            {
                // Without its bell the shard would sleep for ever.
                panic!("the socket that wakes the shard cannot be read: {e}");
            }
            bell.awake();
        }
    }
}

/// Lets the reactor submit and collect: it does so only when no task can run, so this one waits for a moment.
async fn turn() {
    glommio::timer::sleep(TURN).await;
}

struct RingReads {
    ring: RefCell<Ring>,
    readers: PreadPool,
    /// Pending glommio tasks.
    in_flight: Rc<Cell<usize>>,
}

impl ReadQueue for RingReads {
    fn read(&self, request: ReadRequest, done: ReadDone) {
        self.ring.borrow_mut().push(request, io::memory::Placement::local(), done);
    }

    fn read_with_slow_callback(&self, request: ReadRequest, done: ReadDone) {
        let readers = self.readers.clone();
        self.read(request, Box::new(move |outcome| readers.run(Box::new(move || done(outcome)))));
    }

    fn ring_limits(&self) -> Option<ReadLimits> {
        Some(self.ring.borrow().limits())
    }

    fn run(&self, work: Blocking) {
        let in_flight = self.in_flight.clone();
        in_flight.set(in_flight.get() + 1);
        glommio::spawn_local(async move {
            glommio::executor().spawn_blocking(work).await;
            in_flight.set(in_flight.get() - 1);
        })
        .detach();
    }
}
