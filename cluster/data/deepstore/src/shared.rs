//! A deep store that every node reaches: a shared directory or an S3 bucket.

use crate::throttling::{Connector, RETRY_TIMEOUT};
use bytes::Bytes;
use futures_util::stream::{BoxStream, StreamExt, TryStreamExt};
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use object_store::buffered::BufWriter;
use object_store::local::LocalFileSystem;
use object_store::path::Path as Key;
use object_store::prefix::PrefixStore;
use object_store::{ClientConfigKey, GetOptions, ObjectStore, ObjectStoreExt, RetryConfig};
use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use tokio::io::AsyncWriteExt;

/// The most bytes that one request reads, so that a throttled download stays within the client's timeout.
pub(crate) const READ_BYTES: u64 = 8 << 20;

#[derive(Clone)]
pub struct SharedStore(Arc<dyn ObjectStore>);

impl SharedStore {
    /// Opens `file:///PATH` or `s3://BUCKET/PREFIX`. S3's endpoint and credentials come from the `AWS_*` variables.
    pub fn open(url: &str) -> io::Result<SharedStore> {
        if let Some(path) = url.strip_prefix("file://").filter(|path| path.starts_with('/')) {
            // Never created here: a missing directory is most likely a missing mount.
            return Ok(SharedStore(Arc::new(LocalFileSystem::new_with_prefix(path)?.with_fsync(true))));
        }
        let location = url.strip_prefix("s3://").map(|rest| rest.split_once('/').unwrap_or((rest, "")));
        let Some((bucket, prefix)) = location.filter(|(bucket, _)| !bucket.is_empty() && !url.contains('@')) else {
            return Err(io::Error::other(
                "a deep store is file:///ABSOLUTE/PATH or s3://BUCKET/PREFIX, without credentials",
            ));
        };
        // Fails only if a provider is installed already.
        #[expect(deprecated, reason = "the other provider is built from C")]
        let _ = rustls::crypto::ring::default_provider().install_default();
        // Few retries, so that a store that is down fails fast. The connector waits out throttling.
        let retry = RetryConfig { max_retries: 4, retry_timeout: RETRY_TIMEOUT, ..RetryConfig::default() };
        let s3 = AmazonS3Builder::from_env()
            .with_bucket_name(bucket)
            .with_config(AmazonS3ConfigKey::Client(ClientConfigKey::AllowHttp), "true")
            .with_retry(retry)
            .with_http_connector(Connector)
            .build()?;
        Ok(SharedStore(Arc::new(PrefixStore::new(s3, Key::parse(prefix).map_err(io::Error::other)?))))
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
}
