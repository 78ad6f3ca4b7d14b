//! The folder of a segment's side indexes: `<ordinal>-<generation>.indexes`, beside its file. Everything here blocks.

use crate::{Server, Slot, remove_if_there};
use cluster_types::{Generation, SegmentOrdinal, TableIncarnation};
use segfmt::side_index::SideIndexSpec;
use shard::SegmentHandle;
use shard::memory::MemoryPool;
use shard::source::SideIndex;
use std::path::{Path, PathBuf};
use std::{fs, io};

impl Server {
    pub(crate) fn index_folder(&self, (table, ordinal, generation): Slot) -> PathBuf {
        folder_of(&self.local_file(table, ordinal, generation))
    }

    /// The segments that have a folder.
    pub(crate) fn indexed_segments(&self) -> Vec<Slot> {
        let entries = |folder: &Path| fs::read_dir(folder).into_iter().flatten().flatten();
        let slot = |path: PathBuf| {
            let table = TableIncarnation(path.parent()?.file_name()?.to_str()?.parse().ok()?);
            let (ordinal, generation) = path.file_name()?.to_str()?.strip_suffix(".indexes")?.split_once('-')?;
            Some((table, SegmentOrdinal(ordinal.parse().ok()?), Generation(generation.parse().ok()?)))
        };
        entries(&self.segments)
            .flat_map(|table| entries(&table.path()))
            .filter_map(|entry| slot(entry.path()))
            .collect()
    }
}

fn folder_of(segment_file: &Path) -> PathBuf {
    segment_file.with_extension("indexes")
}

pub(crate) fn remove_folder(folder: &Path) -> io::Result<()> {
    fs::remove_dir_all(folder)
        .or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

/// Deletes a segment's file and its indexes.
pub(crate) fn remove_segment(file: &Path) -> io::Result<()> {
    remove_if_there(file).and(remove_folder(&folder_of(file)))
}

/// Attaches the wanted indexes that have a valid file, deletes all other files, and returns the indexes that are missing.
pub(crate) fn open(folder: &Path, segment: &SegmentHandle, wanted: &[SideIndexSpec]) -> io::Result<Vec<SideIndexSpec>> {
    let (attached, mut indexes, mut missing) = (segment.side_indexes(), Vec::new(), Vec::new());
    for spec in wanted.iter().filter(|spec| SideIndex::applies_to(segment, spec)) {
        let opened = match attached.iter().find(|index| index.spec() == spec) {
            Some(index) if index.is_intact() => Ok(index.clone()),
            Some(_) => Err(io::Error::other("its file is damaged or gone")),
            None => SideIndex::open(folder, segment, spec),
        };
        match opened {
            Ok(index) => indexes.push(index),
            Err(error) => {
                if error.kind() != io::ErrorKind::NotFound {
                    tracing::warn!(segment = segment.name(), column = spec.column, %error, "rebuilding an index");
                }
                missing.push(spec.clone());
            }
        }
    }
    let kept: Vec<PathBuf> = indexes.iter().map(|index| SideIndex::path(folder, segment, index.spec())).collect();
    segment.set_side_indexes(indexes);
    if kept.is_empty() {
        return remove_folder(folder).map(|()| missing);
    }
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if !kept.contains(&path) {
            remove_if_there(&path)?;
        }
    }
    Ok(missing)
}

/// Builds an index and attaches it.
pub(crate) fn build(
    folder: &Path,
    segment: &SegmentHandle,
    spec: &SideIndexSpec,
    is_cancelled: &dyn Fn() -> bool,
) -> io::Result<()> {
    if !folder.exists() {
        fs::create_dir(folder)?;
    }
    // A purge deletes the segment's file and then the folder, so one of the two stops this build.
    fs::metadata(segment.path())?;
    SideIndex::build(folder, segment, spec, MemoryPool::global(), is_cancelled)?;
    segment.set_side_indexes([segment.side_indexes(), vec![SideIndex::open(folder, segment, spec)?]].concat());
    Ok(())
}
