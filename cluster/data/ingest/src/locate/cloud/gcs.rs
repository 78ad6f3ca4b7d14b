//! Configures the Google Cloud Storage client from the properties of Pinot's `GcsPinotFS` and from the environment.

use arrow_cast::base64::{BASE64_STANDARD, Engine};
use object_store::ClientOptions;
use object_store::gcp::{GoogleCloudStorageBuilder, GoogleConfigKey as Setting};
use serde::{Deserialize, Serialize};

use super::{Properties, checked_endpoint, own_endpoint};

const KEY_FILE_BYTES_MAX: u64 = 64 << 10;

#[derive(Debug, Clone, Default)]
pub(in crate::locate) struct Settings {
    pub key_file: Option<String>,
    key: Option<String>,
    endpoint: Option<String>,
}

/// The client gets only these fields, because others can name a host to connect to.
#[derive(Serialize, Deserialize)]
struct ServiceAccountKey {
    client_email: String,
    private_key: String,
    private_key_id: String,
}

impl Settings {
    pub(in crate::locate) fn new(get: &Properties<'_>) -> Result<Settings, String> {
        let key_file = get("gcpKey");
        let key = get("jsonKey").filter(|_| key_file.is_none());
        let key = key.map(|text| BASE64_STANDARD.decode(&text).unwrap_or_else(|_| text.into_bytes()));
        let key = key.map(|json| service_account_key("jsonKey", &json)).transpose()?;
        Ok(Settings { endpoint: own_endpoint(get, key_file.is_none() && key.is_none())?, key_file, key })
    }

    pub(in crate::locate) fn has_credentials(&self) -> bool {
        self.key_file.is_some() || self.key.is_some()
    }

    pub(super) fn builder(
        &self,
        defaults: ClientOptions,
        environment: Vec<(Setting, String)>,
    ) -> Result<GoogleCloudStorageBuilder, String> {
        // Bulk deletes need the JSON API, and an endpoint may offer only the XML API.
        let mut builder = GoogleCloudStorageBuilder::new().with_client_options(defaults).with_disable_bulk_delete(true);
        for (setting, value) in environment {
            if !self.has_credentials() || matches!(setting, Setting::Client(_) | Setting::BaseUrl) {
                builder = builder.with_config(setting, value);
            }
        }
        if let Some(key) = self.key_file.as_deref().map(read_key).transpose()?.or_else(|| self.key.clone()) {
            builder = builder.with_service_account_key(key);
        }
        Ok(match self.endpoint.clone().or_else(|| builder.get_config_value(&Setting::BaseUrl)) {
            Some(endpoint) => builder.with_base_url(&checked_endpoint(&endpoint)?),
            None => builder,
        })
    }
}

fn read_key(path: &str) -> Result<String, String> {
    // The path is not quoted: it may be a key that was meant for `jsonKey`.
    let failed = |error: std::io::Error| format!("cannot read the file that `gcpKey` names: {error}");
    let metadata = std::fs::metadata(path).map_err(failed)?;
    if !metadata.is_file() || metadata.len() > KEY_FILE_BYTES_MAX {
        return Err(format!("`gcpKey` must name a regular file of at most {KEY_FILE_BYTES_MAX} bytes"));
    }
    service_account_key("gcpKey", &std::fs::read(path).map_err(failed)?)
}

fn service_account_key(property: &str, json: &[u8]) -> Result<String, String> {
    // The parser's error could quote the text.
    serde_json::from_slice::<ServiceAccountKey>(json).and_then(|key| serde_json::to_string(&key)).map_err(|_| {
        format!("`{property}` is not a service account key: JSON with client_email, private_key and private_key_id")
    })
}
