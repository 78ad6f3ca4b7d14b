//! Reads a schema or config ahead of its handler, to learn what it names and to restore masked secrets.

use super::policy::{Document, Route};
use crate::{ApiError, AppState, database, receive};
use axum::body::Body;
use axum::extract::Request;
use axum::http::request::Parts;
use axum::http::{HeaderValue, header};
use cluster_auth::redact;
use cluster_catalog::State;
use cluster_types::{Schema, TableConfig};
use serde_json::Value;

pub(super) struct Received {
    /// Of tables and schemas, or the keys of a cluster config.
    pub names: Vec<String>,
    kind: Document,
    pub text: String,
    value: Value,
    schema: Option<Schema>,
    /// The offline or only table, then the real-time half.
    tables: [Option<String>; 2],
}

fn bad(error: impl ToString) -> ApiError {
    ApiError::bad_request(error.to_string())
}

/// Takes the body if the route has a document. Uses the handler's parsers, so that both see the same names.
pub(super) async fn read(
    app: &AppState,
    route: Route<'_>,
    head: &mut Parts,
    body: &mut Body,
) -> Result<Option<Received>, ApiError> {
    let Some(kind) = route.document() else { return Ok(None) };
    let request = Request::from_parts(head.clone(), std::mem::take(body));
    let text = match kind {
        Document::ClusterConfig => receive::document(request, app.limits.document).await?,
        _ => database::document(request, app.limits.document).await?,
    };
    // It may have been a form.
    head.headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    head.headers.remove(header::CONTENT_LENGTH);

    let value: Value = serde_json::from_str(&text).map_err(|error| bad(format!("the body is not JSON: {error}")))?;
    let part = |key: &str| Some(&value[key]).filter(|part| !part.is_null()).map(Value::to_string);
    let mut names = Vec::new();
    let (schema, configs) = match kind {
        Document::Schema => (Some(text.clone()), [None, None]),
        Document::Table => (None, [Some(text.clone()), None]),
        Document::SchemaAndTable => (part("schema"), [part("offline"), part("realtime")]),
        Document::ClusterConfig => {
            names.extend(value.as_object().into_iter().flat_map(|settings| settings.keys().cloned()));
            (None, [None, None])
        }
    };
    let schema = schema.map(|schema| Schema::from_json(&schema)).transpose().map_err(bad)?;
    names.extend(schema.iter().map(|schema| schema.name().to_owned()));
    let mut tables = [None, None];
    for (table, config) in tables.iter_mut().zip(configs) {
        let Some(config) = config else { continue };
        let config = TableConfig::from_json(&config).map_err(bad)?;
        let name = config.name().map_err(bad)?;
        names.extend([name.raw(), config.schema_name().map_err(bad)?]);
        *table = Some(name.to_string());
    }
    Ok(Some(Received { names, kind, text, value, schema, tables }))
}

impl Received {
    /// The name of the stored schema that this document would change.
    pub(super) fn replaced_schema(&self, state: &State) -> Option<&str> {
        let schema = self.schema.as_ref()?;
        (state.schema(schema.name())?.document() != schema.to_json()).then(|| schema.name())
    }

    /// The body for the handler.
    pub(super) fn with_secrets(mut self, state: &State) -> Result<Body, ApiError> {
        let [table, realtime]: [Value; 2] = self.tables.map(|name| {
            let table = name.and_then(|name| state.table_by_name(&name));
            table.and_then(|table| serde_json::from_str(table.document()).ok()).unwrap_or_default()
        });
        let (config, stored) = match self.kind {
            Document::Schema => (None, Value::Null),
            Document::Table => (Some(&mut self.value), table),
            Document::SchemaAndTable => (self.value.get_mut("offline"), table),
            Document::ClusterConfig => (Some(&mut self.value), state.configs().collect()),
        };
        let mut restored = config.map_or(Ok(false), |config| redact::restore("", config, &stored))?;
        if let Some(config) = self.value.get_mut("realtime").filter(|_| self.kind == Document::SchemaAndTable) {
            restored |= redact::restore("", config, &realtime)?;
        }
        Ok(if restored { self.value.to_string() } else { self.text }.into())
    }
}
