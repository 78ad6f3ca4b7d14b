//! Turns on TLS and login for a node's client ports, and creates the first administrator.

use super::options::ClusterOptions;
use anyhow::{Context, Result, ensure};
use axum::Router;
use cluster_api::AppState;
use cluster_auth::{Accounts, Authenticator, Component, InitialAdmin};
use cluster_base::net::tls::Tls;
use cluster_base::rpc::Link;
use cluster_base::secret_file;
use cluster_catalog::CatalogClient;
use cluster_doors::Security;
use cluster_transport::Credentials;
use cluster_types::NodeRole;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub(crate) const ADMIN_TOKEN_FILE: &str = "admin.token";
const ADMIN_PASSWORD_FILE: &str = "admin.password";

pub(crate) fn ca_file(data_dir: &Path) -> PathBuf {
    data_dir.join(super::identity::TLS_DIR).join(cluster_transport::CA_FILE)
}

/// A cluster that has users stays closed, even on a node that was started without the flag.
pub(super) fn is_required(options: &ClusterOptions, listen: IpAddr, catalog: &dyn CatalogClient) -> bool {
    options.secure || !listen.is_loopback() || !Accounts::local(catalog).is_empty()
}

/// `None` if the node serves without TLS and login. Call it once the node is registered and has the catalog.
pub(crate) fn start(
    options: &ClusterOptions,
    listen: IpAddr,
    catalog: Arc<dyn CatalogClient>,
    credentials: Option<&Credentials>,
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
    Ok(Some(Security {
        tls: Tls::new(credentials.server_config()),
        authenticator: Arc::new(Authenticator::new(catalog)),
    }))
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
) -> (Router, Option<Tls>) {
    let Some(Security { tls, authenticator }) = security.cloned() else { return (routes, None) };
    let component = Component::try_from(role.to_owned()).expect("each role is a component");
    (cluster_api::auth::protect(routes, app.clone(), authenticator, link.clone(), component), Some(tls))
}
