//! Masks secrets in configs, and puts them back when a masked config is saved.

use crate::error::Error;
use serde_json::Value;

pub const MASK: &str = "*****";

/// Endings of keys, in lower case and without separators.
const SECRET_KEYS: &[&str] = &[
    "password",
    "passwordhash",
    "passphrase",
    "secret",
    "token",
    "credential",
    "credentials",
    "secretkey",
    "accesskey",
    "accountkey",
    "apikey",
    "privatekey",
    "jsonkey",
    "keystorekey",
    "sslclientkey",
    "sslkeypem",
    "keytab",
    "jaasconfig",
    "userinfo",
    "authorization",
    "connectionstring",
];

/// Its keys are column names.
const COLUMN_MAP: &str = "noDictionaryConfig";

/// Whether the value of a setting with this name is a secret.
pub fn is_secret_key(key: &str) -> bool {
    let key: String = key.chars().filter(char::is_ascii_alphanumeric).map(|c| c.to_ascii_lowercase()).collect();
    SECRET_KEYS.iter().any(|ending| key.ends_with(ending))
}

/// A URL with a password or a signature.
fn is_secret_url(value: &str) -> bool {
    let Some((_, rest)) = value.split_once("://") else { return false };
    let user = rest.split('/').next().and_then(|authority| authority.rsplit_once('@'));
    let mut parameters = rest.split(['?', '&', ';']).skip(1).filter_map(|pair| pair.split_once('='));
    user.is_some_and(|(user, _)| user.contains(':'))
        || parameters.any(|(key, _)| is_secret_key(key) || key == "sig" || key.ends_with("Signature"))
}

/// Masks the secrets in `value`, which is stored under `key`. Returns whether there were any.
pub fn mask(key: &str, value: &mut Value) -> bool {
    let masked = match value {
        Value::Object(fields) if key != COLUMN_MAP => {
            return fields.iter_mut().fold(false, |found, (key, field)| mask(key, field) | found);
        }
        Value::Array(items) => return items.iter_mut().fold(false, |found, item| mask(key, item) | found),
        Value::String(_) | Value::Number(_) if is_secret_key(key) => MASK.to_owned(),
        Value::String(string) if string.trim_start().starts_with('{') => {
            let Ok(mut nested) = serde_json::from_str(string) else { return false };
            if !mask(key, &mut nested) {
                return false;
            }
            nested.to_string()
        }
        // An expression may contain a URL, and clients need it to build segments.
        Value::String(string) if !key.ends_with("Function") && is_secret_url(string) => MASK.to_owned(),
        _ => return false,
    };
    *value = Value::String(masked);
    true
}

/// Replaces each masked value with the one at the same place in `stored`. Returns whether there were any.
pub fn restore(key: &str, value: &mut Value, stored: &Value) -> Result<bool, Error> {
    match value {
        Value::Object(fields) => {
            fields.iter_mut().try_fold(false, |found, (key, field)| Ok(restore(key, field, &stored[key])? | found))
        }
        Value::Array(items) => {
            // After an insertion or removal, a position could hold another entry's secret.
            let stored = stored.as_array().filter(|stored| stored.len() == items.len());
            let stored = |at: usize| stored.map_or(&Value::Null, |stored| &stored[at]);
            items
                .iter_mut()
                .enumerate()
                .try_fold(false, |found, (at, item)| Ok(restore(key, item, stored(at))? | found))
        }
        Value::String(string) if string.contains(MASK) => {
            let mut shown = stored.clone();
            if mask(key, &mut shown) && shown == *string {
                *value = stored.clone();
                return Ok(true);
            }
            if string == MASK || string.contains(&format!("\"{MASK}\"")) {
                return Err(Error::Invalid(format!("`{key}` is masked and matches no stored secret; send its value")));
            }
            Ok(false)
        }
        _ => Ok(false),
    }
}
