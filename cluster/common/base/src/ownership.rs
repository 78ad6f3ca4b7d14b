//! Tells Gamay's files in a data directory from a user's, which are never deleted or overwritten.

use std::fs::{self, DirEntry};
use std::io;
use std::path::{Path, PathBuf};

/// Upper bound on the size of a lock or version file.
const MARKER_BYTES_MAX: u64 = 128;

/// Returns a path that the first start in `root` would take over although Gamay did not create it.
pub(crate) fn conflict(root: &Path) -> io::Result<Option<PathBuf>> {
    if root.join("catalog/slots").exists() || content_is(&root.join("version"), is_version) {
        return Ok(None);
    }
    // An interrupted first start leaves `lock`, and with an older version also `version.new`.
    for name in ["version", "version.new", "lock"] {
        let path = root.join(name);
        let ours = |text: &str| match name {
            "lock" => text.bytes().all(|byte| byte.is_ascii_digit()),
            _ => text.is_empty() || is_version(text),
        };
        if path.symlink_metadata().is_ok() && !content_is(&path, ours) {
            return Ok(Some(path));
        }
    }
    for name in ["catalog", "deepstore", "pushes", "segments"] {
        if let Some(entry) = entries(&root.join(name))?.first() {
            return Ok(Some(entry.path()));
        }
    }
    Ok(None)
}

/// Removes the scratch files of an earlier process: `<purpose>-<operation id>`, and DataFusion's spill folders.
pub(crate) fn remove_scratch(work: &Path) -> io::Result<()> {
    for entry in entries(work)?.iter().filter(|entry| ends_with_operation_id(&name(entry))) {
        if entry.file_type()?.is_dir() {
            fs::remove_dir_all(entry.path())?;
        } else {
            fs::remove_file(entry.path())?;
        }
    }
    for entry in entries(&work.join("queries"))? {
        if has_random_name(&entry, "datafusion-")
            && entry.file_type()?.is_dir()
            && entries(&entry.path())?.iter().all(|file| has_random_name(file, ".tmp"))
        {
            fs::remove_dir_all(entry.path())?;
        }
    }
    Ok(())
}

/// Whether a file exists exactly `depth` folders below `folder`.
pub(crate) fn has_file_at_depth(folder: &Path, depth: usize) -> io::Result<bool> {
    for path in entries(folder)?.iter().map(DirEntry::path) {
        let found = if depth == 0 { path.is_file() } else { path.is_dir() && has_file_at_depth(&path, depth - 1)? };
        if found {
            return Ok(true);
        }
    }
    Ok(false)
}

/// A missing folder and a fresh mount point are both empty.
fn entries(folder: &Path) -> io::Result<Vec<DirEntry>> {
    match fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        listing => listing?.filter(|entry| !entry.as_ref().is_ok_and(|entry| name(entry) == "lost+found")).collect(),
    }
}

fn name(entry: &DirEntry) -> String {
    entry.file_name().to_string_lossy().into_owned()
}

fn content_is(path: &Path, expected: impl Fn(&str) -> bool) -> bool {
    path.symlink_metadata().is_ok_and(|file| file.is_file() && file.len() <= MARKER_BYTES_MAX)
        && fs::read_to_string(path).is_ok_and(|text| expected(text.trim()))
}

fn is_version(text: &str) -> bool {
    text.split_once(' ')
        .is_some_and(|(layout, program)| layout.parse::<u32>().is_ok() && program.split('.').count() >= 3)
}

fn ends_with_operation_id(name: &str) -> bool {
    let parts: Vec<&str> = name.split('-').collect();
    matches!(parts[..], [_, .., process, sequence]
        if process.len() == 16 && u64::from_str_radix(process, 16).is_ok() && sequence.parse::<u64>().is_ok())
}

fn has_random_name(entry: &DirEntry, prefix: &str) -> bool {
    name(entry)
        .strip_prefix(prefix)
        .is_some_and(|rest| rest.len() == 6 && rest.bytes().all(|b| b.is_ascii_alphanumeric()))
}
