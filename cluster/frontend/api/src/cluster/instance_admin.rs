//! Pinot's further routes for instances and tenants: checks before a change, and switches.

use super::context::Cluster;
use super::directory::{Directory, names};
use super::nodes::{self, RemoveParameters, StateParameter, parse_state};
use super::tenants::parse_role;
use crate::extract::{Parameters, Path, Query};
use crate::{ApiError, AppState, receive};
use axum::Json;
use axum::extract::Request;
use cluster_catalog::records::PutRecord;
use cluster_catalog::{Body, CatalogClient, Command};
use cluster_placement::Policy;
use cluster_placement::tenants::parse_tag;
use cluster_types::NodeRole;
use cluster_types::feature_level;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

/// The most instances that one request checks.
const CHECKED_MAX: usize = 1_000;

type Response = Result<Json<Value>, ApiError>;

pub(super) fn routes() -> OpenApiRouter<AppState> {
    OpenApiRouter::new()
        .routes(routes!(post_state))
        .routes(routes!(update))
        .routes(routes!(broker_tables))
        .routes(routes!(check_drop))
        .routes(routes!(check_tags))
        .routes(routes!(switch_quotas))
        .routes(routes!(switch_tenant))
        .routes(routes!(tenant_metadata, post_tenant_metadata))
}

/// Enable, disable or drop an instance's node, as the body says
#[utoipa::path(post, path = "/instances/{instanceName}/state", tag = "Instance", params(("instanceName" = String, Path)),
    request_body(content = String, content_type = "text/plain"), responses((status = 200, description = "changed"),
    (status = 404, description = "no such instance"), (status = 409, description = "not safe to drop")))]
async fn post_state(cluster: Cluster, name: Path<String>, request: Request) -> Response {
    match receive::document(request, cluster.app.limits.document).await?.trim() {
        state if state.eq_ignore_ascii_case("drop") => {
            nodes::remove(cluster, name, Query(RemoveParameters::default())).await
        }
        state => nodes::set_state(cluster, name, Query(StateParameter { state: state.to_owned() })).await,
    }
}

/// Replace the tags and pools of an instance; its other fields come from the node's flags
#[utoipa::path(put, path = "/instances/{instanceName}", tag = "Instance", params(("instanceName" = String, Path)), request_body = Value,
    responses((status = 200, description = "changed"), (status = 404, description = "no such instance")))]
async fn update(cluster: Cluster, Path(name): Path<String>, request: Request) -> Response {
    let mut fields: Map<String, Value> = receive::json(request, cluster.app.limits.document).await?;
    let Json(mut current) =
        crate::instances::get(axum::extract::State(cluster.app.clone()), Path(name.clone())).await?;
    current["host"] = current["hostName"].clone();
    current["type"] = Directory::of(&cluster.app).instance(&name)?.role.to_string().into();
    let tags = fields.remove("tags").and_then(|tags| Vec::<String>::deserialize(tags).ok());
    let tags = tags.ok_or_else(|| ApiError::bad_request("`tags` must be a list of strings"))?.join(",");
    let pools = fields.remove("pools").map(read_pools).transpose()?;
    let plain = |value: &Value| value.to_string().trim_matches('"').to_lowercase();
    let is_unset = |value: &Value| ["null", "0", "-1", "false", "{}"].contains(&&*plain(value));
    let mut changed = fields.iter().filter(|(key, new)| plain(new) != plain(&current[key]));
    if let Some((key, _)) = changed.find(|(key, new)| !(is_unset(new) && is_unset(&current[key]))) {
        return Err(ApiError::bad_request(format!(
            "`{key}` cannot be changed here, only `tags` and `pools`; see the flags of `gamay start`"
        )));
    }
    nodes::retag(cluster, name, &tags, pools).await
}

/// Pinot returns the numbers as strings in some versions, and accepts both.
fn read_pools(pools: Value) -> Result<BTreeMap<String, u32>, ApiError> {
    let entry = |(tag, pool): (String, Value)| Some((tag, pool.to_string().trim_matches('"').parse().ok()?));
    let entries = Option::<Map<String, Value>>::deserialize(pools).ok().map(Option::unwrap_or_default);
    let pools: Option<BTreeMap<String, u32>> = entries.and_then(|entries| entries.into_iter().map(entry).collect());
    pools.ok_or_else(|| ApiError::bad_request("`pools` must map tags to numbers from 0, as in {\"gold_OFFLINE\": 0}"))
}

/// Wait until this controller has applied all tag changes; the broker lists follow them by themselves
#[utoipa::path(post, path = "/instances/{instanceName}/updateBrokerResource", tag = "Instance", params(("instanceName" = String, Path)),
    responses((status = 200, description = "`{\"status\"}`"), (status = 404, description = "no such instance")))]
async fn broker_tables(cluster: Cluster, Path(name): Path<String>) -> Response {
    cluster.blocking(|context| Ok(context.catalog().barrier()?)).await?;
    let directory = Directory::of(&cluster.app);
    let id = directory.node_with(&name, NodeRole::Broker)?;
    let served = directory
        .state
        .tables()
        .filter(|table| directory.of_table(table, NodeRole::Broker).iter().any(|node| node.id == id));
    Ok(Json(json!({"status": format!("{name} serves {} tables", served.count())})))
}

fn verdict(instance: &str, issues: Vec<(&str, String)>) -> Value {
    let issues: Vec<_> = issues.into_iter().map(|(code, message)| json!({"code": code, "message": message})).collect();
    json!({"instanceName": instance, "isSafe": issues.is_empty(), "issues": issues})
}

fn check_count(count: usize) -> Result<(), ApiError> {
    let fits = (1..=CHECKED_MAX).contains(&count);
    fits.then_some(()).ok_or_else(|| ApiError::bad_request(format!("name 1 to {CHECKED_MAX} instances")))
}

/// Whether instances are stopped and have no replicas assigned
#[utoipa::path(get, path = "/instances/dropInstance/validate", tag = "Instance",
    params(("instanceNames" = String, Query, description = "May be repeated")),
    responses((status = 200, description = "`[{instanceName, isSafe, issues}]`"), (status = 404, description = "no such instance")))]
async fn check_drop(cluster: Cluster, parameters: Parameters) -> Response {
    let (directory, names) = (Directory::of(&cluster.app), parameters.all("instanceNames"));
    check_count(names.len())?;
    let ids = names.iter().map(|name| Ok(directory.instance(name)?.node.id)).collect::<Result<Vec<_>, ApiError>>()?;
    let probes: Vec<_> = ids.iter().map(|id| cluster.context.probe(*id)).collect();
    let running = futures_util::future::join_all(probes).await;
    let find_holders = move |_: &_| {
        let (state, mut holders) = (&directory.state, BTreeMap::<_, BTreeSet<_>>::new());
        for table in state.tables() {
            let stored = table.segments().flat_map(|of| state.topology().replicas(table.incarnation, of.ordinal));
            let consuming = table.stream().partitions().flat_map(|of| state.consumers(table.incarnation, of.id));
            stored.chain(consuming).for_each(|id| holders.entry(*id).or_default().extend([table.incarnation]));
        }
        Ok(holders)
    };
    let holders = cluster.blocking(find_holders).await?;
    let verdicts = names.iter().zip(ids).zip(running).map(|((name, id), running)| {
        let alive = running.then(|| ("IS_ALIVE", "it is still running".to_owned()));
        let holds =
            holders.get(&id).map(|tables| ("CONTAINS_RESOURCE", format!("it has replicas of {} tables", tables.len())));
        verdict(name, alive.into_iter().chain(holds).collect())
    });
    Ok(Json(verdicts.collect()))
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct TagChange {
    instance_name: String,
    new_tags: BTreeSet<String>,
}

/// Whether every table keeps enough servers and a broker after all of `[{instanceName, newTags}]`
#[utoipa::path(post, path = "/instances/updateTags/validate", tag = "Instance", request_body = Value,
    responses((status = 200, description = "`[{instanceName, isSafe, issues}]`"), (status = 404, description = "no such instance")))]
async fn check_tags(cluster: Cluster, request: Request) -> Response {
    let changes: Vec<TagChange> = receive::json(request, cluster.app.limits.document).await?;
    check_count(changes.len())?;
    let directory = Directory::of(&cluster.app);
    cluster.app.control(move |_| judge_tags(&directory, &changes)).await
}

fn judge_tags(directory: &Directory, changes: &[TagChange]) -> Response {
    let mut needed = BTreeMap::<String, usize>::new();
    for policy in directory.state.tables().map(|table| Policy::of_table(table)) {
        let servers = policy.tiers.iter().map(|tier| &tier.server_tag).chain([&policy.server_tag]);
        for (tag, count) in servers.map(|tag| (tag, policy.replication)).chain([(&policy.broker_tag, 1)]) {
            needed.entry(tag.clone()).and_modify(|most| *most = count.max(*most)).or_insert(count);
        }
    }
    let mut after: BTreeMap<_, _> = directory.instances().map(|instance| (instance.name(), instance.tags())).collect();
    for change in changes {
        after.insert(
            directory.instance(&change.instance_name)?.name(),
            change.new_tags.iter().map(String::as_str).collect(),
        );
    }
    let judge = |change: &TagChange| {
        let (instance, mut issues) = (directory.instance(&change.instance_name)?, Vec::new());
        for tag in instance.tags().into_iter().filter(|tag| !change.new_tags.contains(*tag)) {
            let left = after.values().filter(|tags| tags.contains(&tag)).count();
            let short = needed.get(tag).filter(|needed| left < **needed);
            issues.extend(short.map(|needed| {
                ("MINIMUM_INSTANCE_UNSATISFIED", format!("`{tag}` needs {needed} instances and would have {left}"))
            }));
        }
        let foreign = change.new_tags.iter().filter(|tag| parse_tag(tag).map(|(_, role)| role) != Some(instance.role));
        issues
            .extend(foreign.map(|tag| {
                ("UNRECOGNISED_TAG_TYPE", format!("`{tag}` is not a tenant's tag for a {}", instance.role))
            }));
        Ok(verdict(&change.instance_name, issues))
    };
    changes.iter().map(judge).collect::<Result<Value, ApiError>>().map(Json)
}

/// Enable or disable the tables' query quotas on a broker
#[utoipa::path(post, path = "/brokers/instances/{instanceName}/qps", tag = "Broker", params(("instanceName" = String, Path), StateParameter),
    responses((status = 200, description = "changed"), (status = 404, description = "no such instance")))]
async fn switch_quotas(cluster: Cluster, Path(name): Path<String>, Query(switch): Query<StateParameter>) -> Response {
    let (enabled, id) = (parse_state(&switch.state)?, Directory::of(&cluster.app).node_with(&name, NodeRole::Broker)?);
    let namespace = cluster_broker::quota::EXEMPT_BROKERS.to_owned();
    let record = PutRecord { namespace, key: id.to_string(), value: (!enabled).then(String::new), if_version: None };
    cluster
        .blocking(move |context| {
            context
                .state()
                .require_level(feature_level::QUOTA_SWITCH, "switching quotas")
                .map_err(cluster_catalog::Error::from)?;
            Ok(context.catalog().propose(Command::new(context.catalog().operation(), Body::PutRecord(record)))?)
        })
        .await?;
    Ok(Json(json!({"status": format!("{} query quotas on {name}", if enabled { "Enabled" } else { "Disabled" })})))
}

fn roles(parameters: &Parameters) -> Result<Vec<NodeRole>, ApiError> {
    parameters.one("type")?.map_or(Ok(vec![NodeRole::Server, NodeRole::Broker]), |role| Ok(vec![parse_role(role)?]))
}

/// Enable or disable the nodes of a tenant
#[utoipa::path(post, path = "/tenants/{tenantName}", tag = "Tenant", params(("tenantName" = String, Path), StateParameter,
    ("type" = Option<String>, Query, description = "BROKER or SERVER; both by default")),
    responses((status = 200, description = "changed"), (status = 404, description = "no such tenant")))]
async fn switch_tenant(cluster: Cluster, Path(tenant): Path<String>, parameters: Parameters) -> Response {
    let (directory, enabled) =
        (Directory::of(&cluster.app), parse_state(parameters.one("state")?.unwrap_or_default())?);
    directory.require_tenant(&tenant)?;
    let ids: BTreeSet<_> = roles(&parameters)?
        .into_iter()
        .flat_map(|role| directory.of_tenant(&tenant, role))
        .map(|node| node.id)
        .collect();
    let status = format!("{} {} nodes of tenant {tenant}", if enabled { "Enabled" } else { "Disabled" }, ids.len());
    cluster.blocking(move |context| ids.into_iter().try_for_each(|id| context.set_enabled(id, enabled))).await?;
    Ok(Json(json!({"status": status})))
}

/// The older form of `POST /tenants/{tenantName}`
#[utoipa::path(post, path = "/tenants/{tenantName}/metadata", tag = "Tenant", params(("tenantName" = String, Path), StateParameter,
    ("type" = Option<String>, Query, description = "BROKER or SERVER; both by default")),
    responses((status = 200, description = "changed"), (status = 404, description = "no such tenant")))]
async fn post_tenant_metadata(cluster: Cluster, tenant: Path<String>, parameters: Parameters) -> Response {
    switch_tenant(cluster, tenant, parameters).await
}

/// The instances of a tenant, by tag
#[utoipa::path(get, path = "/tenants/{tenantName}/metadata", tag = "Tenant", params(("tenantName" = String, Path),
    ("type" = Option<String>, Query, description = "BROKER or SERVER; both by default")),
    responses((status = 200, description = "`{tenantName, ServerInstances, BrokerInstances}`"), (status = 404, description = "no such tenant")))]
async fn tenant_metadata(cluster: Cluster, Path(tenant): Path<String>, parameters: Parameters) -> Response {
    let (directory, roles, mut answer) =
        (Directory::of(&cluster.app), roles(&parameters)?, json!({"tenantName": tenant}));
    directory.require_tenant(&tenant)?;
    for (key, role, suffix) in [
        ("BrokerInstances", NodeRole::Broker, None),
        ("ServerInstances", NodeRole::Server, None),
        ("OfflineServerInstances", NodeRole::Server, Some("OFFLINE")),
        ("RealtimeServerInstances", NodeRole::Server, Some("REALTIME")),
    ] {
        let mut nodes = directory.of_tenant(&tenant, role);
        nodes.retain(|node| suffix.is_none_or(|suffix| node.tags.contains(&format!("{tenant}_{suffix}"))));
        answer[key] = json!(roles.contains(&role).then(|| names(nodes, role)));
    }
    Ok(Json(answer))
}
