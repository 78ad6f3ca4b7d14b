//! Clients for Azure Blob Storage and Google Cloud Storage, for input files and for the deep store.

pub(super) mod azure;
pub(super) mod gcs;
#[cfg(test)]
mod tests;
mod uri;

use std::str::FromStr;
use std::sync::Arc;

use object_store::client::HttpConnector;
use object_store::{ClientOptions, ObjectStore, RetryConfig};

pub use uri::CloudUri;
use uri::Root;

use super::Access;

/// Looks up one of Pinot's file system properties.
pub(super) type Properties<'a> = dyn Fn(&str) -> Option<String> + 'a;

impl CloudUri {
    /// A client for the whole bucket or container. The environment overrides `defaults`. Sends no request.
    pub fn client(
        &self,
        access: &Access,
        defaults: ClientOptions,
        retry: RetryConfig,
        connector: impl HttpConnector,
    ) -> Result<Arc<dyn ObjectStore>, String> {
        let failed = |error: object_store::Error| super::remote::reason(&error);
        Ok(match &self.root {
            Root::Azure { container, account } => {
                let builder = access.azure.builder(account.as_ref(), defaults, azure::environment())?;
                let builder = builder.with_container_name(container).with_retry(retry);
                Arc::new(builder.with_http_connector(connector).build().map_err(failed)?)
            }
            Root::Gcs { bucket } => {
                let builder = access.gcs.builder(defaults, environment(|name| name.starts_with("GOOGLE_")))?;
                let builder = builder.with_bucket_name(bucket).with_retry(retry);
                Arc::new(builder.with_http_connector(connector).build().map_err(failed)?)
            }
        })
    }
}

/// The client's settings among the selected variables.
fn environment<Setting: FromStr>(is_selected: fn(&str) -> bool) -> Vec<(Setting, String)> {
    let settings = std::env::vars_os().filter_map(|(name, value)| {
        let name = name.to_str().filter(|name| is_selected(name) && !value.is_empty())?;
        Some((name.to_ascii_lowercase().parse().ok()?, value.into_string().ok()?))
    });
    settings.collect()
}

/// The `endpoint` property. Whoever receives a bearer token can use it, so the process's own are never sent there.
fn own_endpoint(get: &Properties<'_>, uses_environment: bool) -> Result<Option<String>, String> {
    match get("endpoint") {
        Some(_) if uses_environment => {
            Err("`endpoint` needs credentials beside it; those of the environment are not sent there".to_owned())
        }
        endpoint => endpoint.as_deref().map(checked_endpoint).transpose(),
    }
}

/// The clients panic on some invalid URLs, and double a trailing slash.
fn checked_endpoint(text: &str) -> Result<String, String> {
    let is_plain = |url: &reqwest::Url| {
        matches!(url.scheme(), "http" | "https")
            && url.as_str().bytes().all(|byte| byte.is_ascii_alphanumeric() || b":/.-_[]".contains(&byte))
    };
    let url = reqwest::Url::parse(text).ok().filter(is_plain);
    let url = url.ok_or("the endpoint must be an http:// or https:// URL without credentials or a query")?;
    Ok(url.as_str().trim_end_matches('/').to_owned())
}
