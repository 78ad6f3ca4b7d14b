//! Packs the files of a tantivy index into one part, and serves them from it without copying.

use crate::{failed, read_section, write_section};
use bytes::Bytes;
use stable_deref_trait::StableDeref;
use std::collections::HashMap;
use std::io;
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tantivy::directory::error::{DeleteError, OpenReadError, OpenWriteError};
use tantivy::directory::{Directory, FileHandle, OwnedBytes, WatchCallback, WatchHandle, WritePtr};

pub(crate) fn pack(source: &dyn Directory, files: impl IntoIterator<Item = PathBuf>) -> shard_plan::Result<Vec<u8>> {
    let mut out = Vec::new();
    for path in files {
        if source.exists(&path).map_err(failed)? {
            write_section(&mut out, path.to_string_lossy().as_bytes());
            write_section(&mut out, source.open_read(&path).map_err(failed)?.read_bytes().map_err(failed)?.as_slice());
        }
    }
    Ok(out)
}

struct Shared(Bytes);

impl Deref for Shared {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.0
    }
}

// SAFETY: `Bytes` points to a buffer outside itself, which stays in place for as long as it lives.
unsafe impl StableDeref for Shared {}

#[derive(Debug, Clone)]
pub(crate) struct PackedDirectory(HashMap<PathBuf, OwnedBytes>);

impl PackedDirectory {
    pub fn open(part: &Bytes) -> shard_plan::Result<PackedDirectory> {
        let (mut rest, mut files) = (&part[..], HashMap::new());
        while !rest.is_empty() {
            let name = std::str::from_utf8(read_section(&mut rest)?).map_err(failed)?;
            files.insert(name.into(), OwnedBytes::new(Shared(part.slice_ref(read_section(&mut rest)?))));
        }
        Ok(PackedDirectory(files))
    }

    fn file(&self, path: &Path) -> Result<&OwnedBytes, OpenReadError> {
        self.0.get(path).ok_or_else(|| OpenReadError::FileDoesNotExist(path.to_owned()))
    }
}

fn read_only() -> io::Error {
    io::ErrorKind::ReadOnlyFilesystem.into()
}

impl Directory for PackedDirectory {
    fn get_file_handle(&self, path: &Path) -> Result<Arc<dyn FileHandle>, OpenReadError> {
        Ok(Arc::new(self.file(path)?.clone()))
    }

    fn exists(&self, path: &Path) -> Result<bool, OpenReadError> {
        Ok(self.0.contains_key(path))
    }

    fn atomic_read(&self, path: &Path) -> Result<Vec<u8>, OpenReadError> {
        Ok(self.file(path)?.to_vec())
    }

    fn delete(&self, path: &Path) -> Result<(), DeleteError> {
        Err(DeleteError::IoError { io_error: read_only().into(), filepath: path.to_owned() })
    }

    fn open_write(&self, path: &Path) -> Result<WritePtr, OpenWriteError> {
        Err(OpenWriteError::IoError { io_error: read_only().into(), filepath: path.to_owned() })
    }

    fn atomic_write(&self, _: &Path, _: &[u8]) -> io::Result<()> {
        Err(read_only())
    }

    fn sync_directory(&self) -> io::Result<()> {
        Ok(())
    }

    fn watch(&self, _: WatchCallback) -> tantivy::Result<WatchHandle> {
        Ok(WatchHandle::empty())
    }
}
