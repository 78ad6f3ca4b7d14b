//! The data directory: one process owns it, and everything in it has its place.
//!
//! ```text
//! <data>/version      edition of the layout, and the program that wrote it
//! <data>/lock         held (flock) while a node runs; names its process
//! <data>/catalog/     the catalog's log and snapshots
//! <data>/deepstore/   <cluster>/<incarnation>/<ordinal>/<generation>-<attempt>: segments, written once
//! <data>/pushes/      records of pushes that are under way
//! <data>/segments/    what this server serves: links to local deep-store objects
//! <data>/work/        uploads, builds, spill; `<purpose>-<operation id>` and spill files are removed at start
//! ```

use crate::durable;
use crate::net::holder;
use crate::ownership;
use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, Read, Seek, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// The newest edition of the folder that this program reads. From 3 on, the edition is the cluster's feature level.
const EDITION: u32 = 5;
/// What a start raises the edition to. Only finalizing an upgrade goes further, so a rollback works until then.
const EDITION_AT_START: u32 = 2;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("data directory {path} is in use by {holder}; stop it, or start with another --data-dir")]
    Locked { path: PathBuf, holder: String },
    #[error(
        "data directory {path} was written by gamay {writer} (edition {edition}); this is {}, which reads up to edition {EDITION}: \
         start the newer one",
        env!("CARGO_PKG_VERSION")
    )]
    Newer { path: PathBuf, edition: u32, writer: String },
    #[error("{0} does not say an edition; it is damaged")]
    Version(PathBuf),
    #[error("{action} {path}")]
    Io {
        action: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
}

fn io_error<'a>(action: &'static str, path: &'a Path) -> impl FnOnce(io::Error) -> Error + 'a {
    move |source| Error::Io { action, path: path.to_owned(), source }
}

/// Whether `path` is the data directory of any node.
pub fn is_data_dir(path: &Path) -> bool {
    ["version", "lock", "catalog"].iter().all(|name| path.join(name).exists())
}

/// A data directory that this process owns until the value is dropped.
#[derive(Debug)]
pub struct DataDir {
    root: PathBuf,
    _lock: File,
}

impl DataDir {
    /// Takes the lock, makes what is missing and removes leftover scratch files from `work/`.
    pub fn open(root: &Path) -> Result<DataDir, Error> {
        fs::create_dir_all(root).map_err(io_error("create data directory", root))?;
        let root = root.canonicalize().map_err(io_error("find data directory", root))?;
        check_ownership(&root)?;
        let lock = lock(&root)?;
        take_over(&root, EDITION_AT_START)?;
        for part in ["catalog", "deepstore", "pushes", "segments", "work"] {
            let path = root.join(part);
            fs::create_dir_all(&path).map_err(io_error("create", &path))?;
        }
        let work = root.join("work");
        ownership::remove_scratch(&work).map_err(io_error("remove scratch files from", &work))?;
        sync_dir(&root).map_err(io_error("sync", &root))?;
        Ok(DataDir { root, _lock: lock })
    }

    /// The checks of [`DataDir::open`] on an existing directory, without taking its lock or changing it.
    pub fn check(root: &Path) -> Result<(), Error> {
        check_ownership(root)?;
        read_version(root).map(drop)
    }

    /// The process that runs in `root`. Trying the lock instead could fail a node's start.
    pub fn owner(root: &Path) -> Option<u32> {
        let path = root.join("lock");
        let pid = fs::read_to_string(&path).ok()?.trim().parse().ok()?;
        holder::has_lock(pid, fs::metadata(&path).ok()?.ino()).then_some(pid)
    }

    /// Refuses to start a new cluster over the segments of one whose catalog is lost.
    pub fn check_has_no_segments(&self) -> Result<(), Error> {
        for (folder, depth) in [(self.deep_store(), 3), (self.segments(), 1)] {
            if ownership::has_file_at_depth(&folder, depth).map_err(io_error("inspect", &folder))? {
                let source = io::Error::other(format!(
                    "{} still holds segments; put the catalog back, or start with another --data-dir and run `gamay restore`",
                    folder.display()
                ));
                return Err(Error::Io { action: "the catalog is missing from", path: self.catalog(), source });
            }
        }
        Ok(())
    }

    /// Locks out the versions that do not support the cluster's feature level.
    pub fn record_feature_level(root: &Path, level: u32) -> Result<(), Error> {
        take_over(root, level)
    }

    pub fn root(&self) -> &Path {
        &self.root
    }

    pub fn catalog(&self) -> PathBuf {
        self.root.join("catalog")
    }

    pub fn deep_store(&self) -> PathBuf {
        self.root.join("deepstore")
    }

    pub fn pushes(&self) -> PathBuf {
        self.root.join("pushes")
    }

    pub fn segments(&self) -> PathBuf {
        self.root.join("segments")
    }

    pub fn work(&self) -> PathBuf {
        self.root.join("work")
    }
}

/// Refuses what a newer program has written, and marks the folder as this one's. A folder without a mark is of edition 1, from
/// before there were marks, or new.
fn take_over(root: &Path, mut at_least: u32) -> Result<(), Error> {
    let path = root.join("version");
    let own = |edition: u32| format!("{edition} {}\n", env!("CARGO_PKG_VERSION"));
    if let Some((edition, text)) = read_version(root)? {
        at_least = at_least.max(edition);
        if text == own(at_least) {
            return Ok(());
        }
    }
    durable::replace(&path, own(at_least).as_bytes(), durable::SHARED).map_err(io_error("write", &path))
}

/// The edition and the whole content of the version file. Refuses a newer edition.
fn read_version(root: &Path) -> Result<Option<(u32, String)>, Error> {
    let path = root.join("version");
    match fs::read_to_string(&path) {
        Ok(text) => {
            let (edition, writer) = text.trim().split_once(' ').unwrap_or((text.trim(), "of an unknown version"));
            let edition = edition.parse().map_err(|_| Error::Version(path.clone()))?;
            if edition > EDITION {
                return Err(Error::Newer { path: root.to_owned(), edition, writer: writer.to_owned() });
            }
            Ok(Some((edition, text)))
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(Error::Io { action: "read", path, source }),
    }
}

fn check_ownership(root: &Path) -> Result<(), Error> {
    if let Some(path) = ownership::conflict(root).map_err(io_error("inspect data directory", root))? {
        let source = io::Error::other("Gamay did not create it; move it, or start with another --data-dir");
        return Err(Error::Io { action: "cannot take over", path, source });
    }
    Ok(())
}

fn lock(root: &Path) -> Result<File, Error> {
    let path = root.join("lock");
    let open = OpenOptions::new().read(true).write(true).create(true).truncate(false).open(&path);
    let mut file = open.map_err(io_error("open", &path))?;
    match file.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => {
            let mut text = String::new();
            // The holder is a courtesy to the reader: a lock file that says nothing still refuses.
            let _ = file.take(64).read_to_string(&mut text);
            let holder = text.trim().parse().map_or_else(|_| "another process".to_owned(), holder::describe_process);
            return Err(Error::Locked { path: root.to_owned(), holder });
        }
        Err(TryLockError::Error(source)) => return Err(Error::Io { action: "lock", path, source }),
    }
    let write = |file: &mut File| {
        file.set_len(0)?;
        file.rewind()?;
        writeln!(file, "{}", std::process::id())
    };
    write(&mut file).map_err(io_error("write", &path))?;
    Ok(file)
}

/// Makes the names in a directory durable.
pub fn sync_dir(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_owner_is_told_who_the_first_is() {
        let dir = tempfile::tempdir().unwrap();
        let first = DataDir::open(dir.path()).unwrap();
        let error = DataDir::open(dir.path()).unwrap_err().to_string();
        assert!(error.contains(&format!("process {}", std::process::id())), "{error}");
        drop(first);
        DataDir::open(dir.path()).unwrap();
    }

    #[test]
    fn what_a_newer_program_wrote_is_refused_by_name() {
        let dir = tempfile::tempdir().unwrap();
        drop(DataDir::open(dir.path()).unwrap());
        fs::write(dir.path().join("version"), "7 3.2.1\n").unwrap();
        let error = DataDir::open(dir.path()).unwrap_err().to_string();
        assert!(error.contains("gamay 3.2.1") && error.contains("edition 7"), "{error}");
        fs::write(dir.path().join("version"), "1 0.0.1\n").unwrap();
        drop(DataDir::open(dir.path()).unwrap());
        let marked = fs::read_to_string(dir.path().join("version")).unwrap();
        assert_eq!(marked.trim().split(' ').next_back(), Some(env!("CARGO_PKG_VERSION")));
    }

    #[test]
    fn work_is_emptied_at_start() {
        let dir = tempfile::tempdir().unwrap();
        let first = DataDir::open(dir.path()).unwrap();
        fs::write(first.work().join("push-c9b751cf481d69fe-4"), "x").unwrap();
        fs::write(first.segments().join("kept"), "x").unwrap();
        drop(first);
        let second = DataDir::open(dir.path()).unwrap();
        assert_eq!(fs::read_dir(second.work()).unwrap().count(), 0);
        assert_eq!(fs::read_dir(second.segments()).unwrap().count(), 1);
    }
}
