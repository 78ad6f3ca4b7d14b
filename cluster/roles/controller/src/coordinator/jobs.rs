//! Drives the job [`Engine`] while this node is the Raft leader.

use std::sync::Arc;
use std::time::Instant;

use cluster_base::tasks::report_join;
use cluster_catalog::jobs::Transaction;
use cluster_catalog::{Body, CatalogClient, Command};
use cluster_types::error_chain;

use super::Coordinator;
use super::supervise::{PLAN_LIFETIME, STEP_INTERVAL};
use crate::assign::is_stale;
use crate::jobs::{Context, Engine, Runner};
use crate::{Error, Result};

const ATTEMPTS_MAX: usize = 50;

pub(super) type MakeRunners = fn() -> Vec<Box<dyn Runner>>;

impl Coordinator {
    fn runners(&self) -> Vec<Box<dyn Runner>> {
        let mut runners = crate::rebalance::runners();
        runners.push(Box::new(crate::reload_job::Reloads::new(self.controller.clone())));
        runners.push(Box::new(self.fleet.runner()));
        runners.extend(self.more_runners.get().into_iter().flat_map(|make| make()));
        runners
    }

    /// Registers the job kinds of crates above this one. Call it once, before [`Coordinator::run`].
    pub fn add_runners(&self, make: MakeRunners) {
        self.more_runners.get_or_init(|| make);
    }

    /// Plans a change from the latest state and commits it, planning again after a conflict. An empty transaction makes
    /// it a consistent read. Blocks.
    pub fn transact<T>(&self, mut plan: impl FnMut(Context<'_>) -> Result<(Transaction, T)>) -> Result<T> {
        for _ in 0..ATTEMPTS_MAX {
            self.catalog.barrier()?;
            let (changes, value) = plan(Context::new(&self.state(), &self.observed(), self.controller.now_ms()))?;
            match self.commit_transaction(changes) {
                Err(error) if is_stale(&error) => {}
                result => return result.map(|()| value),
            }
        }
        Err(Error::Busy("other changes keep conflicting with this one; try again".to_owned()))
    }

    fn commit_transaction(&self, changes: Transaction) -> Result<()> {
        if !changes.is_empty() {
            self.catalog.propose(Command::new(self.catalog.operation(), Body::Transaction(changes)))?;
        }
        Ok(())
    }

    pub(super) async fn run_jobs(self: &Arc<Self>, term: u64) {
        let mut engine = Engine::new(self.runners());
        while self.leading_term() == Some(term) {
            let this = self.clone();
            let step = tokio::task::spawn_blocking(move || {
                this.step_jobs(&mut engine, term);
                engine
            });
            engine = report_join("job-engine", step.await).unwrap_or_else(|| Engine::new(self.runners()));
            tokio::time::sleep(STEP_INTERVAL).await;
        }
    }

    fn step_jobs(self: &Arc<Self>, engine: &mut Engine, term: u64) {
        let (state, observed) = (self.state(), self.observed());
        let context = Context::new(&state, &observed, self.controller.now_ms());
        self.update_voters();
        let all = engine.step(context);
        self.send_probes(context.now_ms);
        let planned = Instant::now();
        for changes in all {
            if planned.elapsed() > PLAN_LIFETIME || self.leading_term() != Some(term) {
                return;
            }
            if let Err(error) = self.commit_transaction(changes)
                && !is_stale(&error)
            {
                tracing::warn!(error = %error_chain(&error), "cannot advance a job");
            }
        }
    }
}
