//! The admission webhook: a pod that serves is evicted or deleted only under a maintenance claim.

use super::api_server::ApiServer;
use super::controllers::{CLAIMS, Claim, Controller};
use super::objects::{Pod, SKIP_GATE_LABEL, string};
use super::operator::OperatorArgs;
use crate::cli::cluster::items;
use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};

/// A claim expires after this if its pod stays, as when a drain is interrupted. The reconciler extends the others.
pub(super) const UNUSED_CLAIM_SECONDS: i64 = 120;

/// Decides the `request` of an AdmissionReview. An error is the reason for a refusal.
pub(super) fn admit(api: &ApiServer<'_>, request: &Value) -> Result<()> {
    // The deletion of a collection names each pod only in `oldObject`.
    let name = request["oldObject"]["metadata"]["name"].as_str().or(request["name"].as_str());
    let Some(pod) = api.pod(name.context("the request names no pod")?)? else { return Ok(()) };
    if pod.is_terminating() || !pod.is_running() || pod.label(SKIP_GATE_LABEL) == "true" {
        return Ok(());
    }
    let controller = match Controller::connect(api) {
        Ok(controller) => controller,
        // Replacing this pod may be what restores the quorum.
        Err(_) if !pod.has_started() => return Ok(()),
        Err(error) => bail!("{error:#}; to stop the pod unchecked, label it {SKIP_GATE_LABEL}=true"),
    };
    let status = controller.status()?;
    let Some(node) = status.node_in(&pod)? else {
        // A claim would keep a failed node's replicas from being rebuilt.
        ensure!(!pod.is_ready(), "the pod is ready, but its node has not registered its address yet");
        return Ok(());
    };

    let sets = api.stateful_sets()?;
    let Some(set) = sets.iter().find(|set| set.recreates(pod.name())) else {
        bail!("{} would not come back; run `gamay decommission {}`, or scale up again", pod.name(), node["id"])
    };
    // `kubectl drain --dry-run=server` says so only inside the Eviction.
    let dry_run = request["dryRun"] == true || request["object"]["deleteOptions"]["dryRun"][0].is_string();
    let stop = Stop { args: api.args, controller: &controller, pod: &pod, node, dry_run };
    match controller.claims.iter().find(|claim| claim.entry(node).is_some()) {
        Some(claim) => stop.under(claim),
        None => stop.claim(request["operation"] == "DELETE" && set.may_be_updating(&pod)),
    }
}

/// The AdmissionReview that answers a request. On 429, `kubectl drain` and autoscalers try again.
pub(super) fn response(uid: &Value, decision: &Result<()>) -> Value {
    let mut response = json!({"uid": uid, "allowed": decision.is_ok()});
    if let Err(reason) = decision {
        response["status"] = json!({"code": 429, "reason": "TooManyRequests", "message": format!("{reason:#}")});
    }
    json!({"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": response})
}

struct Stop<'a> {
    args: &'a OperatorArgs,
    controller: &'a Controller,
    pod: &'a Pod,
    node: &'a Value,
    dry_run: bool,
}

impl Stop<'_> {
    /// Follows a claim that exists: that of an earlier attempt, an administrator or a migration.
    fn under(&self, claim: &Claim) -> Result<()> {
        let mut current = claim.clone();
        match claim.pod(self.args) {
            Some((_, uid)) if uid != self.pod.uid() && claim.has_recovered(self.pod, self.node) => {
                bail!("the pod has just come back, and claim {} is about to end", claim.id())
            }
            Some((_, uid)) if uid == self.pod.uid() && !self.dry_run => {
                current = self.controller.renew(claim, UNUSED_CLAIM_SECONDS)?;
            }
            _ => {}
        }
        let entry = current.entry(self.node).context("its claim has just ended")?;
        ensure!(entry["waitingFor"].is_null(), "claim {} waits: {}", claim.id(), string(&entry["waitingFor"]));
        Ok(())
    }

    fn claim(&self, deploy: bool) -> Result<()> {
        let request = json!({
            "instances": [self.node["id"].to_string()],
            "reason": Claim::reason_for(self.args, self.pod),
            "ttlSeconds": UNUSED_CLAIM_SECONDS,
            "allowDowntime": self.args.allow_downtime,
            "drain": !self.args.allow_downtime,
            "deploy": deploy,
            "dryRun": self.dry_run,
        });
        let verdict = self.controller.post(CLAIMS, &request)?;
        if let Some(denial) = items(&verdict["denied"]).next() {
            let reason = string(&denial["reason"]).replace("pass --allow-downtime", "set maintenance.allowDowntime");
            bail!("{}: {reason}", string(&denial["code"]));
        }
        ensure!(verdict["approved"][0].is_string(), "its sole replicas have to move to other servers first");
        if !self.dry_run {
            let claim = string(&verdict["claimId"]);
            tracing::info!(pod = self.pod.name(), claim, "the pod may stop");
        }
        Ok(())
    }
}
