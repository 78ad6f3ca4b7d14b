//! The leader copies every committed command to the shared deep store.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cluster_base::rpc::{Link, Method};
use cluster_catalog::CatalogClient;
use cluster_consensus::ReplicatedCatalog;
use cluster_deepstore::{SharedStore, shared_store_url};
use cluster_types::retry::RetryPolicy;
use cluster_types::{Plane, Roles};
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, watch};
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{sleep, timeout};

use super::Archive;

static FLUSH: Method = Method { name: "archive.flush", plane: Plane::Control, callers: Roles::CONTROLLER };

/// Commands that nobody waits for are batched for this long.
const INTERVAL: Duration = Duration::from_secs(1);
const RETRY: RetryPolicy = RetryPolicy::constant_millis(3_000);
const FLUSH_TIMEOUT: Duration = Duration::from_secs(3);
/// A snapshot follows after this many log files, or after this time if there is any.
const LOG_FILES_MAX: u32 = 1_000;
const SNAPSHOT_INTERVAL: Duration = Duration::from_secs(3600);

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ArchiveStatus {
    pub archived_index: u64,
    pub error: Option<String>,
}

pub struct Archiver {
    catalog: Arc<ReplicatedCatalog>,
    link: Arc<dyn Link>,
    status: watch::Sender<ArchiveStatus>,
    wanted: Arc<Notify>,
}

impl Archiver {
    pub(crate) fn serve(catalog: Arc<ReplicatedCatalog>, link: Arc<dyn Link>) -> Archiver {
        let archiver = Archiver { catalog, link, status: watch::Sender::default(), wanted: Arc::default() };
        let (status, wanted) = (archiver.status.subscribe(), archiver.wanted.clone());
        archiver.link.serve_json(&FLUSH, move |_, index: u64| {
            let mut status = status.clone();
            wanted.notify_one();
            async move {
                let _ = status.wait_for(|status| status.archived_index >= index || status.error.is_some()).await;
                Ok(status.borrow().clone())
            }
        });
        archiver
    }

    /// Waits until the leader has archived the command `index`, or fails to. `None` without a shared deep store.
    pub async fn flush(&self, index: u64) -> Option<ArchiveStatus> {
        shared_store_url(&self.catalog.snapshot())?;
        let failed = |error| ArchiveStatus { archived_index: 0, error: Some(error) };
        let Some(leader) = self.catalog.status().leader else { return Some(failed("there is no leader".to_owned())) };
        let status = self.link.call_json(leader, &FLUSH, &index, FLUSH_TIMEOUT).await;
        Some(status.unwrap_or_else(|error| failed(format!("the leader did not confirm: {error}"))))
    }

    pub(crate) fn is_failing(&self) -> bool {
        self.status.borrow().error.is_some()
    }

    /// Runs for one term as leader, until it is dropped.
    pub(crate) async fn run(&self) {
        self.status.send_modify(|status| status.error = None);
        let mut backoff = RETRY.backoff();
        loop {
            let state =
                self.catalog.watch().wait_for(|state| shared_store_url(state).is_some()).await.map(|s| s.clone());
            if let Some(url) = state.ok().and_then(|state| shared_store_url(&state).map(str::to_owned))
                && let Err(error) = self.archive_to(&url).await
            {
                if !self.is_failing() {
                    tracing::warn!(%error, "cannot archive the catalog to the deep store; will retry");
                }
                self.status.send_modify(|status| status.error = Some(error.to_string()));
            }
            sleep(backoff.next_delay()).await;
        }
    }

    async fn archive_to(&self, url: &str) -> io::Result<()> {
        let (cluster, epoch) = (self.catalog.snapshot().cluster(), self.catalog.snapshot().recovery_epoch());
        let archive = Arc::new(Archive::of(SharedStore::open(url)?, cluster));
        let mut end = self.find_end(&archive).await?;
        // A new leader starts with a snapshot, in case the archive was damaged meanwhile.
        let (mut log_files, mut snapshot_at, mut background) =
            (LOG_FILES_MAX, Instant::now(), JoinSet::<io::Result<()>>::new());
        loop {
            let commands = if end > 0 { self.catalog.commands_after(end).await } else { None };
            match commands {
                Some(commands) if commands.is_empty() => {}
                Some(commands) => {
                    let count = commands.len() as u64;
                    archive.append(epoch, end, commands).await?;
                    (end, log_files) = (end + count, log_files + 1);
                }
                None => {
                    let state = self.catalog.snapshot();
                    (end, log_files) = (state.applied_index(), 0);
                    archive.write_snapshot(state).await?;
                }
            }
            self.status.send_replace(ArchiveStatus { archived_index: end, error: None });
            if let Some(compacted) = background.try_join_next() {
                compacted??;
            }
            let due = log_files >= LOG_FILES_MAX || (log_files > 0 && snapshot_at.elapsed() > SNAPSHOT_INTERVAL);
            if due && background.is_empty() {
                (log_files, snapshot_at) = (0, Instant::now());
                background.spawn(compact(archive.clone(), self.catalog.snapshot()));
            }
            let _ = timeout(INTERVAL, self.wanted.notified()).await;
        }
    }

    /// The last archived index of this epoch, or 0.
    async fn find_end(&self, archive: &Archive) -> io::Result<u64> {
        let (epoch, index) = archive.end().await?.unwrap_or_default();
        let catalog = self.catalog.clone();
        spawn_blocking(move || {
            let halt = |reason| {
                catalog.halt(reason);
                Err(io::Error::other(reason))
            };
            if epoch > catalog.snapshot().recovery_epoch() {
                // Two clusters must not both delete from the store.
                return halt("the cluster was recovered without this controller; join again with an empty --data-dir");
            }
            catalog.barrier().map_err(io::Error::other)?;
            match catalog.snapshot() {
                state if epoch < state.recovery_epoch() => Ok(0),
                state if index <= state.applied_index() => Ok(index),
                _ => halt("the catalog is older than its archive; stop this node and run `gamay catalog recover`"),
            }
        })
        .await?
    }
}

async fn compact(archive: Arc<Archive>, state: Arc<cluster_catalog::State>) -> io::Result<()> {
    archive.write_snapshot(state).await?;
    archive.prune().await
}
