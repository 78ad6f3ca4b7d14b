//! Jobs as JSON.

use std::net::SocketAddr;

use cluster_catalog::State;
use cluster_catalog::jobs::Job;
use cluster_types::NodeRole;
use serde_json::{Value, json};

use crate::{Error, Result};

pub fn find<'a>(state: &'a State, id: &str) -> Result<&'a Job> {
    state.jobs().get(id).ok_or_else(|| Error::NotFound {
        what: "job",
        name: id.to_owned(),
        hint: "; see `gamay jobs list`".to_owned(),
    })
}

pub fn summary(job: &Job) -> Value {
    json!({
        "jobId": job.id,
        "kind": job.kind,
        "parentId": job.parent,
        "title": job.title,
        "status": job.status,
        "message": job.message,
        "done": job.done,
        "total": job.total,
        "attempt": job.attempt,
        "createdAtMs": job.created_ms,
        "updatedAtMs": job.updated_ms,
    })
}

/// Adds the children and the history.
pub fn details(state: &State, job: &Job) -> Value {
    let mut view = summary(job);
    view["children"] = state.jobs().children(&job.id).map(summary).collect();
    view["history"] = job.history().map(|event| json!(event)).collect();
    view["controllers"] = controller_urls(state).into();
    view
}

/// Lets a client follow a job that replaces the controllers it started with.
pub fn controller_urls(state: &State) -> Vec<String> {
    let controllers = state.topology().nodes_with(NodeRole::Controller).filter(|node| node.up);
    controllers
        .map(|node| {
            format!(
                "{}://{}",
                if node.https { "https" } else { "http" },
                SocketAddr::new(node.address.ip, node.controller_port)
            )
        })
        .collect()
}
