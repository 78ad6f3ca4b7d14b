//! What a client says before its first query.

use super::Postgres;
use super::error::PgError;
use super::wire::{Fault, Wire};
use pgwire::messages::cancel::CancelRequest;
use pgwire::messages::response::{GssEncResponse, SslResponse};
use pgwire::messages::startup::{SecretKey, Startup};
use pgwire::messages::{PgWireBackendMessage as Out, PgWireFrontendMessage as In, SslNegotiationMetaMessage};

/// Until the client says who it is. `None`: it wanted nothing more.
pub(super) async fn begin(wire: &mut Wire, door: &Postgres) -> Result<Option<Startup>, Fault> {
    wire.expect(true, true);
    // One request for each kind of encryption, and the message itself.
    for _ in 0..3 {
        match wire.receive().await? {
            Some(In::SslNegotiation(SslNegotiationMetaMessage::PostgresSsl(_))) => match &door.security {
                Some(security) if !wire.encrypted => wire.encrypt(&security.tls).await?,
                _ => wire.put(Out::SslResponse(SslResponse::Refuse))?,
            },
            Some(In::SslNegotiation(SslNegotiationMetaMessage::PostgresGss(_))) => {
                wire.put(Out::GssEncResponse(GssEncResponse::Refuse))?
            }
            Some(_) => break,
            None => return Ok(None),
        }
        wire.flush().await?;
    }
    wire.expect(false, true);
    match wire.receive().await? {
        Some(In::Startup(startup)) if startup.protocol_number_major == 3 => {
            wire.expect(false, false);
            Ok(Some(startup))
        }
        Some(In::CancelRequest(CancelRequest { pid, secret_key: SecretKey::I32(secret), .. })) => {
            door.cancel((pid, secret));
            Ok(None)
        }
        None => Ok(None),
        Some(_) => Err(PgError::fatal("08P01", "this port speaks version 3 of PostgreSQL's protocol").into()),
    }
}
