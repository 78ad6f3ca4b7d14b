//! Which node the CLI connects to, whom it trusts, and which credentials it sends.

use crate::roles::security;
use anyhow::{Context, Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::Duration;
use ureq::http::{HeaderValue, Request, header};
use ureq::middleware::MiddlewareNext;
use ureq::tls::{PemItem, RootCerts, TlsConfig};
use ureq::{Agent, SendBody};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

// These take precedence over the environment for the rest of the command.
static AUTHORIZATION: OnceLock<String> = OnceLock::new();
static CA_FILE: OnceLock<PathBuf> = OnceLock::new();

pub(super) fn use_token(token: &str) {
    AUTHORIZATION.get_or_init(|| with_scheme(token));
}

pub(super) fn use_password(user: &str, password: &str) {
    use_token(&BASE64_STANDARD.encode(format!("{user}:{password}")));
}

pub(super) fn trust_ca_of(data_dir: &Path) {
    CA_FILE.get_or_init(|| security::ca_file(data_dir));
}

/// Trusts the node in `data_dir`, and logs in as its administrator if that token is still there.
pub(super) fn use_admin_of(data_dir: &Path) {
    trust_ca_of(data_dir);
    if let Ok(token) = std::fs::read_to_string(data_dir.join(security::ADMIN_TOKEN_FILE)) {
        use_token(&token);
    }
}

// The credential flags of Pinot's verbs.
#[derive(Debug, clap::Args)]
pub(super) struct PinotLogin {
    /// User name; credentials are sent only over https (default: GAMAY_TOKEN)
    #[arg(long)]
    user: Option<String>,
    #[arg(long)]
    password: Option<String>,
    #[arg(long = "authToken")]
    token: Option<String>,
}

impl PinotLogin {
    pub(super) fn apply(&self) {
        if let Some(token) = &self.token {
            use_token(token);
        } else if let Some(user) = &self.user {
            use_password(user, self.password.as_deref().unwrap_or_default());
        }
    }
}

pub(super) fn ca_file() -> Option<PathBuf> {
    CA_FILE.get().cloned().or_else(|| variable("GAMAY_CA_FILE").map(PathBuf::from))
}

pub(super) fn authorization() -> Option<String> {
    AUTHORIZATION.get().cloned().or_else(|| Some(with_scheme(&variable("GAMAY_TOKEN")?)))
}

/// A Pinot token is `user:password` in Base64, with or without `Basic`. Only a JWT has dots.
fn with_scheme(token: &str) -> String {
    match token.trim() {
        token if token.contains(' ') => token.to_owned(),
        token if token.starts_with("gamay_") || token.contains('.') => format!("Bearer {token}"),
        token => format!("Basic {token}"),
    }
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// The scheme of an address that names none.
pub(super) fn default_scheme() -> &'static str {
    if variable("GAMAY_CA_FILE").is_some() { "https" } else { "http" }
}

/// The first healthy one of comma-separated `urls`, or else the first that responds: it can still show the status. A
/// command stays with it, because a push belongs to one controller.
pub(super) fn choose(urls: &str, role: &str) -> Result<(String, Agent)> {
    let mut candidates = Vec::new();
    for url in urls.split([',', ' ']).map(|url| url.trim_end_matches('/')).filter(|url| !url.is_empty()) {
        let base = if url.contains("://") { url.to_owned() } else { format!("{}://{url}", default_scheme()) };
        let secure = base.starts_with("https://");
        ensure!(
            secure || base.starts_with("http://"),
            "{role} address `{url}` does not begin with http:// or https://"
        );
        candidates.push((base, agent(secure)?));
    }
    ensure!(!candidates.is_empty(), "the {role} address is empty");
    if candidates.len() == 1 {
        return Ok(candidates.remove(0));
    }
    let (mut failures, mut sick) = (Vec::new(), None);
    for (base, agent) in candidates {
        let probe = agent.get(format!("{base}/health")).config().timeout_global(Some(PROBE_TIMEOUT));
        match probe.http_status_as_error(true).build().call() {
            Ok(_) => return Ok((base, agent)),
            Err(ureq::Error::StatusCode(503)) => sick = sick.or(Some((base, agent))),
            Err(error) => failures.push(format!("{base}: {error}")),
        }
    }
    sick.with_context(|| format!("no {role} is available ({})", failures.join("; ")))
}

/// Credentials are sent only over TLS.
fn agent(secure: bool) -> Result<Agent> {
    let mut config =
        Agent::config_builder().http_status_as_error(false).timeout_connect(Some(CONNECT_TIMEOUT)).max_redirects(0);
    if secure {
        let roots = match ca_file() {
            Some(path) => read_roots(&path).with_context(|| format!("read the CA file {}", path.display()))?,
            None => RootCerts::PlatformVerifier,
        };
        let provider = cluster_transport::crypto_provider();
        config = config
            .tls_config(TlsConfig::builder().root_certs(roots).unversioned_rustls_crypto_provider(provider).build());
        if let Some(value) = authorization() {
            let mut value =
                HeaderValue::from_bytes(value.as_bytes()).context("the token contains control characters")?;
            value.set_sensitive(true);
            config = config.middleware(move |mut request: Request<SendBody<'_>>, next: MiddlewareNext<'_>| {
                request.headers_mut().insert(header::AUTHORIZATION, value.clone());
                next.handle(request)
            });
        }
    }
    Ok(Agent::new_with_config(config.build()))
}

fn read_roots(path: &Path) -> Result<RootCerts> {
    let mut certificates = Vec::new();
    for item in ureq::tls::parse_pem(&std::fs::read(path)?) {
        if let PemItem::Certificate(certificate) = item? {
            certificates.push(certificate);
        }
    }
    ensure!(!certificates.is_empty(), "it holds no PEM certificate");
    Ok(RootCerts::new_with_certs(&certificates))
}
