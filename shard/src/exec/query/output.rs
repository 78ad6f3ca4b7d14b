//! The output of a plan, bound once per query: expressions, aggregates, the columns of the answer.

use crate::error::Result;
use crate::exec::query::decimals::DecimalArgument;
use crate::exec::query::inputs::Inputs;
use crate::exec::query::linear::Linear;
use arrow_array::{ArrayRef, Int64Array};
use arrow_schema::DataType as ArrowType;
use shard_plan::eval::{SharedExprs, SharedValues};
use shard_plan::gather::is_variable_width;
use shard_plan::merge::BoundAggregate;
use shard_plan::sort::TopK;
use shard_plan::{AggregateCall, BoundExpr, Error as PlanError, Expr, LeafPlan, Output, Registry, Scalar, SortKey};
use std::sync::Arc;

/// Segments in a place (see [`BoundOutput::top`]) come above this many bits for the row.
const ROW_BITS: u32 = 40;

/// What the scan makes of passing rows.
#[derive(Debug)]
pub(crate) enum BoundOutput {
    Rows { exprs: Vec<BoundExpr>, order: Vec<SortKey>, limit: Option<u64> },
    Groups(Box<BoundGroups>),
}

#[derive(Debug)]
pub(crate) struct BoundGroups {
    pub keys: Vec<BoundExpr>,
    /// Arrow types of the keys; of the elements for multi-value keys, which expand.
    pub key_types: Vec<ArrowType>,
    pub aggregates: Vec<BoundAggregate>,
    pub args: Vec<Vec<BoundExpr>>,
    pub filters: Vec<Option<BoundExpr>>,
    /// The arguments that can fail, as `CASE WHEN filter THEN argument END`.
    guarded_args: Vec<Vec<Option<BoundExpr>>>,
    pub decimals: Vec<Option<DecimalArgument>>,
    pub inputs: Inputs,
    /// By aggregate, or empty.
    pub linear: Vec<Option<Linear>>,
    pub limit: Option<u64>,
    /// What rows may be grouped by first, where a key is a function of several columns: these columns. Their combinations are often
    /// far fewer than the rows; the keys are computed for each of them, and groups with equal ones merged by value.
    pub combined: Option<Arc<[Expr]>>,
}

impl BoundGroups {
    /// Evaluates an argument for all rows, which is faster, and if that fails only for those that pass the aggregate's filter.
    pub fn argument(
        &self,
        aggregate: usize,
        position: usize,
        columns: &[ArrayRef],
        rows: usize,
        shared: &SharedValues,
    ) -> Result<ArrayRef> {
        let values = self.args[aggregate][position].eval_shared(columns, rows, shared);
        Ok(match (values, &self.guarded_args[aggregate][position]) {
            (Err(_), Some(guarded)) => guarded.eval(columns, rows)?,
            (values, _) => values?,
        })
    }

    /// Whether some aggregate keeps a list of strings for each group.
    fn has_string_lists(&self) -> bool {
        let mut states = self.aggregates.iter().flat_map(BoundAggregate::state_fields);
        states.any(|field| matches!(field.data_type(), ArrowType::List(item) if is_variable_width(item.data_type())))
    }

    /// Whether all arguments and aggregate states are numbers, so that a row or a group has a small fixed size.
    pub fn has_fixed_width_states(&self) -> bool {
        let mut states = self.aggregates.iter().flat_map(BoundAggregate::state_fields);
        states.all(|field| !is_variable_width(field.data_type()))
            && self.args.iter().flatten().all(|arg| !is_variable_width(&arg.ty().arrow()))
    }
}

impl BoundOutput {
    pub fn bind(plan: &LeafPlan, registry: &Registry, params: &[Scalar]) -> Result<BoundOutput> {
        let names: Arc<[String]> = plan.columns.iter().map(|c| c.name.clone()).collect();
        let bind = |e: &Expr| BoundExpr::bind_named(e, registry, params, &names);
        Ok(match &plan.output {
            Output::Rows { exprs, order, limit } => {
                let shared = SharedExprs::find(exprs)?;
                let exprs = exprs.iter().map(|e| BoundExpr::bind_shared(e, registry, params, &names, &shared));
                let exprs = exprs.collect::<Result<Vec<_>, _>>()?;
                if let Some(key) = order.iter().find(|k| k.index as usize >= exprs.len()) {
                    return Err(
                        PlanError::Plan(format!("a sort key names value {} of {}", key.index, exprs.len())).into()
                    );
                }
                BoundOutput::Rows { exprs, order: order.clone(), limit: *limit }
            }
            Output::Groups { keys, aggregates, limit } => {
                let combined = if limit.is_none() { combined(keys) } else { None };
                let operands = aggregates.iter().flat_map(|a| a.args.iter().chain(&a.filter));
                let shared = SharedExprs::find(keys.iter().chain(operands))?;
                let guard = |(call, args): (_, &Vec<_>)| guarded_args(call, args, bind);
                let bind = |e: &Expr| BoundExpr::bind_shared(e, registry, params, &names, &shared);
                let keys = keys.iter().map(bind).collect::<Result<Vec<_>, _>>()?;
                let args = aggregates.iter().map(|a| a.args.iter().map(bind).collect::<Result<Vec<_>, _>>());
                let args = args.collect::<Result<Vec<_>, _>>()?;
                let guarded_args = aggregates.iter().zip(&args).map(guard).collect::<Result<_>>()?;
                let filters = aggregates.iter().map(|a| a.filter.as_ref().map(bind).transpose());
                let filters = filters.collect::<Result<Vec<_>, _>>()?;
                BoundOutput::Groups(Box::new(BoundGroups {
                    combined: combined.filter(|_| keys.iter().all(BoundExpr::is_deterministic)),
                    key_types: keys.iter().map(|k| k.ty().element().arrow()).collect(),
                    keys,
                    inputs: Inputs::new(aggregates, &args, &filters),
                    linear: Linear::of_calls(aggregates),
                    args,
                    filters,
                    guarded_args,
                    aggregates: aggregates
                        .iter()
                        .map(|a| BoundAggregate::bind_named(a, registry, &names))
                        .collect::<Result<Vec<_>, _>>()?,
                    decimals: aggregates.iter().map(|a| DecimalArgument::of(a, registry, params)).collect(),
                    limit: *limit,
                }))
            }
        })
    }

    /// Takes the first rows of an ordered LIMIT; `None` for other outputs. Its rows have one more column, their place in the
    /// table: rows that are equal in the order come in that of their places, whichever worker meets them first. So a query has
    /// one answer, and no row is on two pages.
    pub fn top(&self) -> Result<Option<TopK>> {
        let BoundOutput::Rows { exprs, order, limit: Some(limit) } = self else { return Ok(None) };
        if order.is_empty() {
            return Ok(None);
        }
        let types: Vec<_> = exprs.iter().map(|e| e.ty().arrow()).chain([ArrowType::Int64]).collect();
        let place = SortKey { index: exprs.len() as u32, descending: false, nulls_first: false };
        let order: Vec<_> = order.iter().copied().chain([place]).collect();
        Ok(Some(TopK::new(&types, &order, usize::try_from(*limit).unwrap_or(usize::MAX))?))
    }

    /// See [`BoundGroups::combined`].
    pub fn combined(&self) -> Option<Arc<[Expr]>> {
        match self {
            BoundOutput::Groups(groups) => groups.combined.clone(),
            BoundOutput::Rows { .. } => None,
        }
    }

    pub fn has_string_lists(&self) -> bool {
        matches!(self, BoundOutput::Groups(groups) if groups.has_string_lists())
    }

    /// What a column of the answer is called.
    pub fn column_name(&self, index: usize) -> String {
        let BoundOutput::Groups(groups) = self else { return format!("column{index}") };
        let states = groups.aggregates.iter().enumerate();
        let mut states =
            states.flat_map(|(i, a)| a.state_fields().iter().map(move |f| format!("state{i}.{}", f.name())));
        match index.checked_sub(groups.key_types.len()) {
            Some(state) => states.nth(state).unwrap_or_default(),
            None => format!("key{index}"),
        }
    }

    /// Whether each row costs an evaluation that may be slow (regexps, casts): vectors must be short then (E-16).
    pub fn is_slow(&self) -> bool {
        let computed = |e: &BoundExpr| e.is_fallible();
        match self {
            BoundOutput::Rows { exprs, .. } => exprs.iter().any(computed),
            BoundOutput::Groups(g) => {
                g.keys.iter().any(computed)
                    || g.args.iter().flatten().any(computed)
                    || g.filters.iter().flatten().any(computed)
            }
        }
    }
}

fn guarded_args(
    call: &AggregateCall,
    args: &[BoundExpr],
    bind: impl Fn(&Expr) -> shard_plan::Result<BoundExpr>,
) -> Result<Vec<Option<BoundExpr>>> {
    let guarded = |(arg, bound): (&Expr, &BoundExpr)| {
        let Some(filter) = call.filter.as_ref().filter(|_| bound.is_fallible()) else { return Ok(None) };
        let case = bind(&Expr::Case { branches: vec![(filter.clone(), arg.clone())], otherwise: None, ty: arg.ty() })?;
        // A random filter would choose other rows the second time.
        Ok(Some(case).filter(BoundExpr::is_deterministic))
    };
    call.args.iter().zip(args).map(guarded).collect()
}

/// The columns of keys, one of which reads several.
fn combined(keys: &[Expr]) -> Option<Arc<[Expr]>> {
    if keys.iter().all(|key| matches!(key, Expr::Column { .. }) || key.columns().len() < 2) {
        return None;
    }
    let (mut columns, mut multi) = (Vec::new(), false);
    for key in keys {
        key.walk(&mut |expr| {
            multi |= expr.ty().multi;
            if matches!(expr, Expr::Column { .. }) && !columns.contains(expr) {
                columns.push(expr.clone());
            }
        });
    }
    (!multi).then(|| columns.into())
}

/// The segment of a place, and the row there.
pub(crate) fn row_of(place: i64) -> (usize, u32) {
    ((place >> ROW_BITS) as usize, (place & ((1 << ROW_BITS) - 1)) as u32)
}

pub(crate) fn place(segment: usize, row: u64) -> i64 {
    ((segment as i64) << ROW_BITS) + row as i64
}

/// The places of a segment's rows, of which the first is number `first`.
pub(crate) fn places(segment: usize, first: u64, rows: &[u32]) -> ArrayRef {
    let first = place(segment, first);
    Arc::new(Int64Array::from_iter_values(rows.iter().map(|row| first + i64::from(*row))))
}
