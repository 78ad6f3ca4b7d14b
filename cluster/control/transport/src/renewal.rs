//! Keeps a node's certificate valid for its host names, and its keys in line with the cluster's [`TrustPolicy`].

use crate::authority::{Authority, NODE_VALIDITY_SECONDS, PublicKey, fingerprint};
use crate::credentials::{Credentials, NodeKey};
use crate::error::{Error, invalid};
use crate::{Certificate, QuicLink, Signer, TrustPolicy};
use cluster_base::rpc::{Link, Method, Request, RpcError, from_json, to_json};
use cluster_types::retry::RetryPolicy;
use cluster_types::{NodeId, Plane, Roles, error_chain};
use futures_util::stream::{self, StreamExt};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::spawn_blocking;

static RENEW: Method = Method { name: "certificate.renew", plane: Plane::Control, callers: Roles::ANY };
static CA_KEY: Method = Method { name: "certificate.caKey", plane: Plane::Control, callers: Roles::CONTROLLER };
static STATUS: Method = Method { name: "certificate.status", plane: Plane::Control, callers: Roles::CONTROLLER };
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const RETRY: RetryPolicy = RetryPolicy::from_millis(2_000, 16_000);
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// What a node presents and trusts.
#[derive(Debug, Serialize, Deserialize)]
pub struct CertificateStatus {
    pub expires_ms: u64,
    pub fingerprint: String,
    pub issuer: String,
    pub policy_version: u64,
    /// Nothing remains to be done for that version.
    pub settled: bool,
    pub has_next_ca_key: bool,
}

pub async fn status(link: &Arc<dyn Link>, node: NodeId) -> Result<CertificateStatus, RpcError> {
    link.call_json(node, &STATUS, &(), CALL_TIMEOUT).await
}

/// On a controller: signs certificates with the id and roles of the caller's current one, and shares the CA keys with
/// other controllers. They cannot go through the catalog, which every node holds.
pub fn serve(link: &(dyn Link + 'static), signer: Signer) {
    let keys = signer.clone();
    link.serve_json(&CA_KEY, move |_, certificate: String| {
        let key = keys.find(&certificate).map(|key| key.to_pem());
        async { key.ok_or_else(|| RpcError::Failed("this controller lacks the CA key".to_owned())) }
    });
    let sign = move |request: Request| {
        let (key, hosts): (PublicKey, Vec<String>) = from_json(&request.body)?;
        let signed = signer.current().sign(&key, request.caller, request.roles, &hosts);
        signed.map(|certificate| to_json(&certificate)).map_err(|error| RpcError::Refused(error.to_string()))
    };
    link.serve(&RENEW, Arc::new(move |request| stream::iter([sign(request)]).boxed()));
}

/// Runs on every node.
#[derive(Clone)]
pub struct Renewal {
    pub link: Arc<QuicLink>,
    pub credentials: Credentials,
    pub signer: Option<Signer>,
    pub dir: PathBuf,
    pub hosts: Vec<String>,
}

impl Renewal {
    /// Runs until dropped. `cluster` returns the controllers, and the policy if it was ever changed.
    pub async fn run(self, cluster: impl Fn() -> (Vec<NodeId>, Option<TrustPolicy>)) {
        self.run_while(|| true, cluster).await;
    }

    /// Like [`Renewal::run`], but waits while the clock is wrong: a certificate with a wrong date locks the node out.
    pub async fn run_while(
        self,
        is_clock_right: impl Fn() -> bool,
        cluster: impl Fn() -> (Vec<NodeId>, Option<TrustPolicy>),
    ) {
        let (credentials, signer, hosts) = (self.credentials.clone(), self.signer.clone(), self.hosts.clone());
        self.rpc().serve_json(&STATUS, move |_, (): ()| {
            std::future::ready(Ok(describe(&credentials, signer.as_ref(), &hosts)))
        });
        let mut backoff = RETRY.backoff();
        loop {
            if !is_clock_right() {
                tokio::time::sleep(CHECK_INTERVAL).await;
                continue;
            }
            let (controllers, policy) = cluster();
            let interval = match self.step(&controllers, policy).await {
                Ok(()) => {
                    backoff.reset();
                    CHECK_INTERVAL
                }
                Err(error) => {
                    tracing::warn!(error = %error_chain(&error), "cannot update the certificates; will retry");
                    backoff.next_delay()
                }
            };
            tokio::time::sleep(interval).await;
        }
    }

    async fn step(&self, controllers: &[NodeId], policy: Option<TrustPolicy>) -> Result<(), Error> {
        if let Some(policy) = policy.filter(|policy| policy.version > self.credentials.policy().version) {
            self.install(self.credentials.with_policy(policy)?).await?;
        }
        let policy = self.credentials.policy();
        if let Some(signer) = self.signer.clone().filter(|signer| signer.current().certificate() != policy.current) {
            self.obtain_ca_key(controllers, &policy.current).await?;
            let current = policy.current.clone();
            spawn_blocking(move || signer.activate(&current)).await.map_err(invalid)??;
        }
        if self.credentials.needs_renewal(&self.hosts) {
            let key = NodeKey::generate()?;
            let certificate: Certificate = self.call_any(controllers, &RENEW, (key.public_key(), &self.hosts)).await?;
            // A controller may be a moment behind the policy.
            if certificate.ca == policy.current {
                let renewed = Credentials::new(key, certificate)?.with_policy(policy.clone())?;
                if !renewed.is_timely() {
                    return Err(invalid("the new certificate has a wrong date; compare the controllers' clocks"));
                }
                self.install(renewed).await?;
                tracing::info!("renewed the node certificate");
            }
        }
        match &policy.next {
            Some(next) => self.obtain_ca_key(controllers, next).await,
            None => Ok(()),
        }
    }

    async fn obtain_ca_key(&self, controllers: &[NodeId], certificate: &str) -> Result<(), Error> {
        let Some(signer) = self.signer.clone().filter(|signer| signer.find(certificate).is_none()) else {
            return Ok(());
        };
        let pem: String = self.call_any(controllers, &CA_KEY, certificate).await?;
        spawn_blocking(move || signer.prepare(Authority::from_pem(&pem)?)).await.map_err(invalid)?
    }

    /// The shared credentials change last, so that a failure is retried and the status never runs ahead.
    async fn install(&self, new: Credentials) -> Result<(), Error> {
        let (saved, dir) = (new.clone(), self.dir.clone());
        spawn_blocking(move || saved.save(&dir)).await.map_err(invalid)??;
        self.link.use_credentials(&new)?;
        let retires_ca = self.credentials.policy().previous.is_some() && new.policy().previous.is_none();
        if retires_ca || new.chain() != self.credentials.chain() {
            self.link.reconnect().await;
        }
        self.credentials.replace(&new);
        Ok(())
    }

    async fn call_any<R: DeserializeOwned>(
        &self,
        controllers: &[NodeId],
        method: &'static Method,
        request: impl Serialize,
    ) -> Result<R, Error> {
        let mut failure = RpcError::Unreachable("no controller is known".to_owned());
        for controller in controllers {
            let call = self.rpc().call_json(*controller, method, &request, CALL_TIMEOUT);
            match call.await {
                Ok(response) => return Ok(response),
                Err(error) => failure = error,
            }
        }
        Err(Error::Renewal(failure))
    }

    fn rpc(&self) -> &(dyn Link + 'static) {
        &*self.link
    }
}

fn describe(credentials: &Credentials, signer: Option<&Signer>, hosts: &[String]) -> CertificateStatus {
    let (policy, chain) = (credentials.policy(), credentials.chain());
    let has_next_ca_key = signer.zip(policy.next.as_ref()).is_some_and(|(signer, next)| signer.find(next).is_some());
    let has_keys =
        |signer: &Signer| signer.current().certificate() == policy.current && has_next_ca_key == policy.next.is_some();
    CertificateStatus {
        expires_ms: 1000 * (credentials.identity().issued + NODE_VALIDITY_SECONDS),
        fingerprint: fingerprint(&chain[0]),
        issuer: fingerprint(&chain[1]),
        policy_version: policy.version,
        settled: !credentials.needs_renewal(hosts) && signer.is_none_or(has_keys),
        has_next_ca_key,
    }
}
