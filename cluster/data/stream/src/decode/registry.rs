//! A client of Confluent's schema registry API.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use base64::prelude::{BASE64_STANDARD, Engine};
use cluster_types::stream_config::Properties;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde_json::Value;

use super::protobuf::MessageTypes;
use super::{WriterSchema, parse_avro};
use crate::http;
use crate::{Result, StreamError};

/// How long a failure is repeated without asking the registry again.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const CACHED_MAX: usize = 1_000;
const REFERENCES_MAX: usize = 100;

pub(super) struct Registry {
    /// The one that answered last is first.
    urls: Vec<String>,
    agent: ureq::Agent,
    authorization: Option<String>,
    cache: HashMap<u32, Arc<WriterSchema>>,
    last_failure: Option<(u32, Instant, SchemaError)>,
}

#[derive(Clone)]
pub(super) enum SchemaError {
    Unavailable(String),
    NotFound,
    Unusable(String),
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Registered {
    schema: String,
    schema_type: Option<String>,
    references: Option<Vec<Reference>>,
}

#[derive(Deserialize)]
struct Reference {
    name: String,
    subject: String,
    version: i64,
}

impl Registry {
    pub(super) fn new(urls: &str, client: &Properties) -> Result<Registry> {
        let urls: Vec<String> = urls.split(',').map(|url| url.trim().trim_end_matches('/').to_owned()).collect();
        if !urls.iter().all(|url| http::is_http_url(url)) {
            return Err(StreamError::Config("schema.registry.rest.url must list http:// or https:// URLs".to_owned()));
        }
        let agent = http::agent(client)?;
        let basic = client.get("basic.auth.user.info").map(|user| format!("Basic {}", BASE64_STANDARD.encode(user)));
        let authorization = basic.or_else(|| Some(format!("Bearer {}", client.get("bearer.auth.token")?)));
        Ok(Registry { urls, agent, authorization, cache: HashMap::new(), last_failure: None })
    }

    /// `check` says why the table cannot use a schema.
    pub(super) fn schema(
        &mut self,
        id: u32,
        check: impl FnOnce(&WriterSchema) -> Result<(), String>,
    ) -> Result<Arc<WriterSchema>, SchemaError> {
        if let Some(schema) = self.cache.get(&id) {
            return Ok(schema.clone());
        }
        if let Some((failed, at, error)) = &self.last_failure
            && *failed == id
            && at.elapsed() < RETRY_INTERVAL
        {
            return Err(error.clone());
        }
        let checked = |schema| check(&schema).map(|()| Arc::new(schema)).map_err(SchemaError::Unusable);
        let schema = self.fetch(id).and_then(checked);
        let schema = schema.inspect_err(|error| self.last_failure = Some((id, Instant::now(), error.clone())))?;
        if self.cache.len() >= CACHED_MAX {
            self.cache.clear();
        }
        self.cache.insert(id, schema.clone());
        Ok(schema)
    }

    fn fetch(&mut self, id: u32) -> Result<WriterSchema, SchemaError> {
        let root = self.get(&format!("/schemas/ids/{id}"))?.ok_or(SchemaError::NotFound)?;
        let (mut pending, mut imports) = (root.references.unwrap_or_default(), BTreeMap::new());
        while let Some(Reference { name, subject, version }) = pending.pop() {
            if imports.contains_key(&name) {
                continue;
            }
            if imports.len() == REFERENCES_MAX {
                return Err(SchemaError::Unusable(format!("it refers to more than {REFERENCES_MAX} schemas")));
            }
            let path = format!("/subjects/{}/versions/{version}", utf8_percent_encode(&subject, NON_ALPHANUMERIC));
            let Some(found) = self.get(&path)? else {
                let reason = format!("its reference {name} (subject {subject}, version {version}) is not registered");
                return Err(SchemaError::Unusable(reason));
            };
            pending.extend(found.references.unwrap_or_default());
            imports.insert(name, found.schema);
        }
        let schema = match root.schema_type.as_deref().unwrap_or("AVRO") {
            "JSON" => Ok(WriterSchema::Json),
            "PROTOBUF" => MessageTypes::compile(root.schema, imports).map(WriterSchema::Protobuf),
            "AVRO" => parse_avro(&root.schema).and_then(|mut schema| {
                inline_references(&mut schema, "", &mut imports)?;
                Ok(WriterSchema::Avro(schema))
            }),
            other => Err(format!("its type {other} is not AVRO, PROTOBUF or JSON")),
        };
        schema.map_err(SchemaError::Unusable)
    }

    /// `None` if every URL says that there is no such schema. One alone may lag behind the others.
    fn get(&mut self, path: &str) -> Result<Option<Registered>, SchemaError> {
        let mut failure = None;
        for _ in 0..self.urls.len() {
            match self.request(&format!("{}{path}", self.urls[0])) {
                Ok(Some(found)) => return Ok(Some(found)),
                Ok(None) => {}
                Err(reason) => failure = Some(reason),
            }
            self.urls.rotate_left(1);
        }
        // The URL is left out because it may hold a password.
        let unavailable = |reason| format!("the schema registry did not return {path}: {reason}");
        failure.map_or(Ok(None), |reason| Err(SchemaError::Unavailable(unavailable(reason))))
    }

    fn request(&self, url: &str) -> Result<Option<Registered>, String> {
        let mut request = self.agent.get(url);
        if let Some(authorization) = &self.authorization {
            request = request.header("Authorization", authorization.as_bytes());
        }
        let mut response = request.call().map_err(|error| error.to_string())?;
        let body: Value = response.body_mut().read_json().unwrap_or_default();
        match (response.status().as_u16(), body["error_code"].as_u64()) {
            (200, _) => serde_json::from_value(body).map(Some).map_err(|_| "the response is not a schema".to_owned()),
            // A bare 404 may come from a proxy or a wrong URL, and says nothing about the schema.
            (404, Some(40_401..=40_403)) => Ok(None),
            (status, _) => Err(format!("HTTP {status}; check schema.registry.rest.url and the credentials")),
        }
    }
}

/// Replaces the first use of each referenced Avro type with its definition.
fn inline_references(
    schema: &mut Value,
    namespace: &str,
    imports: &mut BTreeMap<String, String>,
) -> Result<(), String> {
    match schema {
        Value::String(name) => {
            if let Some(text) = imports.remove(&format!("{namespace}.{name}")).or_else(|| imports.remove(name)) {
                *schema = parse_avro(&text)?;
                inline_references(schema, "", imports)?;
            }
            Ok(())
        }
        Value::Array(items) => items.iter_mut().try_for_each(|item| inline_references(item, namespace, imports)),
        Value::Object(object) => {
            let text = |key: &str| object.get(key).and_then(Value::as_str);
            let in_name = text("name").and_then(|name| name.rsplit_once('.')).map(|(namespace, _)| namespace);
            let namespace = in_name.or(text("namespace")).unwrap_or(namespace).to_owned();
            let mut types =
                object.iter_mut().filter(|(key, _)| ["type", "fields", "items", "values"].contains(&key.as_str()));
            types.try_for_each(|(_, inner)| inline_references(inner, &namespace, imports))
        }
        _ => Ok(()),
    }
}
