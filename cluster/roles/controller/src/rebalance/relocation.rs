//! Periodically starts jobs that move aged and completed segments to the servers of their tiers.

use cluster_catalog::jobs::{Job, Transaction};
use cluster_placement::Policy;
use cluster_placement::rebalance::Goal;
use cluster_types::TableIncarnation;

use super::{Options, Previewer, RELOCATION_KIND, TableParams, moving_job};
use crate::jobs::{Context, Runner, StepResult};
use crate::settings::Settings;

const CONCURRENT_JOBS_MAX: usize = 4;

#[derive(Default)]
pub(super) struct Relocator {
    round_started_ms: Option<i64>,
    /// The tables that this round has yet to look at.
    queue: Vec<TableIncarnation>,
}

impl Runner for Relocator {
    fn runs(&self, _: &Job) -> bool {
        false
    }

    fn step(&mut self, _: Context<'_>, _: &Job, _: &mut Transaction) -> StepResult {
        Ok(())
    }

    /// Plans one table per step.
    fn background(&mut self, context: Context<'_>) -> Vec<Transaction> {
        let state = context.state;
        let Some(period_ms) = Settings::of(state.configs()).relocation_period_ms else { return Vec::new() };
        if self.queue.is_empty() && self.round_started_ms.is_none_or(|then| context.now_ms.abs_diff(then) >= period_ms)
        {
            self.round_started_ms = Some(context.now_ms);
            self.queue.extend(state.tables().filter(|t| !Policy::of_table(t).tiers.is_empty()).map(|t| t.incarnation));
        }
        let running = || state.jobs().unfinished().filter(|job| job.kind == RELOCATION_KIND).count();
        let table = self.queue.pop_if(|_| running() < CONCURRENT_JOBS_MAX).and_then(|table| state.table(table));
        let Some(table) = table.filter(|table| moving_job(state, table).is_none()) else { return Vec::new() };
        // The table config asks for the tier even if that has fewer zones.
        let (options, mut changes) = (Options { force: true, ..Options::default() }, Transaction::default());
        // An impossible relocation becomes a failed job, where operators and alerts see it.
        if !Previewer::new(context, Goal::Relocate, &options).preview(table).is_ok_and(|plan| plan.moves().is_empty()) {
            changes.create(TableParams::job(&state.new_id(RELOCATION_KIND), table, Goal::Relocate, &options));
        }
        vec![changes]
    }
}
