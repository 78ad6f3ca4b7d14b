//! Finds the HTTP ports of the cluster member that owns a data directory.

use super::client::Client;
use super::{connection, start_flags};
use crate::roles::addresses;
use anyhow::{Context, Result};
use cluster_types::{NodeRole, Roles};
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use toml::Value;

#[derive(serde::Deserialize)]
struct Identity {
    roles: Roles,
}

/// A client for each port, or `None` if no member has started in `data_dir`.
pub(super) fn clients(data_dir: &Path) -> Result<Option<Vec<(&'static str, Client)>>> {
    let Some(flags) = start_flags::saved(data_dir)? else { return Ok(None) };
    let path = data_dir.join("identity");
    let identity = std::fs::read(&path).with_context(|| format!("read {}", path.display()))?;
    let Identity { roles } = serde_json::from_slice(&identity).with_context(|| format!("read {}", path.display()))?;
    let listen: IpAddr = flags.get("listen").and_then(Value::as_str).unwrap_or("127.0.0.1").parse()?;
    let advertised = flags.get("advertise").and_then(Value::as_str).map(|name| addresses::advertised(listen, name));
    let ip = advertised.transpose()?.unwrap_or(listen);
    let secure = !listen.is_loopback()
        || !ip.is_loopback()
        || flags.get("secure").and_then(Value::as_bool) == Some(true)
        || flags.contains_key("tls-cert");
    let scheme = if secure { "https" } else { "http" };
    connection::trust_ca_of(data_dir);
    let (controller, broker) = (roles.contains(NodeRole::Controller), roles.contains(NodeRole::Broker));
    let mut clients = Vec::new();
    for (role, open) in [("controller", controller), ("broker", broker), ("server", !controller && !broker)] {
        if open {
            let port = flags.get(&format!("{role}-port")).and_then(Value::as_integer);
            let port = port.with_context(|| format!("the saved flags have no {role}-port; restart the node"))?;
            let url = format!("{scheme}://{}", SocketAddr::new(ip, port.try_into()?));
            clients.push((role, Client::new(&url, role)?));
        }
    }
    Ok(Some(clients))
}
