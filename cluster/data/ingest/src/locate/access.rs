//! The endpoints and credentials that a job spec or a task gives for object stores.

use super::S3Access;
use super::cloud::{CloudUri, azure, gcs};

/// What is not set here comes from the environment. `Debug` shows the secrets.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Access {
    pub(super) s3: S3Access,
    pub(super) azure: azure::Settings,
    pub(super) gcs: gcs::Settings,
}

impl From<&S3Access> for Access {
    fn from(s3: &S3Access) -> Access {
        Access { s3: s3.clone(), ..Access::default() }
    }
}

impl Access {
    /// Reads Pinot's file system properties for the store that `uri` is in.
    pub fn for_uri(uri: &str, get: impl Fn(&str) -> Option<String>) -> Result<Access, String> {
        Access::default().with(uri.split_once("://").unwrap_or_default().0, get)
    }

    /// Replaces the settings of the store that has this scheme.
    pub(crate) fn with(mut self, scheme: &str, get: impl Fn(&str) -> Option<String>) -> Result<Access, String> {
        let get = |key: &str| get(key).map(|value| value.trim().to_owned()).filter(|value| !value.is_empty());
        match scheme.to_ascii_lowercase().as_str() {
            "s3" | "s3a" => {
                let [region, endpoint, access_key, secret_key] =
                    ["region", "endpoint", "accessKey", "secretKey"].map(get);
                self.s3 = S3Access { region, endpoint, access_key, secret_key };
            }
            "gs" => self.gcs = gcs::Settings::new(&get)?,
            scheme if CloudUri::is_azure_scheme(scheme) => self.azure = azure::Settings::new(&get)?,
            _ => {}
        }
        Ok(self)
    }

    /// The place that `uri` means with these settings, which can name another Azure account and container.
    pub fn resolve(&self, uri: &str) -> Result<String, String> {
        Ok(CloudUri::resolve(uri, &self.azure)?.map_or_else(|| uri.to_owned(), |uri| uri.to_string()))
    }

    /// Whether the store of [`Access::for_uri`] is read without the credentials of this process.
    pub fn has_credentials(&self) -> bool {
        (self.s3.access_key.is_some() && self.s3.secret_key.is_some())
            || self.azure.has_credentials
            || self.gcs.has_credentials()
    }

    /// The local file from which credentials are read.
    pub fn key_file(&self) -> Option<&str> {
        self.gcs.key_file.as_deref()
    }
}
