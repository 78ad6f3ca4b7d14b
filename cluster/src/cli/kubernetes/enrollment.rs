//! Tells a starting pod its zone and SKU, and lets one with an empty volume join or found the cluster.
//!
//! The cluster exists from the moment that its credentials are in the Secret. Until then the founder listens on
//! loopback only, so a founder that fails half-way leaves no cluster that anyone could have joined.

use super::api_server::{ApiServer, Credentials};
use super::controllers::Controller;
use super::objects::{Pod, SET_LABEL, string};
use anyhow::{Context, Result, bail, ensure};
use cluster_types::NodeRole;
use serde::{Deserialize, Serialize};
use serde_json::json;

const EMPTY_CONDITION: &str = "gamay/EmptyVolume";
const JOIN_TOKEN_SECONDS: u32 = 300;
const PODS_MAX: usize = 500;

#[derive(Serialize, Deserialize)]
#[serde(tag = "volume", rename_all = "camelCase")]
pub(super) enum Request {
    Empty,
    Member,
    Founded { credentials: Credentials },
}

#[derive(Serialize, Deserialize)]
pub(super) struct Enrollment {
    pub labels: HostLabels,
    pub action: Action,
}

#[derive(Serialize, Deserialize)]
pub(super) struct HostLabels {
    pub zone: String,
    pub sku: Option<String>,
}

#[derive(PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Action {
    Start,
    Found,
    Join { token: String },
}

/// The roles and the zone come from Kubernetes, never from the caller.
pub(super) fn enroll(api: &ApiServer<'_>, pod: &Pod, request: Request) -> Result<Enrollment> {
    let all = api.node_labels(pod.host())?;
    let label = |name: &str| Some(string(&all[name]).to_owned()).filter(|value| !value.is_empty());
    let zone = label(&api.args.zone_label)
        .with_context(|| format!("node {} lacks the label {}", pod.host(), api.args.zone_label))?;
    let action = match request {
        Request::Member => Action::Start,
        Request::Empty if api.credentials()?.0.is_some() => join(api, pod, &zone)?,
        Request::Empty => {
            if pod.roles().contains(NodeRole::Controller) && !pod.has_condition(EMPTY_CONDITION) {
                api.set_condition(pod, EMPTY_CONDITION, true)?;
            }
            check_may_found(api, pod)?;
            Action::Found
        }
        Request::Founded { credentials } => {
            publish(api, pod, &credentials)?;
            Action::Start
        }
    };
    if action != Action::Found && pod.has_condition(EMPTY_CONDITION) {
        api.set_condition(pod, EMPTY_CONDITION, false)?;
    }
    Ok(Enrollment { labels: HostLabels { zone, sku: label(&api.args.sku_label) }, action })
}

fn join(api: &ApiServer<'_>, pod: &Pod, zone: &str) -> Result<Action> {
    ensure!(!pod.has_started(), "the pod already runs a node");
    let request = json!({"roles": pod.roles(), "zone": zone, "ttlSeconds": JOIN_TOKEN_SECONDS});
    let issued = Controller::connect(api)?.post("/cluster/joinTokens", &request)?;
    tracing::info!(pod = pod.name(), zone, "issued a join token");
    Ok(Action::Join { token: issued["token"].as_str().context("the controller sent no token")?.to_owned() })
}

fn publish(api: &ApiServer<'_>, pod: &Pod, credentials: &Credentials) -> Result<()> {
    match api.credentials()?.0 {
        Some(stored) if stored == *credentials => Ok(()),
        Some(_) => bail!("the Secret {} is another cluster's; give this pod an empty volume", api.args.secret),
        None => {
            check_may_found(api, pod)?;
            api.store_credentials(credentials)
        }
    }
}

/// A missing or empty Secret is not proof enough, since it may have been lost.
fn check_may_found(api: &ApiServer<'_>, pod: &Pod) -> Result<()> {
    let secret = &api.args.secret;
    let founder = api.args.founder.as_deref().with_context(|| format!("the Secret {secret} is missing or empty"))?;
    ensure!(
        pod.name() == founder,
        "the Secret {secret} is missing or empty; waiting for {founder} to found the cluster"
    );
    if let Some(member) = api.pods(SET_LABEL, PODS_MAX)?.iter().find(|other| other.has_started()) {
        bail!("{} belongs to a cluster, so no other is founded; restore the Secret {secret}", member.name());
    }

    let expected = api.args.expected_controllers;
    let controllers = api.pods("gamay/controller=true", PODS_MAX)?;
    let empty = controllers.iter().filter(|other| other.name() == founder || other.has_condition(EMPTY_CONDITION));
    let empty = empty.count();
    ensure!(
        empty >= expected,
        "a cluster is founded only when all {expected} controllers have started on empty volumes, and {empty} have; \
         if there was a cluster before, restore the Secret {secret}"
    );
    Ok(())
}
