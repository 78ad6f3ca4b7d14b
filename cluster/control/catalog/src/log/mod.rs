//! The files of a catalog, behind a trait so that tests can inject faults.

mod disk;
mod file_disk;

pub use disk::{Disk, DiskFile};
pub use file_disk::FileDisk;

// The released paths of the format 1 log.
pub use crate::legacy::{HEADER_BYTES, Log, LogOptions, Opened, Record, Slot, SnapshotJob};
