//! Files that only the node's own user may read.

use crate::data_dir::sync_dir;
use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;

/// Atomically and durably replaces `dir/name` with a file of mode 0600. Creates `dir` if needed.
pub fn write(dir: &Path, name: &str, contents: &str) -> io::Result<()> {
    if !dir.is_dir() {
        DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
        sync_dir(&dir.join(".."))?;
    }
    let partial = dir.join(format!("{name}.partial"));
    if partial.exists() {
        fs::remove_file(&partial)?;
    }
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&partial)?;
    file.write_all(contents.as_bytes())?;
    file.sync_all()?;
    fs::rename(&partial, dir.join(name))?;
    sync_dir(dir)
}
