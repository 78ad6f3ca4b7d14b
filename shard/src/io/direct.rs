//! A file on disk, read past the page cache where the file system can.

use crate::io::memory::Block;
use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

static NEXT_ID: AtomicU64 = AtomicU64::new(1);

/// Direct reads start and end on multiples of this.
pub(crate) const SECTOR: u64 = 4096;

/// An open, immutable segment file.
#[derive(Debug)]
pub struct DataFile {
    id: u64,
    path: PathBuf,
    file: File,
    direct: bool,
    len: u64,
}

impl DataFile {
    /// Opens for reads through the page cache, where the ends of files stay from one start to the next.
    pub fn open(path: &Path) -> io::Result<DataFile> {
        let file = File::open(path)?;
        let len = file.metadata()?.len();
        Ok(DataFile { id: NEXT_ID.fetch_add(1, Ordering::Relaxed), path: path.to_owned(), file, direct: false, len })
    }

    /// From now on reads are direct; they stay buffered where O_DIRECT is refused (tmpfs, some network file systems).
    pub fn make_direct(&mut self) {
        // SAFETY: sets the status flags of a descriptor that this value owns. Of these only O_DIRECT can be set on a file that is
        // open for reading.
        self.direct = unsafe { libc::fcntl(self.file.as_raw_fd(), libc::F_SETFL, libc::O_DIRECT) } == 0;
    }

    /// The last `len` bytes, or all where the file is shorter.
    pub fn read_end(&self, len: usize) -> io::Result<Vec<u8>> {
        let len = self.len.min(len as u64);
        let mut end = vec![0; len as usize];
        self.file.read_exact_at(&mut end, self.len - len)?;
        Ok(end)
    }

    /// Distinct for every opened file of this process.
    pub fn id(&self) -> u64 {
        self.id
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn len(&self) -> u64 {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub fn direct(&self) -> bool {
        self.direct
    }

    /// Reads `offset .. offset + len`, which lies inside the file. `offset` is a multiple of [`SECTOR`] for direct files.
    pub fn read(&self, offset: u64, len: usize) -> io::Result<Block> {
        self.read_into(offset, Block::to_fill(len)?)
    }

    pub(crate) fn read_into(&self, offset: u64, mut block: Block) -> io::Result<Block> {
        let (len, mut at) = (block.as_slice().len(), 0);
        while at < len {
            let buffer = &mut block.as_mut_sectors()[at..at + self.request_len(len - at)];
            at += self.progress(len - at, self.file.read_at(buffer, offset + at as u64))?;
        }
        Ok(block)
    }

    pub(crate) fn descriptor(&self) -> RawFd {
        self.file.as_raw_fd()
    }

    /// A 4Kn device refuses a direct read of part of a sector, even at the end of a file.
    pub(crate) fn request_len(&self, wanted: usize) -> usize {
        if self.direct { wanted.next_multiple_of(SECTOR as usize) } else { wanted }
    }

    /// How many of `wanted` bytes are done after a read. A short direct read continues at a sector boundary.
    pub(crate) fn progress(&self, wanted: usize, read: io::Result<usize>) -> io::Result<usize> {
        let unit = if self.direct { SECTOR as usize } else { 1 };
        match read {
            Ok(n) if n >= wanted => Ok(wanted),
            Ok(n) if n >= unit => Ok(n / unit * unit),
            Ok(n) => Err(io::Error::new(
                io::ErrorKind::UnexpectedEof,
                format!("the file ends at least {} bytes early; it was cut after it was opened", wanted - n),
            )),
            Err(e) if matches!(e.kind(), io::ErrorKind::Interrupted | io::ErrorKind::WouldBlock) => Ok(0),
            Err(e) => Err(e),
        }
    }
}
