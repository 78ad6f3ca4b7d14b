//! Filters that only remove entries from the response of a GET route.
//!
//! One table both declares them in the OpenAPI document and applies them, so the two cannot differ.

use crate::ApiError;
use crate::parameters::parse_type;
use axum::Json;
use axum::response::{IntoResponse, Response};
use cluster_broker::database::contains;
use serde_json::Value;
use std::collections::BTreeSet;
use utoipa::PartialSchema;
use utoipa::openapi::path::{ParameterBuilder, ParameterIn};
use utoipa::openapi::{OpenApi, Required};

/// The largest response that can be filtered.
const RESPONSE_BYTES_MAX: usize = 1 << 30;

/// The one filter that is a header; the others are query parameters.
const DATABASE: &str = "Database";

pub(crate) struct Filter {
    name: &'static str,
    description: &'static str,
    paths: &'static [&'static str],
    apply: fn(&mut Value, &str) -> Result<(), ApiError>,
}

const TABLE_VIEWS: &[&str] = &["/tables/{tableName}/idealstate", "/tables/{tableName}/externalview"];

const FILTERS: &[Filter] = &[
    Filter { name: "tableType", description: "OFFLINE or REALTIME", paths: TABLE_VIEWS, apply: by_table_type },
    Filter { name: "segmentNames", description: "Comma-separated names", paths: TABLE_VIEWS, apply: by_segment },
    Filter {
        name: "type",
        description: "BROKER or SERVER",
        paths: &["/tenants", "/tenants/{tenantName}"],
        apply: by_role,
    },
    Filter {
        name: "state",
        description: "ONLINE or OFFLINE",
        paths: &[
            "/brokers",
            "/brokers/tables",
            "/brokers/tables/{tableName}",
            "/brokers/tenants",
            "/brokers/tenants/{tenantName}",
            "/v2/brokers",
            "/v2/brokers/tables",
            "/v2/brokers/tables/{tableName}",
            "/v2/brokers/tenants",
            "/v2/brokers/tenants/{tenantName}",
        ],
        apply: by_broker_state,
    },
    Filter {
        name: DATABASE,
        description: "List only this database",
        paths: &[
            "/schemas",
            "/schemas/info",
            "/tableConfigs",
            "/tenants/{tenantName}/tables",
            "/leader/tables",
            "/deleted/tables",
        ],
        apply: by_database,
    },
];

pub(crate) fn declare(document: &mut OpenApi) {
    for (path, item) in &mut document.paths.paths {
        let Some(operation) = &mut item.get else { continue };
        for filter in FILTERS.iter().filter(|filter| filter.paths.contains(&path.as_str())) {
            let parameter = ParameterBuilder::new()
                .name(filter.name)
                .parameter_in(if filter.name == DATABASE { ParameterIn::Header } else { ParameterIn::Query })
                .required(Required::False)
                .description(Some(filter.description))
                .schema(Some(String::schema()));
            operation.parameters.get_or_insert_default().push(parameter.build());
        }
    }
}

/// The filters that a request uses, with their values. Repeated values are joined with commas.
pub(crate) fn requested(
    path: &str,
    parameters: &[(String, String)],
    database: Option<&str>,
) -> Vec<(&'static Filter, String)> {
    let value = |name: &str| match name {
        DATABASE => database.unwrap_or_default().to_owned(),
        _ => parameters.iter().filter(|(key, _)| key == name).map(|(_, v)| v.as_str()).collect::<Vec<_>>().join(","),
    };
    let filters = FILTERS.iter().filter(|filter| filter.paths.contains(&path));
    filters.map(|filter| (filter, value(filter.name))).filter(|(_, value)| !value.is_empty()).collect()
}

pub(crate) async fn apply(filters: Vec<(&'static Filter, String)>, response: Response) -> Result<Response, ApiError> {
    if filters.is_empty() || !response.status().is_success() {
        return Ok(response);
    }
    let failed = |error: String| ApiError::internal(format!("cannot filter the response: {error}"));
    let body =
        axum::body::to_bytes(response.into_body(), RESPONSE_BYTES_MAX).await.map_err(|e| failed(e.to_string()))?;
    let mut listing: Value = serde_json::from_slice(&body).map_err(|e| failed(e.to_string()))?;
    filters.iter().try_for_each(|(filter, value)| (filter.apply)(&mut listing, value))?;
    Ok(Json(listing).into_response())
}

fn by_table_type(view: &mut Value, wanted: &str) -> Result<(), ApiError> {
    let wanted = parse_type(Some(wanted))?;
    for (table_type, segments) in view.as_object_mut().into_iter().flatten() {
        if wanted.is_some_and(|wanted| wanted.name() != table_type.as_str()) {
            *segments = Value::Null;
        }
    }
    Ok(())
}

fn by_segment(view: &mut Value, names: &str) -> Result<(), ApiError> {
    let names: BTreeSet<&str> = names.split(',').map(str::trim).collect();
    for segments in view.as_object_mut().into_iter().flatten().filter_map(|(_, value)| value.as_object_mut()) {
        segments.retain(|name, _| names.contains(name.as_str()));
    }
    Ok(())
}

fn by_role(tenants: &mut Value, role: &str) -> Result<(), ApiError> {
    let other = match role.to_ascii_uppercase().as_str() {
        "BROKER" => ["SERVER_TENANTS", "ServerInstances"],
        "SERVER" => ["BROKER_TENANTS", "BrokerInstances"],
        _ => return Err(ApiError::bad_request(format!("type must be BROKER or SERVER, not `{role}`"))),
    };
    if let Some(tenants) = tenants.as_object_mut() {
        tenants.retain(|key, _| !other.contains(&key.as_str()));
    }
    Ok(())
}

pub(crate) fn selects_offline_brokers(filters: &[(&Filter, String)]) -> bool {
    filters.iter().any(|(filter, value)| filter.name == "state" && value.eq_ignore_ascii_case("OFFLINE"))
}

/// Only validates: the handlers select by state themselves.
fn by_broker_state(_: &mut Value, state: &str) -> Result<(), ApiError> {
    match state.to_ascii_uppercase().as_str() {
        "ONLINE" | "OFFLINE" => {}
        _ => return Err(ApiError::bad_request(format!("state must be ONLINE or OFFLINE, not `{state}`"))),
    }
    Ok(())
}

fn by_database(listing: &mut Value, database: &str) -> Result<(), ApiError> {
    retain_in_lists(listing, &|entry| {
        let name = [entry, &entry["schemaName"], &entry["name"]].into_iter().find_map(Value::as_str);
        name.is_some_and(|name| contains(database, name))
    });
    Ok(())
}

fn retain_in_lists(value: &mut Value, keep: &dyn Fn(&Value) -> bool) {
    match value {
        Value::Array(entries) => entries.retain(keep),
        Value::Object(fields) => fields.values_mut().for_each(|field| retain_in_lists(field, keep)),
        _ => {}
    }
}
