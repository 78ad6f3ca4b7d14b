//! Reads segment files that this controller does not have on its own disk.

use super::Distribution;
use crate::{Controller, Error, Result, push};
use cluster_base::blocking::block_on;
use cluster_catalog::Segment;
use cluster_deepstore::{Chunks, Expected};
use cluster_types::NodeId;
use cluster_types::retry::RetryPolicy;
use futures_util::TryStreamExt;
use std::io::{self, Write};
use std::ops::Range;
use std::path::PathBuf;
use tempfile::NamedTempFile;

/// Holds the whole footer of most segments.
const TAIL_BYTES: u64 = 64 << 10;
const BACKFILL_RETRY: RetryPolicy = RetryPolicy::constant_millis(30_000);

/// A segment file on this node. A downloaded one is removed when this is dropped.
pub struct LocalCopy {
    pub path: PathBuf,
    _download: Option<NamedTempFile>,
}

impl Controller {
    /// The verified file of an object, downloaded if this node has no good copy. Blocks.
    pub fn local_copy(&self, name: &str, key: &str, bytes: u64) -> Result<LocalCopy> {
        let path = self.deep_store().path(key)?;
        let (error, cluster) = match (push::check(name, &path), self.distribution()) {
            (Ok(()), _) => return Ok(LocalCopy { path, _download: None }),
            (Err(error), None) => return Err(error),
            (Err(error), Some(cluster)) => (error, cluster),
        };
        let suffix = format!("-{}", self.next_operation());
        let download = |chunks| {
            let mut file = NamedTempFile::with_suffix_in(&suffix, self.work())?;
            cluster.copy(chunks, &mut file)?;
            push::check(name, file.path()).map_err(io::Error::other)?;
            Ok(LocalCopy { path: file.path().to_owned(), _download: Some(file) })
        };
        cluster.read(name, key, 0..bytes, download).map_err(|remote| if path.exists() { error } else { remote })
    }

    /// Puts a verified copy of a segment into the deep store, unless it has one. Returns whether it did.
    pub fn restore_to_deep_store(&self, segment: &Segment, force: bool) -> Result<bool> {
        let (cluster, key) = (self.replacing_cluster()?, &*segment.key);
        let failed = |error| Error::Busy(format!("cannot write to the deep store: {error}"));
        let copy = || self.local_copy(&segment.name, key, segment.bytes);
        if let Some(shared) = cluster.objects.shared().map_err(failed)? {
            if !force && block_on(shared.length(key)).map_err(failed)? == Some(segment.bytes) {
                return Ok(false);
            }
            return block_on(shared.upload(&copy()?.path, key)).map(|()| true).map_err(failed);
        }
        let copy = copy()?;
        if copy.path == self.deep_store().path(key)? {
            return Ok(false);
        }
        self.deep_store().delete(key)?;
        self.deep_store().put(&[(&copy.path, key)])?;
        Ok(true)
    }
}

impl Distribution {
    pub(crate) fn footer(&self, segment: &Segment) -> Result<segfmt::Segment> {
        let tail = |bytes: u64| {
            self.read(&segment.name, &segment.key, segment.bytes.saturating_sub(bytes)..segment.bytes, |chunks| {
                let mut tail = Vec::new();
                self.copy(chunks, &mut tail)?;
                Ok((segfmt::Segment::tail_len(&tail).map_err(io::Error::other)?, tail))
            })
        };
        let (length, mut bytes) = tail(TAIL_BYTES)?;
        if length > bytes.len() as u64 {
            bytes = tail(length)?.1;
        }
        let footer = segfmt::Segment::open(&bytes[bytes.len().saturating_sub(length as usize)..], segment.bytes);
        footer.map_err(|source| Error::Segment { name: segment.name.to_string(), source })
    }

    /// Passes the range from one source after another to `consume`, until that succeeds.
    fn read<T>(
        &self,
        name: &str,
        key: &str,
        range: Range<u64>,
        consume: impl Fn(Chunks) -> io::Result<T>,
    ) -> Result<T> {
        let mut sources = self.objects.sources(&self.replicas_of(name, key));
        loop {
            match block_on(self.objects.open(&mut sources, key, range.clone())).and_then(&consume) {
                Err(error) if !sources.is_empty() => tracing::warn!(segment = name, %error, "trying another copy"),
                done => return done.map_err(|error| Error::Busy(format!("cannot read segment `{name}`: {error}"))),
            }
        }
    }

    fn copy(&self, mut chunks: Chunks, target: &mut impl Write) -> io::Result<()> {
        while let Some(chunk) = block_on(chunks.try_next())? {
            target.write_all(&chunk)?;
        }
        Ok(())
    }

    fn replicas_of(&self, name: &str, key: &str) -> Vec<NodeId> {
        let state = self.catalog.snapshot();
        let found = state.tables().find_map(|table| Some((table, table.segment(name).filter(|s| *s.key == *key)?)));
        found.map(|(table, s)| state.topology().replicas(table.incarnation, s.ordinal).to_vec()).unwrap_or_default()
    }

    /// Once the cluster has a shared deep store, uploads this node's segments from before that time. Then returns.
    pub async fn backfill(&self) {
        let mut backoff = BACKFILL_RETRY.backoff();
        loop {
            match self.upload_older_segments().await {
                Ok(true) => return,
                Ok(false) => {}
                Err(error) => tracing::warn!(%error, "cannot copy existing segments to the deep store; will retry"),
            }
            tokio::time::sleep(backoff.next_delay()).await;
        }
    }

    async fn upload_older_segments(&self) -> io::Result<bool> {
        let (state, (namespace, key)) = (self.catalog.snapshot(), cluster_deepstore::SHARED_STORE_RECORD);
        let (Some(shared), Some(record)) = (self.objects.shared()?, state.record(namespace, key)) else {
            return Ok(false);
        };
        // A push that was under way when the store was set may have stored its files locally.
        let until = record.updated_ms + cluster_catalog::command::RESERVATION_MS;
        let older: Vec<_> =
            state.tables().flat_map(|table| table.segments()).filter(|s| s.pushed_ms <= until).cloned().collect();
        for segment in older {
            let path = self.objects.local().path(&segment.key).map_err(io::Error::other)?;
            if path.exists() && shared.length(&segment.key).await?.is_none() {
                let (file, row) = (path.clone(), segment.clone());
                let verify = move || Expected { digest: &row.digest, bytes: Some(row.bytes) }.verify(&file);
                match tokio::task::spawn_blocking(verify).await? {
                    Ok(()) => shared.upload(&path, &segment.key).await?,
                    Err(error) => tracing::warn!(segment = %segment.name, %error, "a damaged copy is not uploaded"),
                }
            }
        }
        Ok(state.tables().all(|table| table.staged().all(|(_, push)| push.since_ms > record.updated_ms)))
    }
}
