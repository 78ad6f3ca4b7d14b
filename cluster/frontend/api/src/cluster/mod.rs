//! Routes for operating a cluster: status, nodes, tenants, placement and periodic tasks.

mod catalog;
mod certificates;
pub(crate) mod context;
mod debug;
pub(crate) mod directory;
mod finalize;
mod instance_admin;
mod jobs;
mod maintenance;
mod migrations;
mod nodes;
mod periodic_tasks;
mod placement;
pub(crate) mod quotas;
mod rebalance;
mod recovery;
pub(crate) mod replica_states;
mod tenants;

pub use context::ClusterContext;
pub use recovery::await_archive;

use crate::AppState;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub(crate) fn routes() -> OpenApiRouter<AppState> {
    OpenApiRouter::new()
        .routes(routes!(nodes::status))
        .routes(routes!(nodes::remove))
        .routes(routes!(crate::join_tokens::create))
        .routes(routes!(nodes::set_state))
        .routes(routes!(nodes::update_tags))
        .routes(routes!(jobs::list))
        .routes(routes!(jobs::show))
        .routes(routes!(jobs::act))
        .routes(routes!(maintenance::claim, maintenance::list))
        .routes(routes!(maintenance::show, maintenance::renew, maintenance::release))
        .routes(routes!(maintenance::start_decommission))
        .routes(routes!(migrations::start))
        .routes(routes!(migrations::show))
        .routes(routes!(migrations::take))
        .routes(routes!(migrations::heartbeat))
        .routes(routes!(migrations::report))
        .routes(routes!(catalog::show))
        .routes(routes!(finalize::finalize))
        .routes(routes!(finalize::versions))
        .routes(routes!(certificates::show))
        .routes(routes!(certificates::rotate))
        .routes(routes!(recovery::resume))
        .routes(routes!(tenants::create, tenants::update))
        .routes(routes!(tenants::delete))
        .merge(rebalance::routes())
        .merge(debug::routes())
        .merge(instance_admin::routes())
        .routes(routes!(quotas::of_database, quotas::set_database))
        .routes(routes!(quotas::of_applications))
        .routes(routes!(quotas::of_application, quotas::set_application))
        .routes(routes!(placement::zone_loss))
        .routes(routes!(placement::explain))
        .routes(routes!(periodic_tasks::names))
        .routes(routes!(periodic_tasks::run_get, periodic_tasks::run))
        .routes(routes!(periodic_tasks::status))
}
