//! A mapped segment file.
//!
//! Segment files are immutable by contract: they are replaced by rename, never cut. The mapping is populated before the first
//! scan. A file that was cut nevertheless, or whose disk fails, reads as zeros from there on; [`FileMap::intact`] says so, and
//! the query that used it fails by the file's name (I-8).

use crate::io::Advice;
use crate::io::fault::Watched;
use segfmt::{RegionKind, Segment};
use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// A region with advice of its own splits the mapping, and a process has only `vm.max_map_count` mappings.
const ADVISED_REGIONS_MAX: usize = 8192;
const ADVISED_REGION_BYTES_MIN: u64 = 64 << 10;
static ADVISED_REGIONS: AtomicUsize = AtomicUsize::new(0);

/// Advice for mapped segments beyond that of [`crate::Residency::Mapped`].
#[derive(Debug, Clone, Copy, Default)]
#[non_exhaustive]
pub struct MapAdvice {
    pub dictionaries: Option<Advice>,
    pub indexes: Option<Advice>,
    /// Starts reading the file as soon as it is mapped.
    pub will_need: bool,
    pub huge_pages: bool,
}

/// A read-only shared mapping of a whole file.
#[derive(Debug)]
pub struct FileMap {
    // Goes before the mapping that it watches.
    watched: Watched,
    map: memmap2::Mmap,
    file: File,
    advised_regions: usize,
}

impl Drop for FileMap {
    fn drop(&mut self) {
        ADVISED_REGIONS.fetch_sub(self.advised_regions, Relaxed);
    }
}

impl FileMap {
    pub fn open(path: &Path, advice: Advice) -> io::Result<FileMap> {
        let map = FileMap::open_with(path, MapAdvice { will_need: true, ..MapAdvice::default() })?;
        map.advise(advice, 0, map.map.len())?;
        Ok(map)
    }

    pub(crate) fn open_with(path: &Path, advice: MapAdvice) -> io::Result<FileMap> {
        let file = File::open(path)?;
        // SAFETY: the file is immutable by contract (see the module's text); bytes are checked by checksum before use.
        let map = unsafe { memmap2::Mmap::map(&file)? };
        let map = FileMap { watched: Watched::new(&map)?, map, file, advised_regions: 0 };
        if advice.huge_pages {
            map.advise(Advice::HugePages, 0, map.map.len())?;
        }
        if advice.will_need {
            map.map.advise(memmap2::Advice::WillNeed)?;
        }
        Ok(map)
    }

    /// Sets how queries will access each part of `segment`, which is the mapped file.
    pub(crate) fn advise_regions(&mut self, segment: &Segment, default: Advice, advice: MapAdvice) -> io::Result<()> {
        self.advise(default, 0, self.map.len())?;
        for region in segment.columns().iter().flat_map(|column| column.regions()) {
            let own = match region.kind {
                RegionKind::Pages | RegionKind::NullBitmap => None,
                RegionKind::Dictionary | RegionKind::ValueHashes => advice.dictionaries,
                _ => advice.indexes,
            };
            if let Some(own) = own.filter(|own| *own != default && region.len >= ADVISED_REGION_BYTES_MIN)
                && ADVISED_REGIONS
                    .try_update(Relaxed, Relaxed, |n| (n < ADVISED_REGIONS_MAX).then_some(n + 1))
                    .is_ok()
            {
                self.advised_regions += 1;
                self.advise(own, region.offset as usize, region.len as usize)?;
            }
        }
        Ok(())
    }

    fn advise(&self, advice: Advice, offset: usize, len: usize) -> io::Result<()> {
        let advice = match advice {
            Advice::Normal => memmap2::Advice::Normal,
            Advice::Random => memmap2::Advice::Random,
            Advice::Sequential => memmap2::Advice::Sequential,
            Advice::HugePages => memmap2::Advice::HugePage,
        };
        // Advice is a hint: a file system without huge pages serves small ones.
        self.map
            .advise_range(advice, offset, len)
            .or_else(|e| if e.raw_os_error() == Some(libc::EINVAL) { Ok(()) } else { Err(e) })
    }

    pub fn as_slice(&self) -> &[u8] {
        &self.map
    }

    /// Fails once a part of the file could not be read, and while the file is shorter than its mapping: the rest of the page
    /// in which it ends reads as zeros without a fault.
    pub fn intact(&self) -> io::Result<()> {
        let gone = |what: String| {
            let what = format!("{what}; put the file back and reload the segment");
            Err(io::Error::new(io::ErrorKind::UnexpectedEof, what))
        };
        if let Some(offset) = self.watched.fault() {
            return gone(format!("the mapped file was cut, or its disk fails, at offset {offset}"));
        }
        let now = self.file.metadata()?.len();
        if now < self.map.len() as u64 {
            return gone(format!("the mapped file was cut to {now} of {} bytes", self.map.len()));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_is_cut_reads_as_zeros_and_says_so() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        let others = dir.path().join("other");
        std::fs::write(&path, vec![7u8; 400_000]).unwrap();
        std::fs::write(&others, vec![9u8; 400_000]).unwrap();
        let (map, other) =
            (FileMap::open(&path, Advice::Normal).unwrap(), FileMap::open(&others, Advice::Normal).unwrap());
        map.intact().unwrap();
        File::options().write(true).open(&path).unwrap().set_len(10_000).unwrap();
        assert!(map.as_slice()[..10_000].iter().all(|b| *b == 7));
        // SAFETY: `sysconf` has no preconditions.
        let next_page = 10_000usize.next_multiple_of(unsafe { libc::sysconf(libc::_SC_PAGESIZE) } as usize);
        assert!(map.as_slice()[next_page..].iter().all(|b| *b == 0));
        let error = map.intact().unwrap_err().to_string();
        assert!(error.contains(&format!("offset {next_page}")), "{error}");
        assert!(other.as_slice().iter().all(|b| *b == 9));
        other.intact().unwrap();
        // The place in the list is used again, without the old fault.
        drop(map);
        let again = FileMap::open(&others, Advice::Normal).unwrap();
        assert_eq!(again.as_slice()[399_999], 9);
        again.intact().unwrap();
    }
}
