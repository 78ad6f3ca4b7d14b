//! A directory with a page cache. A power loss keeps any subset of the unsynced sectors, sizes and names.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};

use cluster_catalog::log::{Disk, DiskFile};
use fastrand::Rng;

const SECTOR: usize = 512;

trait Change<T> {
    fn apply(&self, target: &mut T);
}

enum FileChange {
    Write(usize, Vec<u8>),
    Resize(usize),
}

impl Change<Vec<u8>> for FileChange {
    fn apply(&self, file: &mut Vec<u8>) {
        match self {
            FileChange::Resize(size) if *size <= file.len() => file.truncate(*size),
            FileChange::Resize(size) => file.append(&mut vec![0; size - file.len()]),
            FileChange::Write(at, bytes) => {
                FileChange::Resize(file.len().max(at + bytes.len())).apply(file);
                file[*at..at + bytes.len()].copy_from_slice(bytes);
            }
        }
    }
}

type Names = BTreeMap<String, usize>;

struct NameChange {
    unlink: Option<String>,
    link: Option<(String, usize)>,
}

impl Change<Names> for NameChange {
    fn apply(&self, names: &mut Names) {
        names.retain(|name, _| Some(name) != self.unlink.as_ref());
        names.extend(self.link.clone());
    }
}

struct Cached<T, C> {
    visible: T,
    durable: T,
    unsynced: Vec<C>,
}

impl<T: Default, C> Default for Cached<T, C> {
    fn default() -> Self {
        Cached { visible: T::default(), durable: T::default(), unsynced: Vec::new() }
    }
}

impl<T: Clone, C: Change<T>> Cached<T, C> {
    fn change(&mut self, change: C) {
        change.apply(&mut self.visible);
        self.unsynced.push(change);
    }

    fn sync(&mut self) {
        self.unsynced.drain(..).for_each(|change| change.apply(&mut self.durable));
    }

    fn lose_power(&mut self, rng: &mut Rng) {
        self.unsynced.retain(|_| rng.bool());
        self.sync();
        self.visible = self.durable.clone();
    }
}

#[derive(Default)]
struct Inner {
    names: Cached<Names, NameChange>,
    files: Vec<Cached<Vec<u8>, FileChange>>,
    /// Operations that still succeed.
    budget: Option<u32>,
    failed: bool,
    defers_syncs: bool,
}

#[derive(Clone, Default)]
pub struct SimDisk(Arc<Mutex<Inner>>);

impl SimDisk {
    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().unwrap()
    }

    fn for_writing(&self) -> io::Result<MutexGuard<'_, Inner>> {
        let mut inner = self.inner();
        inner.failed = inner.budget == Some(0);
        inner.budget = inner.budget.map(|left| left.saturating_sub(1));
        if inner.failed { Err(io::Error::other("simulated disk failure")) } else { Ok(inner) }
    }

    /// `None` repairs the disk.
    pub fn fail_after(&self, operations: Option<u32>) {
        let mut inner = self.inner();
        (inner.budget, inner.failed) = (operations, false);
    }

    pub fn has_failed(&self) -> bool {
        self.inner().failed
    }

    /// From now on a file's sync returns at once and takes effect at the next [`SimDisk::write_back`].
    pub fn defer_syncs(&self) {
        self.inner().defers_syncs = true;
    }

    pub fn write_back(&self) {
        let mut inner = self.inner();
        inner.names.sync();
        inner.files.iter_mut().for_each(Cached::sync);
    }

    pub fn lose_power(&self, rng: &mut Rng) {
        let mut inner = self.inner();
        inner.names.lose_power(rng);
        inner.files.iter_mut().for_each(|file| file.lose_power(rng));
    }

    /// Flips a bit in the used part of the newest file with a prefix.
    pub fn flip_bit(&self, prefix: &str, rng: &mut Rng) {
        let mut inner = self.inner();
        let (_, &inode) = inner.names.visible.iter().rfind(|(name, _)| name.starts_with(prefix)).unwrap();
        let file = &mut inner.files[inode];
        let at = rng.usize(..=file.visible.iter().rposition(|byte| *byte != 0).unwrap());
        file.change(FileChange::Write(at, vec![file.visible[at] ^ (1 << rng.u8(..8))]));
        file.sync();
    }

    /// Whether a log or snapshot would hold these bytes after any power loss.
    pub fn durably_holds(&self, bytes: &[u8]) -> bool {
        let inner = self.inner();
        let mut files = inner.names.durable.iter().filter(|(name, _)| name.starts_with("raft-"));
        files.any(|(_, inode)| memchr::memmem::find(&inner.files[*inode].durable, bytes).is_some())
    }

    fn inode(&self, name: &str) -> io::Result<usize> {
        self.inner().names.visible.get(name).copied().ok_or_else(|| io::ErrorKind::NotFound.into())
    }
}

impl Disk for SimDisk {
    fn list(&self) -> io::Result<Vec<String>> {
        Ok(self.inner().names.visible.keys().cloned().collect())
    }

    fn open(&self, name: &str, create: bool) -> io::Result<Box<dyn DiskFile>> {
        if create && self.inode(name).is_err() {
            let mut inner = self.for_writing()?;
            let link = Some((name.to_owned(), inner.files.len()));
            inner.files.push(Cached::default());
            inner.names.change(NameChange { unlink: None, link });
        }
        Ok(Box::new(SimFile { disk: self.clone(), inode: self.inode(name)? }))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let link = Some((to.to_owned(), self.inode(from)?));
        self.for_writing().map(|mut inner| inner.names.change(NameChange { unlink: Some(from.to_owned()), link }))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.inode(name)?;
        self.for_writing().map(|mut inner| inner.names.change(NameChange { unlink: Some(name.to_owned()), link: None }))
    }

    fn sync_dir(&self) -> io::Result<()> {
        self.for_writing().map(|mut inner| inner.names.sync())
    }
}

struct SimFile {
    disk: SimDisk,
    inode: usize,
}

impl DiskFile for SimFile {
    fn size(&self) -> io::Result<u64> {
        Ok(self.disk.inner().files[self.inode].visible.len() as u64)
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let range = offset as usize..offset as usize + buffer.len();
        buffer.copy_from_slice(
            self.disk.inner().files[self.inode].visible.get(range).ok_or(io::ErrorKind::UnexpectedEof)?,
        );
        Ok(())
    }

    fn write_at(&mut self, offset: u64, mut bytes: &[u8]) -> io::Result<()> {
        let (mut inner, mut at) = (self.disk.for_writing()?, offset as usize);
        while !bytes.is_empty() {
            let (sector, rest) = bytes.split_at(bytes.len().min(SECTOR - at % SECTOR));
            inner.files[self.inode].change(FileChange::Write(at, sector.to_vec()));
            (at, bytes) = (at + sector.len(), rest);
        }
        Ok(())
    }

    fn set_size(&mut self, size: u64) -> io::Result<()> {
        self.disk.for_writing().map(|mut inner| inner.files[self.inode].change(FileChange::Resize(size as usize)))
    }

    fn sync(&mut self) -> io::Result<()> {
        let mut inner = self.disk.for_writing()?;
        if !inner.defers_syncs {
            inner.files[self.inode].sync();
        }
        Ok(())
    }
}
