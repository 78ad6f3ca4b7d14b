//! One download of the provider's keys, and the tokens that they have verified.

use super::claims::{Claims, Identity};
use super::config::Provider;
use super::endpoints::{Key, Metadata};
use crate::principal::Principal;
use crate::secret;
use cluster_types::sync::lock;
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{Header, Validation};
use std::collections::HashMap;
use std::sync::{Arc, Mutex};

const CLOCK_SKEW_SECONDS: u64 = 30;
const TOKEN_BYTES_MAX: usize = 16 << 10;
/// Bounds the cache, whose claims take some times as much.
const CACHED_TOKEN_BYTES_MAX: usize = 4 << 20;

#[derive(Debug, PartialEq)]
pub(super) enum Rejection {
    /// The provider may have a newer key.
    UnknownKey,
    Invalid(String),
}

pub(super) struct Keys {
    pub provider: Provider,
    /// Of the provider's record.
    pub version: u64,
    pub published: Arc<(Metadata, Vec<Key>)>,
    verified: Mutex<Verified>,
}

#[derive(Default)]
struct Verified {
    by_digest: HashMap<String, Principal>,
    token_bytes: usize,
}

impl Keys {
    pub fn new(provider: Provider, version: u64, published: Arc<(Metadata, Vec<Key>)>) -> Keys {
        super::signatures::install();
        Keys { provider, version, published, verified: Mutex::default() }
    }

    /// A cached principal may have expired.
    pub fn bearer(&self, token: &str) -> Result<Principal, Rejection> {
        let digest = secret::digest(token);
        if let Some(principal) = lock(&self.verified).by_digest.get(&digest) {
            return Ok(principal.clone());
        }
        let audiences = self.provider.bearer_audiences();
        let claims = self.claims(token, audiences)?;
        let expires = claims.get("exp").and_then(serde_json::Value::as_f64).unwrap_or(0.0) as u64;
        let identity =
            Identity::new(claims, audiences, expires.saturating_add(CLOCK_SKEW_SECONDS).saturating_mul(1000));
        let principal = identity.principal(&self.provider, self.version).map_err(Rejection::Invalid)?;
        let mut verified = lock(&self.verified);
        if verified.token_bytes > CACHED_TOKEN_BYTES_MAX {
            *verified = Verified::default();
        }
        verified.token_bytes += token.len();
        verified.by_digest.insert(digest, principal.clone());
        Ok(principal)
    }

    pub fn claims(&self, token: &str, audiences: &[String]) -> Result<Claims, Rejection> {
        if token.len() > TOKEN_BYTES_MAX {
            return Err(Rejection::Invalid(format!("it has more than {TOKEN_BYTES_MAX} bytes")));
        }
        let Header { alg, kid, .. } = jsonwebtoken::decode_header(token).map_err(invalid)?;
        let mut validation = Validation::new(alg);
        (validation.leeway, validation.validate_nbf) = (CLOCK_SKEW_SECONDS, true);
        validation.set_required_spec_claims(&["iss", "sub", "aud", "exp"]);
        validation.set_issuer(&[&self.provider.issuer]);
        validation.set_audience(audiences);
        let fits = |key: &&Key| key.key.family() == alg.family() && (kid.is_none() || key.id == kid);
        for Key { key, .. } in self.published.1.iter().filter(fits) {
            match jsonwebtoken::decode(token, key, &validation) {
                Ok(token) => return Ok(token.claims),
                Err(error) if matches!(error.kind(), ErrorKind::InvalidSignature) => {}
                Err(error) => return Err(invalid(error)),
            }
        }
        Err(Rejection::UnknownKey)
    }
}

fn invalid(error: jsonwebtoken::errors::Error) -> Rejection {
    Rejection::Invalid(match error.kind() {
        ErrorKind::ExpiredSignature => "it has expired".to_owned(),
        ErrorKind::ImmatureSignature => "it is not valid yet".to_owned(),
        ErrorKind::InvalidIssuer => "it is from another issuer".to_owned(),
        ErrorKind::InvalidAudience => "it is for another audience".to_owned(),
        ErrorKind::MissingRequiredClaim(name) => format!("it lacks the claim `{name}`"),
        _ => "it is malformed, or its algorithm is not supported".to_owned(),
    })
}
