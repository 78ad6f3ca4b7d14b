//! Files that only the node's own user may read.

use crate::data_dir::sync_dir;
use crate::durable;
use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

/// Atomically and durably replaces `dir/name` with a file of mode 0600. Creates `dir` if needed.
pub fn write(dir: &Path, name: &str, contents: &str) -> io::Result<()> {
    if !dir.is_dir() {
        DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
        sync_dir(&dir.join(".."))?;
    }
    durable::replace(&dir.join(name), contents.as_bytes(), durable::PRIVATE)
}
