//! Verified, throttled downloads into this node's object directory.

use super::plan::Replica;
use super::throttle::{Lane, Throttles};
use cluster_base::data_dir::sync_dir;
use cluster_catalog::State;
use cluster_deepstore::{Chunks, Expected, Objects};
use cluster_routing::observed::DiskUsage;
use futures_util::TryStreamExt;
use prometheus_client::metrics::counter::Counter;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use tempfile::TempPath;
use tokio::io::AsyncWriteExt;
use tokio::sync::watch;

pub(super) struct Downloader {
    objects: Arc<Objects>,
    catalog: watch::Receiver<Arc<State>>,
    scratch: PathBuf,
    pub(super) throttles: Arc<Throttles>,
    pub(super) bytes: Counter,
}

impl Downloader {
    pub(super) fn new(objects: Arc<Objects>, catalog: watch::Receiver<Arc<State>>, scratch: PathBuf) -> Downloader {
        let throttles = Arc::new(Throttles::new(catalog.clone()));
        Downloader { objects, catalog, scratch, throttles, bytes: Counter::default() }
    }

    /// Tries each source in turn. The local copy is replaced only by one that has been verified.
    pub(super) async fn fetch(&self, replica: &Replica, lane: Lane) -> io::Result<()> {
        let state = self.catalog.borrow().clone();
        let mut sources = self.objects.sources(state.topology().replicas(replica.id.0, replica.id.1));
        loop {
            let chunks = self.objects.open(&mut sources, &replica.key, 0..replica.bytes).await?;
            match self.receive(replica, lane, chunks).await {
                Err(error) if !sources.is_empty() && error.kind() != io::ErrorKind::StorageFull => {
                    tracing::warn!(segment = %replica.name, %error, "a download failed; trying another copy");
                }
                done => return done,
            }
        }
    }

    async fn receive(&self, replica: &Replica, lane: Lane, mut chunks: Chunks) -> io::Result<()> {
        tokio::fs::create_dir_all(&self.scratch).await?;
        let (file, partial) = tempfile::NamedTempFile::new_in(&self.scratch)?.into_parts();
        let mut file = tokio::fs::File::from_std(file);
        let mut left = replica.bytes;
        while let Some(chunk) = chunks.try_next().await? {
            left = left.checked_sub(chunk.len() as u64).ok_or_else(|| io::Error::other("the copy is too long"))?;
            file.write_all(&chunk).await?;
            self.bytes.inc_by(chunk.len() as u64);
            self.throttles.pace(lane, chunk.len()).await;
        }
        file.flush().await?;
        file.sync_all().await?;
        let (target, replica) = (self.objects.local().path(&replica.key).map_err(io::Error::other)?, replica.clone());
        let _permit = self.throttles.build(lane).await;
        tokio::task::spawn_blocking(move || lane.run(|| install(partial, target, &replica, lane))).await?
    }

    /// As `df` counts it. Keeps `last` after a small change, because every new report makes brokers rebuild their routes.
    pub(super) fn disk_usage(&self, last: Option<DiskUsage>) -> Option<DiskUsage> {
        let disk = self.scratch.ancestors().find_map(|folder| rustix::fs::statvfs(folder).ok())?;
        let used_bytes = disk.f_blocks.saturating_sub(disk.f_bfree) * disk.f_frsize;
        let total_bytes = used_bytes + disk.f_bavail * disk.f_frsize;
        let change = |last: &DiskUsage| last.used_bytes.abs_diff(used_bytes) + last.total_bytes.abs_diff(total_bytes);
        last.filter(|last| change(last) < total_bytes / 500).or(Some(DiskUsage { used_bytes, total_bytes }))
    }
}

fn install(partial: TempPath, target: PathBuf, replica: &Replica, lane: Lane) -> io::Result<()> {
    let expected = Expected { digest: &replica.digest, bytes: Some(replica.bytes) };
    match lane {
        Lane::New => expected.verify(&partial)?,
        Lane::Background => expected.verify_copy(&partial)?,
    }
    let folder = target.parent().expect("a key has folders");
    std::fs::create_dir_all(folder)?;
    partial.persist(&target)?;
    // Each folder of the key may be new.
    folder.ancestors().take(replica.key.split('/').count()).try_for_each(sync_dir)
}
