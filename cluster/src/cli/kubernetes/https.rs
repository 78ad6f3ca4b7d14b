//! A JSON client with its own CA and bearer token. The CLI's usual client has one of each per process.

use crate::cli::client::Answer;
use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::path::Path;
use std::time::Duration;
use ureq::Agent;
use ureq::http::Request;
use ureq::tls::{PemItem, RootCerts, TlsConfig};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const CALL_TIMEOUT: Duration = Duration::from_secs(12);
const RESPONSE_BYTES_MAX: u64 = 64 << 20;

pub(super) struct Https {
    base: String,
    agent: Agent,
    headers: Vec<(&'static str, String)>,
}

impl Https {
    pub fn new(url: &str, ca_pem: &str, token: &str) -> Result<Https> {
        let mut roots = Vec::new();
        for item in ureq::tls::parse_pem(ca_pem.as_bytes()) {
            if let PemItem::Certificate(certificate) = item.with_context(|| format!("read the CA of {url}"))? {
                roots.push(certificate);
            }
        }
        ensure!(!roots.is_empty(), "the CA of {url} holds no PEM certificate");
        let tls = TlsConfig::builder()
            .root_certs(RootCerts::new_with_certs(&roots))
            .unversioned_rustls_crypto_provider(cluster_transport::crypto_provider());
        let config = Agent::config_builder()
            .tls_config(tls.build())
            .https_only(true)
            .proxy(None)
            .max_redirects(0)
            .http_status_as_error(false)
            .timeout_connect(Some(CONNECT_TIMEOUT))
            .timeout_global(Some(CALL_TIMEOUT));
        Ok(Https {
            base: url.trim_end_matches('/').to_owned(),
            agent: Agent::new_with_config(config.build()),
            headers: vec![("authorization", format!("Bearer {}", token.trim()))],
        })
    }

    /// Uses `ca.crt` and `token` of a projected volume. The kubelet rotates the token, so do not keep the client.
    pub fn from_volume(url: &str, dir: &Path) -> Result<Https> {
        Https::new(url, &read(&dir.join("ca.crt"))?, &read(&dir.join("token"))?)
    }

    pub fn with_header(mut self, name: &'static str, value: &str) -> Https {
        self.headers.push((name, value.to_owned()));
        self
    }

    pub fn call(&self, method: &str, path: &str, body: Option<&Value>) -> Result<Answer> {
        let kind = if method == "PATCH" { "application/strategic-merge-patch+json" } else { "application/json" };
        self.call_as(kind, method, path, body)
    }

    /// `kind` is the body's content type.
    pub fn call_as(&self, kind: &str, method: &str, path: &str, body: Option<&Value>) -> Result<Answer> {
        let url = format!("{}{path}", self.base);
        let mut request = Request::builder().method(method).uri(url.as_str());
        for (name, value) in &self.headers {
            request = request.header(*name, value.as_str());
        }
        let sent = match body {
            Some(body) => self.agent.run(request.header("content-type", kind).body(body.to_string())?),
            None => self.agent.run(request.body(())?),
        };
        let mut response = sent.with_context(|| format!("{method} {url}"))?;
        let text = response.body_mut().with_config().limit(RESPONSE_BYTES_MAX).read_to_string();
        let text = text.with_context(|| format!("read the response of {url}"))?;
        let body = serde_json::from_str(&text).unwrap_or(Value::String(text));
        Ok(Answer { status: response.status().as_u16(), body })
    }
}

pub(super) fn read(path: &Path) -> Result<String> {
    std::fs::read_to_string(path).with_context(|| format!("read {}", path.display()))
}
