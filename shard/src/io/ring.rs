//! Segment reads through io_uring, straight into the memory that keeps the pages.
//!
//! glommio's files are not used: they read only into buffers that cannot leave their thread, which would cost a copy of
//! every byte, and they reopen files by path.

use crate::io::direct::SECTOR;
use crate::io::memory::{Block, Placement};
use crate::io::{ReadDone, ReadRequest};
use io_uring::{IoUring, opcode, types::Fd};
use std::cell::RefCell;
use std::collections::{HashMap, VecDeque};
use std::io;
use std::ops::Range;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::time::Duration;

/// Reads up to this size have their own queue, so that a lookup does not wait for a scan's whole read-ahead.
const SHORT_BYTES: usize = 64 << 10;
/// The kernel faults in and pins a buffer during submission. This bounds the time that one call takes.
const SUBMIT_BYTES: usize = 1 << 20;
const RETRY: Duration = Duration::from_millis(1);

/// How much one thread reads at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadLimits {
    /// Requests in flight.
    pub queue_depth: usize,
    /// The size of one request. Longer reads are split.
    pub request_bytes: usize,
}

impl Default for ReadLimits {
    fn default() -> ReadLimits {
        ReadLimits { queue_depth: 32, request_bytes: 1 << 20 }
    }
}

struct Read {
    request: ReadRequest,
    block: Block,
    done: ReadDone,
    chunks_left: usize,
    error: Option<io::Error>,
}

/// One request to the kernel.
struct Chunk {
    read: u64,
    /// The part of the read's block that is still to be filled.
    range: Range<usize>,
}

pub(crate) struct Ring {
    ring: IoUring,
    limits: ReadLimits,
    reads: HashMap<u64, Read>,
    /// Short and long reads, served alternately.
    queues: [VecDeque<Chunk>; 2],
    turn: usize,
    in_flight: HashMap<u64, Chunk>,
    next_id: u64,
}

impl Ring {
    pub fn new(limits: ReadLimits) -> io::Result<Ring> {
        let ring = IoUring::new(u32::try_from(limits.queue_depth).map_err(io::Error::other)?)?;
        let (reads, queues, in_flight) = Default::default();
        Ok(Ring { ring, limits, reads, queues, turn: 0, in_flight, next_id: 0 })
    }

    pub fn limits(&self) -> ReadLimits {
        self.limits
    }

    pub fn is_idle(&self) -> bool {
        self.reads.is_empty()
    }

    /// Queues a read, which [`Ring::poll`] starts and completes.
    pub fn push(&mut self, request: ReadRequest, placement: Placement, done: ReadDone) {
        let block = match Block::placed(request.len, placement) {
            Ok(block) if request.len > 0 => block,
            outcome => return done(outcome),
        };
        let (read, len) = (self.new_id(), request.len);
        let step = self.limits.request_bytes.max(1).next_multiple_of(SECTOR as usize);
        let chunks = (0..len).step_by(step).map(|start| Chunk { read, range: start..len.min(start + step) });
        self.reads.insert(read, Read { request, block, done, chunks_left: chunks.len(), error: None });
        self.queues[usize::from(len > SHORT_BYTES)].extend(chunks);
    }

    /// Completes finished reads and starts queued ones. It makes a system call only to start some.
    pub fn poll(&mut self) {
        while let Some((chunk, result)) = self.next_completion() {
            self.complete(chunk, result);
        }
        let mut bytes = 0;
        while bytes < SUBMIT_BYTES && self.can_start() {
            self.turn ^= 1;
            if let Some(chunk) = self.queues[self.turn].pop_front() {
                bytes += chunk.range.len();
                self.start(chunk);
            }
        }
        self.submit();
    }

    /// Sleeps until [`Ring::poll`] has work, `other` is readable or the timeout ends. Returns whether `other` is readable.
    pub fn wait(&mut self, other: Option<BorrowedFd<'_>>, timeout: Option<Duration>) -> bool {
        if self.can_start() {
            return false;
        }
        let timeout = if self.ring.submission().is_empty() { timeout } else { Some(RETRY) };
        let timeout = timeout.map(|t| libc::timespec { tv_sec: t.as_secs() as _, tv_nsec: t.subsec_nanos().into() });
        let timeout = timeout.as_ref().map_or(std::ptr::null(), std::ptr::from_ref);
        let fds = [self.ring.as_raw_fd(), other.map_or(-1, |fd| fd.as_raw_fd())];
        let mut fds = fds.map(|fd| libc::pollfd { fd, events: libc::POLLIN, revents: 0 });
        // SAFETY: both pointers are valid for the call. An interruption is only an early wake-up.
        unsafe { libc::ppoll(fds.as_mut_ptr(), 2, timeout, std::ptr::null()) };
        fds[1].revents != 0
    }

    fn new_id(&mut self) -> u64 {
        self.next_id += 1;
        self.next_id
    }

    fn can_start(&self) -> bool {
        self.in_flight.len() < self.limits.queue_depth && self.queues.iter().any(|queue| !queue.is_empty())
    }

    fn start(&mut self, chunk: Chunk) {
        let id = self.new_id();
        let Read { request, block, .. } = &self.reads[&chunk.read];
        let buffer = block.as_ptr().wrapping_add(chunk.range.start);
        let len = request.file.request_len(chunk.range.len());
        let entry = opcode::Read::new(Fd(request.file.descriptor()), buffer, len as u32);
        let entry = entry.offset(request.offset + chunk.range.start as u64).build().user_data(id);
        // SAFETY: a block ends on a sector boundary and its chunks do not overlap. The block and the file stay in
        // `reads`, untouched, until all chunks have completed, also when the ring is dropped.
        unsafe { self.ring.submission().push(&entry) }.expect("the ring has an entry for each request in flight");
        self.in_flight.insert(id, chunk);
    }

    fn submit(&mut self) {
        if !self.ring.submission().is_empty()
            && let Err(error) = self.ring.submit()
        {
            // After a transient error the entries stay queued. Any other means that the ring itself is broken.
            let transient = [libc::EINTR, libc::EAGAIN, libc::EBUSY, libc::ENOMEM].map(Some);
            assert!(transient.contains(&error.raw_os_error()), "io_uring refuses reads: {error}");
        }
    }

    fn next_completion(&mut self) -> Option<(Chunk, i32)> {
        let entry = self.ring.completion().next()?;
        Some((self.in_flight.remove(&entry.user_data())?, entry.result()))
    }

    fn complete(&mut self, mut chunk: Chunk, result: i32) {
        let Some(read) = self.reads.get_mut(&chunk.read) else { return };
        let result = usize::try_from(result).map_err(|_| io::Error::from_raw_os_error(-result));
        match read.request.file.progress(chunk.range.len(), result) {
            Ok(bytes) if bytes < chunk.range.len() => {
                chunk.range.start += bytes;
                return self.queues[0].push_front(chunk);
            }
            Ok(_) => {}
            Err(error) => read.error = Some(error),
        }
        read.chunks_left -= 1;
        if read.chunks_left == 0
            && let Some(Read { block, done, error, .. }) = self.reads.remove(&chunk.read)
        {
            done(error.map_or(Ok(block), Err));
        }
    }
}

impl Drop for Ring {
    fn drop(&mut self) {
        self.queues = Default::default();
        // The kernel may still write to the blocks of submitted requests.
        while self.in_flight.len() > self.ring.submission().len() {
            if self.next_completion().is_none() {
                self.wait(None, None);
            }
        }
        for (_, read) in self.reads.drain() {
            (read.done)(Err(io::Error::other("the shard has stopped")));
        }
    }
}

/// Reads on a thread that may block: through a ring of that thread if there are `limits`, otherwise with `pread`.
pub(crate) fn read_blocking(
    request: ReadRequest,
    placement: Placement,
    limits: Option<ReadLimits>,
) -> io::Result<Block> {
    thread_local!(static RING: RefCell<Option<Ring>> = const { RefCell::new(None) });
    RING.with_borrow_mut(|ring| {
        if ring.as_ref().map(Ring::limits) != limits {
            let refused = |error: &io::Error| tracing::warn!(%error, "cannot create an io_uring; this read uses pread");
            *ring = limits.and_then(|limits| Ring::new(limits).inspect_err(refused).ok());
        }
        let Some(ring) = ring else {
            return request.file.read_into(request.offset, Block::placed(request.len, placement)?);
        };
        let (sender, outcome) = flume::bounded(1);
        ring.push(request, placement, Box::new(move |block| drop(sender.send(block))));
        while !ring.is_idle() {
            ring.wait(None, None);
            ring.poll();
        }
        outcome.try_recv().map_err(io::Error::other)?
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::direct::DataFile;
    use std::sync::Arc;

    const LIMITS: ReadLimits = ReadLimits { queue_depth: 3, request_bytes: 16 << 10 };
    const LEN: usize = (3 << 20) + 777;

    fn file() -> (tempfile::NamedTempFile, Arc<DataFile>, Vec<u8>) {
        let bytes: Vec<u8> = (0..LEN).map(|i| (i % 251) as u8).collect();
        let named = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&named, &bytes).unwrap();
        let mut file = DataFile::open(named.path()).unwrap();
        file.make_direct();
        (named, Arc::new(file), bytes)
    }

    fn push(ring: &mut Ring, file: &Arc<DataFile>, len: usize) -> flume::Receiver<io::Result<Block>> {
        let (sender, outcome) = flume::bounded(1);
        let request = ReadRequest { file: file.clone(), offset: 0, len };
        ring.push(request, Placement::default(), Box::new(move |block| drop(sender.send(block))));
        outcome
    }

    fn finish(ring: &mut Ring, outcome: &flume::Receiver<io::Result<Block>>) -> Block {
        while outcome.is_empty() {
            ring.wait(None, None);
            ring.poll();
            assert!(ring.in_flight.len() <= ring.limits.queue_depth);
        }
        outcome.recv().unwrap().unwrap()
    }

    #[test]
    fn any_range_is_read_and_a_truncated_file_is_an_error() {
        for limits in [Some(LIMITS), None] {
            let (named, file, bytes) = file();
            let read = |offset: usize, len| {
                let request = ReadRequest { file: file.clone(), offset: offset as u64, len };
                read_blocking(request, Placement::default(), limits)
            };
            for (offset, len) in [(0, 0), (0, 1), (4096, 16 << 10), (8192, 70_001), (0, LEN), (3 << 20, 777)] {
                assert!(read(offset, len).unwrap().as_slice() == &bytes[offset..offset + len], "{offset} {len}");
            }
            named.as_file().set_len(70_001).unwrap();
            assert_eq!(read(0, 80_000).unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
            assert_eq!(Arc::strong_count(&file), 1);
        }
    }

    #[test]
    fn a_short_read_continues() {
        let (Ok(mut ring), (named, file, bytes)) = (Ring::new(LIMITS), file()) else { return };
        named.as_file().set_len(5000).unwrap();
        let outcome = push(&mut ring, &file, 15_000);
        ring.poll();
        while ring.ring.completion().is_empty() {
            ring.wait(None, None);
        }
        std::fs::write(&named, &bytes).unwrap();
        assert!(finish(&mut ring, &outcome).as_slice() == &bytes[..15_000]);
    }

    #[test]
    fn a_lookup_overtakes_a_scan_and_a_dropped_ring_fails_the_rest() {
        let (Ok(mut ring), (_named, file, _)) = (Ring::new(ReadLimits { queue_depth: 1, ..LIMITS }), file()) else {
            return;
        };
        let (scan, lookup) = (push(&mut ring, &file, LEN), push(&mut ring, &file, 4096));
        finish(&mut ring, &lookup);
        drop(ring);
        assert!(scan.try_recv().unwrap().is_err());
    }
}
