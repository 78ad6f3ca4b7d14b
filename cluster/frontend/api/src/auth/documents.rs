//! Reads a schema or config ahead of its handler, to learn what it names and needs, and to restore masked secrets.

use super::catalog_space::document_bytes;
use super::policy::{Document, Route};
use super::{connections, rights};
use crate::extract::Query;
use crate::parameters::pairs;
use crate::{ApiError, AppState, database, receive};
use axum::body::Body;
use axum::extract::Request;
use axum::http::request::Parts;
use axum::http::{HeaderValue, header};
use cluster_auth::{Principal, redact};
use cluster_catalog::State;
use cluster_types::{Schema, TableConfig};
use serde_json::{Value, json};

pub(super) struct Received {
    /// Of tables and schemas, or the keys of a cluster config.
    pub names: Vec<String>,
    kind: Document,
    text: String,
    value: Value,
    schema: Option<Schema>,
    /// The JSON pointer of each table config, and the table's name with its type.
    tables: Vec<(&'static str, String)>,
    /// Whether the table configs are checked as if no table of their name were stored.
    as_new: bool,
}

/// A document that its user may send.
pub(super) struct Admitted {
    pub body: Body,
    /// The keys in which its table configs differ from the stored ones.
    pub changed: Vec<String>,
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
    let part = |pointer: &str| match pointer {
        "" => Some(text.clone()),
        _ => value.pointer(pointer).filter(|part| !part.is_null()).map(Value::to_string),
    };
    let mut names = Vec::new();
    let (schema, pointers): (_, &[&'static str]) = match kind {
        Document::Schema => (part(""), &[]),
        Document::Table => (None, &[""]),
        Document::SchemaAndTable => (part("/schema"), &["/offline", "/realtime"]),
        Document::ClusterConfig => {
            names.extend(value.as_object().into_iter().flat_map(|settings| settings.keys().cloned()));
            (None, &[])
        }
    };
    let schema = schema.map(|schema| Schema::from_json(&schema)).transpose().map_err(bad)?;
    names.extend(schema.iter().map(|schema| schema.name().to_owned()));
    let mut tables = Vec::new();
    for pointer in pointers {
        let Some(config) = part(pointer) else { continue };
        let config = TableConfig::from_json(&config).map_err(bad)?;
        let name = config.name().map_err(bad)?;
        names.extend([name.raw(), config.schema_name().map_err(bad)?]);
        tables.push((*pointer, name.to_string()));
    }
    let as_new = route.path == "/tableConfigs/validate" && Query(pairs(head.uri.query())).flag("asNew")?;
    Ok(Some(Received { names, kind, text, value, schema, tables, as_new }))
}

impl Received {
    /// The name of the stored schema that this document would change, and whether columns would lose values.
    pub(super) fn replaced_schema(&self, state: &State) -> Option<(&str, bool)> {
        let schema = self.schema.as_ref()?;
        let stored = state.schema(schema.name()).filter(|stored| stored.document() != schema.to_json())?;
        Some((schema.name(), stored.schema().map_or(true, |old| rights::discards_values(old, schema))))
    }

    /// About how much the catalog grows if the document is saved.
    pub(super) fn growth(&self, state: &State) -> u64 {
        let schema = self.schema.iter().filter_map(|schema| Some(state.schema(schema.name())?.document()));
        let tables = self.tables.iter().filter_map(|(_, name)| Some(state.table_by_name(name)?.document()));
        let stored: u64 = schema.chain(tables).map(document_bytes).sum();
        let schema = self.schema.iter().map(Schema::to_json);
        let tables = self.tables.iter().filter_map(|(pointer, _)| Some(self.value.pointer(pointer)?.to_string()));
        schema.chain(tables).map(|text| document_bytes(&text)).sum::<u64>().saturating_sub(stored)
    }

    /// Checks what the table configs need. Without `with_secrets` the handler gets masks, because an error could repeat
    /// a secret. Looks at files, so it may block.
    pub(super) fn admit(mut self, user: &Principal, state: &State, with_secrets: bool) -> Result<Admitted, ApiError> {
        let (mut is_edited, mut changed) = (false, Vec::new());
        if self.kind == Document::ClusterConfig {
            is_edited = redact::restore("", &mut self.value, &state.configs().collect())?;
        }
        for (pointer, name) in &self.tables {
            let Some(sent) = self.value.pointer_mut(pointer) else { continue };
            let table = state.table_by_name(name).filter(|_| !self.as_new);
            let stored: Value = table.and_then(|table| serde_json::from_str(table.document()).ok()).unwrap_or_default();
            let is_expanded = connections::expand(sent, &stored, state, user.is_admin())?;
            let mut complete = sent.clone();
            match redact::restore("", &mut complete, &stored) {
                Ok(true) => rights::check_masks(user, sent, &complete, &stored)?,
                Ok(false) => {}
                Err(error) if with_secrets || self.as_new => return Err(error.into()),
                Err(_) => complete.clone_from(sent),
            }
            let config = TableConfig::from_json(&complete.to_string()).map_err(bad)?;
            rights::check_config(user, state, &config, table.and_then(|table| table.config().ok()))?;
            if !stored.is_null() {
                differences("", &stored, &json!(config), &mut changed);
            }
            is_edited |= is_expanded || complete != *sent;
            if with_secrets {
                *sent = complete;
            } else if is_expanded {
                redact::mask("", sent);
            }
        }
        // The text of a user's document could hold a key twice, and mean something else to the handler.
        let is_checked = !self.tables.is_empty() && !user.is_admin();
        Ok(Admitted { body: if is_edited || is_checked { self.value.to_string() } else { self.text }.into(), changed })
    }
}

/// The JSON parser limits the depth of this recursion.
fn differences(path: &str, old: &Value, new: &Value, found: &mut Vec<String>) {
    let join = |key: &str| if path.is_empty() { key.to_owned() } else { format!("{path}.{key}") };
    match (old, new) {
        _ if old == new => {}
        (Value::Object(_) | Value::Null, Value::Object(_) | Value::Null) => {
            let keys = [old, new].into_iter().filter_map(Value::as_object).flat_map(|fields| fields.keys());
            for key in keys.collect::<std::collections::BTreeSet<_>>() {
                differences(&join(key), &old[key], &new[key], found);
            }
        }
        (Value::Array(old), Value::Array(new)) if old.len() == new.len() => {
            for (at, (old, new)) in old.iter().zip(new).enumerate() {
                differences(&join(&at.to_string()), old, new, found);
            }
        }
        _ => found.push(path.to_owned()),
    }
}
