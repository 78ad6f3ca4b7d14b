//! Lists and downloads files behind HTTP and in object stores.

use std::collections::HashMap;
use std::fs::File;
use std::future::Future;
use std::io::{Seek, Write};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use object_store::{ClientOptions, GetOptions, GetRange, ObjectStore};
use reqwest::StatusCode;
use reqwest::header::{CONTENT_RANGE, ETAG, IF_RANGE, LAST_MODIFIED, RANGE};
use tokio::runtime::Runtime;

use super::retry::{self, Backoff};
use super::{Access, CloudUri, Found, OnBytes, Place, local, redacted, s3};
use crate::error::{Error, Result};
use crate::progress::Cancel;

/// No answer, or no further byte, for so long is a broken connection.
const SILENCE_MAX: Duration = Duration::from_secs(60);
const CONNECT_MAX: Duration = Duration::from_secs(10);

pub(super) struct Client {
    runtime: Runtime,
    web: Option<reqwest::Client>,
    access: Access,
    buckets: HashMap<String, Arc<dyn ObjectStore>>,
    pub follows_redirects: bool,
}

impl Client {
    pub(super) fn new(access: &Access) -> Result<Self> {
        // Another part of the process may have chosen one; either will do.
        #[expect(deprecated, reason = "the other provider is built from C")]
        let _ = rustls::crypto::ring::default_provider().install_default();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|e| Error::file("the network", format!("cannot be used: {e}")))?;
        Ok(Self { runtime, web: None, access: access.clone(), buckets: HashMap::new(), follows_redirects: true })
    }

    /// Copies all bytes of a place to a file.
    pub(super) fn copy(&mut self, from: &Place, to: &Path, on_bytes: &OnBytes<'_>, cancel: &Cancel) -> Result<()> {
        let name = from.name();
        let file = File::create(to).map_err(Error::io("cannot make", to))?;
        let mut out = Copy { file, to, name: &name, bytes: 0, total: None, version: None, on_bytes };
        match from {
            Place::Web(url) => {
                let client = self.web()?;
                let download = out.download(async |out| copy_web(&client, url, out).await);
                self.runtime.block_on(unless_cancelled(download, cancel))??;
            }
            Place::Object { bucket, key } => {
                let store = self.bucket(bucket)?;
                let download = out.download(async |out| copy_object(&*store, key, out).await);
                self.runtime.block_on(unless_cancelled(download, cancel))??;
            }
            Place::Local(_) | Place::Stdin => unreachable!("these are not remote"),
        }
        Ok(())
    }

    fn web(&mut self) -> Result<reqwest::Client> {
        if self.web.is_none() {
            let client = reqwest::Client::builder().connect_timeout(CONNECT_MAX).read_timeout(SILENCE_MAX);
            let client =
                if self.follows_redirects { client } else { client.redirect(reqwest::redirect::Policy::none()) };
            let client = client.user_agent(concat!("gamay/", env!("CARGO_PKG_VERSION"))).build();
            self.web = Some(client.map_err(|e| Error::file("the network", reason(&e)))?);
        }
        Ok(self.web.clone().expect("it was just made"))
    }

    fn bucket(&mut self, bucket: &str) -> Result<Arc<dyn ObjectStore>> {
        if let Some(store) = self.buckets.get(bucket) {
            return Ok(Arc::clone(store));
        }
        let options = ClientOptions::new()
            .with_timeout_disabled()
            .with_connect_timeout(CONNECT_MAX)
            .with_read_timeout(SILENCE_MAX)
            // Plain HTTP is what a server of one's own often speaks; the default endpoints use HTTPS.
            .with_allow_http(true);
        let failed = |reason: String| Error::file(bucket, reason);
        let store: Arc<dyn ObjectStore> = match CloudUri::parse(bucket).map_err(failed)? {
            Some(uri) => uri.client(&self.access, options, retry::client_config(), retry::Connector).map_err(failed)?,
            None => {
                let store = s3::store(bucket, &self.access.s3, options);
                Arc::new(store.map_err(|e| Error::file(&format!("s3://{bucket}"), reason(&e)))?)
            }
        };
        self.buckets.insert(bucket.to_owned(), Arc::clone(&store));
        Ok(store)
    }
}

pub(super) fn expand_s3(text: &str, rest: &str, access: &Access, cancel: &Cancel) -> Result<Found> {
    let (bucket, key) = rest.split_once('/').unwrap_or((rest, ""));
    if bucket.is_empty() || bucket.contains('@') || (bucket.contains(':') && key.contains('@')) {
        return Err(Error::file(&redacted(text), "an address of S3 is s3://BUCKET/KEY"));
    }
    expand(text, bucket, key, access, cancel)
}

/// The objects that a key means: itself, those below it if it ends with a slash, or those that match it as a pattern.
pub(super) fn expand(text: &str, bucket: &str, key: &str, access: &Access, cancel: &Cancel) -> Result<Found> {
    let is_pattern = key.contains(['*', '?', '[']);
    if !is_pattern && !key.is_empty() && !key.ends_with('/') {
        return Ok(Found::one(Place::Object { bucket: bucket.to_owned(), key: key.to_owned() }));
    }
    let pattern = if is_pattern {
        Some(glob::Pattern::new(key).map_err(|e| Error::file(text, format!("not a pattern: {e}")))?)
    } else {
        None
    };
    let fixed = key.find(['*', '?', '[']).unwrap_or(key.len());
    let folder = key[..fixed].rfind('/').map_or("", |slash| &key[..=slash]);
    let mut client = Client::new(access)?;
    let store = client.bucket(bucket)?;
    let listed = client.runtime.block_on(async {
        let prefix = (!folder.is_empty()).then(|| s3::path(folder)).transpose();
        let prefix = prefix.map_err(|e| Error::file(text, reason(&e)))?;
        let mut objects = store.list(prefix.as_ref());
        let mut keys = Vec::new();
        while let Some(object) = unless_cancelled(objects.next(), cancel).await? {
            let object = object.map_err(|e| Error::file(text, format!("cannot be listed: {}", reason(&e))))?;
            let key = s3::key(&object.location);
            if let (None, Some(kind)) = (&pattern, key.get(folder.len()..).and_then(table_format)) {
                return Err(local::table_format_error(text, kind));
            }
            // What consoles make for a folder, and parts without a row.
            if object.size > 0 && key.starts_with(folder) {
                keys.push(key);
            }
        }
        Ok::<_, Error>(keys)
    })?;
    let fits = |key: &String| match &pattern {
        Some(pattern) => pattern.matches_with(key, local::AS_A_SHELL),
        None => !key[folder.len()..].split('/').any(local::is_hidden),
    };
    let (mut keys, mut hidden): (Vec<String>, Vec<String>) = listed.into_iter().partition(fits);
    keys.sort();
    hidden.sort();
    hidden.retain(|_| pattern.is_none());
    if keys.is_empty() {
        return Err(Error::file(text, "there is no such object"));
    }
    let places = keys.into_iter().map(|key| Place::Object { bucket: bucket.to_owned(), key }).collect();
    Ok(Found { places, listed: true, hidden })
}

/// The table format whose log a key belongs to.
fn table_format(key: &str) -> Option<&'static str> {
    key.split('/').find_map(|folder| match folder {
        "_delta_log" => Some("Delta Lake"),
        ".hoodie" => Some("Hudi"),
        "metadata" if key.ends_with(".metadata.json") => Some("Iceberg"),
        _ => None,
    })
}

/// How one request of a download ended, unless its error is final.
enum Attempt {
    Ended,
    Interrupted(String),
}

async fn copy_web(client: &reqwest::Client, url: &str, out: &mut Copy<'_>) -> Result<Attempt> {
    let mut backoff = Backoff::for_throttling();
    let mut response = loop {
        let mut request = client.get(url);
        if let Some(version) = out.resumable() {
            request = request.header(RANGE, format!("bytes={}-", out.bytes)).header(IF_RANGE, version);
        }
        match request.send().await {
            Err(e) if e.is_builder() || e.is_redirect() => return Err(Error::file(out.name, reason(&e.without_url()))),
            Err(e) => return Ok(Attempt::Interrupted(reason(&e.without_url()))),
            Ok(response) if backoff.retries(response.status(), response.headers()).await => {}
            Ok(response) => break response,
        }
    };
    let header = |name| response.headers().get(name).and_then(|value| value.to_str().ok());
    let version = header(ETAG).filter(|tag| !tag.starts_with("W/")).or(header(LAST_MODIFIED)).map(str::to_owned);
    match response.status() {
        StatusCode::PARTIAL_CONTENT | StatusCode::RANGE_NOT_SATISFIABLE => {
            let range = header(CONTENT_RANGE).filter(|range| range.starts_with(&format!("bytes {}-", out.bytes)));
            let Some(range) = range.filter(|_| version.is_none() || out.bytes == 0 || version == out.version) else {
                out.version = None;
                return Ok(Attempt::Interrupted("the server sent another range or version of the file".to_owned()));
            };
            out.total = out.total.or_else(|| range.rsplit('/').next()?.parse().ok());
        }
        status if status.is_success() => out.restart(response.content_length(), version)?,
        status => return Err(Error::file(out.name, format!("the server answers {status}"))),
    }
    loop {
        match response.chunk().await {
            Ok(Some(part)) => out.write(&part)?,
            Ok(None) => return Ok(Attempt::Ended),
            Err(e) => return Ok(Attempt::Interrupted(reason(&e.without_url()))),
        }
    }
}

async fn copy_object(store: &dyn ObjectStore, key: &str, out: &mut Copy<'_>) -> Result<Attempt> {
    let path = s3::path(key).map_err(|e| Error::file(out.name, reason(&e)))?;
    let if_match = out.resumable().map(str::to_owned);
    let range = if_match.is_some().then_some(GetRange::Offset(out.bytes));
    let object = match store.get_opts(&path, GetOptions { if_match, range, ..GetOptions::default() }).await {
        Ok(object) => object,
        Err(object_store::Error::NotFound { .. }) => {
            return Err(Error::file(
                out.name,
                "there is no such object or bucket; for all below a folder end it with a slash",
            ));
        }
        Err(object_store::Error::Precondition { .. }) => {
            out.version = None;
            return Ok(Attempt::Interrupted("the object was replaced during the download".to_owned()));
        }
        Err(e) if out.total.is_some() => return Ok(Attempt::Interrupted(reason(&e))),
        Err(e) => return Err(Error::file(out.name, reason(&e))),
    };
    if object.range.start == 0 {
        out.restart(Some(object.meta.size), object.meta.e_tag.clone())?;
    }
    let mut parts = object.into_stream();
    while let Some(part) = parts.next().await {
        match part {
            Ok(part) => out.write(&part)?,
            Err(e) => return Ok(Attempt::Interrupted(reason(&e))),
        }
    }
    Ok(Attempt::Ended)
}

/// The file that a remote one is copied to.
struct Copy<'a> {
    file: File,
    to: &'a Path,
    name: &'a str,
    bytes: u64,
    total: Option<u64>,
    /// The ETag or modification time. Without one, resuming could join two versions of the file.
    version: Option<String>,
    on_bytes: &'a OnBytes<'a>,
}

impl Copy<'_> {
    fn write(&mut self, part: &[u8]) -> Result<()> {
        self.file.write_all(part).map_err(Error::io("cannot write", self.to))?;
        self.bytes += part.len() as u64;
        (self.on_bytes)(self.bytes, self.total)
    }

    fn cut(&self, reason: &str) -> Error {
        let of = self.total.map(|total| format!(" of {total}")).unwrap_or_default();
        Error::file(self.name, format!("the connection was cut after {}{of} bytes: {reason}", self.bytes))
    }

    fn resumable(&self) -> Option<&str> {
        self.version.as_deref().filter(|_| self.bytes > 0)
    }

    fn restart(&mut self, total: Option<u64>, version: Option<String>) -> Result<()> {
        (self.bytes, self.total, self.version) = (0, total, version);
        self.file.set_len(0).and_then(|()| self.file.rewind()).map_err(Error::io("cannot write", self.to))
    }

    /// Repeats `attempt` until the file is complete. Getting further than before renews the retry budget.
    async fn download(&mut self, attempt: impl AsyncFn(&mut Self) -> Result<Attempt>) -> Result<()> {
        let (mut backoff, mut furthest) = (Backoff::for_connections(), 0);
        loop {
            let reason = match attempt(self).await? {
                Attempt::Ended if self.total.is_none_or(|total| total == self.bytes) => return Ok(()),
                Attempt::Ended => "the server promised another length".to_owned(),
                Attempt::Interrupted(reason) => reason,
            };
            if self.bytes > furthest {
                (backoff, furthest) = (Backoff::for_connections(), self.bytes);
            }
            if !backoff.wait(Duration::ZERO).await {
                return Err(if furthest == 0 { Error::file(self.name, reason) } else { self.cut(&reason) });
            }
        }
    }
}

/// Waits for an answer, and looks at the cancel flag meanwhile.
async fn unless_cancelled<T>(answer: impl Future<Output = T>, cancel: &Cancel) -> Result<T> {
    let mut answer = std::pin::pin!(answer);
    loop {
        match tokio::time::timeout(Duration::from_millis(200), &mut answer).await {
            Ok(answer) => return Ok(answer),
            Err(_) => cancel.check()?,
        }
    }
}

/// An error and its causes on one line, each said once.
pub(super) fn reason(error: &dyn std::error::Error) -> String {
    crate::guard::one_line(error).split(' ').map(redacted).collect::<Vec<_>>().join(" ")
}
