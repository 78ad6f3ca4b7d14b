//! Starts a node's controller and gives the REST routes their cluster state.

use super::{DataPlane, Member};
use axum::{Extension, Router};
use cluster_api::one_node::Controller;
use cluster_api::{AppState, await_archive, forward, router};
use cluster_base::blocking;
use cluster_base::data_dir::DataDir;
use cluster_base::gauges::{OnScrape, ProcessUsage};
use cluster_broker::Broker;
use cluster_broker::transforms::SqlTransformPlanner;
use cluster_controller::distribution::Distribution;
use cluster_controller::{Coordinator, Servers};
use cluster_deepstore::DeepStore;
use cluster_minion::{Minion, Services};
use cluster_types::{NodeRole, Roles, error_chain};
use std::sync::Arc;
use tokio::task::JoinError;

const WORKER_ROLES: Roles = Roles::CONTROLLER.with(NodeRole::Minion);

/// On a node without the controller role it only reads the catalog and answers lease probes.
pub(crate) struct ControlPlane {
    pub controller: Arc<Controller>,
    coordinator: Arc<Coordinator>,
}

impl ControlPlane {
    pub fn start(member: &Member, dir: &DataDir, data: &DataPlane) -> ControlPlane {
        let (store, servers) = (DeepStore::local(dir.deep_store()), Servers::Cluster(data.distribution.clone()));
        let role = cluster_controller::Controller::new(
            member.catalog.clone(),
            store,
            servers,
            Arc::new(SqlTransformPlanner),
            dir,
        );
        let controller = Arc::new(Controller::of_cluster(role));
        let coordinator =
            Coordinator::new(controller.clone(), member.catalog.clone(), member.link.clone(), data.observed.clone());
        if member.roles().contains(NodeRole::Controller) {
            coordinator.add_runners(cluster_minion::runners);
            member.supervise(&member.storage, "deep-store-probe", &data.distribution, Distribution::probe_deep_store);
            member.supervise(&member.control, "coordinator", &coordinator, Coordinator::run);
        }
        if member.roles().intersects(WORKER_ROLES) {
            let settling = controller.clone();
            let settle = move || {
                if let Err(error) = settling.settle_pushes() {
                    tracing::warn!(error = %error_chain(&error), "the files of interrupted pushes stay in the deep store");
                }
            };
            // It needs a quorum, which a start does not wait for.
            if member.has_cluster_ports() {
                let run = move || {
                    let settle = settle.clone();
                    async move {
                        if let Err(Ok(panic)) =
                            tokio::task::spawn_blocking(settle).await.map_err(JoinError::try_into_panic)
                        {
                            std::panic::resume_unwind(panic);
                        }
                    }
                };
                member.control.spawn(member.task("push-recovery").may_finish().restart_on_failure(run));
            } else {
                settle();
            }
        }
        ControlPlane { controller, coordinator }
    }

    pub fn start_minion(&self, member: &Member, data: &DataPlane, broker: Arc<Broker>) -> Extension<Arc<Minion>> {
        let minion = Minion::new(Services {
            controller: self.controller.clone(),
            coordinator: self.coordinator.clone(),
            broker,
            link: member.link.clone(),
            server: data.local_server(),
            runtime: member.storage.clone(),
        });
        if member.roles().intersects(WORKER_ROLES) {
            member.supervise(&member.storage, "minion", &minion, Minion::run);
        }
        Extension(minion)
    }

    pub fn register_metrics(&self, member: &Member, metrics: &mut cluster_base::metrics::Metrics) {
        metrics.collect(ProcessUsage);
        let health = member.health.clone();
        metrics.collect(OnScrape(move || health.gauges()));
        if member.roles().contains(NodeRole::Controller) {
            metrics.collect(OnScrape(self.coordinator.metrics(member.control.clone())));
        }
    }

    pub fn controller_routes(&self, member: &Member, app: AppState) -> Router {
        let routes = router::controller(app).layer(Extension(self.coordinator.clone()));
        let streams = cluster_stream::Streams::new(member.link.clone(), member.catalog.watch(), blocking::runtime());
        let routes = routes.layer(Extension(streams));
        match &member.join {
            Some(join) => {
                let archived = axum::middleware::from_fn_with_state(self.coordinator.clone(), await_archive);
                let routes = routes.layer(archived);
                forward::to_owner(routes.layer(Extension(join.clone())), self.controller.clone(), member.link.clone())
            }
            None => routes,
        }
    }
}
