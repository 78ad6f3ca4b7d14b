//! Plans and checks a rebalance. A dry run and the job itself share this code.

use std::collections::BTreeMap;

use cluster_catalog::Table;
use cluster_placement::Policy;
use cluster_placement::rebalance::{Goal, Move, Request, TenantLoad, plan, plan_in_tenant};
use cluster_routing::partitions::PartitionStatus;
use cluster_types::NodeId;
use serde_json::{Value, json};
use xxhash_rust::xxh3::xxh3_64;

use super::checks::{Check, Checker, Status};
use super::contents::lost_servers;
use super::options::Minimize;
use super::progress::Counts;
use super::summary::Summary;
use super::{Options, tenant_tables};
use crate::jobs::Context;

/// Previews the tables of one request in turn, and adds up their use of the disks.
pub struct Previewer<'a> {
    context: Context<'a>,
    options: &'a Options,
    pub(super) request: Request,
    /// With it, plans also level the load across tables.
    pub(super) tenant: Option<TenantLoad>,
    growth: BTreeMap<NodeId, i64>,
}

pub struct Preview<'a> {
    options: &'a Options,
    pub(super) summary: Summary<'a>,
    pub(super) checks: BTreeMap<&'static str, Check>,
    pub(super) plan_id: String,
}

impl<'a> Previewer<'a> {
    pub fn new(context: Context<'a>, goal: Goal, options: &'a Options) -> Previewer<'a> {
        let request = Request {
            goal,
            excluded: lost_servers(context),
            now_ms: context.now_ms,
            skip_partitions: !options.include_consuming,
            keep_instances: !options.reassign_instances,
            fresh_instances: options.minimize_data_movement == Minimize::Disable,
            bootstrap: options.bootstrap,
        };
        Previewer { context, options, request, tenant: None, growth: BTreeMap::new() }
    }

    /// Levels the servers across `tables`, which must all be previewed, and the other tables of the `tenant`.
    pub fn across(mut self, tables: &[&Table], tenant: Option<&str>) -> Previewer<'a> {
        let (state, mut load) = (self.context.state, TenantLoad::default());
        tenant.into_iter().flat_map(|name| tenant_tables(state, name)).for_each(|table| load.record(state, table, &[]));
        for table in tables {
            // Otherwise the first tables would fill the new servers that the later ones must use too. A table without
            // a plan fails in its turn.
            load.record(state, table, &plan(state, table, &self.request).unwrap_or_default());
        }
        self.tenant = Some(load);
        self
    }

    /// Fails with the cause and the remedy if there is no plan.
    pub fn preview(&mut self, table: &'a Table) -> Result<Preview<'a>, String> {
        let (context, options) = (self.context, self.options);
        let moves = plan_in_tenant(context.state, table, &self.request, self.tenant.as_ref())
            .map_err(|cause| format!("table `{}`: {cause}", table.name))?;
        if let Some(tenant) = &mut self.tenant {
            tenant.record(context.state, table, &moves);
        }
        let summary = Summary::new(context, table, moves);
        let (policy, moves, traffic) = (Policy::of_table(table), &summary.moves, &summary.traffic);
        let checks = Checker { context, table, policy, options, moves, traffic, growth: &self.growth }.run();
        traffic.iter().for_each(|(id, traffic)| *self.growth.entry(*id).or_default() += traffic.growth());
        let plan_id = format!("{:016X}", xxh3_64(&serde_json::to_vec(moves).expect("moves have no maps")));
        Ok(Preview { options, summary, checks, plan_id })
    }
}

impl Preview<'_> {
    pub fn moves(&self) -> &[Move] {
        &self.summary.moves
    }

    pub fn counts(&self) -> Counts {
        self.summary.counts()
    }

    /// No plan that ends with the same number of replicas on each server can copy fewer.
    pub fn lower_bound(&self) -> u64 {
        self.summary.traffic.values().map(|traffic| traffic.added.saturating_sub(traffic.removed)).sum()
    }

    pub fn errors(&self) -> impl Iterator<Item = &str> {
        self.checks.values().filter(|check| check.status == Status::Error).map(|check| check.message.as_str())
    }

    /// Fails with the reason why the plan must not run.
    pub fn check(&self) -> Result<(), String> {
        let (table, expected) = (&self.summary.table.name, &self.options.plan_id);
        if !expected.is_empty() && *expected != self.plan_id {
            return Err(format!("table `{table}`: the plan is no longer {expected}; repeat the dry run"));
        }
        self.errors().find(|_| !self.options.force).map_or(Ok(()), |error| Err(format!("table `{table}`: {error}")))
    }

    /// Pinot's `RebalanceResult`. Without a job, it is that of a dry run or of a table that needs no move.
    pub fn result(&self, job: Option<&str>, offsets: &[(NodeId, PartitionStatus)]) -> Value {
        let (status, description) = match (job, self.check()) {
            (_, Err(refusal)) => ("FAILED", refusal),
            _ if self.moves().is_empty() && !self.options.include_consuming => {
                ("NO_OP", "Nothing moves; includeConsuming=false skips stream partitions and their segments".to_owned())
            }
            _ if self.moves().is_empty() => ("NO_OP", "The table is already balanced".to_owned()),
            (Some(id), _) => ("IN_PROGRESS", format!("Started; see GET /rebalanceStatus/{id}")),
            (None, _) => ("DONE", "Dry run: nothing was changed".to_owned()),
        };
        let mut result = json!({"jobId": job, "status": status, "description": description, "planId": self.plan_id});
        if self.options.pre_checks {
            result["preChecksResult"] = json!(self.checks);
        }
        if !self.options.disable_summary {
            result["rebalanceSummaryResult"] = self.summary.to_json(offsets);
        }
        if self.options.verbose_result {
            result["segmentAssignment"] = self.summary.target_assignment();
        }
        result
    }
}
