//! HTTP requests to the provider. They block.

use super::config::{Provider, secure_url};
use base64::prelude::{BASE64_STANDARD, Engine};
use jsonwebtoken::jwk::{Jwk, PublicKeyUse};
use jsonwebtoken::{AlgorithmFamily, DecodingKey};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use ureq::http::Response;
use ureq::tls::{RootCerts, TlsConfig};
use url::form_urlencoded::byte_serialize;

const TIMEOUT: Duration = Duration::from_secs(5);
const RESPONSE_BYTES_MAX: u64 = 1 << 20;
const KEYS_MAX: usize = 100;

static AGENT: LazyLock<ureq::Agent> = LazyLock::new(|| {
    let tls = TlsConfig::builder().root_certs(RootCerts::PlatformVerifier);
    #[expect(deprecated, reason = "the other provider is built from C")]
    let tls = tls.unversioned_rustls_crypto_provider(Arc::new(rustls::crypto::ring::default_provider())).build();
    let config = ureq::Agent::config_builder().timeout_global(Some(TIMEOUT)).http_status_as_error(false);
    config.max_redirects(0).max_idle_connections(0).tls_config(tls).build().into()
});

/// The discovery document.
#[derive(Deserialize)]
pub(super) struct Metadata {
    issuer: String,
    jwks_uri: String,
    pub authorization_endpoint: Option<String>,
    token_endpoint: Option<String>,
}

pub(super) struct Key {
    pub id: Option<String>,
    pub key: DecodingKey,
}

pub(super) fn discover(issuer: &str) -> Result<(Metadata, Vec<Key>), String> {
    let metadata: Metadata = get(&format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/')))?;
    if metadata.issuer != issuer {
        return Err(format!("the provider's issuer is `{}`, not `{issuer}`", metadata.issuer));
    }
    let keys = signing_keys(&get(&metadata.jwks_uri)?);
    Ok((metadata, keys))
}

/// Leaves out symmetric keys, which anyone could have read there, and keys of unknown types.
pub(super) fn signing_keys(set: &Value) -> Vec<Key> {
    let parse = |value: &Value| {
        let jwk = Jwk::deserialize(value).ok()?;
        let key = DecodingKey::from_jwk(&jwk).ok().filter(|key| key.family() != AlgorithmFamily::Hmac)?;
        let signs = jwk.common.public_key_use.is_none_or(|purpose| purpose == PublicKeyUse::Signature);
        signs.then_some(Key { id: jwk.common.key_id, key })
    };
    set["keys"].as_array().into_iter().flatten().filter_map(parse).take(KEYS_MAX).collect()
}

/// Returns the ID token.
pub(super) fn redeem_code(provider: &Provider, metadata: &Metadata, form: &[(&str, &str)]) -> Result<String, String> {
    let url = metadata.token_endpoint.as_deref().ok_or("the provider has no token endpoint")?;
    let (mut request, mut form) = (AGENT.post(secure_url(url)?.as_str()), form.to_vec());
    match &provider.client_secret {
        Some(secret) => {
            let parts = [&provider.client_id, secret].map(|part| byte_serialize(part.as_bytes()).collect::<String>());
            request = request.header("Authorization", format!("Basic {}", BASE64_STANDARD.encode(parts.join(":"))));
        }
        None => form.push(("client_id", &provider.client_id)),
    }
    let tokens: Value = read(url, request.send_form(form))?;
    Ok(tokens["id_token"].as_str().ok_or("the provider sent no ID token")?.to_owned())
}

fn get<T: DeserializeOwned>(url: &str) -> Result<T, String> {
    read(url, AGENT.get(secure_url(url)?.as_str()).call())
}

fn read<T: DeserializeOwned>(url: &str, response: Result<Response<ureq::Body>, ureq::Error>) -> Result<T, String> {
    let (head, body) = response.map_err(|error| format!("{url}: {error}"))?.into_parts();
    let body = body.into_with_config().limit(RESPONSE_BYTES_MAX);
    if !head.status.is_success() {
        let error = body.read_json::<Value>().unwrap_or_default();
        return Err(format!("{url}: HTTP {} {}", head.status, error["error"].as_str().unwrap_or_default()));
    }
    body.read_json().map_err(|error| format!("{url}: {error}"))
}
