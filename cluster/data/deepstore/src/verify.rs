//! Checks that a file holds the segment that the catalog or a backup manifest recorded.

use segfmt::Segment;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

/// Enough of the end of a file to hold the trailer.
const TRAILER_READ_BYTES: u64 = 4096;

/// What is recorded about a segment file.
#[derive(Debug, Clone, Copy)]
pub struct Expected<'a> {
    /// In hexadecimal. It covers the rows, not the name or the indexes.
    pub digest: &'a str,
    pub bytes: Option<u64>,
}

impl Expected<'_> {
    /// Compares an opened footer. Reads nothing.
    pub fn matches(&self, segment: &Segment) -> io::Result<()> {
        let (digest, length) = (cluster_types::hex::encode(&segment.digest()), segment.file_len());
        let difference = match self.bytes {
            _ if digest != self.digest => format!("digest {digest} instead of {}", self.digest),
            Some(bytes) if bytes != length => format!("{length} bytes instead of {bytes}"),
            _ => return Ok(()),
        };
        Err(io::Error::other(format!("the file holds another segment: {difference}")))
    }

    /// Reads the whole file, checks every checksum and compares the footer.
    pub fn verify(&self, path: &Path) -> io::Result<()> {
        let file = File::open(path)?;
        let length = file.metadata()?.len();
        let read = |offset: u64, len: usize| -> segfmt::Result<Vec<u8>> {
            let mut buffer = vec![0; len];
            file.read_exact_at(&mut buffer, offset)?;
            Ok(buffer)
        };
        let read_end = |len: u64| read(length.saturating_sub(len), len.min(length) as usize);
        let footer = segfmt::verify::verify_segment(read, length)
            .and_then(|_| Segment::tail_len(&read_end(TRAILER_READ_BYTES)?))
            .and_then(|tail| Segment::open(&read_end(tail)?, length));
        self.matches(&footer.map_err(io::Error::other)?)
    }
}
