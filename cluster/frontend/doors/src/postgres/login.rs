//! Password login inside TLS. SCRAM would need a second, weaker hash of every password.

use super::error::PgError;
use super::wire::{Fault, Wire};
use crate::Security;
use cluster_auth::{Component, Error, Principal};
use pgwire::messages::startup::Authentication;
use pgwire::messages::{PgWireBackendMessage as Out, PgWireFrontendMessage as In};
use std::io;
use std::net::IpAddr;

pub(super) async fn log_in(
    wire: &mut Wire,
    security: &Security,
    user: &str,
    client: IpAddr,
) -> Result<Principal, Fault> {
    if !wire.encrypted {
        return Err(PgError::fatal("28000", "this port requires TLS; connect with sslmode=verify-full").into());
    }
    wire.put(Out::Authentication(Authentication::CleartextPassword))?;
    wire.flush().await?;
    let password = match wire.receive().await? {
        Some(In::PasswordMessageFamily(message)) => message.into_password().ok(),
        Some(_) => None,
        // psql disconnects in order to prompt for the password.
        None => return Err(io::Error::from(io::ErrorKind::ConnectionAborted).into()),
    };
    let password = password.ok_or_else(|| PgError::fatal("08P01", "expected a password message"))?.password;
    match security.authenticator.password(Component::Broker, user, &password).await {
        Ok(principal) => {
            wire.awaits_login = false;
            Ok(principal)
        }
        Err(error @ Error::Busy) => Err(PgError::fatal("53300", error.to_string()).into()),
        Err(_) => {
            tracing::warn!(%client, user = security.authenticator.known_name(user), "PostgreSQL login failed");
            Err(PgError::fatal("28P01", format!("password authentication failed for user \"{user}\"")).into())
        }
    }
}
