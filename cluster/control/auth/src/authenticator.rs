//! Verifies passwords, tokens and sessions.

use crate::error::Error;
use crate::login_cache::{Entry, LoginCache};
use crate::oidc;
use crate::password::Verifier;
use crate::principal::Principal;
use crate::records::{Account, Stored, Token};
use crate::secret;
use crate::sessions::{self, Sessions};
use crate::user::Component;
use base64::prelude::{BASE64_STANDARD_NO_PAD, Engine};
use cluster_catalog::{CatalogClient, State};
use cluster_types::sync::lock;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

/// Credentials that another node has just created get this long to arrive.
const REPLICATION_GRACE: Duration = Duration::from_millis(200);
const REVOCATION_POLL: Duration = Duration::from_secs(5);

/// One per node, shared by all protocols. `port` is the role of the port that the client used.
pub struct Authenticator {
    catalog: Arc<dyn CatalogClient>,
    passwords: Verifier,
    /// By account name.
    accounts: LoginCache,
    /// By digest.
    tokens: LoginCache,
    sessions: Mutex<Sessions>,
    oidc: Arc<oidc::Client>,
}

impl Authenticator {
    pub fn new(catalog: Arc<dyn CatalogClient>) -> Authenticator {
        Authenticator {
            catalog,
            passwords: Verifier::new(),
            accounts: LoginCache::default(),
            tokens: LoginCache::default(),
            sessions: Mutex::default(),
            oidc: oidc::Client::new(),
        }
    }

    pub fn oidc(&self) -> &Arc<oidc::Client> {
        &self.oidc
    }

    pub fn catalog(&self) -> &Arc<dyn CatalogClient> {
        &self.catalog
    }

    /// Verifies the value of an `Authorization` header.
    pub async fn header(&self, port: Component, value: Option<&[u8]>) -> Result<Principal, Error> {
        let value = str::from_utf8(value.ok_or(Error::NoCredentials)?).map_err(|_| Error::BadCredentials)?;
        match value.trim().split_once(' ') {
            Some((scheme, token)) if scheme.eq_ignore_ascii_case("bearer") => self.token(port, token.trim()).await,
            Some((scheme, encoded)) if scheme.eq_ignore_ascii_case("basic") => {
                let (username, password) = basic_credentials(encoded).ok_or(Error::BadCredentials)?;
                self.password(port, &username, &password).await
            }
            _ => Err(Error::NoCredentials),
        }
    }

    /// For the log of a failed login. A name that no user has is left out, because it may be a misplaced password.
    pub fn known_name(&self, username: &str) -> Option<String> {
        let state = self.catalog.snapshot();
        let components = [Component::All, Component::Controller, Component::Broker, Component::Server];
        let exists = components.iter().any(|of| state.record(Account::NAMESPACE, &of.account(username)).is_some());
        exists.then(|| username.to_owned())
    }

    /// [`Authenticator::known_name`] for the value of an `Authorization` header.
    pub fn known_name_in(&self, header: Option<&[u8]>) -> Option<String> {
        let (_, encoded) = str::from_utf8(header?).ok()?.trim().split_once(' ')?;
        self.known_name(&basic_credentials(encoded)?.0)
    }

    /// One of the user's tokens is accepted as the password, for protocols that have no tokens.
    pub async fn password(&self, port: Component, username: &str, password: &str) -> Result<Principal, Error> {
        let attempt = |state: Arc<State>| async move {
            if let Some(principal) = self.stored_token(&state, password).filter(|owner| owner.username == username) {
                return Ok(Some(principal));
            }
            let is_named = |owner: &Principal| {
                owner.username == username || owner.username.strip_prefix(oidc::NAME_PREFIX) == Some(username)
            };
            if let Some(principal) = self.federated(&state, password).await.filter(is_named) {
                return Ok(Some(principal));
            }
            let account = [port, Component::All].into_iter().find_map(|of| self.account(&state, &of.account(username)));
            let hash = account.as_ref().and_then(|account| account.password_hash.as_deref());
            let correct = self.passwords.verify(password, hash).await?;
            Ok(account.filter(|_| correct).map(|account| account.principal))
        };
        self.verify(port, attempt).await
    }

    /// Verifies a token, a token of the identity provider or the secret of a session.
    pub async fn token(&self, port: Component, token: &str) -> Result<Principal, Error> {
        let attempt = |state: Arc<State>| async move {
            if token.starts_with(sessions::PREFIX) {
                let owner = self.sessions().resume(token, Instant::now());
                return Ok(owner.filter(|owner| owner.is_current(&state)));
            }
            Ok(self.federated(&state, token).await.or_else(|| self.stored_token(&state, token)))
        };
        self.verify(port, attempt).await
    }

    fn account(&self, state: &Arc<State>, name: &str) -> Option<Entry> {
        self.accounts.get(state, name, || {
            let account = Account::get(state, name)?;
            let password_hash = Some(account.0.password_hash.as_str().into());
            Some(Entry { principal: Principal::with_password(account), password_hash })
        })
    }

    fn stored_token(&self, state: &Arc<State>, token: &str) -> Option<Principal> {
        let digest = secret::digest(token);
        let load = || {
            let token = Token::get(state, Token::id(&digest)).filter(|(token, _)| token.digest == digest)?;
            Some(Entry { principal: Principal::with_token(state, token)?, password_hash: None })
        };
        Some(self.tokens.get(state, &digest, load)?.principal)
    }

    async fn federated(&self, state: &State, token: &str) -> Option<Principal> {
        if !oidc::is_jwt(token) {
            return None;
        }
        let verified = Box::pin(self.oidc.bearer(state, token)).await;
        verified.inspect_err(|error| tracing::warn!(%error, "OpenID Connect login failed")).ok()
    }

    async fn verify<F>(&self, port: Component, attempt: impl Fn(Arc<State>) -> F) -> Result<Principal, Error>
    where
        F: Future<Output = Result<Option<Principal>, Error>>,
    {
        let state = self.catalog.snapshot();
        let mut found = attempt(state.clone()).await?;
        if found.is_none() {
            Box::pin(tokio::time::sleep(REPLICATION_GRACE)).await;
            let newer = self.catalog.snapshot();
            if !Arc::ptr_eq(&state, &newer) {
                found = attempt(newer).await?;
            }
        }
        found.filter(|principal| principal.component.covers(port)).ok_or(Error::BadCredentials)
    }

    /// False once the account has changed or the token has ended. A connection checks this before each request.
    pub fn is_current(&self, principal: &Principal) -> bool {
        principal.is_current(&self.catalog.snapshot())
    }

    /// Completes once the user is deleted or the token has ended, so that an idle connection frees what it holds.
    pub async fn revoked(&self, principal: &Principal) {
        loop {
            tokio::time::sleep(REVOCATION_POLL).await;
            if principal.refreshed(&self.catalog.snapshot()).is_none() {
                return;
            }
        }
    }

    /// Returns a secret that [`Authenticator::token`] accepts on this node.
    pub fn open_session(&self, principal: Principal) -> String {
        self.sessions().open(principal, Instant::now())
    }

    pub fn close_session(&self, session: &str) {
        self.sessions().close(session);
    }

    fn sessions(&self) -> MutexGuard<'_, Sessions> {
        lock(&self.sessions)
    }
}

fn basic_credentials(encoded: &str) -> Option<(String, String)> {
    // Some clients leave out the padding.
    let decoded = BASE64_STANDARD_NO_PAD.decode(encoded.trim().trim_end_matches('=')).ok()?;
    let (username, password) = str::from_utf8(&decoded).ok()?.split_once(':')?;
    Some((username.to_owned(), password.to_owned()))
}
