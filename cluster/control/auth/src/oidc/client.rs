//! A node as a client of the provider: bearer tokens, and the authorization code flow of the console.

use super::claims::Identity;
use super::config::{self, Provider, secure_url};
use super::endpoints;
use super::keys::{Keys, Rejection};
use crate::principal::Principal;
use crate::records::now_ms;
use crate::secret;
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use cluster_catalog::State;
use cluster_types::sync::lock;
use ring::digest::{SHA256, digest};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::sync::{OwnedMutexGuard, Semaphore};

/// Older keys are downloaded again in the background.
const REFRESH_INTERVAL: Duration = Duration::from_secs(300);
/// Older keys are not used before a download has been tried, because the provider may have withdrawn one.
const KEYS_AGE_MAX: Duration = Duration::from_secs(600);
/// Tokens with unknown keys cause at most one download in this time.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// Anyone can send a code, and each takes a thread.
const REDEMPTIONS_MAX: usize = 4;
const REDEMPTION_WAIT: Duration = Duration::from_secs(10);
const CALLBACK_PATH: &str = "/auth/oidc/callback";

#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Failure {
    #[error("no identity provider is configured")]
    NotConfigured,
    #[error("the identity provider cannot be used: {0}")]
    Unavailable(String),
    #[error("the token is refused: {0}")]
    Refused(String),
}

impl From<Rejection> for Failure {
    fn from(rejection: Rejection) -> Failure {
        Failure::Refused(match rejection {
            Rejection::UnknownKey => "no key of the provider has signed it".to_owned(),
            Rejection::Invalid(reason) => reason,
        })
    }
}

pub struct Client {
    keys: Mutex<Option<Arc<Keys>>>,
    usable_until: Mutex<Instant>,
    /// Held during a download.
    last_attempt: Arc<tokio::sync::Mutex<Attempt>>,
    redemptions: Arc<Semaphore>,
}

#[derive(Default)]
struct Attempt {
    ended: Option<Instant>,
    issuer: String,
    error: String,
}

impl Attempt {
    fn is_within(&self, interval: Duration, provider: &Provider) -> bool {
        self.issuer == provider.issuer && self.ended.is_some_and(|ended| ended.elapsed() < interval)
    }
}

impl Client {
    pub(crate) fn new() -> Arc<Client> {
        let redemptions = Arc::new(Semaphore::new(REDEMPTIONS_MAX));
        Arc::new(Client {
            keys: Mutex::default(),
            usable_until: Mutex::new(Instant::now()),
            last_attempt: Arc::default(),
            redemptions,
        })
    }

    /// Checks that a provider is reachable and has a usable key. Blocks.
    pub fn probe(provider: &Provider) -> Result<(), Failure> {
        match endpoints::discover(&provider.issuer).map_err(Failure::Unavailable)?.1.len() {
            0 => Err(Failure::Unavailable("it publishes no RSA, ECDSA or Ed25519 signing key".to_owned())),
            _ => Ok(()),
        }
    }

    pub(crate) async fn bearer(self: &Arc<Self>, state: &State, token: &str) -> Result<Principal, Failure> {
        let principal = self.verify(state, |keys| keys.bearer(token)).await?;
        if principal.is_current(state) { Ok(principal) } else { Err(Failure::Refused("it has expired".to_owned())) }
    }

    /// Returns the provider's login page, and a secret that the browser must bring back. `host` is the console's.
    pub async fn begin_login(self: &Arc<Self>, state: &State, host: &str) -> Result<(String, String), Failure> {
        let (keys, secret) = (self.keys(state).await?, secret::random());
        let endpoint = keys.published.0.authorization_endpoint.as_deref();
        let mut url =
            endpoint.map_or(Err("it has no login page".to_owned()), secure_url).map_err(Failure::Unavailable)?;
        let scopes = keys.provider.scopes.iter().map(String::as_str).filter(|scope| *scope != "openid");
        let challenge = digest(&SHA256, derive(&secret, "verifier").as_bytes());
        url.query_pairs_mut()
            .append_pair("response_type", "code")
            .append_pair("client_id", &keys.provider.client_id)
            .append_pair("redirect_uri", &redirect_uri(&keys.provider, host))
            .append_pair("scope", &["openid"].into_iter().chain(scopes).collect::<Vec<_>>().join(" "))
            .append_pair("state", &derive(&secret, "state"))
            .append_pair("nonce", &derive(&secret, "nonce"))
            .append_pair("code_challenge", &BASE64_URL_SAFE_NO_PAD.encode(challenge))
            .append_pair("code_challenge_method", "S256");
        Ok((url.into(), secret))
    }

    /// `code` and `login_state` are what the provider has sent the browser back with.
    pub async fn finish_login(
        self: &Arc<Self>,
        state: &State,
        host: &str,
        secret: &str,
        (code, login_state): (String, &str),
    ) -> Result<Principal, Failure> {
        if login_state != derive(secret, "state") {
            return Err(Failure::Refused("this browser did not start the login".to_owned()));
        }
        let keys = self.keys(state).await?;
        let (redirect_uri, verifier) = (redirect_uri(&keys.provider, host), derive(secret, "verifier"));
        let permit = tokio::time::timeout(REDEMPTION_WAIT, self.redemptions.clone().acquire_owned()).await;
        let permit = permit
            .ok()
            .and_then(Result::ok)
            .ok_or_else(|| Failure::Unavailable("too many logins are in progress".to_owned()))?;
        let token = blocking(move || {
            let _permit = permit;
            let grant = [("grant_type", "authorization_code"), ("code", &code)];
            let proof = [("redirect_uri", &*redirect_uri), ("code_verifier", &verifier)];
            endpoints::redeem_code(&keys.provider, &keys.published.0, &[grant, proof].concat())
        });
        let token = token.await.map_err(Failure::Unavailable)?;
        self.verify(state, |keys| {
            let audience = std::slice::from_ref(&keys.provider.client_id);
            let claims = keys.claims(&token, audience)?;
            if claims.get("nonce").is_none_or(|nonce| *nonce != derive(secret, "nonce")) {
                return Err(Rejection::Invalid("it is from another login".to_owned()));
            }
            let identity = Identity::new(claims, audience, now_ms() + keys.provider.session_minutes * 60_000);
            identity.principal(&keys.provider, keys.version).map_err(Rejection::Invalid)
        })
        .await
    }

    async fn verify(
        self: &Arc<Self>,
        state: &State,
        check: impl Fn(&Keys) -> Result<Principal, Rejection>,
    ) -> Result<Principal, Failure> {
        match check(&*self.keys(state).await?) {
            Err(Rejection::UnknownKey) => Ok(check(&*self.newer_keys(state).await?)?),
            result => Ok(result?),
        }
    }

    /// Old keys keep working while new ones are downloaded, and while the provider is down.
    async fn keys(self: &Arc<Self>, state: &State) -> Result<Arc<Keys>, Failure> {
        let is_usable = Instant::now() < *lock(&self.usable_until);
        let Some(keys) = self.known_keys(state)?.filter(|_| is_usable) else { return self.newer_keys(state).await };
        if let Ok(attempt) = self.last_attempt.clone().try_lock_owned()
            && !attempt.is_within(REFRESH_INTERVAL, &keys.provider)
        {
            tokio::spawn(self.clone().download(attempt, keys.provider.clone(), keys.version));
        }
        Ok(keys)
    }

    /// The downloaded keys with the rules of `state`.
    fn known_keys(&self, state: &State) -> Result<Option<Arc<Keys>>, Failure> {
        let (version, mut known) = (config::version(state).ok_or(Failure::NotConfigured)?, lock(&self.keys));
        let Some(keys) = known.as_ref().filter(|keys| keys.version != version) else { return Ok(known.clone()) };
        let (provider, version) = Provider::with_version(state).ok_or(Failure::NotConfigured)?;
        let is_same = provider.issuer == keys.provider.issuer;
        *known = is_same.then(|| Arc::new(Keys::new(provider, version, keys.published.clone())));
        Ok(known.clone())
    }

    async fn newer_keys(self: &Arc<Self>, state: &State) -> Result<Arc<Keys>, Failure> {
        let (provider, version) = Provider::with_version(state).ok_or(Failure::NotConfigured)?;
        let attempt = self.last_attempt.clone().lock_owned().await;
        let error = match attempt.is_within(RETRY_INTERVAL, &provider) {
            true => attempt.error.clone(),
            // On its own task, so that a client that hangs up does not allow another download.
            false => tokio::spawn(self.clone().download(attempt, provider, version)).await.unwrap_or_default(),
        };
        self.known_keys(state)?.ok_or(Failure::Unavailable(error))
    }

    /// Returns the error, which is empty after a success.
    async fn download(self: Arc<Self>, mut last: OwnedMutexGuard<Attempt>, provider: Provider, version: u64) -> String {
        let (issuer, asked) = (provider.issuer.clone(), provider.issuer.clone());
        let error = match blocking(move || endpoints::discover(&asked)).await {
            Ok(published) => {
                *lock(&self.keys) = Some(Arc::new(Keys::new(provider, version, Arc::new(published))));
                String::new()
            }
            Err(error) => {
                tracing::warn!(error, "cannot download the keys of the identity provider");
                error
            }
        };
        *lock(&self.usable_until) = Instant::now() + KEYS_AGE_MAX;
        *last = Attempt { ended: Some(Instant::now()), issuer, error: error.clone() };
        error
    }
}

async fn blocking<T: Send + 'static>(call: impl FnOnce() -> Result<T, String> + Send + 'static) -> Result<T, String> {
    tokio::task::spawn_blocking(call).await.map_err(|error| error.to_string())?
}

/// The values of one login all come from its secret, so that a node keeps nothing before the login succeeds.
fn derive(secret: &str, purpose: &str) -> String {
    secret::digest(&format!("{purpose} {secret}"))
}

fn redirect_uri(provider: &Provider, host: &str) -> String {
    match &provider.console_url {
        Some(url) => format!("{}{CALLBACK_PATH}", url.trim_end_matches('/')),
        None => format!("https://{host}{CALLBACK_PATH}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[tokio::test]
    async fn old_keys_are_used_only_after_a_download_has_failed() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let issuer = format!("http://{}", listener.local_addr().unwrap());
        std::thread::spawn(move || listener.incoming().for_each(drop));
        let (auth, _, _dir) = crate::tests::setup();
        let provider: Provider =
            serde_json::from_value(json!({"issuer": issuer, "clientId": "gamay", "rules": []})).unwrap();
        provider.save(&**auth.catalog()).unwrap();
        let (client, state) = (auth.oidc(), auth.catalog().snapshot());
        let metadata = serde_json::from_value(json!({"issuer": issuer, "jwks_uri": issuer})).unwrap();
        let old = Arc::new(Keys::new(provider, config::version(&state).unwrap(), Arc::new((metadata, Vec::new()))));
        *lock(&client.keys) = Some(old.clone());

        assert!(Arc::ptr_eq(&client.keys(&state).await.unwrap(), &old));
        assert!(!client.last_attempt.try_lock().unwrap().error.is_empty());
    }
}
