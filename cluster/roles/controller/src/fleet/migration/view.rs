//! A migration as JSON and as counts.

use std::collections::BTreeMap;

use cluster_catalog::State;
use serde_json::{Value, json};

use super::{Host, LOCK, Migration, unreadable};
use crate::Result;
use crate::fleet::name;

/// The job, with the phase and the checks of every host.
pub fn describe(state: &State, id: &str) -> Result<Value> {
    let migration = Migration::load(state, id)?;
    let describe = |host: &Host<'_>| {
        let progress = &host.progress;
        Ok(json!({
            "instance": host.name(state),
            "nodeId": host.id,
            "hostId": host.host_id(state),
            "selected": !migration.companions.contains(&host.id),
            "mayStop": state.topology().is_claimed(host.id).then(|| host.may_stop(state)),
            "tenant": migration.tenant_names[host.tenant.id.as_str()],
            "zone": state.topology().node(host.id).map_or(&progress.zone, |node| &node.zone),
            "phase": progress.phase,
            "sinceMs": (progress.since_ms > 0).then_some(progress.since_ms),
            "wave": (progress.wave > 0).then_some(progress.wave),
            "attempts": progress.attempt,
            "rollback": progress.undo,
            "replacement": progress.replacement.map(|id| name(state.topology(), id)),
            "message": progress.message,
            "checks": host.tenant.step::<Vec<Value>>(&host.checks_key()).map_err(unreadable)?.unwrap_or_default(),
        }))
    };
    let mut hosts: Vec<_> = migration.hosts.iter().collect();
    hosts.sort_by_key(|host| (host.progress.wave == 0, host.progress.wave));
    let mut view = crate::jobs::view::details(state, migration.job);
    view["options"] = json!(migration.options);
    for (key, value) in json!(migration.steps).as_object().into_iter().flatten() {
        view["options"][key] = value.clone();
    }
    view["rollback"] = migration.rollback.into();
    view["wave"] = migration.wave().into();
    view["hosts"] = hosts.into_iter().map(describe).collect::<Result<Value>>()?;
    Ok(view)
}

/// The hosts of the unfinished migration, by phase.
pub fn phase_counts(state: &State) -> BTreeMap<String, u64> {
    let migration = state.jobs().lock_holder(LOCK).and_then(|job| Migration::load(state, &job.id).ok());
    let mut counts = BTreeMap::new();
    for host in migration.iter().flat_map(|migration| &migration.hosts) {
        *counts.entry(host.progress.phase.name()).or_default() += 1;
    }
    counts
}
