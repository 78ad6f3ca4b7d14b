//! The operator's calls to the Kubernetes API. The chart's RBAC rules allow exactly these.

use super::https::Https;
use super::objects::{Pod, RELEASE_LABEL, StatefulSet, string};
use super::operator::OperatorArgs;
use crate::cli::client::encode;
use crate::cli::cluster::items;
use anyhow::{Context, Result, bail, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::path::Path;

const SERVICE_ACCOUNT_DIR: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
/// The API server itself accepts no token for this audience.
const AUDIENCE: &str = "gamay-operator";

/// How an administrator logs in to the Gamay cluster.
#[derive(PartialEq, Serialize, Deserialize)]
pub(super) struct Credentials {
    pub ca: String,
    pub token: String,
    pub password: String,
}

pub(super) struct ApiServer<'a> {
    client: Https,
    pub args: &'a OperatorArgs,
}

impl<'a> ApiServer<'a> {
    pub fn new(args: &'a OperatorArgs) -> Result<ApiServer<'a>> {
        Ok(ApiServer { client: Https::from_volume(&args.api_server, Path::new(SERVICE_ACCOUNT_DIR))?, args })
    }

    /// `None` unless it exists and is a node of this release.
    pub fn pod(&self, name: &str) -> Result<Option<Pod>> {
        let found = self.call("GET", &self.path(&format!("pods/{}", encode(name))), None)?;
        Ok(found.map(Pod).filter(|pod| pod.label(RELEASE_LABEL) == self.args.release))
    }

    /// Up to `limit` of the release's pods that match a label selector.
    pub fn pods(&self, selector: &str, limit: usize) -> Result<Vec<Pod>> {
        let selector = encode(&format!("{RELEASE_LABEL}={},{selector}", self.args.release));
        let list = self.require("GET", &self.path(&format!("pods?limit={limit}&labelSelector={selector}")), None)?;
        Ok(items(&list["items"]).cloned().map(Pod).collect())
    }

    pub fn stateful_sets(&self) -> Result<Vec<StatefulSet>> {
        let selector = encode(&format!("{RELEASE_LABEL}={}", self.args.release));
        let path = format!("/apis/apps/v1/namespaces/{}/statefulsets?labelSelector={selector}", self.args.namespace);
        let list = self.require("GET", &path, None)?;
        Ok(items(&list["items"]).cloned().map(StatefulSet).collect())
    }

    pub fn node_labels(&self, name: &str) -> Result<Value> {
        Ok(self.require("GET", &format!("/api/v1/nodes/{}", encode(name)), None)?["metadata"]["labels"].clone())
    }

    pub fn set_condition(&self, pod: &Pod, name: &str, holds: bool) -> Result<()> {
        let now = chrono::Utc::now().to_rfc3339_opts(chrono::SecondsFormat::Secs, true);
        let status = if holds { "True" } else { "False" };
        // The uid keeps the patch off a later pod of the same name.
        let patch = json!({"metadata": {"uid": pod.uid()},
            "status": {"conditions": [{"type": name, "status": status, "lastProbeTime": now}]}});
        self.call("PATCH", &self.path(&format!("pods/{}/status", pod.name())), Some(&patch)).map(drop)
    }

    /// The pod of this release to which Kubernetes has issued the token.
    pub fn authenticate(&self, token: &str) -> Result<Option<Pod>> {
        let request = json!({"spec": {"token": token, "audiences": [AUDIENCE]}});
        let review = self.require("POST", "/apis/authentication.k8s.io/v1/tokenreviews", Some(&request))?;
        let status = &review["status"];
        let account = format!("system:serviceaccount:{}:{}-node", self.args.namespace, self.args.release);
        let name = string(&status["user"]["extra"]["authentication.kubernetes.io/pod-name"][0]);
        let uid = string(&status["user"]["extra"]["authentication.kubernetes.io/pod-uid"][0]);
        let is_valid = status["authenticated"] == true
            && items(&status["audiences"]).any(|audience| string(audience) == AUDIENCE)
            && string(&status["user"]["username"]) == account
            && !name.is_empty();
        if is_valid { Ok(self.pod(name)?.filter(|pod| pod.uid() == uid)) } else { Ok(None) }
    }

    /// The contents and resource version of the cluster's Secret, which is missing or empty until the cluster exists.
    pub fn credentials(&self) -> Result<(Option<Credentials>, String)> {
        let secret = self.call("GET", &self.secret_path(), None)?.unwrap_or_default();
        let version = string(&secret["metadata"]["resourceVersion"]).to_owned();
        if secret["data"].as_object().is_none_or(|data| data.is_empty()) {
            return Ok((None, version));
        }
        let field = |key: &str| -> Result<String> {
            Ok(String::from_utf8(BASE64_STANDARD.decode(string(&secret["data"][key]))?)?)
        };
        let credentials = Credentials { ca: field("ca.pem")?, token: field("token")?, password: field("password")? };
        if credentials.ca.is_empty() || credentials.token.is_empty() {
            bail!("the Secret {} needs the keys `ca.pem` and `token`", self.args.secret);
        }
        Ok((Some(credentials), version))
    }

    /// Leaves existing data alone. It is an apply because RBAC cannot limit a POST to one name.
    fn create_secret(&self) -> Result<()> {
        let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": self.args.secret}});
        let path = format!("{}?fieldManager=gamay-operator", self.secret_path());
        let response = self.client.call_as("application/apply-patch+yaml", "PATCH", &path, Some(&secret))?;
        ensure!(response.status < 300, "create the Secret {}: {}", self.args.secret, string(&response.body["message"]));
        Ok(())
    }

    /// Fails unless the Secret is missing or empty.
    pub fn store_credentials(&self, credentials: &Credentials) -> Result<()> {
        self.create_secret()?;
        let (stored, version) = self.credentials()?;
        ensure!(stored.is_none() && !version.is_empty(), "the Secret {} has just changed", self.args.secret);
        let patch = json!({"metadata": {"resourceVersion": version}, "data": {
            "ca.pem": BASE64_STANDARD.encode(&credentials.ca),
            "token": BASE64_STANDARD.encode(&credentials.token),
            "password": BASE64_STANDARD.encode(&credentials.password)}});
        self.require("PATCH", &self.secret_path(), Some(&patch)).map(drop)
    }

    fn secret_path(&self) -> String {
        self.path(&format!("secrets/{}", self.args.secret))
    }

    fn path(&self, resource: &str) -> String {
        format!("/api/v1/namespaces/{}/{resource}", self.args.namespace)
    }

    fn require(&self, method: &str, path: &str, body: Option<&Value>) -> Result<Value> {
        self.call(method, path, body)?.with_context(|| format!("Kubernetes has no {path}"))
    }

    fn call(&self, method: &str, path: &str, body: Option<&Value>) -> Result<Option<Value>> {
        let response = self.client.call(method, path, body)?;
        match response.status {
            200..300 => Ok(Some(response.body)),
            404 => Ok(None),
            status => bail!("{method} {path}: Kubernetes answered {status}: {}", string(&response.body["message"])),
        }
    }
}
