//! Measures a disk through the read path that scans use.

use super::Shards;
use super::task::{Class, Progress, Slice, Work};
use crate::io::direct::DataFile;
use crate::io::memory::Block;
use crate::io::{ReadDone, ReadRequest};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

impl Shards {
    /// Bytes per second that one shard reads from `files` at its queue depth and request size. Blocks for about `time`.
    pub fn read_rate(&self, files: &[Arc<DataFile>], time: Duration) -> io::Result<f64> {
        let limits = self.inner.tuning.reads;
        let len = limits.request_bytes;
        let blocks = |file: Arc<DataFile>| {
            (0..file.len() / len as u64).map(move |n| ReadRequest { file: file.clone(), offset: n * len as u64, len })
        };
        let mut requests: Vec<_> = files.iter().cloned().flat_map(blocks).collect();
        if requests.is_empty() {
            return Err(io::Error::other("the files are shorter than one read"));
        }
        // Shuffled, because the kernel would merge adjacent requests.
        requests.sort_by_key(|r| (r.offset / len as u64 + (r.file.id() << 20)).wrapping_mul(0x9e37_79b9_7f4a_7c15));
        let ((reply, outcome), started) = (flume::bounded(1), Instant::now());
        let (depth, until, results) = (limits.queue_depth, started + time, flume::unbounded());
        self.submit(0, Class::Query, Box::new(Reader { requests, depth, until, issued: 0, done: 0, results, reply }));
        let reads = outcome.recv().map_err(io::Error::other)??;
        Ok((reads * len) as f64 / started.elapsed().as_secs_f64())
    }
}

struct Reader {
    requests: Vec<ReadRequest>,
    depth: usize,
    until: Instant,
    issued: usize,
    done: usize,
    results: (flume::Sender<io::Result<Block>>, flume::Receiver<io::Result<Block>>),
    reply: flume::Sender<io::Result<usize>>,
}

impl Work for Reader {
    fn run(&mut self, slice: &Slice<'_>) -> Progress {
        // One result per slice, so that the next read reuses its memory.
        let outcome = self.results.1.try_recv().map_or(Ok(()), |result| result.map(|_| self.done += 1));
        let has_time = self.issued == 0 || Instant::now() < self.until;
        if outcome.is_err() || (!has_time && self.done == self.issued) {
            let _ = self.reply.send(outcome.map(|()| self.done));
            return Progress::Done;
        }
        while has_time && self.issued - self.done < self.depth {
            let (results, waker) = (self.results.0.clone(), slice.waker());
            let done: ReadDone = Box::new(move |block| {
                let _ = results.send(block);
                waker.wake();
            });
            slice.reads().read(self.requests[self.issued % self.requests.len()].clone(), done);
            self.issued += 1;
        }
        if self.results.1.is_empty() { Progress::Waiting } else { Progress::Again }
    }

    fn name(&self) -> &'static str {
        "disk measurement"
    }
}
