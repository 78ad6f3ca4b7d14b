//! Calls between nodes over QUIC with mutual TLS, the cluster's certificate authority, and how a new node joins.

#![forbid(unsafe_code)]

mod authority;
mod credentials;
mod endpoint;
mod error;
mod inbound;
mod join;
mod link;
mod outbound;
mod own_certificate;
pub mod renewal;
mod signer;
#[cfg(test)]
mod tests;
mod tls;
mod token;
mod trust;
mod wire;

pub use authority::{Authority, CA_FILE, Certificate, Identity, PublicKey};
pub use credentials::{Credentials, NodeKey, crypto_provider};
pub use error::Error;
pub use inbound::removal_message;
pub use join::{Admission, JoinRequest, join};
pub use link::QuicLink;
pub use own_certificate::OwnCertificate;
pub use signer::Signer;
pub use token::{JoinSecret, JoinToken};
pub use trust::TrustPolicy;
