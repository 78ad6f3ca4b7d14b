//! A caller whose credentials were verified.

use crate::records::{Account, Stored, Token};
use crate::user::{Permission, User};
use cluster_catalog::State;
use std::ops::Deref;
use std::sync::Arc;

/// Decides by table name.
type TableFilter = Arc<dyn Fn(&str) -> bool + Send + Sync>;

#[derive(Debug, Clone)]
pub struct Principal {
    user: Arc<User>,
    /// The account's name, and its random id.
    key: Arc<str>,
    id: Arc<str>,
    row_filters_key: Arc<str>,
    version: u64,
    /// Of the newest record that the login used.
    log_index: u64,
    token_id: Option<Arc<str>>,
}

/// `key` is a [`Principal::key`].
pub fn account_exists(state: &State, key: &str) -> bool {
    state.record(Account::NAMESPACE, key).is_some()
}

impl Principal {
    pub(crate) fn new((account, version): (Account, u64), token_id: Option<String>) -> Principal {
        let (key, token_id) = (account.user.account().into(), token_id.map(Arc::from));
        let row_filters_key = account.user.row_filters_digest().into();
        Principal {
            user: Arc::new(account.user),
            key,
            id: account.id.into(),
            row_filters_key,
            version,
            log_index: version,
            token_id,
        }
    }

    /// The account's name, by which its use of resources is counted.
    pub fn key(&self) -> &Arc<str> {
        &self.key
    }

    pub(crate) fn with_token_version(self, version: u64) -> Principal {
        Principal { log_index: self.version.max(version), ..self }
    }

    /// A state before this one does not know the credentials yet.
    pub fn log_index(&self) -> u64 {
        self.log_index
    }

    /// Unlike the name, it is not reused by a later account.
    pub fn account_id(&self) -> &Arc<str> {
        &self.id
    }

    /// False once the account has been changed or deleted.
    pub fn is_unchanged(&self, state: &State) -> bool {
        state.record(Account::NAMESPACE, &self.key).is_some_and(|record| record.version == self.version)
    }

    /// Equal for users with the same row filters, and empty without any.
    pub fn row_filters_key(&self) -> &str {
        &self.row_filters_key
    }

    /// The same caller with the present permissions. `None` if the user was deleted or the token has ended.
    pub fn refreshed(&self, state: &State) -> Option<Principal> {
        let account = match self.token_id() {
            Some(id) => Token::get(state, id)?.0.owner(state)?,
            None => Account::get(state, &self.key)?,
        };
        (account.0.id == *self.id).then(|| Principal::new(account, self.token_id().map(str::to_owned)))
    }

    /// Identifies this account until its next change: the log index of its last one.
    pub fn version(&self) -> u64 {
        self.version
    }

    pub fn token_id(&self) -> Option<&str> {
        self.token_id.as_deref()
    }

    /// The tables that SQL may read; `None` for an administrator.
    pub fn readable_tables(&self) -> Option<TableFilter> {
        let user = self.user.clone();
        (!self.is_admin()).then(|| Arc::new(move |table: &str| user.may(Permission::Read, table)) as TableFilter)
    }

    pub(crate) fn is_current(&self, state: &State) -> bool {
        self.is_unchanged(state)
            && self.token_id().is_none_or(|id| Token::get(state, id).is_some_and(|(t, _)| t.owner(state).is_some()))
    }
}

impl Deref for Principal {
    type Target = User;

    fn deref(&self) -> &User {
        &self.user
    }
}
