//! The HTTP client for schema registries and token endpoints.

use std::time::Duration;

use cluster_types::stream_config::Properties;
use ureq::http::Uri;
use ureq::tls::{Certificate, ClientCert, PemItem, PrivateKey, RootCerts, TlsConfig};

use crate::Result;
use crate::keystore::TlsFiles;

const TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) fn is_http_url(url: &str) -> bool {
    url.parse::<Uri>().is_ok_and(|url| matches!(url.scheme_str(), Some("http" | "https")))
}

/// A client that uses the key stores among `properties`, follows no redirect, and returns responses of any status.
pub(crate) fn agent(properties: &Properties) -> Result<ureq::Agent> {
    let files = TlsFiles::load(properties)?;
    let roots = files.authorities.map(|pem| RootCerts::new_with_certs(&certificates(&pem)));
    let identity = files.identity.map(|(chain, key)| {
        let key = PrivateKey::from_pem(key.as_bytes()).expect("OpenSSL wrote it");
        ClientCert::new_with_certs(&certificates(&chain), key)
    });
    let tls = TlsConfig::builder()
        .root_certs(roots.unwrap_or(RootCerts::PlatformVerifier))
        .client_cert(identity)
        .unversioned_rustls_crypto_provider(cluster_transport::crypto_provider());
    let config = ureq::Agent::config_builder().timeout_global(Some(TIMEOUT)).http_status_as_error(false);
    Ok(config.proxy(None).max_redirects(0).tls_config(tls.build()).build().into())
}

fn certificates(pem: &str) -> Vec<Certificate<'static>> {
    let certificate = |item| if let Ok(PemItem::Certificate(certificate)) = item { Some(certificate) } else { None };
    ureq::tls::parse_pem(pem.as_bytes()).filter_map(certificate).collect()
}
