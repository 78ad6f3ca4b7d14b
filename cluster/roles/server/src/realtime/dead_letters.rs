//! A partition's dead letters on this server's disk: a file that grows, and the one before it.

use bytes::Bytes;
use cluster_base::data_dir::sync_dir;
use cluster_base::durable;
use cluster_base::rpc::to_json;
use cluster_leaf::dead_letters::DeadLetter;
use std::collections::HashSet;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

const FILE_BYTES_MAX: u64 = 8 << 20;
pub(super) const PAYLOAD_BYTES_MAX: usize = 4096;
/// Oldest first.
const FILES: [&str; 2] = ["dead-letters.1.jsonl", "dead-letters.jsonl"];

pub(super) struct DeadLetters {
    dir: PathBuf,
    /// The ids in each file, read on first use. A replay must not record a message twice.
    known: Option<[HashSet<(String, u64)>; 2]>,
}

impl DeadLetters {
    pub fn new(dir: PathBuf) -> DeadLetters {
        DeadLetters { dir, known: None }
    }

    /// Returns how many were new. They are durable after [`sync`].
    pub fn append(&mut self, letters: impl IntoIterator<Item = DeadLetter>) -> io::Result<u64> {
        let mut known = match self.known.take() {
            Some(known) => known,
            None => read(&self.dir)?.map(|file| DeadLetter::parse_lines(&file).map(|letter| letter.id()).collect()),
        };
        let [previous, current] = FILES.map(|name| self.dir.join(name));
        let open = || File::options().append(true).create(true).open(&current);
        fs::create_dir_all(&self.dir)?;
        let (mut file, mut added) = (open()?, 0);
        for letter in letters {
            let id = letter.id();
            if known.iter().any(|ids| ids.contains(&id)) {
                continue;
            }
            if file.metadata()?.len() >= FILE_BYTES_MAX {
                tracing::warn!(dir = %self.dir.display(), deleted = known[0].len(), "rotating dead letters");
                file.sync_all()?;
                fs::rename(&current, &previous)?;
                (file, known[0]) = (open()?, std::mem::take(&mut known[1]));
            }
            // The leading newline separates the record from one that a crash cut short.
            file.write_all(&[b"\n", &to_json(&letter)[..]].concat())?;
            known[1].insert(id);
            added += 1;
        }
        self.known = Some(known);
        Ok(added)
    }
}

pub(super) fn sync(dir: &Path) -> io::Result<()> {
    match File::open(dir.join(FILES[1])) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        // The folders of the partition, of the table's streams and of the table may all be new.
        file => file?.sync_all().and_then(|()| dir.ancestors().take(4).try_for_each(sync_dir)),
    }
}

/// Also drops records that a crash cut short.
pub(super) fn rewrite(dir: &Path, change: impl Fn(DeadLetter) -> DeadLetter) -> io::Result<()> {
    for (name, old) in FILES.into_iter().zip(read(dir)?) {
        let lines = DeadLetter::parse_lines(&old).flat_map(|letter| [b"\n", &to_json(&change(letter))[..]].concat());
        let new: Vec<u8> = lines.collect();
        if new != old {
            durable::replace(&dir.join(name), &new, durable::SHARED)?;
        }
    }
    Ok(())
}

pub(super) fn read(dir: &Path) -> io::Result<[Bytes; 2]> {
    let [previous, current] = FILES.map(|name| match fs::read(dir.join(name)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Bytes::new()),
        bytes => bytes.map(Bytes::from),
    });
    Ok([previous?, current?])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn letter(offset: u64, reason: String) -> DeadLetter {
        DeadLetter { topic_id: "t".into(), offset, time_ms: 5, reason, payload_hex: "7b".into() }
    }

    fn offsets(dir: &Path) -> Vec<u64> {
        read(dir).unwrap().iter().flat_map(|file| DeadLetter::parse_lines(file)).map(|letter| letter.offset).collect()
    }

    #[test]
    fn a_replay_after_a_torn_write_records_each_message_once() {
        let dir = tempfile::tempdir().unwrap();
        let stored = r#"{"topicId":"t","offset":1,"timeMs":5,"reason":"bad","payloadHex":"7b"}"#;
        fs::write(dir.path().join(FILES[1]), format!("\n{stored}\n{}", &stored[..20])).unwrap();
        let replayed = [1, 2].map(|offset| letter(offset, "bad".into()));
        assert_eq!(DeadLetters::new(dir.path().into()).append(replayed).unwrap(), 1);
        assert_eq!(offsets(dir.path()), [1, 2]);
    }

    #[test]
    fn the_oldest_file_makes_room() {
        let dir = tempfile::tempdir().unwrap();
        let large = (0..5).map(|offset| letter(offset, "x".repeat(FILE_BYTES_MAX as usize / 2)));
        DeadLetters::new(dir.path().into()).append(large).unwrap();
        assert_eq!(offsets(dir.path()), [2, 3, 4]);
    }
}
