//! A deep store that every node reaches: a shared directory or an object store.

use crate::throttling::{Connector, RETRY_TIMEOUT};
use bytes::Bytes;
use cluster_ingest::locate::{Access, CloudUri};
use futures_util::stream::{BoxStream, FuturesUnordered, StreamExt, TryStreamExt};
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use object_store::buffered::BufWriter;
use object_store::local::LocalFileSystem;
use object_store::path::Path as Key;
use object_store::prefix::PrefixStore;
use object_store::{ClientConfigKey, ClientOptions, GetOptions, ObjectStore, ObjectStoreExt, RetryConfig};
use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use tokio::io::AsyncWriteExt;

/// The most bytes that one request reads, so that a throttled download stays within the client's timeout.
pub(crate) const READ_BYTES: u64 = 8 << 20;
/// So many small files take about as much memory as the parts of one large file, which overlap by themselves.
const SMALL_UPLOADS_AT_ONCE: usize = 4;
const SMALL_FILE_BYTES: u64 = 8 << 20;
const DELETIONS_AT_ONCE: usize = 32;

#[derive(Clone)]
pub struct SharedStore(Arc<dyn ObjectStore>);

impl SharedStore {
    /// Opens `file:///PATH` or a prefix in S3, Azure or Google Cloud Storage. Credentials come from the environment.
    pub fn open(url: &str) -> io::Result<SharedStore> {
        if let Some(path) = url.strip_prefix("file://").filter(|path| path.starts_with('/')) {
            // Never created here: a missing directory is most likely a missing mount.
            return Ok(SharedStore(Arc::new(LocalFileSystem::new_with_prefix(path)?.with_fsync(true))));
        }
        // Fails only if a provider is installed already.
        #[expect(deprecated, reason = "the other provider is built from C")]
        let _ = rustls::crypto::ring::default_provider().install_default();
        // Few retries, so that a store that is down fails fast. The connector waits out throttling.
        let retry = RetryConfig { max_retries: 4, retry_timeout: RETRY_TIMEOUT, ..RetryConfig::default() };
        if let Some(uri) = CloudUri::parse(url).map_err(io::Error::other)? {
            let options = ClientOptions::new().with_allow_http(true);
            let client = uri.client(&Access::default(), options, retry, Connector).map_err(io::Error::other)?;
            return SharedStore::below(client, &uri.key);
        }
        let location = url.strip_prefix("s3://").map(|rest| rest.split_once('/').unwrap_or((rest, "")));
        let Some((bucket, prefix)) = location.filter(|(bucket, _)| !bucket.is_empty() && !url.contains('@')) else {
            return Err(io::Error::other(
                "a deep store is file:///ABSOLUTE/PATH, s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or \
                 az://CONTAINER/PREFIX, without credentials",
            ));
        };
        let s3 = AmazonS3Builder::from_env()
            .with_bucket_name(bucket)
            .with_config(AmazonS3ConfigKey::Client(ClientConfigKey::AllowHttp), "true")
            .with_retry(retry)
            .with_http_connector(Connector)
            .build()?;
        SharedStore::below(Arc::new(s3), prefix)
    }

    fn below(bucket: Arc<dyn ObjectStore>, prefix: &str) -> io::Result<SharedStore> {
        Ok(SharedStore(Arc::new(PrefixStore::new(bucket, Key::parse(prefix).map_err(io::Error::other)?))))
    }

    /// Copies a file to `key` and checks the stored length.
    pub async fn upload(&self, file: &Path, key: &str) -> io::Result<()> {
        let mut source = tokio::io::BufReader::with_capacity(1 << 20, tokio::fs::File::open(file).await?);
        let mut target = BufWriter::new(self.0.clone(), key.into()).with_max_concurrency(2);
        let sent = match tokio::io::copy_buf(&mut source, &mut target).await {
            Ok(sent) => sent,
            Err(error) => {
                // The first error is the cause; a store that is down fails the abort too.
                let _ = target.abort().await;
                return Err(error);
            }
        };
        target.shutdown().await?;
        match self.length(key).await? {
            Some(stored) if stored == sent => Ok(()),
            stored => Err(io::Error::other(format!("{sent} bytes were sent and {} stored", stored.unwrap_or(0)))),
        }
    }

    /// Copies each file to its key. After a failure some of them are stored, and none is still being written.
    pub async fn upload_all(&self, files: &[(&Path, &str)]) -> io::Result<()> {
        let is_small = |file: &Path| file.metadata().is_ok_and(|found| found.len() <= SMALL_FILE_BYTES);
        let (small, large): (Vec<_>, Vec<_>) = files.iter().copied().partition(|(file, _)| is_small(file));
        for (files, at_once) in [(small, SMALL_UPLOADS_AT_ONCE), (large, 1)] {
            run_until_failure(files.into_iter().map(|(file, key)| self.upload(file, key)), at_once).await?;
        }
        Ok(())
    }

    /// Writes an object atomically.
    pub async fn put(&self, key: &str, contents: Vec<u8>) -> io::Result<()> {
        let mut target = BufWriter::new(self.0.clone(), key.into()).with_max_concurrency(2);
        target.put(contents.into()).await?;
        target.shutdown().await
    }

    pub async fn get(&self, key: &str) -> io::Result<Vec<u8>> {
        let length = self.0.head(&key.into()).await?.size;
        self.clone().read(key, 0..length).map_ok(Vec::from).try_concat().await
    }

    /// All keys below a folder.
    pub async fn list(&self, folder: &str) -> io::Result<BTreeSet<String>> {
        Ok(self.0.list(Some(&folder.into())).map_ok(|object| object.location.to_string()).try_collect().await?)
    }

    /// `None` if there is no such object.
    pub async fn length(&self, key: &str) -> io::Result<Option<u64>> {
        match self.0.head(&key.into()).await {
            Ok(object) => Ok(Some(object.size)),
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    pub(crate) fn read(self, key: &str, range: Range<u64>) -> BoxStream<'static, io::Result<Bytes>> {
        let (key, end) = (Key::from(key), range.end);
        let read = move |start: u64| {
            let (store, key) = (self.0.clone(), key.clone());
            let options = GetOptions::new().with_range(Some(start..end.min(start + READ_BYTES)));
            async move { store.get_opts(&key, options).await?.bytes().await }
        };
        futures_util::stream::iter(range.step_by(READ_BYTES as usize)).then(read).err_into().boxed()
    }

    pub async fn delete(&self, key: &str) -> io::Result<()> {
        match self.0.delete(&key.into()).await {
            Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    pub async fn delete_all(&self, keys: impl Iterator<Item = impl AsRef<str>>) -> io::Result<()> {
        run_until_failure(keys.map(|key| async move { self.delete(key.as_ref()).await }), DELETIONS_AT_ONCE).await
    }
}

/// Returns the first error. Requests under way are completed, because a dropped upload leaves its parts in the bucket.
async fn run_until_failure(
    mut requests: impl Iterator<Item = impl Future<Output = io::Result<()>>>,
    at_once: usize,
) -> io::Result<()> {
    let (mut running, mut outcome) = (FuturesUnordered::new(), Ok(()));
    loop {
        let free = if outcome.is_ok() { at_once - running.len() } else { 0 };
        running.extend(requests.by_ref().take(free));
        match running.next().await {
            Some(result) => outcome = outcome.and(result),
            None => return outcome,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    /// The outcome of 20 requests, how many were started and the most that ran at once.
    async fn run(failing: Option<usize>) -> (io::Result<()>, usize, usize) {
        let (started, running, most) = (&Cell::new(0), &Cell::new(0), &Cell::new(0));
        let request = |number| async move {
            started.set(started.get() + 1);
            running.set(running.get() + 1);
            most.set(most.get().max(running.get()));
            tokio::task::yield_now().await;
            running.set(running.get() - 1);
            if failing == Some(number) { Err(io::Error::other("refused")) } else { Ok(()) }
        };
        let outcome = run_until_failure((0..20).map(request), 4).await;
        assert_eq!(running.get(), 0, "a request was dropped");
        (outcome, started.get(), most.get())
    }

    #[tokio::test]
    async fn requests_overlap_and_a_failure_starts_no_more() {
        assert!(matches!(run(None).await, (Ok(()), 20, 4)));
        let (outcome, started, most) = run(Some(5)).await;
        assert_eq!((outcome.unwrap_err().to_string(), most), ("refused".to_owned(), 4));
        assert!(started < 12, "{started}");
    }
}
