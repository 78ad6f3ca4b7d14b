//! Adapts a cached plan to literals that are not bound when it runs: the LIMIT and OFFSET of a single-table query, and
//! those in the names of its columns.

use crate::analyzer::conversions::Binder;
use crate::plan::{Body, First, Plan};
use crate::syntax::name_template::NameTemplate;
use cluster_statement::Shape;
use cluster_statement::lexer::Token;
use cluster_statement::shape::Value as Written;
use cluster_types::sync::lock;
use datafusion::sql::sqlparser::ast::{Expr, LimitClause, Query, Value};
use shard_plan::{LeafPlan, Output, ReducePlan};
use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex};

/// Copies of one plan that are kept, with what the shards have prepared for them.
const PAGES_KEPT: usize = 16;

/// The numbers of the two literals.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PageLiterals {
    pub limit: u32,
    pub offset: Option<u32>,
}

impl PageLiterals {
    /// `None` unless the outermost query has the statement's only LIMIT and OFFSET, as literals.
    pub fn of(query: &Query, sql: &str, tokens: &[Token], places: &HashMap<(u64, u64), u32>) -> Option<PageLiterals> {
        let number = |expr: &Expr| match expr {
            Expr::Value(value) => places.get(&(value.span.start.line, value.span.start.column)).copied(),
            _ => None,
        };
        let (limit, offset, words) = match query.limit_clause.as_ref()? {
            LimitClause::LimitOffset { limit, offset: None, .. } => (limit.as_ref()?, None, 1),
            LimitClause::LimitOffset { limit, offset: Some(offset), .. } => (limit.as_ref()?, Some(&offset.value), 2),
            LimitClause::OffsetCommaLimit { offset, limit } => (limit, Some(offset), 1),
        };
        let is_cut = |token: &&Token| ["LIMIT", "OFFSET", "FETCH", "TOP"].iter().any(|word| token.is_word(sql, word));
        let offset = if let Some(offset) = offset { Some(number(offset)?) } else { None };
        (tokens.iter().filter(is_cut).count() == words).then_some(PageLiterals { limit: number(limit)?, offset })
    }

    /// The offset and the limit.
    fn values(self, shape: &Shape<'_>) -> Option<(u64, Option<u64>)> {
        let value = |literal: u32| match shape.one(literal as usize)? {
            Written::Int(value) => u64::try_from(value).ok(),
            Written::Long(value) => u64::try_from(value).ok(),
            _ => None,
        };
        Some((self.offset.map_or(Some(0), value)?, Some(value(self.limit)?)))
    }

    /// Makes the query return all rows up to the [`Shape::page_end`], so that its plan serves other pages too.
    pub fn widen(self, query: &mut Query, shape: &Shape<'_>) -> Option<PageLiterals> {
        // Only a sort makes sure that the rows outside the page are computed anyway, with any error that they cause.
        let end = shape.page_end(self.limit, self.offset).filter(|_| query.order_by.is_some())?;
        let (limit, offset) = match query.limit_clause.as_mut()? {
            LimitClause::LimitOffset { limit, offset, .. } => (limit.as_mut(), offset.as_mut().map(|of| &mut of.value)),
            LimitClause::OffsetCommaLimit { offset, limit } => (Some(limit), Some(offset)),
        };
        for (literal, rows) in [(limit, end), (offset, 0)] {
            if let Some(Expr::Value(literal)) = literal {
                literal.value = Value::Number(rows.to_string(), false);
            }
        }
        Some(self)
    }

    /// Whether the plan's cut is that of these literals.
    pub fn fit(self, plan: &Plan, shape: &Shape<'_>) -> bool {
        plan.joined.is_none() && page_of(plan).is_some() && page_of(plan) == self.values(shape)
    }
}

fn page_of(plan: &Plan) -> Option<(u64, Option<u64>)> {
    let Body::Leaf { reduce, .. } = &plan.body else { return None };
    Some((reduce.offset, reduce.limit))
}

/// An entry of the plan cache.
#[derive(Debug)]
pub(crate) struct CachedPlan {
    pub plan: Arc<Plan>,
    pub binder: Binder,
    literals: Option<PageLiterals>,
    /// Copies for other pages, the latest first.
    pages: Mutex<VecDeque<Arc<Plan>>>,
    /// The columns whose names show literals.
    names: Vec<(usize, NameTemplate)>,
}

impl CachedPlan {
    pub fn new(
        plan: Arc<Plan>,
        binder: Binder,
        literals: Option<PageLiterals>,
        names: Vec<(usize, NameTemplate)>,
    ) -> CachedPlan {
        CachedPlan { plan, binder, literals, pages: Mutex::default(), names }
    }

    /// The plan for a statement. `copied` is told of each new copy.
    pub fn get(&self, shape: &Shape<'_>, copied: impl Fn(&Arc<Plan>)) -> Arc<Plan> {
        let plan = self.page(shape, &copied);
        let names = self.names.iter().filter_map(|(at, template)| Some((*at, template.render(shape)?)));
        let names: Vec<_> = names.filter(|(at, name)| *name != plan.columns[*at].name).collect();
        if names.is_empty() {
            return plan;
        }
        let mut columns = plan.columns.clone();
        names.into_iter().for_each(|(at, name)| columns[at].name = name);
        let joined = plan.joined.as_ref().map(|joined| Arc::new(Plan { columns: columns.clone(), ..copy(joined) }));
        let plan = Arc::new(Plan { columns, joined, ..copy(&plan) });
        copied(&plan);
        plan
    }

    fn page(&self, shape: &Shape<'_>, copied: impl Fn(&Arc<Plan>)) -> Arc<Plan> {
        let page = self.literals.and_then(|literals| literals.values(shape));
        let (Some((offset, limit @ Some(rows))), Body::Leaf { leaf, reduce }) = (page, &self.plan.body) else {
            return self.plan.clone();
        };
        if page == page_of(&self.plan) {
            return self.plan.clone();
        }
        let mut pages = lock(&self.pages);
        if let Some(known) = pages.iter().find(|other| page_of(other) == page) {
            return known.clone();
        }
        let (mut leaf, reduce) = (LeafPlan::clone(leaf), ReducePlan { offset, limit, ..ReducePlan::clone(reduce) });
        let (Output::Rows { limit: end, .. } | Output::Groups { limit: end, .. }) = &mut leaf.output;
        end.iter_mut().chain(leaf.options.top.as_mut().map(|top| &mut top.limit)).for_each(|end| *end = offset + rows);
        let body = Body::Leaf { leaf: Arc::new(leaf), reduce: Arc::new(reduce) };
        let plan = Arc::new(Plan { body, ..copy(&self.plan) });
        copied(&plan);
        pages.truncate(PAGES_KEPT - 1);
        pages.push_front(plan.clone());
        plan
    }
}

/// It shares the leaves and the operators.
fn copy(plan: &Plan) -> Plan {
    let first = |of: &First| First { param: of.param, leaf: of.leaf.clone(), reduce: of.reduce.clone() };
    Plan {
        columns: plan.columns.clone(),
        tables: plan.tables.clone(),
        profile: plan.profile,
        body: match &plan.body {
            Body::Leaf { leaf, reduce } => Body::Leaf { leaf: leaf.clone(), reduce: reduce.clone() },
            Body::Above { plan, leaves, operators } => {
                Body::Above { plan: plan.clone(), leaves: leaves.clone(), operators: operators.clone() }
            }
        },
        params: plan.params.clone(),
        first: plan.first.iter().map(first).collect(),
        joined: plan.joined.clone(),
    }
}
