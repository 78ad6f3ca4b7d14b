//! A caller whose credentials were verified.

use crate::oidc::{self, Identity};
use crate::records::{Account, Stored, Token, now_ms};
use crate::requester::Requester;
use crate::user::{Permission, User};
use cluster_catalog::State;
use std::ops::Deref;
use std::sync::Arc;

/// Decides by table name.
type TableFilter = Arc<dyn Fn(&str) -> bool + Send + Sync>;

#[derive(Debug, Clone)]
pub struct Principal(Arc<Login>);

#[derive(Debug)]
struct Login {
    user: User,
    requester: Requester,
    id: Arc<str>,
    row_filters_key: Arc<str>,
    version: u64,
    /// Of the newest record that the login used.
    log_index: u64,
    credential: Credential,
}

#[derive(Debug)]
enum Credential {
    Password,
    Token { id: String, version: u64, expires_ms: Option<u64> },
    Oidc(Arc<Identity>),
}

impl Principal {
    pub(crate) fn with_password((account, version): (Account, u64)) -> Principal {
        Principal::of(account.user.account(), account.id, account.user, (version, version), Credential::Password)
    }

    /// `None` if the token has expired or outlived its account.
    pub(crate) fn with_token(state: &State, (token, version): (Token, u64)) -> Option<Principal> {
        let (account, account_version) = token.owner(state)?;
        let credential =
            Credential::Token { id: Token::id(&token.digest).to_owned(), version, expires_ms: token.expires_ms };
        let versions = (account_version, account_version.max(version));
        Some(Principal::of(account.user.account(), account.id, account.user, versions, credential))
    }

    /// A user who has no account. `log_index` is that of the provider's record.
    pub(crate) fn federated(user: User, identity: Arc<Identity>, log_index: u64) -> Principal {
        let digest = crate::secret::digest(&serde_json::json!([log_index, identity.id, user]).to_string());
        // No log index has the top bit.
        let version = u64::from_str_radix(&digest[..16], 16).expect("a digest is hexadecimal") | 1 << 63;
        Principal::of(identity.id.clone(), identity.id.clone(), user, (version, log_index), Credential::Oidc(identity))
    }

    fn of(key: String, id: String, user: User, (version, log_index): (u64, u64), credential: Credential) -> Principal {
        let (is_admin, memory_bytes) = (user.is_admin(), user.limits().memory_bytes());
        Principal(Arc::new(Login {
            requester: Requester { account: key.into(), is_admin, memory_bytes },
            id: id.into(),
            row_filters_key: user.row_filters_digest().into(),
            user,
            version,
            log_index,
            credential,
        }))
    }

    /// The name by which the user's resources are counted.
    pub fn key(&self) -> &Arc<str> {
        &self.0.requester.account
    }

    /// The same for clones, and different for all other principals that exist at the same time.
    pub fn instance_id(&self) -> usize {
        Arc::as_ptr(&self.0).addr()
    }

    /// A state before this one does not know the credentials yet.
    pub fn log_index(&self) -> u64 {
        self.0.log_index
    }

    /// Unlike the name, it is not reused by a later account.
    pub fn account_id(&self) -> &Arc<str> {
        &self.0.id
    }

    /// False once the account, or the identity provider of a user without one, has been changed or deleted.
    pub fn is_unchanged(&self, state: &State) -> bool {
        match self.0.credential {
            Credential::Oidc(_) => oidc::version(state) == Some(self.0.log_index),
            _ => state.record(Account::NAMESPACE, self.key()).is_some_and(|record| record.version == self.0.version),
        }
    }

    /// Equal for users with the same row filters, and empty without any.
    pub fn row_filters_key(&self) -> &str {
        &self.0.row_filters_key
    }

    /// The same caller with the present permissions. `None` if the user was deleted or the token has ended.
    pub fn refreshed(&self, state: &State) -> Option<Principal> {
        if self.is_current(state) {
            return Some(self.clone());
        }
        let present = match &self.0.credential {
            Credential::Password => Principal::with_password(Account::get(state, self.key())?),
            Credential::Token { id, .. } => Principal::with_token(state, Token::get(state, id)?)?,
            Credential::Oidc(identity) => return identity.principal_in(state),
        };
        (present.account_id() == self.account_id()).then_some(present)
    }

    /// Identifies this user until the next change of the permissions.
    pub fn version(&self) -> u64 {
        self.0.version
    }

    pub fn token_id(&self) -> Option<&str> {
        match &self.0.credential {
            Credential::Token { id, .. } => Some(id),
            _ => None,
        }
    }

    /// Whether an identity provider vouches for the user, who then has no account.
    pub fn is_federated(&self) -> bool {
        matches!(self.0.credential, Credential::Oidc(_))
    }

    /// Whether the user has an account and gave its password.
    pub fn has_given_password(&self) -> bool {
        matches!(self.0.credential, Credential::Password)
    }

    /// The tables that SQL may read; `None` for an administrator.
    pub fn readable_tables(&self) -> Option<TableFilter> {
        let user = self.clone();
        (!self.0.requester.is_admin)
            .then(|| Arc::new(move |table: &str| user.may(Permission::Read, table)) as TableFilter)
    }

    pub(crate) fn is_current(&self, state: &State) -> bool {
        self.is_unchanged(state)
            && match &self.0.credential {
                Credential::Token { id, version, .. } => {
                    state.record(Token::NAMESPACE, id).is_some_and(|record| record.version == *version)
                }
                Credential::Password | Credential::Oidc(_) => true,
            }
            && !self.has_expired()
    }

    pub(crate) fn has_expired(&self) -> bool {
        match &self.0.credential {
            Credential::Password => false,
            Credential::Token { expires_ms, .. } => expires_ms.is_some_and(|expiry| now_ms() >= expiry),
            Credential::Oidc(identity) => !identity.is_live(),
        }
    }
}

impl AsRef<Requester> for Principal {
    fn as_ref(&self) -> &Requester {
        &self.0.requester
    }
}

impl Deref for Principal {
    type Target = User;

    fn deref(&self) -> &User {
        &self.0.user
    }
}
