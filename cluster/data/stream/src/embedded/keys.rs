//! The latest idempotency keys of a log. They are in its frames, and are saved apart before frames are trimmed.

use std::collections::{HashMap, VecDeque};
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use cluster_base::durable;

use super::frame::{self, Header};

pub(super) const FILE: &str = "keys";
const KEYS_MAX: usize = 100_000;

#[derive(Default)]
pub(super) struct Keys {
    offsets: HashMap<u128, u64>,
    /// In offset order.
    appends: VecDeque<Header>,
}

impl Keys {
    pub fn load(dir: &Path) -> io::Result<Keys> {
        let path = dir.join(FILE);
        let bytes = fs::read(&path)?;
        let (mut keys, mut rest) = (Keys::default(), bytes.as_slice());
        while let Some((header, _)) = frame::next(&mut rest) {
            keys.insert(header);
        }
        if !rest.is_empty() {
            return Err(io::Error::new(io::ErrorKind::InvalidData, format!("{} is damaged", path.display())));
        }
        Ok(keys)
    }

    pub fn get(&self, key: u128) -> Option<Header> {
        let offset = *self.offsets.get(&key)?;
        self.appends.get(self.appends.partition_point(|header| header.offset < offset)).copied()
    }

    pub fn insert(&mut self, header: Header) {
        // A crash during a trim leaves a key both in the file and in a frame.
        if header.key == 0 || self.appends.back().is_some_and(|last| last.offset >= header.offset) {
            return;
        }
        if self.appends.len() == KEYS_MAX
            && let Some(oldest) = self.appends.pop_front()
            && self.offsets.get(&oldest.key) == Some(&oldest.offset)
        {
            self.offsets.remove(&oldest.key);
        }
        self.offsets.insert(header.key, header.offset);
        self.appends.push_back(header);
    }

    pub fn save_before(&self, offset: u64, dir: &Path) -> io::Result<()> {
        let frames: Vec<_> = self.appends.iter().take_while(|h| h.offset < offset).map(|h| h.encode(&[])).collect();
        durable::replace(&dir.join(FILE), &frames.concat(), durable::SHARED)
    }
}

pub(super) fn write_synced(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = File::create(path)?;
    file.write_all(bytes)?;
    file.sync_all()
}
