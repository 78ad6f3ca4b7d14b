//! Verified, throttled downloads into this node's object directory.

use super::plan::Replica;
use cluster_base::data_dir::sync_dir;
use cluster_catalog::State;
use cluster_deepstore::{Chunks, Expected, Objects};
use futures_util::TryStreamExt;
use prometheus_client::metrics::counter::Counter;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tempfile::TempPath;
use tokio::io::AsyncWriteExt;
use tokio::sync::watch;
use tokio::time::Instant;

/// The cluster config that limits each server's downloads.
const DOWNLOAD_RATE_KEY: &str = "gamay.server.download.bytesPerSecond";
const DEFAULT_RATE: u64 = 200 << 20;

pub(super) struct Downloader {
    objects: Arc<Objects>,
    catalog: watch::Receiver<Arc<State>>,
    scratch: PathBuf,
    /// When the bytes received so far are paid for at the configured rate.
    paid_until: Mutex<Instant>,
    pub(super) bytes: Counter,
}

impl Downloader {
    pub(super) fn new(objects: Arc<Objects>, catalog: watch::Receiver<Arc<State>>, scratch: PathBuf) -> Downloader {
        Downloader { objects, catalog, scratch, paid_until: Mutex::new(Instant::now()), bytes: Counter::default() }
    }

    /// Tries each source in turn. The local copy is replaced only by one that has been verified.
    pub(super) async fn fetch(&self, replica: &Replica) -> io::Result<()> {
        let state = self.catalog.borrow().clone();
        let mut sources = self.objects.sources(state.topology().replicas(replica.id.0, replica.id.1));
        loop {
            let chunks = self.objects.open(&mut sources, &replica.key, 0..replica.bytes).await?;
            match self.receive(replica, chunks).await {
                Err(error) if !sources.is_empty() && error.kind() != io::ErrorKind::StorageFull => {
                    tracing::warn!(segment = %replica.name, %error, "a download failed; trying another copy");
                }
                done => return done,
            }
        }
    }

    async fn receive(&self, replica: &Replica, mut chunks: Chunks) -> io::Result<()> {
        tokio::fs::create_dir_all(&self.scratch).await?;
        let (file, partial) = tempfile::NamedTempFile::new_in(&self.scratch)?.into_parts();
        let mut file = tokio::fs::File::from_std(file);
        let mut left = replica.bytes;
        while let Some(chunk) = chunks.try_next().await? {
            left = left.checked_sub(chunk.len() as u64).ok_or_else(|| io::Error::other("the copy is too long"))?;
            file.write_all(&chunk).await?;
            self.bytes.inc_by(chunk.len() as u64);
            tokio::time::sleep_until(self.pay(chunk.len())).await;
        }
        file.flush().await?;
        file.sync_all().await?;
        let (target, replica) = (self.objects.local().path(&replica.key).map_err(io::Error::other)?, replica.clone());
        tokio::task::spawn_blocking(move || install(partial, target, &replica)).await?
    }

    fn pay(&self, bytes: usize) -> Instant {
        let state = self.catalog.borrow().clone();
        // The REST API refuses an invalid rate.
        let rate = download_rate(state.configs()).unwrap_or(DEFAULT_RATE);
        let mut until = self.paid_until.lock().unwrap_or_else(PoisonError::into_inner);
        // The slack absorbs timer granularity, which would otherwise cap high rates.
        let earliest = Instant::now() - Duration::from_millis(20);
        *until = (*until).max(earliest) + Duration::from_secs_f64(bytes as f64 / rate as f64);
        *until
    }
}

/// Reads the download limit from cluster configs.
pub fn download_rate<'a>(configs: impl IntoIterator<Item = (&'a str, &'a str)>) -> Result<u64, String> {
    let Some((_, value)) = configs.into_iter().find(|(key, _)| *key == DOWNLOAD_RATE_KEY) else {
        return Ok(DEFAULT_RATE);
    };
    let rate = value.parse().ok().filter(|rate| *rate >= 1024);
    rate.ok_or_else(|| format!("{DOWNLOAD_RATE_KEY} is `{value}`; use a whole number of at least 1024"))
}

fn install(partial: TempPath, target: PathBuf, replica: &Replica) -> io::Result<()> {
    Expected { digest: &replica.digest, bytes: Some(replica.bytes) }.verify(&partial)?;
    let folder = target.parent().expect("a key has folders");
    std::fs::create_dir_all(folder)?;
    partial.persist(&target)?;
    // Each folder of the key may be new.
    folder.ancestors().take(replica.key.split('/').count()).try_for_each(sync_dir)
}
