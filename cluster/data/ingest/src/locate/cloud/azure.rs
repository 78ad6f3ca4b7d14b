//! Configures the Azure client from the properties of Pinot's `ADLSGen2PinotFS` and from the environment.

use object_store::ClientOptions;
use object_store::azure::{AzureAccessKey, AzureConfigKey as Setting, MicrosoftAzureBuilder};

use super::uri::Account;
use super::{Properties, checked_endpoint, own_endpoint};

#[derive(Debug, Clone, Default)]
pub(in crate::locate) struct Settings {
    pub(super) account: Option<Account>,
    pub(super) container: Option<String>,
    endpoint: Option<String>,
    login: Vec<(Setting, String)>,
    /// If set, the environment's credentials are not used. Anonymous access counts.
    pub has_credentials: bool,
}

impl Settings {
    pub(in crate::locate) fn new(get: &Properties<'_>) -> Result<Settings, String> {
        let implied = [("accessKey", "ACCESS_KEY"), ("sasToken", "SAS_TOKEN"), ("clientSecret", "AZURE_AD")];
        let implied = implied.into_iter().find(|(key, _)| get(key).is_some()).map_or("DEFAULT", |(_, kind)| kind);
        let kind = get("authenticationType").as_deref().unwrap_or(implied).to_ascii_uppercase();
        let needed = |key: &str| get(key).ok_or_else(|| format!("authenticationType {kind} needs `{key}`"));
        let login = match kind.as_str() {
            "ACCESS_KEY" => {
                let key = needed("accessKey")?;
                AzureAccessKey::try_new(&key).map_err(|_| "`accessKey` is not Base64; copy the whole account key")?;
                vec![(Setting::AccessKey, key)]
            }
            "SAS_TOKEN" => vec![(Setting::SasKey, needed("sasToken")?)],
            "AZURE_AD" => vec![
                (Setting::ClientId, needed("clientId")?),
                (Setting::ClientSecret, needed("clientSecret")?),
                (Setting::AuthorityId, needed("tenantId")?),
            ],
            "ANONYMOUS_ACCESS" => vec![(Setting::SkipSignature, "true".to_owned())],
            "DEFAULT" => {
                let optional = [(Setting::ClientId, "managedIdentityClientId"), (Setting::AuthorityId, "tenantId")];
                optional.into_iter().filter_map(|(setting, key)| Some((setting, get(key)?))).collect()
            }
            "AZURE_AD_WITH_PROXY" => {
                return Err(format!("{kind} is not supported; use AZURE_AD, and set the variable AZURE_PROXY_URL"));
            }
            _ => {
                return Err(format!(
                    "authenticationType `{kind}` is not ACCESS_KEY, SAS_TOKEN, AZURE_AD, ANONYMOUS_ACCESS or DEFAULT"
                ));
            }
        };
        // Both become part of the URL to which a client secret is sent.
        if get("authorityHost").is_some() {
            return Err("`authorityHost` is not supported; set the variable AZURE_AUTHORITY_HOST".to_owned());
        }
        if get("tenantId").is_some_and(|id| id.contains(|c: char| !c.is_ascii_alphanumeric() && !"-.".contains(c))) {
            return Err("`tenantId` must be a GUID or a domain name".to_owned());
        }
        let has_credentials = kind != "DEFAULT";
        Ok(Settings {
            account: get("accountName").as_deref().map(Account::named).transpose()?,
            container: get("fileSystemName"),
            endpoint: own_endpoint(get, !has_credentials)?,
            login,
            has_credentials,
        })
    }

    pub(super) fn builder(
        &self,
        account: Option<&Account>,
        defaults: ClientOptions,
        environment: Vec<(Setting, String)>,
    ) -> Result<MicrosoftAzureBuilder, String> {
        const NO_ACCOUNT: &str = "no storage account is named; set AZURE_STORAGE_ACCOUNT_NAME, or write \
                                  abfss://CONTAINER@ACCOUNT.dfs.core.windows.net/PATH";
        let default_name = account_name(&environment);
        let Account { name, domain } = match account {
            Some(account) => account.clone(),
            None => Account::named(default_name.as_deref().ok_or(NO_ACCOUNT)?)?,
        };
        let is_for_one_account =
            |(setting, _): &(Setting, String)| matches!(setting, Setting::Endpoint | Setting::SasKey);
        if default_name.is_none() && environment.iter().any(is_for_one_account) {
            return Err(
                "set AZURE_STORAGE_ACCOUNT_NAME to the account of the environment's endpoint or SAS token".to_owned()
            );
        }
        let is_same_account = default_name.is_none_or(|default| default == name);
        let inherited = environment.into_iter().filter(|(setting, _)| match setting {
            Setting::Client(_) | Setting::AuthorityHost => true,
            Setting::Endpoint => is_same_account,
            Setting::AccessKey | Setting::SasKey => is_same_account && !self.has_credentials,
            _ => !self.has_credentials,
        });
        let mut builder = MicrosoftAzureBuilder::new().with_client_options(defaults);
        for (setting, value) in inherited.chain(self.login.clone()) {
            builder = builder.with_config(setting, value);
        }
        let endpoint = self.endpoint.clone().or_else(|| builder.get_config_value(&Setting::Endpoint));
        let endpoint = checked_endpoint(&endpoint.unwrap_or_else(|| format!("https://{name}.blob.{domain}")))?;
        Ok(builder.with_account(name).with_endpoint(endpoint))
    }
}

/// Later entries override earlier ones.
pub(super) fn environment() -> Vec<(Setting, String)> {
    let aliases = [
        (Setting::AccountName, std::env::var("AZURE_STORAGE_ACCOUNT")),
        (Setting::AccessKey, std::env::var("AZURE_STORAGE_KEY")),
        (Setting::MsiEndpoint, std::env::var("IDENTITY_ENDPOINT")),
    ];
    let aliases = aliases.into_iter().filter_map(|(setting, value)| Some((setting, value.ok()?)));
    let standard = super::environment::<Setting>(|name| name.starts_with("AZURE_"));
    aliases.filter(|(_, value)| !value.is_empty()).chain(standard).collect()
}

pub(super) fn account_name(environment: &[(Setting, String)]) -> Option<String> {
    environment.iter().rfind(|(setting, _)| *setting == Setting::AccountName).map(|(_, name)| name.clone())
}
