//! OpenID Connect: users whom an identity provider vouches for, and who have no account.

mod claims;
mod client;
mod config;
mod endpoints;
mod keys;
mod signatures;
#[cfg(test)]
mod tests;

pub use client::{Client, Failure};
pub use config::Provider;

pub(crate) use claims::Identity;
pub(crate) use config::version;

/// Keeps these users apart from accounts, whose names have no colon.
pub(crate) const NAME_PREFIX: &str = "oidc:";

/// Whether a secret has the form of a JSON Web Token.
pub(crate) fn is_jwt(secret: &str) -> bool {
    secret.starts_with("eyJ") && secret.bytes().filter(|byte| *byte == b'.').count() == 2
}
