//! Who this node is: created by the first start or by a join, and kept in the data directory.

use super::options::ClusterOptions;
use anyhow::{Context, Result, bail, ensure};
use cluster_base::data_dir::DataDir;
use cluster_base::durable;
use cluster_controller::join::{Applicant, Membership, new_node_id};
use cluster_transport::{Authority, JoinToken, NodeKey};
use cluster_types::retry::RetryPolicy;
use cluster_types::{ClusterId, NodeAddress, NodeId, NodeRole, Roles};
use serde::{Deserialize, Serialize};
use std::io::{self, Read};
use std::path::Path;
use std::time::{Duration, Instant};
use tokio::runtime::Handle;

const FILE: &str = "identity";
const ALREADY_JOINED: &str = "already belongs to a cluster; leave out --join, or use an empty --data-dir";
pub(super) const DEFAULT_ZONE: &str = "default";
pub(crate) const TLS_DIR: &str = "tls";
pub(super) const JOIN_PATIENCE: Duration = Duration::from_secs(60);
const JOIN_RETRY: RetryPolicy = RetryPolicy::constant_millis(500);

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Identity {
    pub node: NodeId,
    pub cluster: ClusterId,
    pub roles: Roles,
    /// Set once the node has cluster ports.
    pub zone: Option<String>,
    /// The digest of the token with which the node joined.
    joined_with: Option<String>,
    /// The other controllers, so that a node that has lost its catalog finds them.
    pub seeds: Vec<(NodeId, NodeAddress)>,
}

impl Identity {
    pub fn load(root: &Path) -> Result<Option<Identity>> {
        let path = root.join(FILE);
        match std::fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            read => read
                .and_then(|json| Ok(serde_json::from_slice(&json)?))
                .with_context(|| format!("read {}", path.display())),
        }
    }

    /// A controller that a recovery creates. Its first start may set the zone.
    pub fn recovered(node: NodeId, cluster: ClusterId, roles: Roles) -> Identity {
        Identity { node, cluster, roles, zone: Some(DEFAULT_ZONE.to_owned()), joined_with: None, seeds: Vec::new() }
    }

    pub fn establish(dir: &DataDir, options: &ClusterOptions, hosts: &[String], runtime: &Handle) -> Result<Identity> {
        let identity = match (Identity::load(dir.root())?, &options.join) {
            (Some(saved), _) => saved,
            (None, Some(_)) if has_catalog(dir)? => bail!("{} {ALREADY_JOINED}", dir.root().display()),
            (None, Some(token)) => runtime.block_on(join(dir, token, options, hosts))?,
            (None, None) => found(dir, options)?,
        };
        identity.check_flags(dir.root(), options)?;
        Ok(identity)
    }

    /// Refuses flags that contradict what the first start has fixed.
    pub fn check_flags(&self, root: &Path, options: &ClusterOptions) -> Result<()> {
        if let Some(token) = &options.join {
            ensure!(self.joined_with == Some(token.secret().digest()), "{} {ALREADY_JOINED}", root.display());
        }
        ensure!(
            options.roles.is_none_or(|roles| roles == self.roles),
            "this node has the roles {}, which cannot change; add a new node with other roles",
            self.roles
        );
        if let (Some(asked), Some(zone), Some(_)) = (&options.zone, &self.zone, &self.joined_with) {
            ensure!(
                asked == zone,
                "this node joined in zone {zone}, which cannot change; add a new node in zone {asked}"
            );
        }
        Ok(())
    }

    pub fn save(&self, root: &Path) -> Result<()> {
        replace_file(&root.join(FILE), &serde_json::to_string_pretty(self)?)
    }
}

/// Writes a file of mode 0600 atomically and durably. An unchanged file is left alone, so a full disk stops no restart.
pub(crate) fn replace_file(path: &Path, content: &str) -> Result<()> {
    if std::fs::read(path).is_ok_and(|present| present == content.as_bytes()) {
        return Ok(());
    }
    durable::replace(path, content.as_bytes(), durable::PRIVATE).with_context(|| format!("write {}", path.display()))
}

pub(super) fn has_catalog(dir: &DataDir) -> io::Result<bool> {
    let names =
        std::fs::read_dir(dir.catalog())?.map(|entry| Ok(entry?.file_name())).collect::<io::Result<Vec<_>>>()?;
    Ok(names.iter().any(|name| name == "slots" || name.to_string_lossy().starts_with("raft-")))
}

fn found(dir: &DataDir, options: &ClusterOptions) -> Result<Identity> {
    let roles = options.roles.unwrap_or(Roles::ALL);
    ensure!(
        roles.contains(NodeRole::Controller),
        "the first node of a cluster must be a controller; others need --join TOKEN"
    );
    ensure!(
        has_catalog(dir)? || !dir.root().join(TLS_DIR).join("node-key.pem").exists(),
        "an earlier join did not finish; pass --join TOKEN again, or use an empty --data-dir for a new cluster"
    );
    let mut cluster = [0; 16];
    std::fs::File::open("/dev/urandom")
        .and_then(|mut random| random.read_exact(&mut cluster))
        .context("read /dev/urandom")?;
    let identity = Identity {
        node: new_node_id(),
        cluster: ClusterId(cluster),
        roles,
        zone: None,
        joined_with: None,
        seeds: Vec::new(),
    };
    identity.save(dir.root())?;
    Ok(identity)
}

async fn join(dir: &DataDir, token: &JoinToken, options: &ClusterOptions, hosts: &[String]) -> Result<Identity> {
    let tls = dir.root().join(TLS_DIR);
    let key = NodeKey::load_or_generate(&tls)?;
    let applicant = Applicant { hosts: hosts.to_vec(), roles: options.roles, zone: options.zone.clone() };
    let started = Instant::now();
    let mut backoff = JOIN_RETRY.backoff();
    let (credentials, membership) = loop {
        match cluster_transport::join(token, key.clone(), &applicant).await {
            Err(error @ cluster_transport::Error::JoinUnavailable(_)) if started.elapsed() < JOIN_PATIENCE => {
                tracing::warn!("{error}; trying again");
                tokio::time::sleep(backoff.next_delay()).await;
            }
            joined => break joined?,
        }
    };
    let Membership { cluster, node, roles, zone, controllers, authority, trust } = membership;
    if let Some(pem) = authority {
        Authority::from_pem(&pem)?.save(&tls)?;
    }
    credentials.with_policy(trust.unwrap_or_else(|| credentials.policy()))?.save(&tls)?;
    // Saved last: until then the same command joins again.
    let identity = Identity {
        node,
        cluster,
        roles,
        zone: Some(zone),
        joined_with: Some(token.secret().digest()),
        seeds: controllers,
    };
    identity.save(dir.root())?;
    Ok(identity)
}
