//! Turns on TLS and login for a node's client ports, and creates the first administrator.

use super::options::ClusterOptions;
use anyhow::{Context, Result, ensure};
use axum::Router;
use cluster_api::AppState;
use cluster_auth::{Accounts, Authenticator, Component, InitialAdmin};
use cluster_base::net::serve::{Limits, stopped};
use cluster_base::net::tls::Tls;
use cluster_base::rpc::Link;
use cluster_base::secret_file;
use cluster_base::tasks::report_join;
use cluster_broker::Broker;
use cluster_catalog::CatalogClient;
use cluster_doors::Security;
use cluster_transport::{Credentials, OwnCertificate};
use cluster_types::NodeRole;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

pub(crate) const ADMIN_TOKEN_FILE: &str = "admin.token";
const ADMIN_PASSWORD_FILE: &str = "admin.password";
const REVOCATION_INTERVAL: Duration = Duration::from_millis(250);
const TICKS_PER_RELOAD: u64 = 8;

pub(crate) fn ca_file(data_dir: &Path) -> PathBuf {
    data_dir.join(super::identity::TLS_DIR).join(cluster_transport::CA_FILE)
}

/// A cluster that has users stays closed, even on a node that was started without the flag.
pub(super) fn is_required(options: &ClusterOptions, listen: IpAddr, catalog: &dyn CatalogClient) -> bool {
    options.secure || options.tls_cert.is_some() || !listen.is_loopback() || !Accounts::local(catalog).is_empty()
}

/// Chooses the certificate of the client ports.
pub(crate) struct ClientCertificates {
    own: Option<Arc<OwnCertificate>>,
    address: IpAddr,
}

impl ClientCertificates {
    pub(crate) fn load(options: &ClusterOptions, address: IpAddr) -> Result<ClientCertificates> {
        let files = options.tls_cert.as_ref().zip(options.tls_key.as_ref());
        let own = files.map(|(chain, key)| OwnCertificate::load(chain, key)).transpose();
        Ok(ClientCertificates { own: own.context("read --tls-cert and --tls-key")?, address })
    }

    pub(crate) fn tls(&self, node: &Credentials) -> Tls {
        Tls::new(self.own.as_ref().map_or_else(|| node.server_config(), |own| own.server_config(node, self.address)))
    }
}

/// Cancels the queries of revoked users, and follows the files of the operator's certificate.
pub(crate) async fn watch(
    security: Security,
    certificates: Arc<ClientCertificates>,
    broker: Arc<Broker>,
    mut stop: watch::Receiver<bool>,
) {
    let mut problem = None;
    for tick in 0_u64.. {
        if tokio::time::timeout(REVOCATION_INTERVAL, stopped(&mut stop)).await.is_ok() {
            return;
        }
        broker.cancel_revoked(&security.authenticator.catalog().snapshot());
        let Some(own) = certificates.own.clone().filter(|_| tick.is_multiple_of(TICKS_PER_RELOAD)) else { continue };
        let reloaded = report_join("security", tokio::task::spawn_blocking(move || own.reload()).await);
        match reloaded.map(|result| result.map_err(|error| error.to_string())) {
            Some(Err(error)) if problem.as_ref() != Some(&error) => {
                tracing::warn!(error, "the client ports keep their certificate, because the new one cannot be used");
                problem = Some(error);
            }
            Some(Ok(is_new)) => {
                problem = None;
                if is_new {
                    tracing::info!("loaded a new certificate for the client ports");
                }
            }
            _ => {}
        }
    }
}

/// `None` if the node serves without TLS and login. Call it once the node is registered and has the catalog.
pub(crate) fn start(
    options: &ClusterOptions,
    listen: IpAddr,
    catalog: Arc<dyn CatalogClient>,
    credentials: Option<&Credentials>,
    certificates: &ClientCertificates,
    data_dir: &Path,
) -> Result<Option<Security>> {
    if !is_required(options, listen, &*catalog) {
        ensure!(!options.reset_admin, "--reset-admin: this cluster has no users; --secure turns login on");
        return Ok(None);
    }
    let credentials = credentials.context("this cluster has users, but the node has no certificate; add --secure")?;
    if options.reset_admin || !Accounts::local(&*catalog).has_admin() {
        ensure!(
            credentials.identity().roles.contains(NodeRole::Controller),
            "only a controller can create the administrator; start one with --secure or --reset-admin first"
        );
        create_admin(&*catalog, options.reset_admin, data_dir).context("create the administrator")?;
    }
    Ok(Some(Security { tls: certificates.tls(credentials), authenticator: Arc::new(Authenticator::new(catalog)) }))
}

fn create_admin(catalog: &dyn CatalogClient, replace: bool, data_dir: &Path) -> Result<()> {
    let accounts = Accounts::latest(catalog)?;
    if accounts.has_admin() && !replace {
        return Ok(());
    }
    let admin = InitialAdmin::generate();
    for (name, secret) in [(ADMIN_PASSWORD_FILE, &admin.password), (ADMIN_TOKEN_FILE, &admin.token)] {
        secret_file::write(data_dir, name, &format!("{secret}\n")).with_context(|| format!("write {name}"))?;
    }
    accounts.install_admin(&admin)?;
    tracing::info!(
        "created the user `admin` with the password in {}; for the CLI: export GAMAY_CA_FILE={} GAMAY_TOKEN=$(cat {})",
        data_dir.join(ADMIN_PASSWORD_FILE).display(),
        ca_file(data_dir).display(),
        data_dir.join(ADMIN_TOKEN_FILE).display(),
    );
    Ok(())
}

/// The routes and TLS settings of the HTTP port of `role`.
pub(crate) fn protect(
    security: Option<&Security>,
    role: &str,
    routes: Router,
    app: &AppState,
    link: &Arc<dyn Link>,
    limits: Limits,
) -> (Router, Option<Tls>) {
    let Some(Security { tls, authenticator }) = security.cloned() else { return (routes, None) };
    let component = Component::try_from(role.to_owned()).expect("each role is a component");
    (cluster_api::auth::protect_within(routes, app.clone(), authenticator, link.clone(), component, limits), Some(tls))
}
