//! Ends the claims of pods that are back, extends those of pods that are away, and keeps rolling updates going.

use super::admission::UNUSED_CLAIM_SECONDS;
use super::api_server::ApiServer;
use super::controllers::{Claim, Controller, Status};
use super::objects::{REVISION_LABEL, SET_LABEL, StatefulSet};
use super::operator::OperatorArgs;
use anyhow::{Context, Result};
use cluster_types::clock::now_ms;
use std::collections::HashMap;
use std::time::{Duration, Instant};

const INTERVAL: Duration = Duration::from_secs(2);
/// A node that lags behind the catalog shows it within this time.
const SETTLE_TIME: Duration = Duration::from_secs(5);
const UPDATE_RETRY_INTERVAL: Duration = Duration::from_secs(15);
const UPDATE_CONDITION: &str = "gamay/UpdatePending";

#[derive(Default)]
struct Reconciler {
    /// By claim id.
    recovered_since: HashMap<String, Instant>,
    updates_retried: Option<Instant>,
}

/// Never returns. Every step is safe to repeat, so several replicas run it without electing a leader.
pub(super) fn run(args: &OperatorArgs) {
    let mut reconciler = Reconciler::default();
    let mut logged = None;
    loop {
        let problem = reconciler.round(args).err().map(|error| format!("{error:#}"));
        match &problem {
            _ if problem == logged => {}
            Some(error) => tracing::warn!("cannot check the claims: {error}"),
            None => tracing::info!("checking the claims again"),
        }
        logged = problem;
        std::thread::sleep(INTERVAL);
    }
}

impl Reconciler {
    fn round(&mut self, args: &OperatorArgs) -> Result<()> {
        let earlier = std::mem::take(&mut self.recovered_since);
        let api = ApiServer::new(args)?;
        let sets = api.stateful_sets()?;
        let controller = Controller::connect(&api)?;
        let mut status = None;
        for claim in &controller.claims {
            let outcome = match maintain(&api, &controller, &sets, &mut status, claim) {
                Ok(true) => self.end_when_settled(&controller, claim, earlier.get(claim.id()).copied()),
                other => other.map(drop),
            };
            // The remaining claims expire unless they are extended.
            if let Err(error) = outcome {
                tracing::warn!(claim = claim.id(), "cannot check the claim: {error:#}");
            }
        }
        if self.updates_retried.is_none_or(|at| at.elapsed() >= UPDATE_RETRY_INTERVAL) {
            self.updates_retried = Some(Instant::now());
            retry_updates(&api, &sets)?;
        }
        Ok(())
    }

    fn end_when_settled(&mut self, controller: &Controller, claim: &Claim, since: Option<Instant>) -> Result<()> {
        let since = since.unwrap_or_else(Instant::now);
        if since.elapsed() < SETTLE_TIME {
            self.recovered_since.insert(claim.id().to_owned(), since);
            return Ok(());
        }
        controller.release(claim)?;
        tracing::info!(claim = claim.id(), "ended the claim");
        self.updates_retried = None;
        Ok(())
    }
}

/// Extends the claim of a pod that has left, and returns whether it is no longer needed. `status` is a cache.
fn maintain(
    api: &ApiServer<'_>,
    controller: &Controller,
    sets: &[StatefulSet],
    status: &mut Option<Status>,
    claim: &Claim,
) -> Result<bool> {
    let Some((name, uid)) = claim.pod(api.args) else { return Ok(false) };
    let pod = api.pod(name)?;
    if pod.as_ref().is_some_and(|pod| pod.uid() == uid && !pod.is_terminating()) {
        return Ok(false);
    }

    // One renewal covers the whole absence, so the claim outlives any outage of the operator.
    let seconds = |key: &str| claim.0[key].as_i64().map(|ms| ms / 1000).with_context(|| format!("it has no {key}"));
    let deadline = seconds("createdAtMs")? + i64::from(api.args.max_away_seconds);
    if seconds("expiresAtMs")? + UNUSED_CLAIM_SECONDS < deadline {
        controller.renew(claim, (deadline - now_ms() / 1000).clamp(1, i64::from(api.args.max_away_seconds)))?;
    }

    let Some(pod) = pod else { return Ok(!sets.iter().any(|set| set.recreates(name))) };
    if !pod.is_ready() {
        return Ok(false);
    }
    let fetched = status.take().map_or_else(|| controller.status(), Ok)?;
    Ok(status.insert(fetched).node_in(&pod)?.is_some_and(|node| claim.has_recovered(&pod, node)))
}

/// After refusals the StatefulSet controller backs off for many minutes, but any change to a pod makes it try again.
fn retry_updates(api: &ApiServer<'_>, sets: &[StatefulSet]) -> Result<()> {
    for set in sets.iter().filter(|set| set.is_updating() && !set.update_revision().is_empty()) {
        let outdated = format!("{SET_LABEL}={},{REVISION_LABEL}!={}", set.name(), set.update_revision());
        for pod in api.pods(&outdated, 1)? {
            api.set_condition(&pod, UPDATE_CONDITION, true)?;
        }
    }
    Ok(())
}
