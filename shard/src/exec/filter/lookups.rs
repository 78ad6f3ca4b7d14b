//! Lookups in JSON, text, H3 and vector indexes. They precede the compilation of a segment's filter.
//!
//! A lookup may fault pages in, so a shard hands it to a reader thread. A long one restarts the query on threads of its own.

use crate::error::Result;
use crate::exec::column::bound_column::BoundColumn;
use crate::exec::filter::filter::Node;
use crate::exec::filter::indexes::no_nulls;
use crate::exec::filter::nearest::NearestScan;
use crate::exec::filter::predicate::Builder;
use crate::exec::query::errand::Errand;
use crate::exec::query::request::LeafRequest;
use crate::memory::step::StepLimit;
use crate::memory::{Budget, charge};
use crate::rt::task::Slice;
use crate::source::{SideIndex, StarTreeSource};
use shard_index::Matches;
use shard_plan::search::{Constants, IndexPredicate, IndexQuery, for_each_predicate, is_skipped};
use shard_plan::{BoundExpr, Error as PlanError, Expr, Output, Registry};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Instant;

/// The indexable predicates of one query.
pub(crate) struct Lookups {
    request: LeafRequest,
    offloaded: bool,
    lookups: Vec<Lookup>,
}

struct Lookup {
    /// Of its expression in the request's plan.
    address: usize,
    predicate: IndexPredicate,
    scan: NearestScan,
}

/// The rows of one segment for one predicate.
pub(crate) struct Found {
    address: usize,
    column: usize,
    rows: u32,
    matches: Matches,
    /// `None` after a scan for nearest neighbours.
    index: Option<&'static str>,
}

fn address(expr: &Expr) -> usize {
    std::ptr::from_ref(expr).addr()
}

impl Lookups {
    pub fn of(request: &LeafRequest, registry: &Registry, offloaded: bool) -> Option<Arc<Lookups>> {
        let mut lookups = Vec::new();
        for_each_predicate(&request.plan, &mut |expr| {
            // Compiling a query's patterns counts against its memory and deadline.
            let operand = if let Expr::Compare { left, .. } = expr { &**left } else { expr };
            let _charge = matches!(operand, Expr::Call { .. }).then(|| charge(Some(request.budget_part())));
            if let Some(predicate) = IndexPredicate::of(expr, Constants { registry, params: &request.params }) {
                lookups.push(Lookup { address: address(expr), predicate, scan: NearestScan::default() });
            }
        });
        (!lookups.is_empty()).then(|| Arc::new(Lookups { request: request.clone(), offloaded, lookups }))
    }

    /// Rows that scans for nearest neighbours have read.
    pub fn entries_scanned(&self) -> u64 {
        self.lookups.iter().map(|lookup| lookup.scan.rows_read()).sum()
    }

    fn index(&self, segment: usize, predicate: &IndexPredicate) -> Option<Arc<SideIndex>> {
        let (plan, source) = (&self.request.plan, self.request.snapshot.source(segment));
        let column = plan.columns.get(predicate.column)?;
        let index = source.side_indexes()?.find(&column.name, |kind| predicate.query.fits(kind))?;
        // A star-tree is faster, and it needs the predicate as dictionary ids.
        let has_column = |tree: &Arc<StarTreeSource>| tree.tree().dimensions().contains(&column.name);
        let has_tree = plan.options.use_star_tree
            && matches!(plan.output, Output::Groups { .. })
            && source.star_trees().iter().any(has_column);
        let is_usable = source.column(&column.name)?.ty == column.ty
            && !is_skipped(&plan.options.skip_indexes, &column.name, index.kind());
        (is_usable && !has_tree).then_some(index)
    }

    fn run(&self, segment: usize) -> Result<Vec<Found>> {
        let _limit = (!self.offloaded).then(|| StepLimit::new(Instant::now()));
        let (snapshot, mut found) = (&self.request.snapshot, Vec::new());
        let handle = &snapshot.segments[segment];
        let is_valid = |row| handle.validity().is_none_or(|validity| validity.is_valid(row));
        for Lookup { address, predicate, scan } in &self.lookups {
            let indexed = match self.index(segment, predicate) {
                Some(index) => {
                    index.read(|reader| Ok((reader.search(&predicate.query, &is_valid)?, Some(index.kind()))))?
                }
                None => None,
            };
            let (matches, index) = match (indexed, &predicate.query) {
                (Some(indexed), _) => indexed,
                // A reader thread must not wait for pages that are queued behind it.
                (None, IndexQuery::Nearest(_)) if handle.source().is_streamed() && !self.offloaded => {
                    return Err(PlanError::WorkLimit.into());
                }
                (None, IndexQuery::Nearest(query)) => {
                    let column = &self.request.plan.columns[predicate.column].name;
                    (Matches::exactly(scan.rows(&snapshot.segments, segment, column, query)?), None)
                }
                (None, _) => continue,
            };
            found.push(Found {
                address: *address,
                column: predicate.column,
                rows: handle.rows() as u32,
                matches,
                index,
            });
        }
        Ok(found)
    }
}

/// The lookups of one segment while they run.
pub(crate) struct SegmentLookups {
    lookups: Arc<Lookups>,
    segment: usize,
    budget: Arc<Budget>,
    running: Option<Errand<Result<Vec<Found>>>>,
}

impl SegmentLookups {
    /// `None` if the segment has nothing to look up.
    pub fn new(lookups: &Arc<Lookups>, segment: usize, budget: &Arc<Budget>) -> Option<SegmentLookups> {
        let mut predicates = lookups.lookups.iter().map(|lookup| &lookup.predicate);
        predicates
            .any(|one| matches!(one.query, IndexQuery::Nearest(_)) || lookups.index(segment, one).is_some())
            .then(|| SegmentLookups { lookups: lookups.clone(), segment, budget: budget.clone(), running: None })
    }

    /// `None` until they are done. The slice's work is woken then.
    pub fn poll(&mut self, slice: &Slice<'_>) -> Result<Option<Vec<Found>>> {
        let (lookups, segment) = (self.lookups.clone(), self.segment);
        let run = move |_: &Budget| {
            catch_unwind(AssertUnwindSafe(|| lookups.run(segment)))
                .map_err(|_| PlanError::evaluation("an index lookup panicked (the node's log has the cause)"))
        };
        self.running.get_or_insert_with(|| Errand::start(slice, &self.budget, run)).outcome()?.transpose()
    }
}

impl Builder<'_> {
    /// The rows where `expr` is `want`, if a lookup has narrowed them down.
    pub(super) fn looked_up(&self, expr: &Expr, want: bool) -> Result<Option<Node>> {
        let Some(found) = self.found.iter().find(|found| found.address == address(expr)) else { return Ok(None) };
        let column = &self.columns[found.column];
        let Matches { certain, possible } =
            if want { found.matches.clone() } else { found.matches.clone().complement(found.rows) };
        let uncertain = possible.len() - certain.len();
        if possible.is_empty() {
            return Ok(Some(Node::Const(false)));
        }
        // Evaluating the predicate once per dictionary entry may be less work.
        if uncertain >= u64::from(column.single_dict().map_or(found.rows, |dict| dict.len())).max(1) {
            return Ok(None);
        }
        let name = &column.reference.name;
        let index = found
            .index
            .map_or_else(|| format!("a vector scan of {name}"), |kind| format!("the {kind} index of {name}"));
        let mut nodes =
            vec![Node::Rows { rows: Arc::new(possible), index: index.clone() }, self.not_null(found.column, column)?];
        if uncertain > 0 {
            let names: Vec<String> = self.columns.iter().map(|column| column.reference.name.clone()).collect();
            let known = (!certain.is_empty()).then(|| Node::Rows { rows: Arc::new(certain), index });
            nodes.push(Node::or(known.into_iter().chain([self.by_row(expr, want, &names)?]).collect()));
        }
        Ok(Some(Node::and(nodes)))
    }

    /// Only stored columns have a null bitmap.
    fn not_null(&self, position: usize, column: &BoundColumn) -> Result<Node> {
        if !column.nullable || column.nulls.is_some() {
            return Ok(no_nulls(position, column));
        }
        let test =
            Expr::IsNull { expr: Box::new(Expr::Column { index: position as u32, ty: column.ty }), negated: true };
        Ok(Node::expr(BoundExpr::bind(&test, self.registry, self.params)?, None, self.columns))
    }
}
