//! Issues join tokens and exchanges each for one node certificate.

use crate::{Error, Result};
use cluster_base::rpc::RpcError;
use cluster_catalog::records::PutRecord;
use cluster_catalog::{Body, CatalogClient, Command, State};
use cluster_transport::{Admission, JoinRequest, JoinToken, Signer, TrustPolicy};
use cluster_types::clock::now_ms;
use cluster_types::feature_level;
use cluster_types::{ClusterId, NodeAddress, NodeId, NodeRole, Plane, Roles};
use serde::{Deserialize, Serialize};
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

/// The namespace of the tokens' records.
pub const TOKENS: &str = "auth.joinTokens";
const TTL_SECONDS_MAX: u64 = 7 * 24 * 3600;

/// A token's record, stored under the digest of its secret.
#[derive(Serialize, Deserialize)]
struct Grant {
    roles: Roles,
    zone: String,
    expires_ms: i64,
    node: NodeId,
    /// The fingerprint of the key that used the token. That key may ask again, in case the response was lost.
    used_by: Option<String>,
}

/// What a joining node was started with.
#[derive(Serialize, Deserialize)]
pub struct Applicant {
    pub hosts: Vec<String>,
    pub roles: Option<Roles>,
    pub zone: Option<String>,
}

/// What a joining node learns.
#[derive(Serialize, Deserialize)]
pub struct Membership {
    pub cluster: ClusterId,
    pub node: NodeId,
    pub roles: Roles,
    pub zone: String,
    pub controllers: Vec<(NodeId, NodeAddress)>,
    /// The CA and its key in PEM, for controllers only.
    pub authority: Option<String>,
    pub trust: Option<TrustPolicy>,
}

/// Calls block.
pub struct JoinService {
    pub catalog: Arc<dyn CatalogClient>,
    pub signer: Signer,
}

impl JoinService {
    /// Returns the token and its expiry time; a dry run returns no token.
    pub fn issue(&self, roles: Roles, zone: &str, ttl_seconds: u64, dry_run: bool) -> Result<(Option<String>, i64)> {
        let zone = parse_label(zone).map_err(|error| Error::Invalid(format!("zone {error}")))?;
        if roles.contains(NodeRole::Minion) {
            self.catalog
                .snapshot()
                .require_level(feature_level::MINIONS, "the minion role")
                .map_err(cluster_catalog::Error::from)?;
        }
        if roles == Roles::NONE {
            return Err(Error::Invalid("name at least one role: controller, broker or server".to_owned()));
        }
        if !(1..=TTL_SECONDS_MAX).contains(&ttl_seconds) {
            return Err(Error::Invalid(format!("a token lasts from 1 to {TTL_SECONDS_MAX} seconds")));
        }
        let (state, now) = (self.catalog.snapshot(), now_ms());
        let expires_ms = now + 1000 * ttl_seconds as i64;
        if dry_run {
            return Ok((None, expires_ms));
        }
        let expired = |value: &str| serde_json::from_str::<Grant>(value).is_ok_and(|grant| grant.expires_ms < now);
        // Removing two for each one added bounds both the records and the work.
        for (key, _) in state.records(TOKENS).filter(|(_, record)| expired(&record.value)).take(2) {
            self.put(key, None, None)?;
        }
        let addresses = controllers(&state).into_iter().map(|(id, address)| (id, address.socket(Plane::Control)));
        let token = JoinToken::generate(&self.signer.current(), addresses.collect());
        let grant = Grant { roles, zone, expires_ms, node: new_node_id(), used_by: None };
        self.put(&token.secret().digest(), Some(&grant), Some(0))?;
        Ok((Some(token.to_string()), expires_ms))
    }

    pub fn admit(&self, request: JoinRequest<Applicant>) -> Result<Admission<Membership>, RpcError> {
        let refuse =
            |why: &str| RpcError::Refused(format!("the join token {why}; create another with `gamay cluster token`"));
        let failed = |error: cluster_catalog::Error| RpcError::Failed(error.to_string());
        self.catalog.barrier().map_err(failed)?;
        let (state, key, applicant) = (self.catalog.snapshot(), request.secret.digest(), request.payload);
        let record = state.record(TOKENS, &key).ok_or_else(|| refuse("is unknown or has expired"))?;
        let mut grant: Grant = serde_json::from_str(&record.value).map_err(|_| refuse("cannot be read"))?;
        let user = Some(request.public_key.fingerprint());
        if grant.used_by.is_some() && grant.used_by != user {
            return Err(refuse("has already been used"));
        }
        if grant.expires_ms < now_ms() {
            return Err(refuse("has expired"));
        }
        if applicant.roles.is_some_and(|roles| roles != grant.roles)
            || applicant.zone.is_some_and(|zone| zone != grant.zone)
        {
            return Err(refuse(&format!("is for --roles {} --zone {}", grant.roles, grant.zone)));
        }
        let (authority, trust) = (self.signer.current(), crate::certificates::trust_policy(&state));
        let certificate = authority.sign(&request.public_key, grant.node, grant.roles, &applicant.hosts);
        let certificate = certificate.map_err(|error| RpcError::Refused(error.to_string()))?;
        grant.used_by = user;
        // The loser of a race retries, and is then refused above.
        self.put(&key, Some(&grant), Some(record.version)).map_err(failed)?;
        let Grant { node, roles, zone, .. } = grant;
        let authority = roles.contains(NodeRole::Controller).then(|| authority.to_pem());
        let payload = Membership {
            cluster: state.cluster(),
            node,
            roles,
            zone,
            controllers: controllers(&state),
            authority,
            trust,
        };
        Ok(Admission { certificate, payload })
    }

    fn put(&self, key: &str, grant: Option<&Grant>, if_version: Option<u64>) -> cluster_catalog::Result<()> {
        let value = grant.map(|grant| serde_json::to_string(grant).expect("a grant has only string keys"));
        let body = Body::PutRecord(PutRecord { namespace: TOKENS.to_owned(), key: key.to_owned(), value, if_version });
        self.catalog.propose(Command::new(self.catalog.operation(), body)).map(drop)
    }
}

pub fn controllers(state: &State) -> Vec<(NodeId, NodeAddress)> {
    state.topology().nodes_with(NodeRole::Controller).map(|node| (node.id, node.address)).collect()
}

pub fn new_node_id() -> NodeId {
    // The standard library seeds this hasher from the operating system.
    NodeId((RandomState::new().hash_one(()) >> 11).max(1))
}

/// Checks the name of a zone, host, SKU or tag.
pub fn parse_label(label: &str) -> Result<String, String> {
    let valid =
        (1..=128).contains(&label.len()) && label.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_.:".contains(&b));
    valid.then(|| label.to_owned()).ok_or_else(|| format!("{label:?} must be 1 to 128 letters, digits or `-_.:`"))
}
