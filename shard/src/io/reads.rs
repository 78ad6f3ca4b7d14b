//! Who reads: a queue that a shard hands requests to and that calls back when the bytes are there.

use crate::io::direct::DataFile;
use crate::io::memory::{Block, Placement};
use crate::io::ring::{ReadLimits, read_blocking};
use crate::rt::yield_to_edge;
use std::sync::Arc;

/// A read of whole sectors.
#[derive(Debug, Clone)]
pub struct ReadRequest {
    pub file: Arc<DataFile>,
    pub offset: u64,
    pub len: usize,
}

/// Called once, from any thread.
pub type ReadDone = Box<dyn FnOnce(std::io::Result<Block>) + Send>;

/// Something that may wait for a disk.
pub type Blocking = Box<dyn FnOnce() + Send>;

/// A shard's way to the disk. Never blocks.
pub trait ReadQueue {
    fn read(&self, request: ReadRequest, done: ReadDone);
    /// Has a thread do `work` that may wait.
    fn run(&self, work: Blocking);

    /// Like `read`, for a `done` that takes too long to run on a shard.
    fn read_with_slow_callback(&self, request: ReadRequest, done: ReadDone) {
        self.read(request, done);
    }

    /// `None` unless it reads through io_uring.
    fn ring_limits(&self) -> Option<ReadLimits> {
        None
    }
}

/// A few threads that read with `pread`: all reads of shards that are plain threads. For the others they only verify long pages.
#[derive(Clone, Debug)]
pub(crate) struct PreadPool {
    queue: flume::Sender<Order>,
}

enum Order {
    Read(ReadRequest, Placement, ReadDone),
    Run(Blocking),
}

impl Order {
    fn carry_out(self) {
        match self {
            Order::Read(request, placement, done) => done(read_blocking(request, placement, None)),
            Order::Run(work) => work(),
        }
    }
}

impl PreadPool {
    /// The threads end when the last clone is dropped. They verify what they have read, which is work like a scan's: `nice` is that
    /// of the shards.
    pub(crate) fn start(threads: usize, nice: Option<i32>) -> Result<PreadPool, String> {
        let (queue, requests) = flume::unbounded::<Order>();
        for n in 0..threads {
            let requests = requests.clone();
            std::thread::Builder::new()
                .name(format!("pread-{n}"))
                .spawn(move || {
                    // Refused as it is to the shards, which say so.
                    let _ = nice.map(yield_to_edge);
                    while let Ok(order) = requests.recv() {
                        order.carry_out();
                    }
                })
                .map_err(|e| format!("no thread for reads: {e}"))?;
        }
        Ok(PreadPool { queue })
    }
}

impl ReadQueue for PreadPool {
    fn read(&self, request: ReadRequest, done: ReadDone) {
        if let Err(flume::SendError(Order::Read(.., done))) =
            self.queue.send(Order::Read(request, Placement::local(), done))
        {
            done(Err(std::io::Error::other("the read pool has stopped")));
        }
    }

    fn run(&self, work: Blocking) {
        // A pool that has stopped drops it: whoever waits for the outcome sees that.
        let _ = self.queue.send(Order::Run(work));
    }
}
