//! Rotates node certificates and the CA. Each step changes the trust policy in the catalog, which the nodes follow.

use std::sync::Arc;
use std::time::Duration;

use cluster_catalog::records::PutRecord;
use cluster_catalog::{Body, CatalogClient, Command, State};
use cluster_transport::{Authority, Signer, TrustPolicy, renewal};
use cluster_types::clock::now_ms;
use cluster_types::feature_level;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};

use crate::join::JoinService;
use crate::{Coordinator, Error, Result};

/// Namespace and key of the [`TrustPolicy`].
pub const POLICY_RECORD: (&str, &str) = ("cluster", "trustPolicy");

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Step {
    /// Gives every node a new key and certificate.
    Nodes,
    /// Creates a CA, which the nodes trust but do not use yet.
    Prepare,
    /// Replaces all node certificates by ones of the new CA.
    Activate,
    /// Ends the trust in the old CA.
    Retire,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Certificates {
    phase: &'static str,
    version: u64,
    /// Every node has followed the last step.
    converged: bool,
    ca_bundle: String,
    nodes: Vec<NodeCertificate>,
    #[serde(skip)]
    next_ca_key_exists: bool,
}

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct NodeCertificate {
    instance: String,
    current: bool,
    expires_at_ms: Option<u64>,
    fingerprint: Option<String>,
    issuer: Option<String>,
    error: Option<String>,
}

/// `None` until the first rotation.
pub fn trust_policy(state: &State) -> Option<TrustPolicy> {
    serde_json::from_str(&state.record(POLICY_RECORD.0, POLICY_RECORD.1)?.value).ok()
}

fn effective_policy(state: &State, signer: &Signer) -> TrustPolicy {
    let initial = || TrustPolicy { current: signer.current().certificate().to_owned(), ..TrustPolicy::default() };
    trust_policy(state).unwrap_or_else(initial)
}

impl Coordinator {
    pub async fn certificates(&self, state: &State, service: &JoinService) -> Certificates {
        let policy = effective_policy(state, &service.signer);
        let calls: Vec<_> = state.topology().nodes().map(|node| renewal::status(self.link(), node.id)).collect();
        let answers = join_all(calls).await;
        let next_ca_key_exists = answers.iter().flatten().any(|status| status.has_next_ca_key);
        let nodes = state.topology().nodes().zip(answers).map(|(node, answer)| match answer {
            Ok(status) => NodeCertificate {
                instance: node.name(),
                current: status.settled && status.policy_version == policy.version,
                expires_at_ms: Some(status.expires_ms),
                fingerprint: Some(status.fingerprint),
                issuer: Some(status.issuer),
                error: None,
            },
            Err(error) => {
                NodeCertificate { instance: node.name(), error: Some(error.to_string()), ..Default::default() }
            }
        });
        let nodes: Vec<_> = nodes.collect();
        let phase = match (&policy.next, &policy.previous) {
            (Some(_), _) => "prepared",
            (_, Some(_)) => "activated",
            _ => "stable",
        };
        let converged = nodes.iter().all(|node| node.current);
        Certificates {
            phase,
            version: policy.version,
            converged,
            ca_bundle: policy.bundle(),
            nodes,
            next_ca_key_exists,
        }
    }

    /// Returns whether the step changes anything. The nodes follow within seconds.
    pub async fn rotate(&self, service: Arc<JoinService>, step: Step, dry_run: bool) -> Result<bool> {
        let catalog = self.catalog().clone();
        blocking(move || Ok(catalog.barrier()?)).await?;
        let state = self.state();
        state
            .require_level(feature_level::CERTIFICATE_ROTATION, "certificate rotation")
            .map_err(cluster_catalog::Error::from)?;
        let needed =
            is_needed(step, &effective_policy(&state, &service.signer), &self.certificates(&state, &service).await)?;
        if needed && !dry_run {
            blocking(move || take(step, &state, &service)).await?;
        }
        Ok(needed)
    }
}

fn is_needed(step: Step, policy: &TrustPolicy, status: &Certificates) -> Result<bool> {
    let first = |step: &str| Err(Error::Refused(format!("run `gamay cluster rotate-ca {step}` first")));
    match (step, policy.next.is_some(), policy.previous.is_some()) {
        // A node that is down follows when it returns.
        (Step::Nodes, ..) | (Step::Prepare, false, false) => Ok(true),
        // The new key is lost if its controller failed before the others had copied it.
        (Step::Prepare, true, _) => Ok(!status.next_ca_key_exists),
        (Step::Prepare | Step::Activate, _, true) | (Step::Retire, false, false) => Ok(false),
        (Step::Activate, false, _) => first("prepare"),
        (Step::Retire, true, _) => first("activate"),
        _ if status.converged => Ok(true),
        _ => {
            let behind: Vec<_> = status.nodes.iter().filter(|node| !node.current).map(|node| &*node.instance).collect();
            Err(Error::Refused(format!(
                "this would cut off {}, which did not confirm the previous step; wait for them, start them or remove them",
                behind.join(", ")
            )))
        }
    }
}

fn take(step: Step, state: &State, service: &JoinService) -> Result<()> {
    let failed = |error: cluster_transport::Error| Error::Busy(cluster_types::error_chain(&error));
    let (mut policy, mut new_key) = (effective_policy(state, &service.signer), None);
    policy.version += 1;
    match step {
        Step::Nodes => {
            // Certificates state their age in whole seconds.
            policy.renew_before = now_ms() as u64 / 1000 + 1;
            std::thread::sleep(Duration::from_secs(1));
        }
        Step::Prepare => {
            let key = new_key.insert(Authority::generate(service.signer.current().cluster()).map_err(failed)?);
            policy.next = Some(key.certificate().to_owned());
        }
        Step::Activate => policy.previous = policy.next.take().map(|next| std::mem::replace(&mut policy.current, next)),
        Step::Retire => policy.previous = None,
    }
    let (namespace, key) = POLICY_RECORD;
    let record = PutRecord {
        namespace: namespace.to_owned(),
        key: key.to_owned(),
        value: Some(serde_json::to_string(&policy).expect("a policy has only string keys")),
        if_version: Some(state.record(namespace, key).map_or(0, |record| record.version)),
    };
    service.catalog.propose(Command::new(service.catalog.operation(), Body::PutRecord(record)))?;
    // Saved only now, so that the loser of two concurrent requests cannot overwrite the winner's key.
    new_key.map_or(Ok(()), |key| service.signer.prepare(key).map_err(failed))
}

async fn blocking(call: impl FnOnce() -> Result<()> + Send + 'static) -> Result<()> {
    tokio::task::spawn_blocking(call).await.map_err(|error| Error::Busy(error.to_string()))?
}
