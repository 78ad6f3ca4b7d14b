//! A segment's files, in a directory or from a tar archive.

use crate::error::{Error, Result, damaged, ensure};
use crate::region::Region;
use std::cell::Cell;
use std::collections::HashMap;
use std::fs::File;
use std::io::{self, BufWriter, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub(crate) const METADATA: &str = "metadata.properties";
pub(crate) const CREATION: &str = "creation.meta";
const NEEDED_SUFFIXES: [&str; 7] =
    [METADATA, CREATION, "index_map", "columns.psf", ".dict", ".fwd", ".bitmap.nullvalue"];
/// Of a file or a directory, after the column's name.
const TEXT_INDEX_SUFFIXES: [&str; 6] =
    [".lucene.index", ".lucene.v9.index", ".lucene.v99.index", ".lucene.v912.index", ".text.index", ".nativetext.idx"];
const ENTRIES_MAX: usize = 100_000;
const PATH_BYTES_MAX: usize = 1024;
/// The tar library holds an entry's extended headers in memory.
const HEADER_BYTES_MAX: u64 = 64 << 10;
const TEXT_BYTES_MAX: usize = 64 << 20;
const NOT_AN_ARCHIVE: &str = "it is not a tar archive, or it is encrypted or has an unsupported compression";

pub(crate) enum Files {
    Directory(PathBuf),
    Unpacked { root: PathBuf, entries: HashMap<PathBuf, Region> },
}

impl Files {
    pub fn directory(path: &Path) -> Result<Files> {
        path.read_dir()?;
        for root in [path.join("v3"), path.to_owned()] {
            if root.join(METADATA).try_exists()? {
                return Ok(Files::Directory(root));
            }
        }
        Err(Error::NotASegment(format!("the directory has no {METADATA}")))
    }

    /// Copies the needed entries into one unnamed file, so no path in the archive reaches the file system.
    pub fn unpack(tar: &mut dyn Read, scratch: &Path, bytes_max: u64) -> Result<Files> {
        let mut tar = tar.take(bytes_max.saturating_add(1));
        let entries = copy_entries(&mut tar, Arc::new(tempfile::tempfile_in(scratch)?));
        if tar.limit() == 0 {
            return Err(Error::TooLarge(format!("its archive unpacks to more than {bytes_max} bytes")));
        }
        let entries = entries?;
        // Pinot prefers v3/ to the files beside it, which a conversion can leave behind.
        let roots = entries.keys().filter(|path| path.ends_with(METADATA)).filter_map(|path| path.parent());
        let roots: Vec<_> = roots.filter(|root| !entries.contains_key(&root.join("v3").join(METADATA))).collect();
        match roots[..] {
            [root] => Ok(Files::Unpacked { root: root.to_owned(), entries }),
            _ => Err(Error::NotASegment(format!("the archive has {} files named {METADATA}, not one", roots.len()))),
        }
    }

    pub fn get(&self, name: &str) -> Result<Option<Region>> {
        // File names are made of column names, which come from the metadata.
        ensure(!name.contains('/'), "a file name contains a slash")?;
        match self {
            Files::Unpacked { root, entries } => Ok(entries.get(&root.join(name)).cloned()),
            Files::Directory(root) => match root.join(name).symlink_metadata() {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
                found => {
                    let found = found?;
                    ensure(found.is_file(), "one of its files is a link or a special file")?;
                    Ok(Some(Region::new(File::open(root.join(name))?.into(), 0..found.len() as usize)))
                }
            },
        }
    }

    pub fn has_text_index(&self, column: &str) -> bool {
        let exists = |name: String| match self {
            Files::Unpacked { root, entries } => entries.contains_key(&root.join(name)),
            Files::Directory(root) => !name.contains('/') && root.join(name).symlink_metadata().is_ok(),
        };
        TEXT_INDEX_SUFFIXES.iter().any(|suffix| exists(format!("{column}{suffix}")))
    }

    pub fn require(&self, name: &str) -> Result<Region> {
        self.get(name)?.ok_or_else(|| damaged(format!("{name} is missing")))
    }

    pub fn text(&self, name: &str) -> Result<String> {
        let file = self.require(name)?;
        if file.len() > TEXT_BYTES_MAX {
            return Err(Error::TooLarge(format!("{name} has more than {TEXT_BYTES_MAX} bytes")));
        }
        // Pinot writes Latin-1 or the JVM's default charset, depending on the file and the release.
        let latin1 = |bytes: &[u8]| bytes.iter().copied().map(char::from).collect();
        Ok(String::from_utf8(file.read()?).unwrap_or_else(|error| latin1(error.as_bytes())))
    }
}

fn copy_entries(tar: &mut dyn Read, file: Arc<File>) -> Result<HashMap<PathBuf, Region>> {
    let allowance = Cell::new(HEADER_BYTES_MAX);
    let mut archive = tar::Archive::new(HeaderLimit { input: tar, allowance: &allowance });
    let (mut output, mut written) = (BufWriter::with_capacity(256 << 10, &*file), 0);
    let mut entries = HashMap::new();
    for (number, entry) in archive.entries()?.enumerate() {
        let mut entry = entry.map_err(|error| match number {
            0 if allowance.get() >= HEADER_BYTES_MAX - 512 => Error::NotASegment(NOT_AN_ARCHIVE.into()),
            _ => error.into(),
        })?;
        if number == ENTRIES_MAX || entry.path_bytes().len() > PATH_BYTES_MAX {
            let limits = format!("an archive may have {ENTRIES_MAX} entries with paths of {PATH_BYTES_MAX} bytes");
            return Err(Error::TooLarge(limits));
        }
        let kind = entry.header().entry_type();
        // A sparse entry would expand without counting against the size limit.
        ensure(!kind.is_gnu_sparse(), "the archive has a sparse file")?;
        allowance.set(u64::MAX);
        if !kind.is_dir() && NEEDED_SUFFIXES.iter().any(|suffix| entry.path_bytes().ends_with(suffix.as_bytes())) {
            ensure(kind.is_file(), "one of its files is a link or a special file")?;
            let len = io::copy(&mut entry, &mut output)?;
            ensure(len == entry.size(), "the archive is truncated")?;
            let region = Region::new(file.clone(), written..written + len as usize);
            written += region.len();
            ensure(entries.insert(entry.path()?.into_owned(), region).is_none(), "the archive has a file twice")?;
        } else {
            // Only the presence of a text index matters.
            let is_text_index =
                |path: &&Path| TEXT_INDEX_SUFFIXES.iter().any(|end| path.to_string_lossy().ends_with(end));
            if let Some(index) = entry.path()?.ancestors().find(is_text_index) {
                entries.insert(index.to_owned(), Region::new(file.clone(), 0..0));
            }
            io::copy(&mut entry, &mut io::sink())?;
        }
        allowance.set(HEADER_BYTES_MAX);
    }
    output.flush()?;
    // The library stops at the first of the two closing zero blocks, but also accepts an archive without them.
    // Reading to the end also lets the caller's decompressor verify its checksum.
    let mut tail = io::BufReader::new(tar).bytes().peekable();
    ensure(tail.peek().is_some(), "the archive is truncated")?;
    tail.try_for_each(|byte| ensure(byte? == 0, "there is data after the end of the archive"))?;
    Ok(entries)
}

struct HeaderLimit<'a> {
    input: &'a mut dyn Read,
    allowance: &'a Cell<u64>,
}

impl Read for HeaderLimit<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let len = self.input.read(buffer)?;
        let too_long = || io::Error::other(format!("a tar header has more than {HEADER_BYTES_MAX} bytes"));
        self.allowance.set(self.allowance.get().checked_sub(len as u64).ok_or_else(too_long)?);
        Ok(len)
    }
}
