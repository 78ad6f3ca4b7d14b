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
    version: u64,
    token_id: Option<String>,
}

impl Principal {
    pub(crate) fn new((account, version): (Account, u64), token_id: Option<String>) -> Principal {
        Principal { user: Arc::new(account.user), version, token_id }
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
        state.record(Account::NAMESPACE, &self.account()).is_some_and(|record| record.version == self.version)
            && self.token_id().is_none_or(|id| Token::get(state, id).is_some_and(|(t, _)| t.owner(state).is_some()))
    }
}

impl Deref for Principal {
    type Target = User;

    fn deref(&self) -> &User {
        &self.user
    }
}
