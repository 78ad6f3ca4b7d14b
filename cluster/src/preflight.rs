//! Checks whether a node would start, without changing anything or disturbing the one that runs.

use crate::hardware::Hardware;
use crate::options::{ExtraOptions, NodeOptions};
use crate::ports::{Port, Ports, TCP};
use crate::roles::addresses;
use crate::roles::identity::Identity;
use crate::roles::security::ClientCertificates;
use anyhow::{Context, Result, bail, ensure};
use cluster_base::data_dir::DataDir;
use cluster_base::net::{holder, listener};
use cluster_deepstore::SharedStore;
use cluster_types::{NodeRole, Roles};
use rustix::fs::{Access, access};
use shard::Shards;
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::{IpAddr, TcpListener, UdpSocket};
use std::path::Path;
use std::sync::Arc;

/// Returns what the node would use, and any warnings.
pub(crate) fn check(options: &NodeOptions, extra: &ExtraOptions) -> Result<Vec<String>> {
    let cluster = &extra.cluster;
    let advertised = cluster.advertise.as_ref().map(|name| addresses::advertised(options.listen, name)).transpose()?;
    let address = advertised.unwrap_or(options.listen);
    listener::check_specific(address)?;
    UdpSocket::bind((options.listen, 0))
        .with_context(|| format!("--listen: this host cannot use {}", options.listen))?;
    addresses::check_seeds(&cluster.seeds)?;
    ClientCertificates::load(cluster, address)?;
    if let Some(url) = &cluster.deep_store {
        SharedStore::open(url).context("--deep-store")?;
    }
    if let Some(file) = &extra.query_log {
        ensure!(!file.is_dir(), "--query-log: {} is a directory", file.display());
        let folder = std::path::absolute(file)?.with_file_name("");
        // A start creates the data directory, but no other.
        if folder != std::path::absolute(&options.data_dir)? || file.exists() {
            check_writable(if file.exists() { file } else { &folder }).context("--query-log")?;
        }
    }

    let identity = check_data_dir(&options.data_dir)?;
    if let Some(identity) = &identity {
        identity.check_flags(&options.data_dir, cluster)?;
    }
    let roles = identity.as_ref().map(|identity| identity.roles).or(cluster.roles).unwrap_or(Roles::ALL);
    check_ports(options.listen, Ports::of(options, extra, roles), &options.data_dir)?;

    let hardware = Hardware::of_node(options, roles).context("hardware profile")?;
    let shards =
        Shards::start_tuned(hardware.shard_options(), hardware.tuning(), Arc::new(crate::broker::functions()))?;
    let mut notes = [hardware.summary(), hardware.warnings, shards.report()].concat();
    if identity.is_none() && cluster.join.is_none() && !roles.contains(NodeRole::Controller) {
        notes.push("this node has not joined a cluster yet, so its first start needs --join".to_owned());
    }
    if cluster.deep_store.is_some() && !roles.contains(NodeRole::Controller) {
        notes.push("this node starts only if a controller has set the same --deep-store".to_owned());
    }
    Ok(notes)
}

fn check_data_dir(root: &Path) -> Result<Option<Identity>> {
    let root = std::path::absolute(root)?;
    let existing = root.ancestors().find(|path| path.exists()).unwrap_or(&root);
    ensure!(existing.is_dir(), "--data-dir: {} is not a directory", existing.display());
    check_writable(existing).context("--data-dir")?;
    if root.exists() {
        DataDir::check(&root)?;
    }
    Identity::load(&root)
}

fn check_writable(path: &Path) -> Result<()> {
    access(path, Access::WRITE_OK).with_context(|| format!("cannot write to {}", path.display()))
}

/// Only those without which the node does not start.
fn check_ports(listen: IpAddr, ports: Ports, data_dir: &Path) -> Result<()> {
    let running = DataDir::owner(data_dir);
    let mut names = BTreeMap::new();
    for port @ Port { name, protocol, .. } in ports.all() {
        let Some(number @ 1..) = port.required() else { continue };
        if let Some(other) = names.insert((protocol, number), name) {
            bail!("--{other}-port and --{name}-port are both {number}; change one");
        }
        let bound = match protocol {
            TCP => TcpListener::bind((listen, number)).map(drop),
            _ => UdpSocket::bind((listen, number)).map(drop),
        };
        match bound {
            Err(error) if error.kind() == ErrorKind::AddrInUse => ensure!(
                running.is_some_and(|pid| holder::has_port(pid, protocol, number)),
                "{name} port {number} on {listen} is in use; free it, or choose another with --{name}-port. If this \
                 node's own process has it, run the check as root or as the node's user"
            ),
            bound => bound.with_context(|| format!("--{name}-port: cannot listen on {listen}, port {number}"))?,
        }
    }
    Ok(())
}
