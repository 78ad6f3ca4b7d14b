//! Creates, changes and removes users and tokens.

use crate::error::Error;
use crate::principal::Principal;
use crate::records::{Account, Stored, Token, now_ms};
use crate::user::{Component, User};
use crate::{password, secret};
use cluster_catalog::{CatalogClient, State};
use cluster_types::feature_level;
use serde::Serialize;
use std::sync::Arc;

const DESCRIPTION_BYTES_MAX: usize = 256;
/// Dead tokens that one call removes.
const PURGE_MAX: usize = 16;

/// A token without its secret.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct TokenInfo {
    pub id: String,
    username: String,
    component: Component,
    description: String,
    created_ms: u64,
    expires_ms: Option<u64>,
}

impl TokenInfo {
    fn new(token: Token, user: User) -> TokenInfo {
        let Token { digest, description, created_ms, expires_ms, .. } = token;
        let id = Token::id(&digest).to_owned();
        TokenInfo { id, username: user.username, component: user.component, description, created_ms, expires_ms }
    }
}

/// Credentials of the user `admin`. Save them before [`Accounts::install_admin`], so that a crash locks nobody out.
pub struct InitialAdmin {
    pub password: String,
    pub token: String,
}

impl InitialAdmin {
    pub fn generate() -> InitialAdmin {
        InitialAdmin { password: secret::random(), token: new_token() }
    }
}

fn new_token() -> String {
    format!("gamay_{}", secret::random())
}

/// The accounts as of one catalog state. Changes block and run on controllers only.
pub struct Accounts<'a> {
    catalog: &'a dyn CatalogClient,
    state: Arc<State>,
}

impl<'a> Accounts<'a> {
    /// As this node knows them.
    pub fn local(catalog: &'a dyn CatalogClient) -> Accounts<'a> {
        Accounts { catalog, state: catalog.snapshot() }
    }

    /// With every committed change. Blocks.
    pub fn latest(catalog: &'a dyn CatalogClient) -> Result<Accounts<'a>, Error> {
        catalog.barrier()?;
        Ok(Accounts::local(catalog))
    }

    pub fn is_empty(&self) -> bool {
        self.state.records(Account::NAMESPACE).next().is_none()
    }

    pub fn users(&self) -> impl Iterator<Item = User> {
        Account::all(&self.state).map(|(_, account)| account.user)
    }

    pub fn user(&self, account: &str) -> Result<User, Error> {
        Ok(self.account(account)?.0.user)
    }

    pub fn create(self, user: User, password: &str) -> Result<(), Error> {
        let user = self.checked(user)?;
        let name = user.account();
        if self.account(&name).is_ok() {
            return Err(Error::Conflict(format!("user `{name}` already exists")));
        }
        self.keep_an_admin(&name, Some(&user))?;
        let account = Account { id: secret::random(), user, password_hash: password::hash(password)? };
        account.put(self.catalog, &name, Some(0))
    }

    pub fn update(self, user: User, password: Option<&str>) -> Result<(), Error> {
        let user = self.checked(user)?;
        let name = user.account();
        let (old, version) = self.account(&name)?;
        self.keep_an_admin(&name, Some(&user))?;
        let password_hash = password.map_or(Ok(old.password_hash), password::hash)?;
        Account { id: old.id, user, password_hash }.put(self.catalog, &name, Some(version))
    }

    /// Fails if the account has changed since `owner` logged in.
    pub fn set_password(self, owner: &Principal, password: &str) -> Result<(), Error> {
        let name = owner.account();
        let account = Account { password_hash: password::hash(password)?, ..self.account(&name)?.0 };
        account.put(self.catalog, &name, Some(owner.version()))
    }

    pub fn delete(self, account: &str) -> Result<(), Error> {
        self.account(account)?;
        self.keep_an_admin(account, None)?;
        Account::delete(self.catalog, account)
    }

    /// Creates `admin`, or replaces it and thereby revokes its tokens.
    pub fn install_admin(self, initial: &InitialAdmin) -> Result<(), Error> {
        let user = User::administrator("admin");
        let name = user.account();
        let version = self.state.record(Account::NAMESPACE, &name).map_or(0, |record| record.version);
        let account = Account { id: secret::random(), user, password_hash: password::hash(&initial.password)? };
        // The token is void until the account exists, so both take effect at once.
        self.put_token(&account, &initial.token, "initial token".to_owned(), None)?;
        account.put(self.catalog, &name, Some(version))
    }

    /// The patterns of the user's row filters that match no table that the user may read, as a misspelt one does.
    pub fn unmatched_row_filters(&self, user: &User) -> Result<Vec<String>, Error> {
        let tables: Vec<_> = self.state.tables().map(|table| table.raw_name()).collect();
        Ok(user.clone().normalized()?.unmatched_row_filters(&tables))
    }

    pub fn has_admin(&self) -> bool {
        has_admin(&self.users().collect::<Vec<_>>())
    }

    /// The tokens that are still valid.
    pub fn tokens(&self) -> impl Iterator<Item = TokenInfo> {
        Token::all(&self.state)
            .filter_map(|(_, token)| token.owner(&self.state).map(|(owner, _)| TokenInfo::new(token, owner.user)))
    }

    /// Also returns the secret, which is not stored.
    pub fn create_token(
        self,
        account: &str,
        description: String,
        ttl_seconds: Option<u32>,
    ) -> Result<(TokenInfo, String), Error> {
        if description.len() > DESCRIPTION_BYTES_MAX {
            return Err(Error::Invalid(format!("a description has at most {DESCRIPTION_BYTES_MAX} bytes")));
        }
        if ttl_seconds == Some(0) {
            return Err(Error::Invalid("ttlSeconds must be positive; omit it for no expiry".to_owned()));
        }
        let (account, _) = self.account(account)?;
        for (id, _) in Token::all(&self.state).filter(|(_, token)| token.owner(&self.state).is_none()).take(PURGE_MAX) {
            Token::delete(self.catalog, id)?;
        }
        let secret = new_token();
        let token = self.put_token(&account, &secret, description, ttl_seconds)?;
        Ok((TokenInfo::new(token, account.user), secret))
    }

    pub fn revoke_token(self, id: &str) -> Result<(), Error> {
        Token::get(&self.state, id).ok_or_else(|| Error::NotFound("a token with this id".to_owned()))?;
        Token::delete(self.catalog, id)
    }

    fn put_token(&self, owner: &Account, secret: &str, description: String, ttl: Option<u32>) -> Result<Token, Error> {
        let created_ms = now_ms();
        let token = Token {
            digest: secret::digest(secret),
            account: owner.user.account(),
            account_id: owner.id.clone(),
            description,
            created_ms,
            expires_ms: ttl.map(|seconds| created_ms + u64::from(seconds) * 1000),
        };
        token.put(self.catalog, Token::id(&token.digest), Some(0))?;
        Ok(token)
    }

    /// An older node could not read a record with limits or row filters, and would refuse its user.
    fn checked(&self, user: User) -> Result<User, Error> {
        if !user.limits().is_empty() || user.has_row_filters() {
            let level = self.state.require_level(feature_level::USER_LIMITS, "a user with limits or row filters");
            level.map_err(cluster_catalog::Error::from)?;
        }
        user.normalized()
    }

    fn account(&self, name: &str) -> Result<(Account, u64), Error> {
        Account::get(&self.state, name).ok_or_else(|| Error::NotFound(format!("user `{name}`")))
    }

    fn keep_an_admin(&self, account: &str, replacement: Option<&User>) -> Result<(), Error> {
        let after: Vec<_> = self.users().filter(|user| user.account() != account).chain(replacement.cloned()).collect();
        if !has_admin(&after) {
            return Err(Error::Conflict("this would leave no administrator; create another one first".to_owned()));
        }
        Ok(())
    }
}

/// Whether an administrator can log in at a controller, where a `CONTROLLER` account hides an `ALL` account.
fn has_admin(users: &[User]) -> bool {
    users.iter().filter(|user| user.is_admin()).any(|admin| match admin.component {
        Component::All => !users.iter().any(|u| u.username == admin.username && u.component == Component::Controller),
        component => component == Component::Controller,
    })
}
