//! Renews a node's certificate before it expires, and when the node's host names change.

use crate::authority::{Authority, PublicKey};
use crate::credentials::Credentials;
use cluster_base::rpc::{Link, Method, Request, RpcError, from_json, to_json};
use cluster_types::{NodeId, Plane, Roles};
use futures_util::stream::{self, StreamExt};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

static RENEW: Method = Method { name: "certificate.renew", plane: Plane::Control, callers: Roles::ANY };
const CHECK_INTERVAL: Duration = Duration::from_secs(3600);
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// On a controller: signs a new certificate with the id and roles of the caller's current one.
pub fn serve(link: &dyn Link, authority: Authority) {
    let sign = move |request: Request| {
        let (key, hosts): (PublicKey, Vec<String>) = from_json(&request.body)?;
        let signed = authority.sign(&key, request.caller, request.roles, &hosts);
        signed.map(|certificate| to_json(&certificate)).map_err(|error| RpcError::Refused(error.to_string()))
    };
    link.serve(&RENEW, Arc::new(move |request| stream::iter([sign(request)]).boxed()));
}

/// On every node, until dropped: keeps the certificate in `dir` valid for `hosts`.
pub async fn run(
    link: Arc<dyn Link>,
    credentials: Credentials,
    dir: PathBuf,
    hosts: Vec<String>,
    controllers: impl Fn() -> Vec<NodeId>,
) {
    loop {
        for controller in controllers() {
            if !credentials.needs_renewal(&hosts) {
                break;
            }
            match renew(&link, controller, credentials.clone(), dir.clone(), &hosts).await {
                Ok(()) => tracing::info!("renewed the node certificate"),
                Err(error) => tracing::warn!(%controller, %error, "cannot renew the node certificate"),
            }
        }
        tokio::time::sleep(if credentials.needs_renewal(&hosts) { RETRY_INTERVAL } else { CHECK_INTERVAL }).await;
    }
}

async fn renew(
    link: &Arc<dyn Link>,
    controller: NodeId,
    credentials: Credentials,
    dir: PathBuf,
    hosts: &[String],
) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    let request = (credentials.key().public_key(), hosts.to_vec());
    let certificate: crate::Certificate = link.call_json(controller, &RENEW, &request, CALL_TIMEOUT).await?;
    // Saved first, so that a failed write is retried.
    let renewed = Credentials::new(credentials.key().clone(), certificate.clone())?;
    tokio::task::spawn_blocking(move || renewed.save(&dir)).await??;
    Ok(credentials.replace(certificate)?)
}
