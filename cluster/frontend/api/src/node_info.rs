//! What this process runs on and what it uses.

use crate::cluster::directory::Directory;
use crate::{ApiError, AppState};
use axum::Json;
use axum::extract::State;
use serde_json::{Value, json};

/// This node's machine, limits and addresses
#[utoipa::path(get, path = "/appconfigs", tag = "Cluster",
    responses((status = 200, description = "`{\"systemConfig\", \"runtimeConfig\", \"pinotConfig\"}`")))]
pub(crate) async fn app_configs(State(app): State<AppState>) -> Json<Value> {
    let facts = app.broker.facts();
    Json(json!({
        "systemConfig": {
            "arch": std::env::consts::ARCH,
            "name": std::env::consts::OS,
            "machine": facts.machine,
            "notes": facts.notes,
        },
        "runtimeConfig": {
            "version": env!("CARGO_PKG_VERSION"),
            "executor": facts.executor,
            "memoryLimitBytes": facts.memory_bytes,
            "concurrentQueriesLimit": app.broker.running().limit(),
            "startTimeMs": facts.started_ms,
        },
        "pinotConfig": {
            "instanceId": facts.name,
            "controller": facts.controller,
            "broker": facts.broker,
            "postgres": facts.postgres,
            "flightSql": facts.flight,
        },
    }))
}

/// The tags of this broker
#[utoipa::path(get, path = "/instance/tags", tag = "Instance", responses((status = 200, description = "tags")))]
pub(crate) async fn tags(State(app): State<AppState>) -> Result<Json<Value>, ApiError> {
    Ok(Json(json!(Directory::of(&app).instance(&app.broker_id())?.tags())))
}

/// The time and the memory that each running query has used on this node
#[utoipa::path(get, path = "/debug/queries/resourceUsage", tag = "Query",
    responses((status = 200, description = "`[{\"queryId\", \"runningMs\", \"allocatedBytes\"}]`")))]
pub(crate) async fn query_usage(State(app): State<AppState>) -> Json<Value> {
    let running = app.broker.running();
    let usage = running.list().into_iter().map(|query| {
        json!({"queryId": query.id.to_string(), "runningMs": query.running_ms, "allocatedBytes": running.memory_bytes(query.id)})
    });
    Json(usage.collect())
}

/// The CPU time of each thread of this node
#[utoipa::path(get, path = "/debug/threads/resourceUsage", tag = "Query",
    responses((status = 200, description = "`[{\"threadId\", \"name\", \"cputimeMS\"}]`")))]
pub(crate) async fn thread_usage(State(app): State<AppState>) -> Result<Json<Value>, ApiError> {
    app.control(|_| {
        let threads =
            std::fs::read_dir("/proc/self/task").map_err(|e| ApiError::internal(format!("read /proc: {e}")))?;
        // A thread may end while the list is read.
        let stats = threads.filter_map(|thread| std::fs::read_to_string(thread.ok()?.path().join("stat")).ok());
        Ok::<_, ApiError>(Json(stats.filter_map(|stat| describe_thread(&stat)).collect()))
    })
    .await
}

fn describe_thread(stat: &str) -> Option<Value> {
    /// Linux reports 100 ticks per second, whatever its own rate.
    const TICK_MS: u64 = 10;
    let (head, fields) = stat.rsplit_once(") ")?;
    let (id, name) = head.split_once(" (")?;
    let user_and_system = fields.split(' ').skip(11).take(2).map(|ticks| ticks.parse::<u64>().ok());
    Some(json!({"threadId": id, "name": name, "cputimeMS": TICK_MS * user_and_system.sum::<Option<u64>>()?}))
}
