//! The controller as the REST API holds it, with the released one-node signatures.

mod legacy;
mod methods;

pub use legacy::Server;

use std::ops::Deref;
use std::sync::Arc;

/// The controller role. Only a legacy one has a server.
pub struct Controller {
    role: cluster_controller::Controller,
    server: Option<Arc<Server>>,
}

impl Controller {
    /// The controller of a cluster, which has no server of its own.
    pub fn of_cluster(role: cluster_controller::Controller) -> Controller {
        Controller { role, server: None }
    }
}

impl Deref for Controller {
    type Target = cluster_controller::Controller;

    fn deref(&self) -> &Self::Target {
        &self.role
    }
}
