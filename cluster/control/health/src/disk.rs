//! Writes and syncs a small file now and then, so that a bad disk shows before a load meets it.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Weak;
use std::time::{Duration, Instant};

use cluster_types::sync::lock;

use crate::{Cause, Health, Problem};

const INTERVAL: Duration = Duration::from_secs(1);
/// A write or a step of the catalog that takes longer than this hangs.
pub(crate) const STALL: Duration = Duration::from_secs(5);
/// The failed download is deleted, so the disk looks fine again at once.
const OUT_OF_SPACE_HOLD: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(crate) struct DiskStatus {
    /// When a segment last did not fit.
    pub out_of_space: Option<Instant>,
    running_since: Option<Instant>,
    problem: Option<Problem>,
}

impl DiskStatus {
    pub fn problem(&self, now: Instant) -> Option<Problem> {
        if self.running_since.is_some_and(|since| now > since + STALL) {
            return Some(Problem::new(Cause::DiskFailed, "a write to the data directory hangs; check the disk"));
        }
        let lacks_space = self.out_of_space.is_some_and(|at| now < at + OUT_OF_SPACE_HOLD);
        let no_room =
            || lacks_space.then(|| Problem::new(Cause::DiskFull, "a segment did not fit on its disk; free some space"));
        self.problem.clone().or_else(no_room)
    }
}

/// The thread ends with `health`.
pub(crate) fn watch(health: Weak<Health>, folder: PathBuf, reserve_bytes: u64) -> io::Result<()> {
    let run = move || {
        let mut file = None;
        let update = |change: &dyn Fn(&mut DiskStatus)| health.upgrade().map(|of| change(&mut lock(&of.findings).disk));
        while update(&|status| status.running_since = Some(Instant::now())).is_some() {
            let problem = check(&folder, reserve_bytes, &mut file).err().map(describe);
            update(&|status| (status.running_since, status.problem) = (None, problem.clone()));
            std::thread::sleep(INTERVAL);
        }
    };
    std::thread::Builder::new().name("disk-check".to_owned()).spawn(run).map(drop)
}

/// Overwrites one unnamed file, which needs no commit of the file system's journal. A failed one is replaced.
fn check(folder: &Path, reserve_bytes: u64, kept: &mut Option<File>) -> io::Result<()> {
    let disk = rustix::fs::statvfs(folder)?;
    if disk.f_blocks > 0 && disk.f_bavail.saturating_mul(disk.f_frsize) < reserve_bytes {
        return Err(io::ErrorKind::StorageFull.into());
    }
    let file = kept.take().map_or_else(|| tempfile::tempfile_in(folder), Ok)?;
    file.write_all_at(b"gamay", 0)?;
    file.sync_data()?;
    *kept = Some(file);
    Ok(())
}

fn describe(error: io::Error) -> Problem {
    if matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) {
        return Problem::new(
            Cause::DiskFull,
            "the disk of the data directory is full up to its reserve; free some space",
        );
    }
    Problem::new(Cause::DiskFailed, format!("cannot write to the data directory: {error}; check the disk"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tells_a_full_disk_from_a_failed_one_and_leaves_no_file() {
        let folder = tempfile::tempdir().unwrap();
        let cause = |path: &Path, reserve| check(path, reserve, &mut None).err().map(|error| describe(error).cause);
        assert_eq!(cause(folder.path(), 1), None);
        assert_eq!(cause(folder.path(), u64::MAX), Some(Cause::DiskFull));
        assert_eq!(cause(&folder.path().join("unmounted"), 1), Some(Cause::DiskFailed));
        assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 0);
    }
}
