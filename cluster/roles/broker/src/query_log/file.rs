//! Writes the query log as JSON lines, without ever making a query wait for the disk.

use super::Record;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::JoinHandle;
use std::time::Duration;

const QUEUED_MAX: usize = 32 << 10;
const FILE_BYTES_MAX: u64 = 256 << 20;
/// Records gather for this long, so that a query does not wake the writer.
const BATCH_INTERVAL: Duration = Duration::from_millis(100);

pub struct QueryLogFile {
    writer: Option<(SyncSender<Record>, JoinHandle<()>)>,
    lost: Arc<AtomicU64>,
}

impl QueryLogFile {
    pub fn open(path: &Path) -> io::Result<QueryLogFile> {
        append_to(path)?;
        let (sender, receiver) = sync_channel(QUEUED_MAX);
        let lost = Arc::<AtomicU64>::default();
        let (path, counter) = (path.to_owned(), lost.clone());
        let thread = std::thread::Builder::new().name("query-log".to_owned());
        Ok(QueryLogFile { writer: Some((sender, thread.spawn(move || write_all(&path, &receiver, &counter))?)), lost })
    }

    pub(super) fn send(&self, record: Record) {
        if self.writer.as_ref().is_some_and(|(sender, _)| sender.try_send(record).is_err()) {
            self.lost.fetch_add(1, Relaxed);
        }
    }
}

impl Drop for QueryLogFile {
    fn drop(&mut self) {
        if let Some((sender, thread)) = self.writer.take() {
            drop(sender);
            if let Err(panic) = thread.join() {
                cluster_base::tasks::report_panic("query-log", &*panic);
            }
        }
    }
}

fn append_to(path: &Path) -> io::Result<File> {
    OpenOptions::new().create(true).append(true).mode(0o600).open(path)
}

fn write_all(path: &Path, receiver: &Receiver<Record>, lost: &AtomicU64) {
    let mut is_failing = false;
    while let Ok(first) = receiver.recv() {
        std::thread::sleep(BATCH_INTERVAL);
        let records: Vec<_> = [first].into_iter().chain(receiver.try_iter().take(QUEUED_MAX)).collect();
        let written = write_batch(path, &records);
        if let Err(error) = &written {
            lost.fetch_add(records.len() as u64, Relaxed);
            if !is_failing {
                tracing::warn!(%error, path = %path.display(), "cannot write the query log");
            }
        } else if let records @ 1.. = lost.swap(0, Relaxed) {
            tracing::warn!(records, "the query log file has lost records");
        }
        is_failing = written.is_err();
    }
}

/// Opens the file each time, so that another program may move it away.
fn write_batch(path: &Path, records: &[Record]) -> io::Result<()> {
    let mut lines = Vec::new();
    for record in records {
        serde_json::to_writer(&mut lines, record)?;
        lines.push(b'\n');
    }
    let mut file = append_to(path)?;
    file.write_all(&lines)?;
    if file.metadata()?.len() >= FILE_BYTES_MAX {
        let mut previous = PathBuf::from(path).into_os_string();
        previous.push(".1");
        fs::rename(path, previous)?;
    }
    Ok(())
}
