//! Opens the port of the QUIC query protocol.

use super::Member;
use super::security::ClientCertificates;
use anyhow::{Context, Result};
use cluster_base::data_dir::DataDir;
use cluster_doors::quic::Listener;
use std::net::SocketAddr;
use tokio::runtime::Handle;

/// `None` without a port.
pub(crate) fn bind(
    member: &Member,
    port: Option<u16>,
    dir: &DataDir,
    hosts: &[String],
    certificates: &ClientCertificates,
    runtime: &Handle,
    sockets: usize,
) -> Result<Option<(Listener, SocketAddr)>> {
    let Some(port) = port else { return Ok(None) };
    let tls = certificates.tls(&member.ensure_credentials(dir, hosts)?.clone());
    let address = SocketAddr::new(member.listen, port);
    let _entered = runtime.enter();
    let listener = Listener::bind_sharded(address, &tls, sockets)
        .with_context(|| format!("cannot listen on UDP {address}; choose another port with --quic-port"))?;
    let advertised = SocketAddr::new(member.address.ip, listener.address()?.port());
    Ok(Some((listener, advertised)))
}
