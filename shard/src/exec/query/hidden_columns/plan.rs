//! Makes a scan read hidden columns, and counts the paths that have none.

use super::paths::{self, PLAN_PATHS_MAX, SharedPass};
use super::{HiddenColumn, JsonPaths};
use crate::exec::expr::{rewrite, rewrite_output};
use crate::exec::query::prepared::expressions;
use crate::exec::query::request::{LeafRequest, LeafStats, TableSnapshot};
use crate::memory;
use crate::rt::Shards;
use shard_plan::limits::WorkLimit;
use shard_plan::{Expr, LeafPlan, Type};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// A path gets a column after this many queries, once they have read as many documents as the table has.
const QUERIES_MIN: u64 = 2;
/// A query computes the values of the last rows of a consuming segment itself, within these limits.
const INLINE_ROWS: u64 = 1024;
const INLINE_WORK: usize = 4 << 20;

#[derive(Debug)]
pub(crate) struct PathUse {
    all: Arc<JsonPaths>,
    snapshot: Arc<TableSnapshot>,
    /// Keeps the columns that the plan reads from being freed.
    _read: Vec<Arc<HiddenColumn>>,
    /// Each with whether the filter needs it.
    wanted: Vec<(Arc<HiddenColumn>, bool)>,
}

impl PathUse {
    /// Replaces the request's plan if that helps. Its columns keep their positions.
    pub fn of(request: &mut LeafRequest, shards: &Shards) -> Option<PathUse> {
        let (plan, snapshot) = (request.plan.clone(), request.snapshot.clone());
        if !plan.columns.iter().any(|column| matches!(column.ty, Type::STRING | Type::JSON)) {
            return None;
        }
        let (mut found, outputs) = (Vec::new(), expressions(&plan.output));
        plan.filter.iter().for_each(|filter| paths::collect(filter, &mut found));
        let in_filter = found.len();
        outputs.iter().for_each(|expr| paths::collect(expr, &mut found));
        if !(1..=PLAN_PATHS_MAX).contains(&found.len()) || snapshot.segments.is_empty() {
            return None;
        }
        let _uncharged = memory::charge(None);
        let all = shards.json_paths();
        let mut incarnations: Vec<u64> =
            snapshot.segments.iter().map(|segment| segment.key().table_incarnation).collect();
        incarnations.dedup();
        let columns = found.iter().enumerate().filter_map(|(at, path)| {
            let documents = plan.columns.get(paths::column_of(path)? as usize)?;
            let mut skipped = plan.options.skip_indexes.iter().map(|(column, _)| column);
            // A virtual column may differ between the chunks of a segment, or between hosts.
            let is_allowed =
                !documents.name.starts_with('$') && !skipped.any(|name| name.eq_ignore_ascii_case(&documents.name));
            Some((at, is_allowed.then(|| all.column(&incarnations, documents, paths::of_first_column(path)))??))
        });
        let columns: Vec<(usize, Arc<HiddenColumn>)> = columns.collect();
        add_to_last_rows(&all, &columns, &snapshot);

        let (mut read, mut wanted) = (Vec::new(), Vec::new());
        for (at, column) in columns {
            let mut states = snapshot.segments.iter().map(|segment| column.is_in(segment.source()));
            match states.try_fold(true, |all, state| (state != Some(false)).then_some(all && state.is_some())) {
                Some(true) => read.push((found[at], column)),
                Some(false) => wanted.push((column, at < in_filter)),
                None => {}
            }
        }
        if let Some(changed) = changed_plan(&plan, &outputs, &read) {
            request.plan = Arc::new(changed);
        }
        all.scans.fetch_add((!read.is_empty()).into(), Relaxed);
        Some(PathUse { all, snapshot, _read: read.into_iter().map(|(_, column)| column).collect(), wanted })
    }

    /// Counts a finished query towards the columns that it lacked.
    pub fn finished(&self, stats: &LeafStats) {
        let (_uncharged, rows) = (memory::charge(None), self.snapshot.rows());
        let due = self.wanted.iter().filter(|(column, in_filter)| {
            let read = stats.num_docs_scanned.max(if *in_filter { stats.num_entries_scanned_in_filter } else { 0 });
            let has_paid = column.rows.fetch_add(read, Relaxed) + read >= rows;
            column.queries.fetch_add(1, Relaxed) + 1 >= QUERIES_MIN && has_paid
        });
        let due: Vec<_> = due.map(|(column, _)| column.clone()).collect();
        if !due.is_empty() {
            self.all.request(due, &self.snapshot.segments);
        }
    }
}

/// Every append replaces the last chunk of a consuming segment, so nobody else prepares it.
fn add_to_last_rows(all: &JsonPaths, columns: &[(usize, Arc<HiddenColumn>)], snapshot: &TableSnapshot) {
    let active = columns.iter().map(|(_, column)| column).filter(|column| column.is_active.load(Relaxed));
    let active: Vec<_> = active.cloned().collect();
    if snapshot.has_consuming && !active.is_empty() {
        let _limit = WorkLimit::new(INLINE_WORK);
        let mut last =
            snapshot.segments.iter().filter(|segment| segment.is_consuming() && segment.rows() < INLINE_ROWS);
        last.all(|segment| all.add(&active, segment.source()));
    }
}

/// The plan with hidden columns for the paths in `read`, and one pass for the other paths of its output.
fn changed_plan(plan: &LeafPlan, outputs: &[&Expr], read: &[(&Expr, Arc<HiddenColumn>)]) -> Option<LeafPlan> {
    let hidden = |expr: &Expr| {
        let at = read.iter().position(|(path, _)| *path == expr)?;
        Some(Expr::Column { index: (plan.columns.len() + at) as u32, ty: expr.ty() })
    };
    let mut others = Vec::new();
    outputs.iter().for_each(|expr| paths::collect(expr, &mut others));
    let pass = SharedPass::of(others.into_iter().filter(|path| hidden(path).is_none()));
    (!read.is_empty() || !pass.is_empty()).then(|| LeafPlan {
        table: plan.table.clone(),
        columns: plan.columns.iter().chain(read.iter().map(|(_, column)| &column.reference)).cloned().collect(),
        filter: plan.filter.as_ref().map(|filter| rewrite(filter, &hidden)),
        output: rewrite_output(&plan.output, &|expr| hidden(expr).or_else(|| pass.change(expr))),
        options: plan.options.clone(),
        made: plan.made.clone(),
    })
}
