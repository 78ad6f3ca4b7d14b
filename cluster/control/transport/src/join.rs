//! How a node without a certificate gets one.

use crate::authority::{Certificate, PublicKey};
use crate::credentials::{Credentials, NodeKey};
use crate::endpoint::Limits;
use crate::error::Error;
use crate::token::{JoinSecret, JoinToken};
use crate::{outbound, tls, wire};
use bytes::Bytes;
use cluster_base::rpc::{RpcError, from_json, to_json};
use cluster_types::Plane;
use quinn::{Connection, Endpoint};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;
use tokio::time::timeout;

pub(crate) const JOIN_METHOD: &str = "cluster.join";
pub(crate) const JOIN_BYTES_MAX: usize = 64 << 10;
pub(crate) const JOIN_TIMEOUT: Duration = Duration::from_secs(30);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// What a joining node sends. Nothing in it is verified yet.
#[derive(Debug, Serialize, Deserialize)]
pub struct JoinRequest<Q> {
    pub secret: JoinSecret,
    pub public_key: PublicKey,
    pub payload: Q,
}

/// A controller's response to a valid token.
#[derive(Serialize, Deserialize)]
pub struct Admission<R> {
    pub certificate: Certificate,
    pub payload: R,
}

/// Tries each controller of `token` once. The secret is sent only after the controller's certificate is verified.
pub async fn join<Q: Serialize, R: DeserializeOwned>(
    token: &JoinToken,
    key: NodeKey,
    payload: &Q,
) -> Result<(Credentials, R), Error> {
    let request = to_json(&JoinRequest { secret: token.secret().clone(), public_key: key.public_key(), payload });
    let mut config = tls::client(vec![token.ca_fingerprint.clone()], None)?;
    config.transport_config(Limits::of(Plane::Control).caller_transport());
    let mut failures = Vec::new();
    let mut all_foreign = true;
    for &(node, address) in &token.controllers {
        let any: IpAddr = if address.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        let local = SocketAddr::new(any, 0);
        let mut endpoint =
            Endpoint::client(local).map_err(|source| Error::Bind { plane: "control", address: local, source })?;
        endpoint.set_default_client_config(config.clone());
        let error = match outbound::connect(endpoint, node, address, CONNECT_TIMEOUT).await {
            Ok(connection) => match timeout(JOIN_TIMEOUT, exchange(&connection, request.clone())).await {
                Ok(Ok(Admission { certificate, payload })) => {
                    return Ok((Credentials::new(key, certificate)?, payload));
                }
                Ok(Err(RpcError::Refused(reason))) => return Err(Error::JoinRefused(reason)),
                Ok(Err(error)) => error,
                Err(_) => RpcError::Timeout,
            },
            Err(error) => error,
        };
        all_foreign &= matches!(error, RpcError::Refused(_));
        failures.push(format!("{address}: {error}"));
    }
    let failures = failures.join("; ");
    if all_foreign {
        return Err(Error::JoinRefused(format!("the token belongs to another cluster ({failures})")));
    }
    Err(Error::JoinUnavailable(failures))
}

async fn exchange<R: DeserializeOwned>(connection: &Connection, request: Bytes) -> Result<Admission<R>, RpcError> {
    let mut response = wire::send_request(connection, JOIN_METHOD, request, None).await?;
    from_json(&wire::read_response(&mut response).await?.unwrap_or_default())
}
