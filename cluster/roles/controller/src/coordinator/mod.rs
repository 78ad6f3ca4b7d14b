//! Connects the controller to the cluster: drives the supervisor and the periodic tasks, and serves operators.

mod admin;
mod feature_level;
mod fleet;
mod health;
mod jobs;
mod log_loss;
mod metrics;
mod periodic;
mod status;
mod streams;
mod supervise;

use std::ops::Deref;
use std::sync::Arc;

use cluster_base::rpc::Link;
use cluster_catalog::{CatalogClient, State};
use cluster_consensus::ReplicatedCatalog;
use cluster_routing::observed::Observed;
use tokio::sync::watch;

pub use feature_level::NodeVersion;
pub use log_loss::logs_lost_with;
pub use periodic::{PeriodicTask, TaskRun};
pub use status::{ClusterStatus, ZoneLoss};

use crate::Controller;
use crate::recovery::Archiver;

/// Every node has one. Only controllers [`run`](Coordinator::run) it.
pub struct Coordinator {
    archiver: Archiver,
    controller: Arc<dyn Deref<Target = Controller> + Send + Sync>,
    catalog: Arc<ReplicatedCatalog>,
    fleet: fleet::Fleet,
    link: Arc<dyn Link>,
    more_runners: std::sync::OnceLock<jobs::MakeRunners>,
    observed: watch::Receiver<Arc<Observed>>,
    tasks: periodic::Tasks,
}

impl Coordinator {
    /// Starts answering the calls of controllers on `link`.
    pub fn new(
        controller: Arc<dyn Deref<Target = Controller> + Send + Sync>,
        catalog: Arc<ReplicatedCatalog>,
        link: Arc<dyn Link>,
        observed: watch::Receiver<Arc<Observed>>,
    ) -> Arc<Coordinator> {
        let coordinator = Arc::new(Coordinator {
            archiver: Archiver::serve(catalog.clone(), link.clone()),
            controller,
            catalog,
            link,
            observed,
            fleet: Default::default(),
            more_runners: Default::default(),
            tasks: Default::default(),
        });
        coordinator.serve_feature_level();
        coordinator.serve_probes();
        coordinator.serve_tasks();
        coordinator
    }

    /// Runs until it is dropped. Blocking work goes to the runtime's blocking threads.
    pub async fn run(self: Arc<Self>) {
        tokio::join!(self.supervise(), self.schedule_tasks(), self.watch_streams(), self.repair_deep_store());
    }

    pub fn state(&self) -> Arc<State> {
        self.catalog.snapshot()
    }

    pub fn archiver(&self) -> &Archiver {
        &self.archiver
    }

    pub fn link(&self) -> &Arc<dyn Link> {
        &self.link
    }

    pub fn observed(&self) -> Arc<Observed> {
        self.observed.borrow().clone()
    }

    pub fn catalog(&self) -> &Arc<ReplicatedCatalog> {
        &self.catalog
    }
}
