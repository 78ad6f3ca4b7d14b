use object_store::ClientOptions;
use object_store::azure::AzureConfigKey as Azure;
use object_store::gcp::GoogleConfigKey as Google;

use super::uri::Account;
use crate::locate::{Access, Place, redacted};

const FULL: &str = "abfss://lake@shop.dfs.core.windows.net/in/a.csv";

fn access(uri: &str, properties: &[(&str, &str)]) -> Result<Access, String> {
    Access::for_uri(uri, |key| properties.iter().find(|(name, _)| *name == key).map(|(_, value)| (*value).to_owned()))
}

#[test]
fn every_spelling_of_a_place_has_one_form() {
    let pinot = access(FULL, &[("accountName", "shop"), ("fileSystemName", "lake")]).unwrap();
    for uri in [FULL, "WASBS://lake@shop.blob.core.windows.net/in/a.csv", "adl2://any/in/a.csv", "adl2:///in/a.csv"] {
        assert_eq!(pinot.resolve(uri).unwrap(), FULL);
    }
    assert!(pinot.resolve(&FULL.replace("shop", "other")).unwrap_err().contains("disagrees"));
    for uri in [FULL, "az://lake/a b.csv", "gs://my_lake.example/a.csv", "s3://lake/a//b.csv"] {
        assert_eq!(Place::object(uri).unwrap().name(), uri);
        assert_eq!(redacted(uri), uri);
    }
}

#[test]
fn a_uri_names_no_other_host_and_has_no_secret() {
    for uri in [
        "abfss://lake@shop.dfs.example/a",
        "abfss://lake@shop.dfs.core.windows.net.example/a",
        "abfss://lake@a.example#.dfs.core.windows.net/a",
        "abfss://lake:hunter2@shop.dfs.core.windows.net/a",
        "az://lake/a?sv=1&sig=hunter2",
        "az://lake//a",
        "az://lake/../b/a",
        "az:///a",
        "gs://../a",
        "gs://me:hunter2@lake/a",
    ] {
        let message = Access::default().resolve(uri).expect_err(uri) + &redacted(uri);
        assert!(!message.contains("hunter2"), "{message}");
    }
}

#[test]
fn properties_cannot_redirect_the_credentials_of_the_environment() {
    for (uri, key, value, reason) in [
        (FULL, "endpoint", "https://a.example", "needs credentials"),
        ("gs://lake/", "endpoint", "https://a.example", "needs credentials"),
        (FULL, "authorityHost", "https://a.example", "AZURE_AUTHORITY_HOST"),
        (FULL, "accountName", "a.example/", "letters and digits"),
        (FULL, "tenantId", "a/b", "GUID"),
        (FULL, "clientSecret", "hunter2", "needs `clientId`"),
        (FULL, "authenticationType", "access_key", "needs `accessKey`"),
        ("gs://lake/", "jsonKey", "\"hunter2\"", "not a service account key"),
    ] {
        let message = access(uri, &[(key, value)]).unwrap_err();
        assert!(message.contains(reason) && !message.contains("hunter2"), "{message}");
    }
}

#[test]
fn azure_variables_apply_only_to_their_account_and_without_other_credentials() {
    let configured = |account: &str, properties: &[(&str, &str)]| {
        let environment = [
            (Azure::AccountName, "shop"),
            (Azure::Endpoint, "https://shop.example/"),
            (Azure::SasKey, "sas"),
            (Azure::Token, "token"),
        ];
        let environment = environment.map(|(setting, value)| (setting, value.to_owned())).to_vec();
        let (settings, account) = (access(FULL, properties).unwrap().azure, Account::named(account).unwrap());
        let builder = settings.builder(Some(&account), ClientOptions::new(), environment).unwrap();
        [Azure::Endpoint, Azure::SasKey, Azure::Token].map(|key| builder.get_config_value(&key).unwrap_or_default())
    };
    assert_eq!(configured("shop", &[]), ["https://shop.example", "sas", "token"]);
    assert_eq!(configured("other", &[]), ["https://other.blob.core.windows.net", "", "token"]);
    let own = [("accessKey", "a2V5"), ("endpoint", "https://own.example")];
    assert_eq!(configured("shop", &own), ["https://own.example", "", ""]);
}

#[test]
fn a_google_key_replaces_the_environment_and_names_no_host() {
    let key =
        r#"{"client_email": "a", "private_key": "b", "private_key_id": "c", "gcs_base_url": "https://a.example"}"#;
    let settings = access("gs://lake/", &[("jsonKey", key)]).unwrap().gcs;
    let builder = settings.builder(ClientOptions::new(), vec![(Google::BearerToken, "token".to_owned())]).unwrap();
    assert_eq!(builder.get_config_value(&Google::BearerToken), None);
    assert!(!builder.get_config_value(&Google::ServiceAccountKey).unwrap().contains("example"));
}
