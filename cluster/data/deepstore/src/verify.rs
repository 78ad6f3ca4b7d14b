//! Checks that a file holds the segment that the catalog or a backup manifest recorded.

use segfmt::Segment;
use segfmt::buffer::REGION_ALIGN;
use segfmt::checksum::crc32c_append;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

/// Enough of the end of a file to hold the trailer.
const TRAILER_READ_BYTES: u64 = 4096;
/// Reading and checking this much takes about 50 µs.
const CHECKSUM_READ_BYTES: u64 = 128 << 10;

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
        segfmt::verify::verify_segment(read, length).map_err(io::Error::other)?;
        self.matches(&read_footer(&file)?)
    }

    /// For a copy of a segment that has passed [`Expected::verify`] elsewhere: finds damaged bytes, but decodes no rows.
    /// Offers its CPU after each read, because Linux may let a thread of any priority keep it until the next tick.
    pub fn verify_copy(&self, path: &Path) -> io::Result<()> {
        let file = File::open(path)?;
        let (segment, mut buffer) = (read_footer(&file)?, vec![0; CHECKSUM_READ_BYTES as usize]);
        self.matches(&segment)?;
        for region in segment.columns().iter().flat_map(|column| column.regions()).chain(segment.star_trees()) {
            let (end, mut crc) = (region.offset + region.len, 0);
            for offset in (region.offset..end).step_by(buffer.len()) {
                let part = &mut buffer[..(end - offset).min(CHECKSUM_READ_BYTES) as usize];
                file.read_exact_at(part, offset)?;
                crc = crc32c_append(crc, part);
                std::thread::yield_now();
            }
            let padding = end.next_multiple_of(REGION_ALIGN).min(segment.data_end()).saturating_sub(end);
            let padding = &mut buffer[..padding as usize];
            file.read_exact_at(padding, end)?;
            if crc != region.crc || padding.iter().any(|byte| *byte != 0) {
                return Err(io::Error::other(format!("the region at byte {} fails its checksum", region.offset)));
            }
        }
        Ok(())
    }
}

fn read_footer(file: &File) -> io::Result<Segment> {
    let length = file.metadata()?.len();
    let read_end = |len: u64| {
        let mut buffer = vec![0; len.min(length) as usize];
        file.read_exact_at(&mut buffer, length.saturating_sub(len)).map(|()| buffer)
    };
    let tail = Segment::tail_len(&read_end(TRAILER_READ_BYTES)?).map_err(io::Error::other)?;
    Segment::open(&read_end(tail)?, length).map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_with_a_changed_or_missing_byte_is_refused() {
        let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../segfmt/goldenfiles/v1-edition4");
        for name in ["all-types.seg", "empty.seg", "hashes.seg", "star-tree.seg"] {
            let (bytes, copy) = (std::fs::read(golden.join(name)).unwrap(), tempfile::NamedTempFile::new().unwrap());
            let file = copy.as_file();
            file.write_all_at(&bytes, 0).unwrap();
            let digest = cluster_types::hex::encode(&read_footer(file).unwrap().digest());
            let expected = Expected { digest: &digest, bytes: Some(bytes.len() as u64) };
            expected.verify_copy(copy.path()).unwrap();
            assert!(Expected { digest: "00", ..expected }.verify_copy(copy.path()).is_err());
            for at in (0..bytes.len()).step_by(bytes.len() / 300) {
                file.write_all_at(&[bytes[at] ^ 1], at as u64).unwrap();
                assert!(expected.verify_copy(copy.path()).is_err(), "{name}, byte {at}");
                file.write_all_at(&[bytes[at]], at as u64).unwrap();
            }
            file.set_len(bytes.len() as u64 - 1).unwrap();
            assert!(expected.verify_copy(copy.path()).is_err(), "{name}");
        }
    }
}
