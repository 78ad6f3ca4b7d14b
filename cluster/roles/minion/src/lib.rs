//! Background work on table data: Pinot's minion tasks, and `DELETE`.
//!
//! ```text
//!   schedule ─▶ tasks::plan ─▶ job with subtasks ─▶ worker ─▶ new segments + "completed", in one transaction
//!   DELETE ─▶ search ─▶ hide the rows ─▶ job ─▶ workers rewrite the segments ─▶ every node erases its files
//! ```

#![forbid(unsafe_code)]

mod attempt;
pub mod config;
mod delete;
mod known_keys;
pub mod metadata;
mod process;
mod push_survey;
mod released;
mod runner;
pub mod schedule;
pub mod subtask;
mod tasks;
mod worker;

pub use delete::{DeleteRequest, Deleted};
pub use runner::runners;
pub use worker::workers;

use cluster_base::rpc::Link;
use cluster_broker::Broker;
use cluster_catalog::jobs::Transaction;
use cluster_catalog::{Body, CatalogClient, Command, State};
use cluster_controller::{Controller, Coordinator};
use cluster_types::TableIncarnation;
use cluster_types::sync::lock;
use std::ops::Deref;
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::runtime::Handle;

/// The server in this process, if there is one. Both methods block.
pub trait LocalServer: Send + Sync {
    /// Runs `build` within the server's index-build throttle.
    fn throttled(&self, build: &mut (dyn FnMut() + Send));

    /// Erases the deleted rows that the server has outside segment files. Returns the oldest offset in its stream log.
    fn erase(&self, state: &State, table: TableIncarnation) -> std::io::Result<Option<u64>>;
}

/// The parts of a node that tasks use.
pub struct Services {
    pub controller: Arc<dyn Deref<Target = Controller> + Send + Sync>,
    pub coordinator: Arc<Coordinator>,
    pub broker: Arc<Broker>,
    pub link: Arc<dyn Link>,
    pub server: Option<Arc<dyn LocalServer>>,
    pub runtime: Handle,
}

/// Every node has one, and does the part that its roles call for. Dereferences to its services.
pub struct Minion {
    services: Services,
    running: Mutex<Vec<Arc<attempt::Claim>>>,
    deletes: tokio::sync::Semaphore,
    delete_shares: Arc<cluster_auth::FairShare>,
    /// The table configs that had schedules when this process started.
    initial_schedules: Vec<(TableIncarnation, u64)>,
}

impl Deref for Minion {
    type Target = Services;

    fn deref(&self) -> &Services {
        &self.services
    }
}

impl Minion {
    /// Starts answering the calls of other nodes.
    pub fn new(services: Services) -> Arc<Minion> {
        let initial_schedules = schedule::scheduled_configs(&services.coordinator.state());
        let deletes = tokio::sync::Semaphore::new(delete::STATEMENTS_MAX);
        let delete_shares = cluster_auth::FairShare::new(delete::STATEMENTS_MAX as u64);
        let minion =
            Arc::new(Minion { services, running: Mutex::default(), deletes, delete_shares, initial_schedules });
        minion.serve_deletes();
        minion
    }

    /// Schedules and runs tasks until it is dropped.
    pub async fn run(self: Arc<Self>) {
        tokio::join!(self.work(), self.follow_schedules(), self.follow_pushes());
    }

    fn state(&self) -> Arc<State> {
        self.coordinator.state()
    }

    /// Includes everything that was committed before the call. Blocks.
    fn latest_state(&self) -> cluster_controller::Result<Arc<State>> {
        self.coordinator.catalog().barrier()?;
        Ok(self.state())
    }

    fn commit(&self, changes: Transaction) -> cluster_controller::Result<()> {
        let catalog = self.coordinator.catalog();
        if !changes.is_empty() {
            catalog.propose(Command::new(catalog.operation(), Body::Transaction(changes)))?;
        }
        Ok(())
    }

    fn running(&self) -> MutexGuard<'_, Vec<Arc<attempt::Claim>>> {
        lock(&self.running)
    }
}

/// Whether the catalog changed after the work was planned, so that it is worth planning again.
fn is_conflict(error: &anyhow::Error) -> bool {
    error.downcast_ref().is_some_and(cluster_controller::assign::is_stale)
}

/// `1 row`, `2 rows`.
fn counted(count: impl std::fmt::Display, noun: &str) -> String {
    format!("{count} {noun}{}", if count.to_string() == "1" { "" } else { "s" })
}
