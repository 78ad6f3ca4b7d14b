//! Parses Azure and Google storage URIs. Clients and permission checks share this, so that both see the same place.

use std::fmt;

use super::azure;

const AZURE_SCHEMES: [&str; 6] = ["az", "abfs", "abfss", "adl2", "wasb", "wasbs"];
/// The first is the default. A URI can name no other host, because credentials are sent there.
const AZURE_DOMAINS: [&str; 3] = ["core.windows.net", "core.chinacloudapi.cn", "core.usgovcloudapi.net"];
const AZURE_FORMS: &str = "an Azure URI is az://CONTAINER/PATH or abfss://CONTAINER@ACCOUNT.dfs.core.windows.net/PATH, with names in lower case";

/// An object, prefix or pattern. It prints in a canonical form.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct CloudUri {
    pub(super) root: Root,
    /// Not percent-encoded.
    pub key: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Root {
    Azure { container: String, account: Option<Account> },
    Gcs { bucket: String },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Account {
    pub name: String,
    pub domain: &'static str,
}

impl Account {
    pub(super) fn named(name: &str) -> Result<Account, String> {
        if !is_name(name, b"") {
            return Err("the name of an Azure storage account has only lower-case letters and digits".to_owned());
        }
        Ok(Account { name: name.to_owned(), domain: AZURE_DOMAINS[0] })
    }

    fn of_host(host: &str) -> Option<Account> {
        let (name, domain) = host.split_once(".dfs.").or(host.split_once(".blob."))?;
        let domain = AZURE_DOMAINS.into_iter().find(|known| *known == domain)?;
        Some(Account { domain, ..Account::named(name).ok()? })
    }
}

impl CloudUri {
    /// `None` for any other scheme. An error never quotes the text.
    pub fn parse(text: &str) -> Result<Option<CloudUri>, String> {
        CloudUri::resolve(text, &azure::Settings::default())
    }

    /// Also applies `accountName` and `fileSystemName`.
    pub(in crate::locate) fn resolve(text: &str, settings: &azure::Settings) -> Result<Option<CloudUri>, String> {
        let Some((scheme, rest)) = text.split_once("://") else { return Ok(None) };
        let (authority, key) = rest.split_once('/').unwrap_or((rest, ""));
        let root = match scheme.to_ascii_lowercase().as_str() {
            "gs" if is_name(authority, b"-_.") => Root::Gcs { bucket: authority.to_owned() },
            "gs" => return Err("a Google Cloud Storage URI is gs://BUCKET/PATH".to_owned()),
            scheme if CloudUri::is_azure_scheme(scheme) => azure_root(authority, settings)?,
            _ => return Ok(None),
        };
        if key.contains("?sig=") || key.contains("&sig=") {
            return Err("put the SAS token in AZURE_STORAGE_SAS_TOKEN or `sasToken`, not in the URI".to_owned());
        }
        if key.split_terminator('/').any(|part| matches!(part, "" | "." | "..") || part.contains(char::is_control)) {
            return Err("the path must not contain `//`, control characters or the parts `.` and `..`".to_owned());
        }
        Ok(Some(CloudUri { root, key: key.to_owned() }))
    }

    pub(in crate::locate) fn is_azure_scheme(scheme: &str) -> bool {
        AZURE_SCHEMES.contains(&scheme)
    }

    /// Names the environment's Azure account if the URI has none.
    pub fn with_default_account(mut self) -> CloudUri {
        if let Root::Azure { account, .. } = &mut self.root
            && account.is_none()
        {
            *account = azure::account_name(&azure::environment()).and_then(|name| Account::named(&name).ok());
        }
        self
    }

    /// The URI of the bucket or container.
    pub(in crate::locate) fn root_uri(&self) -> String {
        match &self.root {
            Root::Azure { container, account: Some(Account { name, domain }) } => {
                format!("abfss://{container}@{name}.dfs.{domain}")
            }
            Root::Azure { container, account: None } => format!("az://{container}"),
            Root::Gcs { bucket } => format!("gs://{bucket}"),
        }
    }
}

impl fmt::Display for CloudUri {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.root_uri(), self.key)
    }
}

fn azure_root(authority: &str, settings: &azure::Settings) -> Result<Root, String> {
    let (container, account) = match authority.split_once('@') {
        Some((container, host)) => {
            let account = Account::of_host(host).ok_or(AZURE_FORMS)?;
            if settings.container.as_deref().is_some_and(|set| set != container)
                || settings.account.as_ref().is_some_and(|set| set.name != account.name)
            {
                return Err("the URI disagrees with `accountName` or `fileSystemName`; correct one of them".to_owned());
            }
            (container, Some(account))
        }
        // Pinot ignores the host, so its configs have anything there.
        None => (settings.container.as_deref().unwrap_or(authority), settings.account.clone()),
    };
    if !is_name(container, b"-$") {
        return Err(AZURE_FORMS.to_owned());
    }
    Ok(Root::Azure { container: container.to_owned(), account })
}

fn is_name(text: &str, punctuation: &[u8]) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || punctuation.contains(&byte);
    !text.is_empty() && !text.starts_with('.') && text.bytes().all(is_allowed)
}
