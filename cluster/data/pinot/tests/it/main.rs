//! The segments in `tests/segments` were built by Pinot's libraries, through `cluster/tests/pinot_segments`.

mod bad_input;
mod rows;

use cluster_pinot::{Result, Segment};
use std::io::Read;
use std::path::{Path, PathBuf};

const MEMORY: usize = 256 << 20;

fn fixtures() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/segments")
}

fn gunzip(path: &Path) -> Vec<u8> {
    let mut bytes = Vec::new();
    flate2::read::GzDecoder::new(std::fs::File::open(path).unwrap()).read_to_end(&mut bytes).unwrap();
    bytes
}

fn open(mut tar: impl Read) -> Result<Segment> {
    Segment::from_tar(&mut tar, &std::env::temp_dir(), u64::MAX)
}

fn unpack(tar: &[u8]) -> tempfile::TempDir {
    let folder = tempfile::tempdir().unwrap();
    tar::Archive::new(tar).unpack(&folder).unwrap();
    folder
}
