//! Passes a verified login to another node, without its password or token.

use crate::principal::Principal;
use crate::records::{Account, Stored, Token};
use cluster_catalog::State;
use serde::{Deserialize, Serialize};

/// It proves nothing by itself: accept it only from an authenticated node.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Delegation {
    account: String,
    account_id: String,
    version: u64,
    token_id: Option<String>,
}

impl Delegation {
    /// `None` for a user of the identity provider, who has no account.
    pub fn of(user: &Principal) -> Option<Delegation> {
        (!user.is_federated()).then(|| Delegation {
            account: user.key().to_string(),
            account_id: user.account_id().to_string(),
            version: user.version(),
            token_id: user.token_id().map(str::to_owned),
        })
    }

    /// `None` once the account has changed or the token has ended.
    pub fn principal(&self, state: &State) -> Option<Principal> {
        let user = match &self.token_id {
            Some(id) => Principal::with_token(state, Token::get(state, id)?)?,
            None => Principal::with_password(Account::get(state, &self.account)?),
        };
        (user.version() == self.version && **user.account_id() == *self.account_id).then_some(user)
    }
}
