//! A folder for what a load sets down while it works.
//!
//! It goes with its process. One whose process was killed goes with the next load: each folder holds a file that its owner
//! has locked, and a lock that is free has no owner.

use anyhow::{Context, Result};
use std::fs::{self, DirEntry, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use tempfile::TempDir;

const PREFIX: &str = "gamay-load-";
/// Also marks the folder as created by Gamay.
const LOCK: &str = ".gamay-load.lock";

#[derive(Debug)]
pub struct WorkFolder {
    folder: TempDir,
    _lock: File,
}

impl WorkFolder {
    /// Makes a folder, and removes those that nobody uses any more.
    pub fn create() -> Result<WorkFolder> {
        let parent = std::env::temp_dir();
        sweep(&parent);
        let make = || {
            let folder = tempfile::Builder::new().prefix(PREFIX).tempdir_in(&parent)?;
            // The lock gets its name when it is held, so that nobody finds it free before.
            let unnamed = folder.path().join("lock.new");
            let lock = File::create(&unnamed)?;
            lock.lock()?;
            fs::rename(&unnamed, folder.path().join(LOCK))?;
            Ok::<_, io::Error>(WorkFolder { folder, _lock: lock })
        };
        make().with_context(|| format!("make a temporary folder in {} (TMPDIR chooses where)", parent.display()))
    }

    pub fn path(&self) -> &Path {
        self.folder.path()
    }
}

fn sweep(parent: &Path) {
    for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
        if let Err(error) = remove_if_left(&entry) {
            tracing::debug!(%error, folder = %entry.path().display(), "remove what a killed load left");
        }
    }
}

fn remove_if_left(entry: &DirEntry) -> io::Result<()> {
    let named = entry.file_name().to_string_lossy().starts_with(PREFIX);
    // Anybody may put things into a folder like /tmp: only what is ours is looked into.
    let metadata = entry.metadata()?;
    if !named || !metadata.is_dir() || metadata.uid() != rustix::process::geteuid().as_raw() {
        return Ok(());
    }
    match File::open(entry.path().join(LOCK)) {
        Ok(lock) if lock.try_lock().is_ok() => fs::remove_dir_all(entry.path()),
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_folders_without_an_owner_are_removed() {
        let dir = tempfile::tempdir().unwrap();
        let make = |name: &str| {
            let folder = dir.path().join(name);
            fs::create_dir(&folder).unwrap();
            File::create(folder.join(LOCK)).unwrap()
        };
        let held = make("gamay-load-held");
        held.lock().unwrap();
        drop(make("gamay-load-left"));
        drop(make("other"));
        fs::create_dir(dir.path().join("gamay-load-new")).unwrap();
        sweep(dir.path());
        let mut names: Vec<_> = fs::read_dir(dir.path()).unwrap().map(|e| e.unwrap().file_name()).collect();
        names.sort();
        assert_eq!(names, ["gamay-load-held", "gamay-load-new", "other"]);
    }
}
