//! The identity provider of a cluster, and the rules that turn its claims into permissions.

use super::claims::{self, Claims};
use crate::error::Error;
use crate::records::Stored;
use crate::user::User;
use cluster_catalog::{CatalogClient, State};
use cluster_types::feature_level;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use url::{Host, Url};

const KEY: &str = "provider";
const RULES_MAX: usize = 256;
const SESSION_MINUTES_MAX: u64 = 12 * 60;

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Provider {
    pub(super) issuer: String,
    pub(super) client_id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) client_secret: Option<String>,
    /// Of bearer tokens. Empty means the client id.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) audiences: Vec<String>,
    /// Requested beside `openid`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) scopes: Vec<String>,
    #[serde(default = "default_username_claim")]
    pub(super) username_claim: String,
    #[serde(default = "default_session_minutes")]
    pub(super) session_minutes: u64,
    /// For a proxy that replaces `Host`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) console_url: Option<String>,
    rules: Vec<Rule>,
}

fn default_username_claim() -> String {
    "sub".to_owned()
}

fn default_session_minutes() -> u64 {
    60
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Rule {
    /// Each claim must equal its value, or be a list that contains it.
    claims: Claims,
    /// A user config without a name.
    user: Map<String, Value>,
}

impl Stored for Provider {
    const NAMESPACE: &'static str = "auth.oidc";
}

/// The log index of the provider's last change.
pub(crate) fn version(state: &State) -> Option<u64> {
    Some(state.record(Provider::NAMESPACE, KEY)?.version)
}

impl Provider {
    pub fn exists(state: &State) -> bool {
        version(state).is_some()
    }

    pub fn stored(state: &State) -> Option<Provider> {
        Some(Provider::with_version(state)?.0)
    }

    pub(super) fn with_version(state: &State) -> Option<(Provider, u64)> {
        Provider::get(state, KEY)
    }

    /// Returns the row filters of all rules, with a placeholder value for each claim.
    pub fn check(&self, state: &State) -> Result<Vec<String>, Error> {
        state.require_level(feature_level::USER_LIMITS, "OpenID Connect").map_err(cluster_catalog::Error::from)?;
        self.check_settings().map_err(Error::Invalid)
    }

    pub(super) fn check_settings(&self) -> Result<Vec<String>, String> {
        [&self.issuer].into_iter().chain(&self.console_url).try_for_each(|url| secure_url(url).map(drop))?;
        if self.client_id.is_empty() || self.client_secret.as_deref() == Some(crate::redact::MASK) {
            return Err("clientId cannot be empty, and clientSecret cannot be masked; send their values".to_owned());
        }
        if !(1..=SESSION_MINUTES_MAX).contains(&self.session_minutes) {
            return Err(format!("sessionMinutes must be from 1 to {SESSION_MINUTES_MAX}"));
        }
        if !(1..=RULES_MAX).contains(&self.rules.len()) {
            return Err(format!("give 1 to {RULES_MAX} rules"));
        }
        let mut conditions = Vec::new();
        for (number, rule) in (1..).zip(&self.rules) {
            let user = rule.user(|_| Ok("'claim'".to_owned())).map_err(|reason| format!("rule {number}: {reason}"))?;
            conditions.extend(user.conditions().cloned());
        }
        Ok(conditions)
    }

    /// Blocks.
    pub fn save(&self, catalog: &dyn CatalogClient) -> Result<(), Error> {
        self.put(catalog, KEY, None)
    }

    /// Blocks.
    pub fn remove(catalog: &dyn CatalogClient) -> Result<(), Error> {
        Provider::delete(catalog, KEY)
    }

    pub(super) fn bearer_audiences(&self) -> &[String] {
        if self.audiences.is_empty() { std::slice::from_ref(&self.client_id) } else { &self.audiences }
    }

    /// The user of the first rule that matches.
    pub(super) fn user(&self, claims: &Claims) -> Result<User, String> {
        let has = |(name, value): (&String, &Value)| {
            let claim = claims::find(claims, name);
            claim.is_some_and(|claim| claim == value || claim.as_array().is_some_and(|list| list.contains(value)))
        };
        let rule = self.rules.iter().find(|rule| rule.claims.iter().all(has));
        let mut user = rule.ok_or("no rule matches its claims")?.user(|name| claims::sql_literal(claims, name))?;
        user.username = claims::username(claims, &self.username_claim)?;
        Ok(user)
    }
}

impl Rule {
    fn user(&self, literal: impl Fn(&str) -> Result<String, String>) -> Result<User, String> {
        let mut fields = self.user.clone();
        if fields.insert("username".to_owned(), "oidc".into()).is_some() {
            return Err("leave out `username`, which comes from the token".to_owned());
        }
        let user: User = serde_json::from_value(fields.into()).map_err(|error| error.to_string())?;
        let mut user = user.normalized().map_err(|error| error.to_string())?;
        for condition in user.conditions_mut() {
            *condition = claims::fill(condition, &literal)?;
        }
        Ok(user)
    }
}

/// Plain HTTP would let the network replace the provider's keys.
pub(super) fn secure_url(text: &str) -> Result<Url, String> {
    let url = Url::parse(text).map_err(|error| format!("`{text}` is not a URL: {error}"))?;
    let is_loopback = match url.host() {
        Some(Host::Domain(name)) => name == "localhost",
        Some(Host::Ipv4(address)) => address.is_loopback(),
        Some(Host::Ipv6(address)) => address.is_loopback(),
        None => false,
    };
    if url.scheme() == "https" || (url.scheme() == "http" && is_loopback) {
        return Ok(url);
    }
    Err(format!("`{text}` must start with https://, unless it is a loopback address"))
}
