//! Chooses between the local file of a committed segment and its deep-store object.
//!
//! They are normally hard links to one file. After `cp -r` they are separate, and either may be the only good copy.

use cluster_deepstore::Expected;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Returns the path to serve. A copy is replaced only after the other one has been verified.
pub(crate) fn choose<'a>(object: &'a Path, local: &'a Path, expected: Expected<'_>) -> io::Result<&'a Path> {
    let inode = |path: &Path| fs::metadata(path).ok().map(|file| (file.dev(), file.ino()));
    let separate = inode(local).is_some_and(|local| Some(local) != inode(object));
    if separate && let Err(damage) = expected.verify(object) {
        expected.verify(local).map_err(|error| io::Error::other(format!("{damage}; local copy: {error}")))?;
        let shown = object.display();
        match repair(object, local) {
            Ok(()) => tracing::warn!(object = %shown, %damage, "repaired a deep-store object from the local copy"),
            Err(error) => {
                tracing::error!(object = %shown, %damage, %error, "cannot repair a deep-store object; serving the local copy");
            }
        }
        return Ok(local);
    }
    Ok(link_or_object(object, local))
}

/// A deep store on another file system cannot be linked; its object is then served in place.
pub(crate) fn link_or_object<'a>(object: &'a Path, local: &'a Path) -> &'a Path {
    if link(object, local).is_ok() { local } else { object }
}

fn repair(object: &Path, local: &Path) -> io::Result<()> {
    let folder = object.parent().expect("a key has folders");
    fs::create_dir_all(folder)?;
    // Kept, because a misplaced file may be the last copy of another segment.
    if object.exists() {
        fs::rename(object, object.with_extension("damaged"))?;
    }
    fs::hard_link(local, object).or_else(|_| fs::copy(local, object).map(drop))?;
    File::open(object)?.sync_all()?;
    File::open(folder)?.sync_all()
}

fn link(object: &Path, local: &Path) -> io::Result<()> {
    fs::create_dir_all(local.parent().expect("a segment file is in its table's folder"))?;
    match fs::hard_link(object, local) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
            // A crash may have left a link of another attempt under the same number.
            let (wanted, found) = (fs::metadata(object)?, fs::metadata(local)?);
            if (wanted.dev(), wanted.ino()) == (found.dev(), found.ino()) {
                return Ok(());
            }
            fs::remove_file(local)?;
            fs::hard_link(object, local)
        }
        other => other,
    }
}
