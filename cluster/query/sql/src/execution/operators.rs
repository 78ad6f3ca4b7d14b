//! What ran, step by step, with the rows and the time of each: the end of EXPLAIN ANALYZE, and Pinot's `stageStats`.

use crate::execution::execute::QueryResult;
use crate::execution::explain::{Line, leaf_lines, reduce_lines};
use crate::execution::leaf_table::LeafExec;
use crate::execution::leaves::{LeafContext, LeafRun, only_reads};
use crate::plan::{Body, Plan, Planned};
use crate::stats::LeafStats;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::display::DisplayableExecutionPlan;
use shard_plan::eval::scalar_text;
use shard_plan::{LeafPlan, ReducePlan, Scalar};
use std::fmt;
use std::sync::Arc;

/// A step and what it read from.
#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Operator {
    /// `AGGREGATE`, `JOIN`, `FILTER`, ...
    pub name: String,
    pub detail: String,
    /// Rows that it gave.
    pub rows: Option<u64>,
    /// Its own time, summed over the shards, without that of the steps below it.
    pub nanos: Option<u64>,
    /// All that was measured, as a line of EXPLAIN ANALYZE.
    pub line: String,
    pub children: Vec<Operator>,
}

impl Operator {
    /// From a line of a plan: `FILTER(a = 1)`.
    fn of_line(line: Option<&Line>) -> Operator {
        let text = line.map_or("", |line| line.text.as_str());
        let (name, detail) = text.split_once('(').unwrap_or((text, ""));
        let detail = detail.strip_suffix(')').unwrap_or(detail);
        Operator { name: name.to_owned(), detail: detail.to_owned(), ..Operator::default() }
    }

    /// Writes the values of parameters where a kept plan has their numbers.
    fn fill_in(&mut self, params: &[Scalar]) {
        // From the last one, since `?1` begins `?10`.
        for (n, param) in params.iter().enumerate().rev() {
            self.detail = self.detail.replace(&format!("?{n}"), &scalar_text(param));
        }
        self.children.iter_mut().for_each(|child| child.fill_in(params));
    }

    /// Its line and those below it, with their depths.
    pub fn lines(&self) -> Vec<Line> {
        let mut lines = Vec::new();
        self.add_lines(0, &mut lines);
        lines
    }

    fn add_lines(&self, depth: usize, lines: &mut Vec<Line>) {
        if !self.line.is_empty() {
            lines.push(Line { depth, text: self.line.clone() });
        }
        self.children.iter().for_each(|child| child.add_lines(depth + 1, lines));
    }
}

impl fmt::Display for Operator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.lines().iter().try_for_each(|line| writeln!(f, "{}{}", "  ".repeat(line.depth), line.text))
    }
}

/// The steps of a query that was run with a profile.
pub fn ran(planned: &Planned, result: &QueryResult) -> Option<Operator> {
    match &planned.plan.body {
        Body::Leaf { leaf, reduce } => {
            let rows = Some(result.rows() as u64);
            let steps = result.operators.clone().unwrap_or_else(|| reduced(leaf, reduce, &result.stats));
            let mut top = Operator { rows, nanos: Some(result.reduce_nanos), ..steps };
            top.fill_in(&planned.params);
            Some(top)
        }
        Body::Above { .. } => result.operators.clone().map(|mut top| {
            top.fill_in(&planned.params);
            top
        }),
    }
}

/// The steps of a leaf, and below it those of the subqueries that ran before.
pub(crate) fn with_subqueries(plan: &Plan, params: &[Scalar], own: &LeafStats, before: &[LeafStats]) -> Operator {
    let Body::Leaf { leaf, reduce } = &plan.body else { return Operator::default() };
    let mut top = reduced(leaf, reduce, own);
    for (first, stats) in plan.first.iter().zip(before) {
        let rows = match &params[first.param] {
            Scalar::List(_, values) => values.len() as u64,
            _ => 1,
        };
        top.children.push(Operator { rows: Some(rows), ..reduced(&first.leaf, &first.reduce, stats) });
    }
    top.fill_in(params);
    top
}

/// What DataFusion measured, and the leaves below it.
pub(crate) fn above(plan: &Arc<dyn ExecutionPlan>, leaves: &LeafContext) -> Operator {
    let below = plan.children();
    // They only pass batches on.
    if let ("CooperativeExec" | "CoalescePartitionsExec", [child]) = (plan.name(), below.as_slice()) {
        return above(child, leaves);
    }
    if let Some(leaf) = plan.downcast_ref::<LeafExec>() {
        return leaf_above(leaf, &leaves.runs_of(leaf.query().number));
    }
    let text = DisplayableExecutionPlan::new(plan.as_ref()).one_line().to_string();
    let detail = text.trim().split_once(": ").map_or("", |(_, detail)| detail);
    let metrics = plan.metrics();
    let number = |count: usize| u64::try_from(count).unwrap_or(u64::MAX);
    Operator {
        name: operator_name(plan.name()),
        detail: for_people(detail),
        rows: metrics.as_ref().and_then(|metrics| metrics.output_rows()).map(number),
        nanos: metrics.as_ref().and_then(|metrics| metrics.elapsed_compute()).map(number).filter(|nanos| *nanos > 1),
        line: DisplayableExecutionPlan::with_metrics(plan.as_ref()).one_line().to_string().trim().to_owned(),
        children: below.into_iter().map(|child| above(child, leaves)).collect(),
    }
}

/// `SortPreservingMergeExec` is `SORT_PRESERVING_MERGE`, and `SortExec(TopK)` is `SORT`.
fn operator_name(name: &str) -> String {
    let mut out = String::new();
    for c in name.split("Exec").next().unwrap_or(name).chars() {
        if c.is_ascii_uppercase() && !out.is_empty() {
            out.push('_');
        }
        out.push(c.to_ascii_uppercase());
    }
    out
}

/// What DataFusion says of an operator, without what says nothing here: one partition, one mode.
fn for_people(detail: &str) -> String {
    let less = [
        ("count(Int64(1))", "count(*)"),
        ("count(1) as count(*)", "count(*)"),
        ("mode=Single, ", ""),
        (", preserve_partitioning=[false]", ""),
    ];
    less.iter().fold(without_places(detail), |text, (from, to)| text.replace(from, to))
}

/// DataFusion writes a column's place behind its name: `carrier@1`.
fn without_places(text: &str) -> String {
    let mut parts = text.split('@');
    let mut out = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let rest = part.trim_start_matches(|c: char| c.is_ascii_digit());
        if rest.len() == part.len() {
            out.push('@');
        }
        out.push_str(rest);
    }
    out
}

fn leaf_above(exec: &LeafExec, runs: &[LeafRun]) -> Operator {
    let query = exec.query();
    let mut stats = LeafStats::default();
    runs.iter().for_each(|run| stats.merge(&run.stats));
    let rows = runs.iter().map(|run| run.rows).sum();
    let nanos: u64 = runs.iter().map(|run| run.nanos).sum();
    let line = format!(
        "LeafExec: leaf_{} table={} portions={} rows={rows} time={:.3}ms",
        query.number,
        query.leaf.table,
        runs.len(),
        nanos as f64 / 1e6
    );
    let steps = reduced(&query.leaf, &query.reduce, &stats);
    let top = match steps.children.as_slice() {
        [output] if only_reads(&query.reduce) => output.clone(),
        _ => steps,
    };
    Operator { rows: Some(rows), line, ..top }
}

/// Output over filter over table, as the shards timed them, below the merge of what they answered.
fn reduced(leaf: &LeafPlan, reduce: &ReducePlan, stats: &LeafStats) -> Operator {
    let lines = leaf_lines(0, leaf);
    let time = |wanted: &dyn Fn(&str) -> bool| {
        Some(stats.profile.iter().filter(|step| wanted(&step.name)).map(|step| step.nanos).sum::<u64>())
    };
    let binds = |name: &str| matches!(name, "bind" | "prune" | "filter plan");
    let trees =
        stats.profile.iter().filter(|step| step.name == "star-tree").map(|step| format!("; star-tree {}", step.detail));
    let table = Operator {
        name: "TABLE".to_owned(),
        detail: format!(
            "{}: {} of {} segments, {} bytes{}",
            leaf.table,
            stats.num_segments_processed,
            stats.num_segments_queried,
            stats.bytes_scanned,
            trees.take(1).collect::<String>()
        ),
        rows: Some(stats.total_docs),
        nanos: time(&binds),
        ..Operator::default()
    };
    let source = match &leaf.filter {
        None => table,
        Some(_) => Operator {
            rows: Some(stats.num_docs_scanned),
            nanos: time(&|name| name == "filter"),
            children: vec![table],
            ..Operator::of_line(lines.iter().find(|line| line.text.starts_with("FILTER")))
        },
    };
    let output = Operator {
        nanos: time(&|name| name != "filter" && !binds(name)),
        children: vec![source],
        ..Operator::of_line(lines.get(1))
    };
    let merge = Operator::of_line(reduce_lines(0, reduce, leaf).first());
    Operator { name: "REDUCE".to_owned(), children: vec![output], ..merge }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_details_as_people_read_them() {
        assert_eq!(operator_name("SortPreservingMergeExec"), "SORT_PRESERVING_MERGE");
        assert_eq!(operator_name("SortExec(TopK)"), "SORT");
        assert_eq!(without_places("gby=[name@1 as name], a@b.c, x@12"), "gby=[name as name], a@b.c, x");
        let filter = Operator::of_line(Some(&Line { depth: 3, text: "FILTER((a = 1) AND (b))".to_owned() }));
        assert_eq!((filter.name.as_str(), filter.detail.as_str()), ("FILTER", "(a = 1) AND (b)"));
    }

    #[test]
    fn steps_without_a_line_are_left_out_of_the_text() {
        let child = Operator { line: "below".to_owned(), ..Operator::default() };
        let silent = Operator { children: vec![child], ..Operator::default() };
        let top = Operator { line: "top".to_owned(), children: vec![silent], ..Operator::default() };
        assert_eq!(top.to_string(), "top\n    below\n");
    }
}
