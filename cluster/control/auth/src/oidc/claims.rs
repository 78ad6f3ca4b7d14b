//! The claims of a verified token, as a user and as SQL literals.

use super::{NAME_PREFIX, Provider};
use crate::principal::Principal;
use crate::records::now_ms;
use crate::secret;
use cluster_catalog::State;
use serde_json::{Map, Value};
use std::sync::Arc;

const NAME_BYTES_MAX: usize = 255;

pub(super) type Claims = Map<String, Value>;

/// A login that the provider has vouched for.
#[derive(Debug)]
pub(crate) struct Identity {
    /// The same for all tokens of one subject.
    pub id: String,
    claims: Claims,
    /// For which the token was accepted.
    audiences: Vec<String>,
    expires_ms: u64,
}

impl Identity {
    pub(super) fn new(claims: Claims, accepted: &[String], expires_ms: u64) -> Arc<Identity> {
        let subject = serde_json::json!([claims.get("iss"), claims.get("sub")]).to_string();
        let id = format!("{NAME_PREFIX}{}", &secret::digest(&subject)[..32]);
        Arc::new(Identity { id, claims, audiences: accepted.to_vec(), expires_ms })
    }

    pub(crate) fn is_live(&self) -> bool {
        now_ms() < self.expires_ms
    }

    pub(super) fn principal(self: &Arc<Self>, provider: &Provider, version: u64) -> Result<Principal, String> {
        Ok(Principal::federated(provider.user(&self.claims)?, self.clone(), version))
    }

    /// With the rules of `state`, if its provider would still accept the login.
    pub(crate) fn principal_in(self: &Arc<Self>, state: &State) -> Option<Principal> {
        let (provider, version) = Provider::with_version(state)?;
        let is_trusted = self.claims.get("iss")?.as_str() == Some(&provider.issuer)
            && self.audiences.iter().all(|name| *name == provider.client_id || provider.audiences.contains(name));
        self.principal(&provider, version).ok().filter(|_| is_trusted && self.is_live())
    }
}

/// A name with dots is also a path, such as `realm_access.roles`.
pub(super) fn find<'a>(claims: &'a Claims, name: &str) -> Option<&'a Value> {
    claims.get(name).or_else(|| {
        let mut path = name.split('.');
        let first = claims.get(path.next()?)?;
        path.try_fold(first, |value, key| value.get(key))
    })
}

pub(super) fn username(claims: &Claims, claim: &str) -> Result<String, String> {
    let is_valid = |name: &&str| (1..=NAME_BYTES_MAX).contains(&name.len()) && !name.contains(char::is_control);
    let name = find(claims, claim).and_then(Value::as_str).filter(is_valid);
    let name = name.ok_or_else(|| format!("the claim `{claim}` must be a name of 1 to {NAME_BYTES_MAX} bytes"))?;
    Ok(format!("{NAME_PREFIX}{name}"))
}

/// A list becomes its items with commas between them.
pub(super) fn sql_literal(claims: &Claims, name: &str) -> Result<String, String> {
    let literal = |value: &Value| match value {
        Value::String(text) => Some(format!("'{}'", text.replace('\'', "''"))),
        Value::Number(_) | Value::Bool(_) => Some(value.to_string()),
        _ => None,
    };
    let literal = find(claims, name).and_then(|value| match value {
        Value::Array(items) if !items.is_empty() => {
            Some(items.iter().map(literal).collect::<Option<Vec<_>>>()?.join(", "))
        }
        _ => literal(value),
    });
    literal.ok_or_else(|| format!("a row filter needs the claim `{name}`: a string, number, boolean or a list of them"))
}

/// Replaces each `${name}` of a condition. Inside quotes or a comment a literal could end them and become SQL, so
/// whatever could start either in some way that is not followed here is refused.
pub(super) fn fill(template: &str, literal: impl Fn(&str) -> Result<String, String>) -> Result<String, String> {
    let (mut filled, mut rest, mut quote) = (String::new(), template, None);
    while let Some((before, after)) = rest.split_once("${") {
        for (at, character) in before.char_indices() {
            let is_special = || ["--", "/*", "//", "#", "$", "`"].iter().any(|mark| before[at..].starts_with(mark));
            match (quote, character) {
                (None, '\'' | '"') => quote = Some(character),
                (Some(open), _) if open == character => quote = None,
                _ if character == '\\' || (quote.is_none() && is_special()) => {
                    return Err("a claim cannot follow a comment, `$`, a backtick or a backslash".to_owned());
                }
                _ => {}
            }
        }
        let (name, after) = after.split_once('}').ok_or("a `${` has no `}`")?;
        if quote.is_some() {
            return Err(format!("write ${{{name}}} without quotes, which are added"));
        }
        filled.extend([before, " ", &literal(name)?, " "]);
        rest = after;
    }
    Ok(filled + rest)
}
