//! The operator's calls to the Gamay controllers, and how pods map to their nodes and claims.

use super::api_server::ApiServer;
use super::https::Https;
use super::objects::{Pod, string};
use super::operator::OperatorArgs;
use crate::cli::cluster::items;
use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};
use std::sync::mpsc;
use std::time::Duration;

pub(super) const CLAIMS: &str = "/maintenance/claims";
/// Every controller is asked within this time. With one call's timeout, it must fit in the time for a decision.
const ASK_ALL_WITHIN: Duration = Duration::from_secs(3);

pub(super) struct Controller {
    client: Https,
    /// As they were at the time of connecting.
    pub claims: Vec<Claim>,
}

impl Controller {
    /// Connects to the first controller that has a quorum and accepts the credentials. The calls overlap, because one
    /// without a quorum is slow to say so.
    pub fn connect(api: &ApiServer<'_>) -> Result<Controller> {
        let (credentials, _) = api.credentials()?;
        let credentials = credentials.with_context(|| format!("the Secret {} is missing or empty", api.args.secret))?;
        let head_start = ASK_ALL_WITHIN / u32::try_from(api.args.controllers.len().max(1))?;
        let (sender, answers) = mpsc::channel::<Result<Controller>>();
        let mut failures = Vec::new();
        for url in &api.args.controllers {
            let client = Https::new(url, &credentials.ca, &credentials.token)?
                .with_header(cluster_api::CONSISTENT_READ_HEADER, "true");
            let sender = sender.clone();
            std::thread::Builder::new().spawn(move || {
                // Nobody listens once another controller has answered.
                let _ = sender.send(Controller::with_claims(client));
            })?;
            match answers.recv_timeout(head_start) {
                Ok(Ok(controller)) => return Ok(controller),
                Ok(Err(error)) => failures.push(format!("{error:#}")),
                Err(_) => {}
            }
        }
        drop(sender);
        for answer in answers {
            match answer {
                Ok(controller) => return Ok(controller),
                Err(error) => failures.push(format!("{error:#}")),
            }
        }
        // Callers log the error whenever its text changes.
        failures.sort();
        bail!("no controller with a quorum accepts the operator's calls ({})", failures.join("; "))
    }

    fn with_claims(client: Https) -> Result<Controller> {
        let list = client.call("GET", CLAIMS, None)?.success()?;
        let claims = items(&list["claims"]).cloned().map(Claim).collect();
        Ok(Controller { client, claims })
    }

    pub fn post(&self, path: &str, body: &Value) -> Result<Value> {
        self.client.call("POST", path, Some(body))?.success()
    }

    pub fn status(&self) -> Result<Status> {
        self.client.call("GET", "/cluster/status?nodesOnly=true", None)?.success().map(Status)
    }

    pub fn renew(&self, claim: &Claim, seconds: i64) -> Result<Claim> {
        let path = format!("{CLAIMS}/{}", claim.id());
        self.client.call("PUT", &path, Some(&json!({"ttlSeconds": seconds})))?.success().map(Claim)
    }

    /// Succeeds too if another replica of the operator was first.
    pub fn release(&self, claim: &Claim) -> Result<()> {
        let response = self.client.call("DELETE", &format!("{CLAIMS}/{}", claim.id()), None)?;
        if response.status == 404 { Ok(()) } else { response.success().map(drop) }
    }
}

pub(super) struct Status(Value);

impl Status {
    /// The node that runs in the pod. Those that are down do not count, because addresses are reused.
    pub fn node_in(&self, pod: &Pod) -> Result<Option<&Value>> {
        let address = format!("_{}_", pod.address());
        let nodes: Vec<&Value> = items(&self.0["nodes"])
            .filter(|node| node["state"] != "down" && node["hostId"] == pod.host())
            .filter(|node| string(&node["instance"]).contains(&address))
            .collect();
        ensure!(nodes.len() <= 1, "several nodes are still registered at {}", pod.address());
        Ok(nodes.first().copied())
    }
}

/// The reason of a claim names its pod, so the operator keeps no state of its own.
#[derive(Clone)]
pub(super) struct Claim(pub Value);

impl Claim {
    pub fn reason_for(args: &OperatorArgs, pod: &Pod) -> String {
        format!("{}{} {}", Claim::prefix(args), pod.name(), pod.uid())
    }

    /// The name and uid of the pod, if this release's operator took the claim.
    pub fn pod(&self, args: &OperatorArgs) -> Option<(&str, &str)> {
        string(&self.0["reason"]).strip_prefix(Claim::prefix(args).as_str())?.split_once(' ')
    }

    pub fn id(&self) -> &str {
        string(&self.0["claimId"])
    }

    /// The claim's entry for a node of the cluster's status.
    pub fn entry(&self, node: &Value) -> Option<&Value> {
        items(&self.0["instances"]).find(|entry| entry["nodeId"] == node["id"])
    }

    /// Whether the pod serves again with all its replicas. After the loss of its volume it is another node, and the
    /// claim must end too, so that the old node's replicas are rebuilt.
    pub fn has_recovered(&self, pod: &Pod, node: &Value) -> bool {
        pod.is_ready() && node["state"] == "up" && self.entry(node).is_none_or(|entry| entry["healthy"] == true)
    }

    fn prefix(args: &OperatorArgs) -> String {
        format!("kubernetes {}/{}: ", args.namespace, args.release)
    }
}
