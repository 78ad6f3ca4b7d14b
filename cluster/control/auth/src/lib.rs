//! Users, tokens, permissions and the audit log, independent of any protocol.
//!
//! All but sessions are catalog records, so every node checks credentials against its own copy, without a controller.

#![forbid(unsafe_code)]

mod accounts;
pub mod audit;
mod authenticator;
mod error;
mod password;
mod principal;
mod records;
pub mod redact;
mod secret;
mod sessions;
#[cfg(test)]
mod tests;
mod user;

pub use accounts::{Accounts, InitialAdmin, TokenInfo};
pub use authenticator::Authenticator;
pub use error::Error;
pub use principal::Principal;
pub use user::{Component, Permission, Role, User};
