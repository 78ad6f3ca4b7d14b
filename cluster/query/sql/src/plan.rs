//! What planning makes: a [`Plan`], immutable, run again with other parameters.

use crate::catalog::TableInfo;
use cluster_statement::{ParamSlot, QueryOptions};
use datafusion::logical_expr::LogicalPlan;
use datafusion::physical_plan::ExecutionPlan;
use shard_plan::{LeafPlan, ReducePlan, Scalar, Type};
use std::sync::{Arc, OnceLock};

/// The two readings of one SQL (E-2).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Profile {
    /// Pinot's single-stage engine: LIMIT 10 when none is given, SUM(INT) and `/` are DOUBLE.
    Sse,
    /// The multi-stage engine and every other door: no implicit LIMIT, SUM(INT) is LONG, integers divide to integers.
    Mse,
}

/// A query as it came in.
#[derive(Debug, Clone)]
pub struct SqlRequest {
    pub sql: Arc<str>,
    /// Of the request; what the text says wins.
    pub options: QueryOptions,
    /// What the door implies when neither text nor request says `useMultistageEngine`.
    pub profile: Profile,
}

/// A column of the answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResultColumn {
    pub name: String,
    pub ty: Type,
}

/// A planned query.
#[derive(Debug)]
pub struct Plan {
    pub columns: Vec<ResultColumn>,
    pub tables: Vec<Arc<TableInfo>>,
    pub profile: Profile,
    pub body: Body,
    /// The leaf's parameters, by index.
    pub params: Vec<ParamSlot>,
    /// What runs before the leaf.
    pub first: Vec<First>,
    /// The same query with joins, for where a list that runs first gets too long.
    pub joined: Option<Arc<Plan>>,
}

/// A subquery whose value, or list of values, becomes a parameter of what runs after it.
#[derive(Debug)]
pub struct First {
    pub param: usize,
    pub leaf: Arc<LeafPlan>,
    pub reduce: Arc<ReducePlan>,
}

#[derive(Debug)]
pub enum Body {
    /// One query over one raw table: runs without DataFusion (E-3).
    Leaf { leaf: Arc<LeafPlan>, reduce: Arc<ReducePlan> },
    /// Joins, windows, set operations, subqueries over leaves; or no table at all.
    Above {
        plan: Box<LogicalPlan>,
        leaves: Vec<Arc<LeafQuery>>,
        /// The operators, once they are made: for a small join that takes as long as its answer.
        operators: OnceLock<Arc<dyn ExecutionPlan>>,
    },
}

/// A leaf under a DataFusion plan.
#[derive(Debug)]
pub struct LeafQuery {
    /// In its plan, from 0.
    pub number: usize,
    pub leaf: Arc<LeafPlan>,
    pub reduce: Arc<ReducePlan>,
    pub types: Vec<Type>,
}

impl Plan {
    /// Every leaf, in no order.
    pub fn leaves(&self) -> Vec<&LeafPlan> {
        match &self.body {
            Body::Leaf { leaf, .. } => self.first.iter().map(|first| &*first.leaf).chain([&**leaf]).collect(),
            Body::Above { leaves, .. } => leaves.iter().map(|l| l.leaf.as_ref()).collect(),
        }
    }
}

/// What EXPLAIN asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Explain {
    /// The plan.
    Plan,
    /// Run it, and the plan with times, rows and bytes.
    Analyze,
}

/// A plan and the values of one query.
#[derive(Debug, Clone)]
pub struct Planned {
    pub plan: Arc<Plan>,
    /// By index of `Expr::Param`.
    pub params: Arc<[Scalar]>,
    /// Request and text merged.
    pub options: QueryOptions,
    pub explain: Option<Explain>,
    /// The statement without what was cut off, for EXPLAIN.
    pub sql: Arc<str>,
    /// The plan came from the cache.
    pub cached: bool,
    /// The next query like this one finds the plan.
    pub kept: bool,
}
