//! `[NOT] IN (subquery)` and EXISTS in the forms that decorrelation answers by SQL's three-valued logic.
//!
//! The subqueries of a WHERE become joins. Right as they are: IN and [NOT] EXISTS joined by AND and OR, and
//! an uncorrelated NOT IN that stands alone. But a mark join knows no NULL, a null-aware anti join no second key, and
//! outside of WHERE nothing becomes a join. Those are written out here, S being the subquery's rows:
//!
//! ```text
//!   x NOT IN (S), a condition   NOT EXISTS(S = x) AND NOT EXISTS(S IS NULL) AND (x IS NOT NULL OR NOT EXISTS(S))
//!   x IN (S), a value           CASE WHEN EXISTS(S = x) THEN true
//!                                    WHEN EXISTS(S IS NULL) OR (x IS NULL AND EXISTS(S)) THEN NULL ELSE false END
//!   EXISTS(S), not in WHERE     (SELECT COUNT(*) FROM S) > 0
//! ```
//!
//! Aggregations and joins hold no subqueries: theirs become columns of what they read.

use crate::analyzer::outer_references::{has_subquery, is_repeatable, subquery_of};
use crate::analyzer::session::Session;
use crate::error::{SqlError, external};
use crate::functions::aggregates::bound_call;
use crate::functions::calls::is_coalesce;
use crate::traverse::Traverse;
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::common::{Column, DFSchema, ExprSchema, JoinType, Result as DfResult};
use datafusion::logical_expr::expr::{Exists, InSubquery};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::{
    Aggregate, BinaryExpr, Case, Expr, Filter, Join, LogicalPlan, Operator, Projection, Subquery, lit,
};
use datafusion::scalar::ScalarValue;
use std::sync::Arc;

/// The name of a subquery's column inside of what is written here.
const ROW: &str = "gamay_row";
/// The name of a value that is computed below an aggregation.
const VALUE: &str = "gamay_value";

/// Whether the expression still reads a column after any simplification.
fn is_never_constant(expr: &Expr) -> bool {
    match expr {
        Expr::Column(_) => true,
        Expr::ScalarFunction(call) => !is_coalesce(call) && call.args.iter().any(is_never_constant),
        _ => false,
    }
}

/// Writes the subqueries of one plan node.
pub struct Subqueries<'a> {
    pub session: &'a Session,
    /// The columns in sight of the node.
    pub schema: &'a DFSchema,
    /// The node is a filter, whose EXISTS become joins.
    pub joins: bool,
}

impl Subqueries<'_> {
    pub fn written(&self, expr: Expr) -> DfResult<Expr> {
        if !has_subquery(&expr)? {
            return Ok(expr);
        }
        if self.joins { self.condition(expr, true) } else { self.value(expr) }
    }

    /// Where NULL means the same as false. `alone`: nothing but AND stands above.
    fn condition(&self, expr: Expr, alone: bool) -> DfResult<Expr> {
        if !has_subquery(&expr)? {
            return Ok(expr);
        }
        match expr {
            Expr::BinaryExpr(BinaryExpr { left, op: op @ (Operator::And | Operator::Or), right }) => {
                let alone = alone && op == Operator::And;
                Ok(join(self.condition(*left, alone)?, op, self.condition(*right, alone)?))
            }
            Expr::IsTrue(inner) => self.condition(*inner, alone),
            Expr::Not(inner) => match *inner {
                Expr::BinaryExpr(BinaryExpr { left, op: op @ (Operator::And | Operator::Or), right }) => {
                    let flipped = if op == Operator::And { Operator::Or } else { Operator::And };
                    self.condition(join(not(*left), flipped, not(*right)), alone)
                }
                Expr::Not(inner) => self.condition(*inner, alone),
                Expr::InSubquery(inner) => {
                    self.condition(Expr::InSubquery(InSubquery { negated: !inner.negated, ..inner }), alone)
                }
                Expr::Exists(inner) => self.condition(Expr::Exists(Exists { negated: !inner.negated, ..inner }), alone),
                other => Ok(not(self.value(other)?)),
            },
            // An IN inside the operand may be NULL, and neither it nor an EXISTS can be part of a join key.
            Expr::InSubquery(subquery) if has_in_or_exists(&subquery.expr)? => self.value(Expr::InSubquery(subquery)),
            Expr::InSubquery(subquery) if !subquery.negated => Ok(Expr::InSubquery(subquery)),
            // The anti join compares a constant like a column, but does not see that it is NULL.
            Expr::InSubquery(subquery)
                if alone && subquery.subquery.outer_ref_columns.is_empty() && is_never_constant(&subquery.expr) =>
            {
                Ok(Expr::InSubquery(subquery))
            }
            Expr::InSubquery(InSubquery { expr, subquery, .. }) => {
                let equal = not(self.exists(self.equal(&expr, &subquery)?)?);
                let null = not(self.exists(self.null(&subquery)?)?);
                let rows = not(self.exists(subquery)?);
                Ok(join(join(equal, Operator::And, null), Operator::And, join(expr.is_not_null(), Operator::Or, rows)))
            }
            other => self.value(other),
        }
    }

    /// Where NULL, false and true are three values.
    fn value(&self, expr: Expr) -> DfResult<Expr> {
        expr.transform_up(|e| match e {
            Expr::InSubquery(InSubquery { expr, subquery, negated }) => {
                let found = self.exists(self.equal(&expr, &subquery)?)?;
                let null = self.exists(self.null(&subquery)?)?;
                let rows = self.exists(subquery)?;
                let unknown = join(null, Operator::Or, join(expr.is_null(), Operator::And, rows));
                let branches = [(found, lit(!negated)), (unknown, Expr::Literal(ScalarValue::Boolean(None), None))]
                    .map(|(when, then)| (Box::new(when), Box::new(then)));
                let case =
                    Case { expr: None, when_then_expr: branches.into(), else_expr: Some(Box::new(lit(negated))) };
                Ok(Transformed::yes(Expr::Case(case)))
            }
            Expr::Exists(Exists { subquery, negated }) => {
                let exists = self.exists(subquery)?;
                Ok(Transformed::yes(if negated { not(exists) } else { exists }))
            }
            other => Ok(Transformed::no(other)),
        })
        .map(|t| t.data)
    }

    fn exists(&self, subquery: Subquery) -> DfResult<Expr> {
        if has_one_row(&subquery.subquery) {
            return Ok(lit(true));
        }
        if self.joins {
            return Ok(Expr::Exists(Exists { subquery, negated: false }));
        }
        let count = bound_call(&self.session.registry, "count", Vec::new()).map_err(external)?;
        let plan = LogicalPlan::Aggregate(Aggregate::try_new(subquery.subquery, Vec::new(), vec![count])?);
        let counted = Expr::ScalarSubquery(Subquery { subquery: Arc::new(plan), ..subquery });
        Ok(join(counted, Operator::Gt, lit(0_i64)))
    }

    /// The rows of the subquery that equal `expr`.
    fn equal(&self, expr: &Expr, subquery: &Subquery) -> DfResult<Subquery> {
        let mut outer = subquery.outer_ref_columns.clone();
        let expr = expr
            .clone()
            .transform_up(|e| match e {
                Expr::Column(column) => {
                    let field = self.schema.field_from_column(&column)?.clone();
                    Ok(Transformed::yes(Expr::OuterReferenceColumn(field, column)))
                }
                other => Ok(Transformed::no(other)),
            })?
            .data;
        expr.apply(|e| {
            if matches!(e, Expr::OuterReferenceColumn(..)) && !outer.contains(e) {
                outer.push(e.clone());
            }
            Ok(TreeNodeRecursion::Continue)
        })?;
        let filtered = filtered(subquery, |column| join(column, Operator::Eq, expr))?;
        Ok(Subquery { outer_ref_columns: outer, ..filtered })
    }

    /// The rows of the subquery that are NULL.
    fn null(&self, subquery: &Subquery) -> DfResult<Subquery> {
        filtered(subquery, Expr::is_null)
    }

    /// Subqueries inside of keys and aggregates become columns below the aggregation: only a projection can hold them.
    pub fn below(&self, mut aggregate: Aggregate) -> DfResult<Aggregate> {
        let names = NamePreserver::new_for_projection();
        let mut values = Vec::new();
        for expr in aggregate.group_expr.iter_mut().chain(&mut aggregate.aggr_expr) {
            if !has_subquery(expr)? {
                continue;
            }
            let name = names.save(expr);
            let moved = std::mem::take(expr).transform_down(|mut e| {
                if let Expr::AggregateFunction(call) = &mut e {
                    guard_subqueries(&mut call.params.args, call.params.filter.as_deref())?;
                }
                if !is_subquery(&e) && !guards_subquery(&e)? {
                    return Ok(Transformed::no(e));
                }
                let column = format!("{VALUE}{}", values.len());
                values.push(self.value(e)?.alias(&column));
                Ok(Transformed::new(Expr::Column(Column::from_name(column)), true, TreeNodeRecursion::Jump))
            })?;
            *expr = name.restore(moved.data);
        }
        aggregate.input = with_columns(aggregate.input, values)?;
        Ok(aggregate)
    }

    /// Subqueries inside of ON become columns of the side that they read. One that reads both sides can only be a condition on
    /// the rows that an inner join makes.
    pub fn beside(&self, mut join: Join) -> DfResult<LogicalPlan> {
        let Some(on) = join.filter.take() else { return Ok(LogicalPlan::Join(join)) };
        if !has_subquery(&on)? {
            join.filter = Some(on);
            return Ok(LogicalPlan::Join(join));
        }
        let columns = join.schema.columns();
        let (mut left, mut right, mut both) = (Vec::new(), Vec::new(), false);
        let moved = on.clone().transform_down(|e| {
            let is_guard = guards_subquery(&e)?;
            if !is_subquery(&e) && !is_guard {
                return Ok(Transformed::no(e));
            }
            let mut outer = outer_columns(&e)?;
            outer.retain(|column| self.schema.has_column(column));
            let reads = |side: &LogicalPlan| outer.iter().all(|column| side.schema().has_column(column));
            let (side, name) = if reads(&join.right) {
                (&mut right, "right")
            } else if reads(&join.left) {
                (&mut left, "left")
            } else if is_guard && join.join_type != JoinType::Inner {
                return Ok(Transformed::no(e));
            } else {
                both = true;
                return Ok(Transformed::new(e, false, TreeNodeRecursion::Jump));
            };
            let column = format!("{VALUE}_{name}{}", side.len());
            side.push(self.value(e)?.alias(&column));
            Ok(Transformed::new(Expr::Column(Column::from_name(column)), true, TreeNodeRecursion::Jump))
        })?;
        if both {
            if join.join_type != JoinType::Inner {
                return Err(external(SqlError::validation(
                    "a subquery in ON that reads both sides needs an INNER JOIN; read one side, or write it into WHERE",
                )));
            }
            let written = Subqueries { joins: true, ..*self }.written(on)?;
            let rows = Arc::new(LogicalPlan::Join(join));
            return Ok(LogicalPlan::Filter(Filter::try_new(written, rows)?));
        }
        join.filter = Some(moved.data);
        (join.left, join.right) = (with_columns(join.left, left)?, with_columns(join.right, right)?);
        let join = LogicalPlan::Join(join).recompute_schema()?;
        let columns = columns.into_iter().map(Expr::Column).collect();
        Projection::try_new(columns, Arc::new(join)).map(LogicalPlan::Projection)
    }
}

pub fn with_columns(plan: Arc<LogicalPlan>, values: Vec<Expr>) -> DfResult<Arc<LogicalPlan>> {
    if values.is_empty() {
        return Ok(plan);
    }
    let columns = plan.schema().columns().into_iter().map(Expr::Column);
    Ok(Arc::new(LogicalPlan::Projection(Projection::try_new(columns.chain(values).collect(), plan)?)))
}

/// The columns of the query around it that an expression and its subqueries read.
fn outer_columns(expr: &Expr) -> DfResult<Vec<Column>> {
    let mut columns: Vec<Column> = expr.column_refs().into_iter().cloned().collect();
    expr.apply(|e| {
        let references = subquery_of(e).into_iter().flat_map(|subquery| &subquery.outer_ref_columns);
        columns.extend(references.filter_map(|outer| match outer {
            Expr::OuterReferenceColumn(_, column) => Some(column.clone()),
            _ => None,
        }));
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(columns)
}

/// A CASE or COALESCE moves together with the subqueries that it guards.
fn guards_subquery(expr: &Expr) -> DfResult<bool> {
    let is_guard =
        matches!(expr, Expr::Case(_)) || matches!(expr, Expr::ScalarFunction(call) if call.name() == "coalesce");
    Ok(is_guard && has_subquery(expr)?)
}

/// Repeats the FILTER of an aggregate as a CASE around its arguments with subqueries.
fn guard_subqueries(args: &mut [Expr], filter: Option<&Expr>) -> DfResult<()> {
    let Some(filter) = filter else { return Ok(()) };
    for arg in args {
        if has_subquery(arg)? && is_repeatable(filter)? {
            *arg = Expr::Case(Case::new(None, vec![(Box::new(filter.clone()), Box::new(std::mem::take(arg)))], None));
        }
    }
    Ok(())
}

fn has_in_or_exists(expr: &Expr) -> DfResult<bool> {
    expr.exists(|e| Ok(matches!(e, Expr::InSubquery(_) | Expr::Exists(_))))
}

fn is_subquery(expr: &Expr) -> bool {
    matches!(expr, Expr::Exists(_) | Expr::InSubquery(_) | Expr::ScalarSubquery(_))
}

/// The rows of a subquery's one column that hold a condition.
fn filtered(subquery: &Subquery, condition: impl FnOnce(Expr) -> Expr) -> DfResult<Subquery> {
    let Some(column) = subquery.subquery.schema().columns().into_iter().next() else {
        return Err(external(SqlError::validation("IN (subquery) needs one column")));
    };
    // Under a name of its own: the outer query may read a table of the same name.
    let renamed = Projection::try_new(vec![Expr::Column(column).alias(ROW)], subquery.subquery.clone())?;
    let condition = condition(Expr::Column(Column::from_name(ROW)));
    let plan = LogicalPlan::Filter(Filter::try_new(condition, Arc::new(LogicalPlan::Projection(renamed)))?);
    Ok(Subquery { subquery: Arc::new(plan), ..subquery.clone() })
}

/// An aggregation without keys has exactly one row, whatever it reads.
fn has_one_row(plan: &LogicalPlan) -> bool {
    match plan {
        LogicalPlan::Aggregate(aggregate) => aggregate.group_expr.is_empty(),
        LogicalPlan::Projection(projection) => has_one_row(&projection.input),
        LogicalPlan::SubqueryAlias(alias) => has_one_row(&alias.input),
        LogicalPlan::Sort(sort) => has_one_row(&sort.input),
        _ => false,
    }
}

fn join(left: Expr, op: Operator, right: Expr) -> Expr {
    Expr::BinaryExpr(BinaryExpr::new(Box::new(left), op, Box::new(right)))
}

fn not(expr: Expr) -> Expr {
    Expr::Not(Box::new(expr))
}
