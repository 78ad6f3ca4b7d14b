//! Log levels at run time, and the latest log lines of each node. The whole log goes to stderr.

use crate::cluster::context::Cluster;
use crate::cluster::directory::Directory;
use crate::extract::{Parameters, Path};
use crate::{ApiError, AppState};
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use cluster_base::rpc::{Link, Method};
use cluster_types::sync::lock;
use cluster_types::{Plane, Roles};
use serde_json::{Value, json};
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tracing::level_filters::LevelFilter;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

static READ: Method = Method { name: "node.recentLog", plane: Plane::Bulk, callers: Roles::CONTROLLER };
static RECENT: Mutex<VecDeque<u8>> = Mutex::new(VecDeque::new());
static LEVELS: Mutex<Option<Levels>> = Mutex::new(None);

const FILE: &str = "recent.log";
const ROOT: &str = "root";
const RECENT_BYTES_MAX: usize = 1 << 20;
const LOGGERS_MAX: usize = 256;
const NAME_BYTES_MAX: usize = 200;
const READ_TIMEOUT: Duration = Duration::from_secs(10);

struct Levels {
    /// By prefix of the module path; the root has the empty one.
    by_target: BTreeMap<String, LevelFilter>,
    apply: Box<dyn Fn(&str) + Send>,
}

/// Lets the API change the process's log filter. `apply` gets directives such as `warn,cluster=info`.
pub fn control(directives: &str, apply: impl Fn(&str) + Send + 'static) {
    let pairs = directives.split(',').map(|directive| directive.rsplit_once('=').unwrap_or(("", directive)));
    let mut by_target = BTreeMap::from([(String::new(), LevelFilter::OFF)]);
    by_target.extend(pairs.filter_map(|(target, level)| Some((target.to_owned(), level.parse().ok()?))));
    *lock(&LEVELS) = Some(Levels { by_target, apply: Box::new(apply) });
}

/// A log writer that keeps the latest lines in memory.
pub struct Recent;

impl std::io::Write for Recent {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        let (mut recent, kept) = (lock(&RECENT), &bytes[..bytes.len().min(RECENT_BYTES_MAX)]);
        while recent.len() + kept.len() > RECENT_BYTES_MAX {
            let line = recent.iter().position(|byte| *byte == b'\n').map_or(recent.len(), |end| end + 1);
            recent.drain(..line);
        }
        recent.extend(kept);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// Offers this node's lines to the controllers.
pub fn serve(link: &Arc<dyn Link>) {
    link.serve_json(&READ, |_, (): ()| async { Ok(recent()) });
}

pub(crate) fn node_routes() -> OpenApiRouter<AppState> {
    OpenApiRouter::new()
        .routes(routes!(list))
        .routes(routes!(get, set))
        .routes(routes!(files))
        .routes(routes!(download))
}

pub(crate) fn cluster_routes() -> OpenApiRouter<AppState> {
    OpenApiRouter::new().routes(routes!(all_files)).routes(routes!(files_of)).routes(routes!(download_from))
}

fn recent() -> String {
    String::from_utf8_lossy(lock(&RECENT).make_contiguous()).into_owned()
}

fn with_levels(visit: impl FnOnce(&mut Levels) -> Result<Value, ApiError>) -> Result<Json<Value>, ApiError> {
    let foreign = || ApiError::not_found("the program that embeds this node manages the log");
    visit(lock(&LEVELS).as_mut().ok_or_else(foreign)?).map(Json)
}

fn target(name: &str) -> Result<&str, ApiError> {
    if name.len() > NAME_BYTES_MAX || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_:".contains(&byte)) {
        return Err(ApiError::bad_request(
            "a logger is `root` or the start of a module path, such as cluster_broker::query",
        ));
    }
    Ok(if name == ROOT { "" } else { name })
}

/// The loggers of this node that have a level of their own
#[utoipa::path(get, path = "/loggers", tag = "Logger", responses((status = 200, description = "names")))]
async fn list() -> Result<Json<Value>, ApiError> {
    with_levels(|levels| Ok(levels.by_target.keys().map(|name| if name.is_empty() { ROOT } else { name }).collect()))
}

/// The level in effect for a logger of this node
#[utoipa::path(get, path = "/loggers/{loggerName}", tag = "Logger", params(("loggerName" = String, Path)),
    responses((status = 200, description = "`{\"name\", \"level\"}`"), (status = 404, description = "no such logger")))]
async fn get(Path(name): Path<String>) -> Result<Json<Value>, ApiError> {
    let target = target(&name)?;
    with_levels(|levels| {
        let nearest = levels.by_target.iter().rfind(|(prefix, _)| target.starts_with(*prefix));
        Ok(json!({"name": name, "level": nearest.map(|(_, level)| level.to_string().to_uppercase())}))
    })
}

/// Set the level of a logger of this node, until it restarts
#[utoipa::path(put, path = "/loggers/{loggerName}", tag = "Logger", params(("loggerName" = String, Path),
    ("level" = String, Query, description = "OFF, ERROR, WARN, INFO, DEBUG or TRACE")),
    responses((status = 200, description = "`{\"name\", \"level\"}`"), (status = 404, description = "no such logger")))]
async fn set(Path(name): Path<String>, parameters: Parameters) -> Result<Json<Value>, ApiError> {
    let level = parameters.one("level")?.filter(|level| level.starts_with(char::is_alphabetic));
    let level = level.and_then(|level| level.parse::<LevelFilter>().ok());
    let level = level.ok_or_else(|| ApiError::bad_request("level must be OFF, ERROR, WARN, INFO, DEBUG or TRACE"))?;
    let target = target(&name)?;
    with_levels(|levels| {
        if levels.by_target.len() >= LOGGERS_MAX && !levels.by_target.contains_key(target) {
            return Err(ApiError::bad_request(format!("at most {LOGGERS_MAX} loggers can have a level of their own")));
        }
        levels.by_target.insert(target.to_owned(), level);
        let directives: Vec<_> = levels.by_target.iter().map(|(target, level)| format!("{target}={level}")).collect();
        (levels.apply)(directives.join(",").trim_start_matches('='));
        Ok(json!({"name": name, "level": level.to_string().to_uppercase()}))
    })
}

/// The log files of this node
#[utoipa::path(get, path = "/loggers/files", tag = "Logger", responses((status = 200, description = "names")))]
async fn files() -> Json<Value> {
    Json(json!([FILE]))
}

/// The last MiB of this node's log
#[utoipa::path(get, path = "/loggers/download", tag = "Logger", params(("filePath" = String, Query, description = "recent.log")),
    responses((status = 200, description = "text"), (status = 404, description = "no such file")))]
async fn download(parameters: Parameters) -> Result<String, ApiError> {
    check_file(&parameters).map(|()| recent())
}

/// The log files of all instances that are up
#[utoipa::path(get, path = "/loggers/instances", tag = "Logger", responses((status = 200, description = "`{instance: [name]}`")))]
async fn all_files(State(app): State<AppState>) -> Json<Value> {
    Json(
        Directory::of(&app).instances().filter(|instance| instance.node.up).map(|up| (up.name(), vec![FILE])).collect(),
    )
}

/// The log files of an instance
#[utoipa::path(get, path = "/loggers/instances/{instanceName}", tag = "Logger", params(("instanceName" = String, Path)),
    responses((status = 200, description = "names"), (status = 404, description = "no such instance")))]
async fn files_of(State(app): State<AppState>, Path(name): Path<String>) -> Result<Json<Value>, ApiError> {
    Directory::of(&app).instance(&name)?;
    Ok(files().await)
}

/// The last MiB of an instance's log
#[utoipa::path(get, path = "/loggers/instances/{instanceName}/download", tag = "Logger",
    params(("instanceName" = String, Path), ("filePath" = String, Query, description = "recent.log")),
    responses((status = 200, description = "text"), (status = 404, description = "no such instance or file"),
    (status = 503, description = "the instance does not answer")))]
async fn download_from(cluster: Cluster, Path(name): Path<String>, parameters: Parameters) -> Result<String, ApiError> {
    check_file(&parameters)?;
    let node = Directory::of(&cluster.app).instance(&name)?.node.id;
    let read = cluster.context.link().call_json(node, &READ, &(), READ_TIMEOUT).await;
    read.map_err(|error| ApiError::new(StatusCode::SERVICE_UNAVAILABLE, format!("{name}: {error}")))
}

fn check_file(parameters: &Parameters) -> Result<(), ApiError> {
    let known = parameters.one("filePath")? == Some(FILE);
    known
        .then_some(())
        .ok_or_else(|| ApiError::not_found(format!("the only log file is {FILE}; the whole log goes to stderr")))
}
