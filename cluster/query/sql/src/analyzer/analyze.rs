//! The one pass over a logical plan that writes types, profile and null mode into it (E-2).

use crate::analyzer::asof;
use crate::analyzer::lower::{Lowering, each_set};
use crate::analyzer::outer_references::outer_columns;
use crate::analyzer::session::Session;
use crate::analyzer::subqueries::Subqueries;
use crate::analyzer::subquery_inputs::prepare_for_subqueries;
use crate::analyzer::volatile_operands::precompute_volatile_operands;
use crate::checkpoint::checkpoint;
use crate::error::{Result, SqlError, external, from_datafusion};
use crate::functions::aggregates::BoundAggregate;
use crate::functions::calls::{BoundCall, Expand};
use crate::functions::coerce::{Asks, unify};
use crate::traverse::{Traverse, TraversePlan};
use crate::typing::{field, literal_of, type_of, type_of_arrow};
use cluster_types::{Dialect, ErrorCode};
use datafusion::arrow::datatypes::Fields;
use datafusion::common::tree_node::Transformed;
use datafusion::common::{Column, DFSchema, ExprSchema, Result as DfResult};
use datafusion::logical_expr::expr::{Case, ScalarFunction};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{
    Aggregate, Distinct, Expr, ExprSchemable, Join, LogicalPlan, Projection, Union, Values,
};
use datafusion::scalar::ScalarValue;
use shard_plan::{Expr as Ir, Type};
use std::sync::Arc;

/// Types a whole plan, subqueries included.
pub fn analyze(session: &Session, plan: LogicalPlan) -> Result<LogicalPlan> {
    analyze_plan(session, plan).map_err(|e| from_datafusion(e, ErrorCode::QueryPlanning))
}

/// Inputs first, then subqueries, which see the types that the columns around them have by then.
fn analyze_plan(session: &Session, plan: LogicalPlan) -> DfResult<LogicalPlan> {
    let plan = prepare_for_subqueries(asof::push_down_filter(plan)?)?;
    let plan = analyze_inputs(session, precompute_volatile_operands(&session.registry, plan)?)?;
    let schema = merge_schema(&plan.inputs());
    let typed = plan.map_subqueries(|subquery| {
        let subquery = subquery.rewrite_down(|node| outer_types(node, &schema))?.data;
        analyze_plan(session, subquery).map(Transformed::yes)
    })?;
    analyze_node(session, typed.data)
}

fn analyze_inputs(session: &Session, plan: LogicalPlan) -> DfResult<LogicalPlan> {
    let analyzed = |input: Arc<LogicalPlan>| analyze_plan(session, Arc::unwrap_or_clone(input)).map(Arc::new);
    match plan {
        LogicalPlan::Join(mut join) => {
            join.left = match Arc::unwrap_or_clone(join.left) {
                // The DISTINCT of INTERSECT and EXCEPT compares whole arrays.
                LogicalPlan::Distinct(Distinct::All(input)) if !join.on.is_empty() => {
                    Arc::new(LogicalPlan::Distinct(Distinct::All(analyzed(input)?)))
                }
                left => Arc::new(analyze_plan(session, left)?),
            };
            if !outer_columns(&join.right)?.is_empty() {
                let lateral =
                    Arc::unwrap_or_clone(join.right).rewrite_down(|node| outer_types(node, join.left.schema()))?;
                join.right = Arc::new(lateral.data);
            }
            join.right = analyzed(join.right)?;
            Ok(LogicalPlan::Join(join))
        }
        // DataFusion's list lacks the columns that only nested subqueries read.
        LogicalPlan::Subquery(mut subquery) => {
            subquery.subquery = analyzed(subquery.subquery)?;
            let columns = outer_columns(&subquery.subquery)?.into_iter();
            subquery.outer_ref_columns =
                columns.map(|(field, column)| Expr::OuterReferenceColumn(field, column)).collect();
            Ok(LogicalPlan::Subquery(subquery))
        }
        other => Ok(other.map_children(|input| analyze_plan(session, input).map(Transformed::yes))?.data),
    }
}

fn outer_types(node: LogicalPlan, outer: &DFSchema) -> DfResult<Transformed<LogicalPlan>> {
    let typed = |e: Expr| {
        e.transform_up(|e| match &e {
            Expr::OuterReferenceColumn(_, column) if outer.has_column(column) => {
                let field = outer.field_from_column(column)?.clone();
                Ok(Transformed::yes(Expr::OuterReferenceColumn(field, column.clone())))
            }
            _ => Ok(Transformed::no(e)),
        })
    };
    node.rewrite_expressions(typed)
}

fn analyze_node(session: &Session, plan: LogicalPlan) -> DfResult<LogicalPlan> {
    checkpoint();
    match &plan {
        // LIMIT's numbers are DataFusion's own; scans and the like have no expressions of ours.
        LogicalPlan::TableScan(_) => return super::representations::dates_in_zone(session, plan.recompute_schema()?),
        LogicalPlan::Limit(_) | LogicalPlan::EmptyRelation(_) | LogicalPlan::Unnest(_) => {
            return plan.recompute_schema();
        }
        LogicalPlan::Values(_) => return values(session, plan),
        _ => {}
    }
    let plan = typed_set_inputs(session, plan).map_err(external)?;
    let schema = merge_schema(&plan.inputs());
    let lowering = Lowering { session, schema: &schema };
    let joins = matches!(plan, LogicalPlan::Filter(_));
    let subqueries = Subqueries { session, schema: &schema, joins };
    let in_place = !matches!(plan, LogicalPlan::Aggregate(_) | LogicalPlan::Join(_));
    let windows = matches!(plan, LogicalPlan::Window(_));
    let names = NamePreserver::new(&plan);
    let widened = crate::analyzer::frames::widened_keys(&plan);
    let plan = plan
        .rewrite_expressions(|expr| {
            let name = names.save(&expr);
            let lowered = lowering.lower(expr)?;
            let lowered = if windows { crate::analyzer::frames::followed(lowered, &schema, widened)?.data } else { lowered };
            let written = if in_place { subqueries.written(lowered)? } else { lowered };
            Ok(Transformed::yes(name.restore(written)))
        })?
        .data;
    let plan = match plan {
        LogicalPlan::Join(ref join) if let Some(conditions) = asof::conditions(join) => asof::plan(join, conditions)?,
        LogicalPlan::Join(join) => subqueries.beside(join_keys(join, &lowering)?)?,
        LogicalPlan::Union(union) => union_types(session, union)?,
        LogicalPlan::Aggregate(aggregate) => {
            let aggregate = subqueries.below(aggregate)?;
            let aggregate = if session.dialect == Dialect::Postgres { aggregate } else { expand_keys(aggregate)? };
            let plan = LogicalPlan::Aggregate(aggregate).recompute_schema()?;
            if session.aggregates_may_be_null(&plan)? { plan } else { without_nulls(plan)? }
        }
        LogicalPlan::Distinct(Distinct::All(input)) if session.dialect != Dialect::Postgres => distinct(input)?,
        other => other,
    };
    let plan = plan.recompute_schema()?;
    match plan {
        LogicalPlan::Window(_) => own_types(plan),
        LogicalPlan::Filter(filter) => {
            if let Some(ty) = lowering.typed(filter.predicate.clone()).map_err(external)?.ty
                && ty != Type::BOOLEAN
            {
                return Err(external(SqlError::validation(format!(
                    "WHERE needs a condition, not a {ty}: {}",
                    crate::error::shown(&filter.predicate)
                ))));
            }
            Ok(LogicalPlan::Filter(filter))
        }
        other => Ok(other),
    }
}

/// Where nulls are off an aggregate over no rows has a value of Pinot's, on a table and above a join alike.
fn without_nulls(plan: LogicalPlan) -> DfResult<LogicalPlan> {
    let LogicalPlan::Aggregate(aggregate) = &plan else { return Ok(plan) };
    let keys = aggregate.schema.fields().len() - aggregate.aggr_expr.len();
    let mut changed = false;
    let mut exprs = Vec::with_capacity(aggregate.schema.fields().len());
    for (n, column) in aggregate.schema.columns().into_iter().enumerate() {
        let value = match n.checked_sub(keys) {
            Some(n) => of_no_rows(&aggregate.aggr_expr[n]).map_err(external)?,
            None => None,
        };
        let name = column.clone();
        let column = Expr::Column(column);
        let Some(value) = value else {
            exprs.push(column);
            continue;
        };
        changed = true;
        let branch = (Box::new(column.clone().is_null()), Box::new(Expr::Literal(value, None)));
        let case = Case { expr: None, when_then_expr: vec![branch], else_expr: Some(Box::new(column)) };
        exprs.push(Expr::Case(case).alias_qualified(name.relation, name.name));
    }
    if changed { Projection::try_new(exprs, Arc::new(plan)).map(LogicalPlan::Projection) } else { Ok(plan) }
}

fn of_no_rows(expr: &Expr) -> Result<Option<ScalarValue>> {
    match expr {
        Expr::Alias(alias) => of_no_rows(&alias.expr),
        Expr::AggregateFunction(call) => match call.func.inner().downcast_ref::<BoundAggregate>() {
            Some(bound) => bound.aggregate.of_no_rows(bound.result).as_ref().map(literal_of).transpose(),
            None => Ok(None),
        },
        _ => Ok(None),
    }
}

/// The answer with its times as the session's zone shows them.
pub fn in_zone(session: &Session, plan: LogicalPlan) -> Result<LogicalPlan> {
    let Some(zone) = session.zone_name() else { return Ok(plan) };
    let schema = plan.schema().clone();
    let mut exprs = Vec::with_capacity(schema.fields().len());
    for (qualifier, field) in schema.iter() {
        let column = Expr::Column(Column::new(qualifier.cloned(), field.name()));
        exprs.push(match type_of(field)? {
            Some(Type::TIMESTAMP) => {
                let local = session.local(Ir::Column { index: 0, ty: Type::TIMESTAMP }, zone.clone());
                let udf = BoundCall::udf("tolocaltimestamp", local, true, &session.registry);
                let call = Expr::ScalarFunction(ScalarFunction::new_udf(udf, vec![column]));
                call.alias_qualified(qualifier.cloned(), field.name())
            }
            Some(ty) if ty == Type::multi(Type::TIMESTAMP.data) => {
                return Err(SqlError::validation(format!(
                    "{} holds many times, which are shown in UTC only; leave timeZone out",
                    field.name()
                )));
            }
            _ => column,
        });
    }
    Projection::try_new(exprs, Arc::new(plan))
        .map(LogicalPlan::Projection)
        .map_err(|e| from_datafusion(e, ErrorCode::QueryPlanning))
}

/// GROUP BY a multi-value key takes its elements apart (E-4).
fn expand_keys(mut aggregate: Aggregate) -> DfResult<Aggregate> {
    let schema = aggregate.input.schema().clone();
    let expand = |key: Expr| -> DfResult<Expr> {
        let (_, field) = key.to_field(&schema)?;
        match type_of(&field).map_err(external)? {
            Some(ty) if ty.multi => {
                let (qualifier, name) = key.qualified_name();
                Ok(Expand::of(key.unalias(), ty.element()).alias_qualified(qualifier, name))
            }
            _ => Ok(key),
        }
    };
    let all = |keys: Vec<Expr>| keys.into_iter().map(expand).collect::<DfResult<Vec<_>>>();
    aggregate.group_expr = match aggregate.group_expr {
        keys if !matches!(keys[..], [Expr::GroupingSet(_)]) => all(keys)?,
        sets => sets.into_iter().map(|set| each_set(set, &all)).collect::<DfResult<_>>()?,
    };
    Ok(aggregate)
}

/// DISTINCT over multi-value columns groups by their elements. That of UNION compares whole arrays.
fn distinct(input: Arc<LogicalPlan>) -> DfResult<LogicalPlan> {
    let mut multi = false;
    for field in input.schema().fields() {
        multi |= type_of(field).map_err(external)?.is_some_and(|ty| ty.multi);
    }
    if !multi || matches!(*input, LogicalPlan::Union(_)) {
        return Ok(LogicalPlan::Distinct(Distinct::All(input)));
    }
    let keys = input.schema().columns().into_iter().map(Expr::Column).collect();
    Ok(LogicalPlan::Aggregate(expand_keys(Aggregate::try_new(input, keys, Vec::new())?)?))
}

/// Rows of VALUES have the types that the planner gave their columns.
fn values(session: &Session, plan: LogicalPlan) -> DfResult<LogicalPlan> {
    let LogicalPlan::Values(mut values) = plan else { return Ok(plan) };
    // A column of NULLs alone is text.
    let typed = values.schema.fields().iter().map(|of| match type_of(of).map_err(external)? {
        None => Ok(Arc::new(field(of.name(), Type::STRING))),
        Some(_) => Ok(of.clone()),
    });
    let fields: Fields = typed.collect::<DfResult<_>>()?;
    values.schema = Arc::new(DFSchema::from_unqualified_fields(fields, Default::default())?);
    let schema = DFSchema::empty();
    let lowering = Lowering { session, schema: &schema };
    let rows = values
        .values
        .into_iter()
        .map(|row| {
            row.into_iter()
                .zip(values.schema.fields())
                .map(|(expr, field)| {
                    let lowered = lowering.lower(expr)?;
                    let ty = type_of(field).map_err(external)?.unwrap_or(Type::STRING);
                    lowering.typed(lowered).and_then(|t| lowering.cast(t, ty)).map_err(external)
                })
                .collect::<DfResult<Vec<_>>>()
        })
        .collect::<DfResult<Vec<_>>>()?;
    Ok(LogicalPlan::Values(Values { schema: values.schema, values: rows }))
}

/// INTERSECT and EXCEPT are joins on all columns. Their sides get common types, like those of a UNION.
fn typed_set_inputs(session: &Session, mut plan: LogicalPlan) -> Result<LogicalPlan> {
    if let LogicalPlan::Join(join) = &mut plan
        && !join.on.is_empty()
    {
        let types =
            |input: &LogicalPlan| input.schema().fields().iter().map(|f| type_of(f)).collect::<Result<Vec<_>>>();
        let (left, right) = (types(&join.left)?, types(&join.right)?);
        for (input, own, other) in [(&mut join.left, &left, &right), (&mut join.right, &right, &left)] {
            // Types without a common one may still be compared.
            let common = |(own, other): (&Option<Type>, &Option<Type>)| unify(*own, *other).unwrap_or(*own);
            let types: Vec<_> = own.iter().zip(other).map(|pair| common(pair).unwrap_or(Type::STRING)).collect();
            *input = Arc::new(match &**input {
                // A cast can make distinct values equal.
                LogicalPlan::Distinct(Distinct::All(rows)) => {
                    LogicalPlan::Distinct(Distinct::All(Arc::new(cast_columns(session, rows.clone(), &types)?)))
                }
                _ => cast_columns(session, input.clone(), &types)?,
            });
        }
    }
    Ok(plan)
}

/// Keys of an equality join in one type.
fn join_keys(mut join: Join, lowering: &Lowering<'_>) -> DfResult<Join> {
    join.on = join
        .on
        .into_iter()
        .map(|(left, right)| {
            let pair = lowering.typed(left).and_then(|l| Ok((l, lowering.typed(right)?)));
            pair.and_then(|(l, r)| lowering.pair(l, r, Asks::WhetherEqual)).map_err(external)
        })
        .collect::<DfResult<Vec<_>>>()?;
    Ok(join)
}

/// The sides of a UNION in common types.
fn union_types(session: &Session, union: Union) -> DfResult<LogicalPlan> {
    let width = union.inputs.first().map_or(0, |p| p.schema().fields().len());
    let mut common: Vec<Option<Type>> = vec![None; width];
    for input in &union.inputs {
        for (n, field) in input.schema().fields().iter().enumerate() {
            let ty = type_of(field).map_err(external)?;
            common[n] = unify(common[n], ty).ok_or_else(|| {
                let names = [common[n], ty].map(|t| t.map_or_else(|| "NULL".to_owned(), |t| t.to_string()));
                external(SqlError::validation(format!(
                    "column {} of the set operation is {} on one side and {} on the other; CAST one",
                    n + 1,
                    names[0],
                    names[1]
                )))
            })?;
        }
    }
    let types: Vec<Type> = common.into_iter().map(|t| t.unwrap_or(Type::STRING)).collect();
    let inputs = union
        .inputs
        .into_iter()
        .map(|input| cast_columns(session, input, &types).map(Arc::new).map_err(external))
        .collect::<DfResult<Vec<_>>>()?;
    Ok(LogicalPlan::Union(Union::try_new(inputs)?))
}

/// The plan with its columns cast to `types`, names unchanged.
fn cast_columns(session: &Session, plan: Arc<LogicalPlan>, types: &[Type]) -> Result<LogicalPlan> {
    let schema = plan.schema().clone();
    let mut same = true;
    for (field, ty) in schema.fields().iter().zip(types) {
        same &= type_of(field)? == Some(*ty);
    }
    if same {
        return Ok(Arc::unwrap_or_clone(plan));
    }
    let lowering = Lowering { session, schema: &schema };
    let exprs = schema
        .iter()
        .zip(types)
        .map(|((qualifier, field), ty)| {
            let column = Expr::Column(Column::new(qualifier.cloned(), field.name()));
            let typed = lowering.typed(column.clone())?;
            let cast = lowering.cast(typed, *ty)?;
            Ok(if cast == column { cast } else { cast.alias_qualified(qualifier.cloned(), field.name()) })
        })
        .collect::<Result<Vec<_>>>()?;
    Projection::try_new(exprs, plan)
        .map(LogicalPlan::Projection)
        .map_err(|e| from_datafusion(e, ErrorCode::QueryPlanning))
}

/// Window functions count as UInt64; the columns above are LONG.
fn own_types(plan: LogicalPlan) -> DfResult<LogicalPlan> {
    let schema = plan.schema().clone();
    let mut changed = false;
    let exprs = schema
        .iter()
        .map(|(qualifier, field)| {
            let column = Expr::Column(Column::new(qualifier.cloned(), field.name()));
            match type_of_arrow(field.data_type()).map_err(external)? {
                Some(ty) if ty.arrow() != *field.data_type() && !ty.multi => {
                    changed = true;
                    let cast = datafusion::logical_expr::cast(column, ty.arrow());
                    Ok(cast.alias_qualified(qualifier.cloned(), field.name()))
                }
                _ => Ok(column),
            }
        })
        .collect::<DfResult<Vec<_>>>()?;
    if !changed {
        return Ok(plan);
    }
    Projection::try_new(exprs, Arc::new(plan)).map(LogicalPlan::Projection)
}
