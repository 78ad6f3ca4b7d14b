//! Whether a star-tree of a segment answers a plan, and which.
//!
//! A tree serves a plan whose filter asks each dimension apart, whose keys are its dimensions (or expressions of one each)
//! and whose aggregates it has states of. The filter is that of the bound segment, so that LIKE, OR on one column and the
//! like are sets of ids by now. Of several trees the one with the fewest records to read is taken, and none where the rows
//! themselves cost less.

use crate::error::Result;
use crate::exec::column::bound_column::BoundColumn;
use crate::exec::column::id_test::IdTest;
use crate::exec::filter::filter::Node;
use crate::exec::group_by::id_groups::possible;
use crate::exec::group_by::keys::KeyPlan;
use crate::exec::star_tree::sketch_kinds::{self, SketchKind};
use crate::source::{RowSource, StarTreeSource};
use segfmt::index::{Picked, StateColumn, Want};
use shard_plan::{AggregateCall, Expr, Registry, StateKind};
use std::sync::Arc;

/// Reading a record costs about as much as this many rows: its states are merged, where rows pass through kernels.
const RECORD_COST: u64 = 8;

/// Conditions on one dimension: each of them holds where one of its tests does.
#[derive(Debug, Clone)]
pub(crate) struct DimensionTest {
    pub column: usize,
    all: Vec<Vec<Test>>,
    /// Entries of the dictionary: the id of null.
    entries: u32,
    /// The id that null rows count as; none where they are NULL.
    default: Option<u32>,
}

#[derive(Debug, Clone)]
enum Test {
    Ids { test: IdTest, null_match: bool },
    Null { negated: bool },
}

impl DimensionTest {
    pub fn passes(&self, id: u32) -> bool {
        let null = id == self.entries;
        let id = if null { self.default } else { Some(id) };
        self.all.iter().all(|any| {
            any.iter().any(|test| match (test, id) {
                (Test::Ids { test, .. }, Some(id)) => test.contains(id),
                (Test::Ids { null_match, .. }, None) => *null_match,
                (Test::Null { negated }, id) => id.is_none() != *negated,
            })
        })
    }

    /// The smallest and the greatest id that may pass.
    fn bounds(&self) -> (u32, u32) {
        let any = |any: &Vec<Test>| {
            any.iter().map(|test| test.bounds(self.entries)).reduce(|a, b| (a.0.min(b.0), a.1.max(b.1)))
        };
        let (lo, hi) = self.all.iter().filter_map(any).fold((0, self.entries), |a, b| (a.0.max(b.0), a.1.min(b.1)));
        // Null's id is past all others, whatever it counts as.
        if self.passes(self.entries) { (lo.min(self.entries), self.entries) } else { (lo, hi) }
    }
}

impl Test {
    fn bounds(&self, entries: u32) -> (u32, u32) {
        match self {
            Test::Ids { null_match: true, .. } | Test::Null { .. } => (0, entries),
            Test::Ids { test: IdTest::Range { lo, hi, negated: false }, .. } => (*lo, *hi),
            Test::Ids { test: IdTest::Set(set), .. } => set.bounds().unwrap_or((0, 0)),
            Test::Ids { .. } => (0, entries),
        }
    }
}

/// A tree that answers a plan.
#[derive(Debug)]
pub(crate) struct TreeChoice {
    pub source: Arc<StarTreeSource>,
    pub picked: Vec<Picked>,
    pub tests: Vec<DimensionTest>,
    /// The dimension of each plan column that is one.
    pub dimensions: Vec<Option<usize>>,
    /// Of each aggregate, its first state in the tree.
    pub states: Vec<usize>,
    /// Of each aggregate.
    pub sketch_kinds: Vec<SketchKind>,
}

/// The best tree for a plan that is bound to its segment: `filter` and `keys` in terms of ids.
pub(crate) fn choose(
    source: &dyn RowSource,
    columns: &[BoundColumn],
    filter: Option<&Node>,
    keys: &[KeyPlan],
    aggregates: &[AggregateCall],
    registry: &Registry,
) -> Result<Option<TreeChoice>> {
    let trees = source.star_trees();
    let mut tests = Vec::new();
    if trees.is_empty()
        || possible(keys).is_none()
        || !filter.is_none_or(|filter| conditions(filter, columns, &mut tests))
    {
        return Ok(None);
    }
    let Some(wanted) = aggregates.iter().map(|call| wanted_state(call, columns, registry)).collect::<Option<Vec<_>>>()
    else {
        return Ok(None);
    };
    let keyed: Vec<usize> = keys.iter().filter_map(key_column).collect();
    let mut best: Option<(u64, TreeChoice)> = None;
    for tree in trees {
        let names = tree.tree().dimensions();
        let place = |column: &BoundColumn| names.iter().position(|name| *name == column.reference.name);
        let dimensions: Vec<Option<usize>> = columns.iter().map(place).collect();
        let states = wanted.iter().map(|state| tree.states().iter().position(|s| state.is(s)));
        let Some(states) = states.collect::<Option<Vec<_>>>() else { continue };
        if tests.iter().map(|t| t.column).chain(keyed.iter().copied()).any(|column| dimensions[column].is_none()) {
            continue;
        }
        let argument = |wanted: &Wanted| columns.iter().find(|column| column.reference.name == wanted.column);
        let sketch_kind = |(wanted, state): (&Wanted, &usize)| match argument(wanted) {
            Some(argument) => sketch_kinds::infer(wanted.kind.family, argument, || tree.state(*state)),
            None => Ok(SketchKind::Recorded),
        };
        let sketch_kinds = wanted.iter().zip(&states).map(sketch_kind).collect::<Result<Vec<_>>>()?;
        if sketch_kinds.iter().any(|kind| matches!(kind, SketchKind::Unknown)) {
            continue;
        }
        let picked = select(tree, &dimensions, &tests, &keyed);
        let cost = picked.iter().map(|p| p.records.len() as u64).sum::<u64>() * RECORD_COST;
        if cost <= source.rows().max(RECORD_COST) && best.as_ref().is_none_or(|(least, _)| cost < *least) {
            let (source, tests) = (tree.clone(), tests.clone());
            best = Some((cost, TreeChoice { source, picked, tests, dimensions, states, sketch_kinds }));
        }
    }
    Ok(best.map(|(_, choice)| choice))
}

fn select(
    tree: &StarTreeSource,
    dimensions: &[Option<usize>],
    tests: &[DimensionTest],
    keyed: &[usize],
) -> Vec<Picked> {
    let count = tree.tree().dimensions().len();
    // A dimension has two tests if the plan refers to its column both with and without nulls.
    let passes_all = move |dimension: usize| {
        move |id: u32| tests.iter().all(|test| dimensions[test.column] != Some(dimension) || test.passes(id))
    };
    let passes: Vec<_> = (0..count).map(passes_all).collect();
    let mut wants = vec![Want::Nothing; count];
    for dimension in keyed.iter().filter_map(|column| dimensions[*column]) {
        wants[dimension] = Want::Each;
    }
    for test in tests {
        if let Some(dimension) = dimensions[test.column] {
            let (lo, hi) = test.bounds();
            wants[dimension] = Want::Ids { lo, hi, test: &passes[dimension] };
        }
    }
    tree.tree().select(&wants)
}

/// Splits a filter into conditions on one dictionary column each; false where it is not made of them.
fn conditions(filter: &Node, columns: &[BoundColumn], out: &mut Vec<DimensionTest>) -> bool {
    let one = |node: &Node| match node {
        Node::Ids { column, test, null_match } => {
            Some((*column, Test::Ids { test: test.clone(), null_match: *null_match }))
        }
        Node::Null { column, negated } => Some((*column, Test::Null { negated: *negated })),
        _ => None,
    };
    let any = match filter {
        Node::Const(true) => return true,
        Node::And(nodes) => return nodes.iter().all(|node| conditions(node, columns, out)),
        Node::Or(nodes) => nodes.iter().map(one).collect::<Option<Vec<_>>>(),
        node => one(node).map(|test| vec![test]),
    };
    let Some(column) = any.as_ref().and_then(|any| any.first()).map(|(column, _)| *column) else { return false };
    let any = any.unwrap_or_default();
    let Some(dict) = columns[column].single_dict().filter(|_| any.iter().all(|(c, _)| *c == column)) else {
        return false;
    };
    let tests = any.into_iter().map(|(_, test)| test).collect();
    match out.iter_mut().find(|test| test.column == column) {
        Some(test) => test.all.push(tests),
        None => out.push(DimensionTest {
            column,
            all: vec![tests],
            entries: dict.len(),
            default: null_as(&columns[column]),
        }),
    }
    true
}

/// The column whose ids a key is made of.
pub(crate) fn key_column(key: &KeyPlan) -> Option<usize> {
    match key {
        KeyPlan::Ids { column, .. } | KeyPlan::Mapped { column, .. } | KeyPlan::Elements { column, .. } => Some(*column),
        KeyPlan::Constant(_) => None,
    }
}

/// The id that null rows of a dictionary column count as where nulls are off.
pub(crate) fn null_as(column: &BoundColumn) -> Option<u32> {
    column.stored().filter(|_| !column.reference.nulls).and_then(|stored| stored.column().default_null_id())
}

/// The state that an aggregate is finished from.
struct Wanted {
    kind: StateKind,
    version: u32,
    all_rows: bool,
    column: String,
}

impl Wanted {
    fn is(&self, state: &StateColumn) -> bool {
        state.part == 0
            && state.all_rows == self.all_rows
            && state.column == self.column
            && state.function == self.kind.family
            && state.version == self.version
            && state.parameters == self.kind.parameters
    }
}

fn wanted_state(call: &AggregateCall, columns: &[BoundColumn], registry: &Registry) -> Option<Wanted> {
    let aggregate = registry.aggregate(&call.function)?;
    let kind = aggregate.state_kind(&call.params).ok()?;
    let of_rows = |kind| Wanted { kind, version: call.version, all_rows: true, column: String::new() };
    let argument = match call.args.as_slice() {
        _ if call.filter.is_some() => return None,
        [] => return Some(of_rows(kind)),
        [argument] => argument,
        _ => return None,
    };
    let column = match argument {
        Expr::Column { index, .. } => &columns[*index as usize],
        // What the aggregate itself asks for: the tree was built over values converted in the same way.
        Expr::Cast { expr, to, lenient: false } => match &**expr {
            Expr::Column { index, ty } if aggregate.resolve(&[*ty], &call.params).ok()?.args == [*to] => {
                &columns[*index as usize]
            }
            _ => return None,
        },
        _ => return None,
    };
    let has_nulls = column.stored()?.column().has_nulls();
    if kind.family == "count" && !(has_nulls && column.reference.nulls) {
        return Some(of_rows(kind));
    }
    let all_rows = has_nulls && !column.reference.nulls;
    Some(Wanted { kind, version: call.version, all_rows, column: column.reference.name.clone() })
}
