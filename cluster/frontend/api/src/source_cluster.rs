//! Reads from the controller of another cluster, Pinot or Gamay. It never sends this cluster's credentials.

use cluster_controller::{Error, Result};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;
use ureq::tls::{RootCerts, TlsConfig};

const TIMEOUT: Duration = Duration::from_secs(30);
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(3600);
const RESPONSE_BYTES_MAX: u64 = 16 << 20;
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

/// Calls block.
pub struct SourceCluster {
    url: String,
    headers: BTreeMap<String, String>,
    agent: ureq::Agent,
}

impl SourceCluster {
    pub fn new(url: &str, headers: BTreeMap<String, String>) -> Result<SourceCluster> {
        if !(url.starts_with("http://") || url.starts_with("https://")) || url.contains(['@', '?', '#']) {
            return Err(Error::Invalid("the source must be an http:// or https:// URL without credentials".to_owned()));
        }
        let tls = TlsConfig::builder().root_certs(RootCerts::PlatformVerifier);
        let tls = tls.unversioned_rustls_crypto_provider(cluster_transport::crypto_provider()).build();
        let config = ureq::Agent::config_builder().timeout_global(Some(TIMEOUT)).http_status_as_error(false);
        let agent = config.max_redirects(0).tls_config(tls).build().into();
        Ok(SourceCluster { url: url.trim_end_matches('/').to_owned(), headers, agent })
    }

    /// A 404 is [`Error::NotFound`].
    pub fn get(&self, path: &[&str]) -> Result<Value> {
        self.get_with(path, &[])
    }

    /// [`SourceCluster::get`] with query parameters.
    pub fn get_with(&self, path: &[&str], query: &[(&str, &str)]) -> Result<Value> {
        let url = self.url_of(path);
        read_json(&url, self.with_headers(self.agent.get(&url)).query_pairs(query.iter().copied()).call())
    }

    /// The body as it arrives.
    pub fn download(&self, path: &[&str]) -> Result<impl std::io::Read + use<>> {
        let url = self.url_of(path);
        let request = self.with_headers(self.agent.get(&url)).config().timeout_global(Some(DOWNLOAD_TIMEOUT));
        Ok(body_of(&url, request.build().call())?.into_reader())
    }

    /// Posts to a query route.
    pub fn query(&self, path: &[&str], request: &Value, timeout: Duration) -> Result<Value> {
        let url = self.url_of(path);
        let post = self.with_headers(self.agent.post(&url)).config().timeout_global(Some(timeout));
        read_json(&url, post.build().send_json(request))
    }

    fn url_of(&self, path: &[&str]) -> String {
        path.iter().fold(self.url.clone(), |url, part| format!("{url}/{}", utf8_percent_encode(part, ESCAPED)))
    }

    fn with_headers<B>(&self, request: ureq::RequestBuilder<B>) -> ureq::RequestBuilder<B> {
        self.headers.iter().fold(request, |request, (name, value)| request.header(name, value.as_bytes()))
    }

    /// A table as `POST /tableConfigs` takes it. Its schema gets the table's name, since older Pinot let them differ.
    pub fn table(&self, name: &str) -> Result<Value> {
        let (configs, mut document, mut schema_name) = (self.get(&["tables", name])?, json!({"tableName": name}), None);
        for (kind, key) in [("OFFLINE", "offline"), ("REALTIME", "realtime")] {
            let Some(mut config) = configs.get(kind).filter(|config| config.is_object()).cloned() else { continue };
            let named =
                config.pointer_mut("/segmentsConfig/schemaName").map(|named| std::mem::replace(named, name.into()));
            schema_name = Some(named.as_ref().and_then(Value::as_str).unwrap_or(name).to_owned());
            document[key] = config;
        }
        let schema_name = schema_name.ok_or_else(|| Error::not_found("the source's table", name, None))?;
        // Pinot prefers the schema with the table's name.
        document["schema"] = match self.get(&["schemas", name]) {
            Err(Error::NotFound { .. }) => self.get(&["schemas", &schema_name])?,
            found => found?,
        };
        if let Some(named) = document.pointer_mut("/schema/schemaName") {
            *named = name.into();
        }
        Ok(document)
    }
}

type Sent = std::result::Result<ureq::http::Response<ureq::Body>, ureq::Error>;

fn unreadable(url: &str, reason: impl std::fmt::Display) -> Error {
    Error::Invalid(format!("cannot read {url}: {reason}"))
}

fn body_of(url: &str, sent: Sent) -> Result<ureq::Body> {
    let response = sent.map_err(|error| unreadable(url, error))?;
    match response.status().as_u16() {
        200 => Ok(response.into_body()),
        404 => Err(Error::not_found("the source's", url, None)),
        401 | 403 => Err(unreadable(url, "access is denied; check the credentials for the source")),
        status => Err(unreadable(url, format!("HTTP status {status}"))),
    }
}

fn read_json(url: &str, sent: Sent) -> Result<Value> {
    let bytes = body_of(url, sent)?.with_config().limit(RESPONSE_BYTES_MAX).read_to_vec();
    serde_json::from_slice(&bytes.map_err(|error| unreadable(url, error))?).map_err(|error| unreadable(url, error))
}

/// Whether the source has hidden a secret in the document.
pub fn is_masked(document: &Value) -> bool {
    document.to_string().contains(cluster_auth::redact::MASK)
}
