//! Configures the S3 client, and adapts its transport for keys with empty path segments.
//!
//! `object_store` cannot represent a key such as `a//b`. Its empty segments are filled with a Unicode noncharacter in
//! listings, and the filler is removed again from each request.

use std::sync::{Arc, LazyLock, OnceLock, Weak};

use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey as Setting, AwsAuthorizer, AwsCredential};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use object_store::path::Path;
use object_store::{ClientOptions, CredentialProvider};
use regex::{Captures, Regex};
use reqwest::header::AUTHORIZATION;

use super::{S3Access, retry};

const FILLER: &str = "\u{FDD0}";
const FILLER_IN_URL: &str = "%EF%B7%90";

/// The environment overrides `defaults`, and `access` overrides the environment.
pub(super) fn store(bucket: &str, access: &S3Access, defaults: ClientOptions) -> object_store::Result<AmazonS3> {
    let mut builder = AmazonS3Builder::new().with_client_options(defaults);
    for (name, value) in std::env::vars_os() {
        let name = name.to_string_lossy();
        let (true, Ok(setting), Some(value)) =
            (name.starts_with("AWS_"), name.to_ascii_lowercase().parse(), value.to_str())
        else {
            continue;
        };
        let is_overridden = match setting {
            Setting::S3Endpoint => access.endpoint.is_some(),
            Setting::Token | Setting::SkipSignature => access.access_key.is_some(),
            _ => false,
        };
        if !is_overridden {
            builder = builder.with_config(setting, value);
        }
    }
    for (setting, value) in [
        (Setting::Region, &access.region),
        (Setting::Endpoint, &access.endpoint),
        (Setting::AccessKeyId, &access.access_key),
        (Setting::SecretAccessKey, &access.secret_key),
    ] {
        if let Some(value) = value {
            builder = builder.with_config(setting, value);
        }
    }
    let region = builder.get_config_value(&Setting::Region).unwrap_or_else(|| "us-east-1".to_owned());
    let connector = Connector { region, credentials: Arc::default() };
    let retry = retry::client_config();
    let store = builder.with_bucket_name(bucket).with_retry(retry).with_http_connector(connector.clone()).build()?;
    connector.credentials.get_or_init(|| Arc::downgrade(store.credentials()));
    Ok(store)
}

/// The path of a key, or of a prefix that ends with a slash.
pub(super) fn path(key: &str) -> Result<Path, object_store::path::Error> {
    Path::parse(filled(key))
}

pub(super) fn key(path: &Path) -> String {
    path.as_ref().replace(FILLER, "")
}

fn filled(key: &str) -> String {
    key.split_inclusive('/').flat_map(|segment| [if segment == "/" { FILLER } else { "" }, segment]).collect()
}

#[derive(Debug, Clone)]
struct Connector {
    region: String,
    /// Weak, because a provider that fetches credentials holds a transport itself.
    credentials: Arc<OnceLock<Weak<dyn CredentialProvider<Credential = AwsCredential>>>>,
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(Transport { inner: retry::Connector.connect(options)?, connector: self.clone() }))
    }
}

#[derive(Debug)]
struct Transport {
    inner: HttpClient,
    connector: Connector,
}

impl Transport {
    async fn remove_filler(&self, request: &mut HttpRequest) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        let uri = request.uri().to_string();
        if !uri.contains(FILLER_IN_URL) {
            return Ok(());
        }
        *request.uri_mut() = uri.replace(FILLER_IN_URL, "").parse()?;
        if request.headers_mut().remove(AUTHORIZATION).is_some() {
            let provider = self.connector.credentials.get().and_then(Weak::upgrade).ok_or("the client is closed")?;
            let credential = provider.get_credential().await?;
            AwsAuthorizer::new(&credential, "s3", &self.connector.region).try_authorize(request, None)?;
        }
        Ok(())
    }
}

#[async_trait::async_trait]
impl HttpService for Transport {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        static KEY: LazyLock<Regex> = LazyLock::new(|| Regex::new("<Key>([^<]*)").expect("the pattern is valid"));
        self.remove_filler(&mut request).await.map_err(|e| HttpError::new_boxed(HttpErrorKind::Unknown, e))?;
        let (head, body) = self.inner.execute(request.clone()).await?.into_parts();
        if !head.status.is_success() || !request.uri().query().is_some_and(|query| query.contains("list-type=2")) {
            return Ok(HttpResponse::from_parts(head, body));
        }
        let listing = body.bytes().await?;
        let fill = |key: &Captures<'_>| format!("<Key>{}", filled(&key[1]));
        Ok(HttpResponse::from_parts(
            head,
            KEY.replace_all(&String::from_utf8_lossy(&listing), fill).into_owned().into(),
        ))
    }
}
