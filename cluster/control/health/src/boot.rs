//! Counts a node's starts. A count that repeats shows that the data directory is an old copy.

use std::hash::{BuildHasher, RandomState};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

const FILE: &str = "boot-count";

/// One start of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Boot {
    pub count: u64,
    /// Random, to tell two starts with one count apart.
    id: u64,
}

pub(crate) struct BootCounter {
    path: PathBuf,
    /// `None` if it could not be recorded, because the next start would then repeat it.
    pub current: Option<Boot>,
}

impl BootCounter {
    /// Counts this start.
    pub fn start(folder: &Path) -> BootCounter {
        let path = folder.join(FILE);
        let before = match std::fs::read_to_string(&path) {
            Ok(text) => Ok(text.trim().parse::<u64>().unwrap_or(0)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(0),
            Err(error) => Err(error),
        };
        let boot = before.map(|count| Boot { count: count.saturating_add(1), id: RandomState::new().hash_one(&path) });
        let current = warn_on_error(boot.and_then(|boot| save(&path, boot)));
        BootCounter { path, current }
    }

    /// Whether `seen` is another start, which this directory has not counted.
    pub fn has_missed(&self, seen: Boot) -> bool {
        self.current.is_some_and(|own| own.id != seen.id && own.count <= seen.count)
    }

    /// Moves past a missed start, and returns the work to record that.
    pub fn advance_past(&mut self, seen: Boot) -> Option<impl FnOnce() + use<>> {
        let has_missed = self.has_missed(seen);
        let own = self.current.as_mut().filter(|_| has_missed)?;
        own.count = seen.count.saturating_add(1);
        let (path, boot) = (self.path.clone(), *own);
        Some(move || {
            warn_on_error(save(&path, boot));
        })
    }
}

/// Overwrites the file in place, which works on a full disk.
fn save(path: &Path, boot: Boot) -> io::Result<Boot> {
    let file = std::fs::OpenOptions::new().write(true).create(true).truncate(false).open(path)?;
    file.write_all_at(format!("{:20}\n", boot.count).as_bytes(), 0)?;
    file.sync_all()?;
    path.parent().map_or(Ok(()), |folder| std::fs::File::open(folder)?.sync_all())?;
    Ok(boot)
}

fn warn_on_error(saved: io::Result<Boot>) -> Option<Boot> {
    saved.inspect_err(|error| tracing::warn!(%error, "cannot record the boot count")).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_start_from_an_old_copy_advances_the_count() {
        let folder = tempfile::tempdir().unwrap();
        let start = || BootCounter::start(folder.path());
        let first = start().current.unwrap();
        let copy = std::fs::read(folder.path().join(FILE)).unwrap();
        let mut second = start();
        let seen = second.current.unwrap();
        assert!(second.advance_past(first).is_none() && second.advance_past(seen).is_none());

        std::fs::write(folder.path().join(FILE), copy).unwrap();
        let mut restored = start();
        restored.advance_past(seen).expect("the count repeats")();
        assert!(restored.advance_past(seen).is_none());
        assert_eq!(start().current.unwrap().count, 4);
    }
}
