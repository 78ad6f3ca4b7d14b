//! The part of a query that runs where the data is: one table, filter, then rows or groups.

use crate::expr::Expr;
use crate::scalar::Scalar;
use crate::top_per_key::TopPerKey;
use crate::types::Type;
use std::any::Any;
use std::fmt;
use std::sync::{Arc, OnceLock};

/// A query over one raw table, as the shards run it. Immutable; re-run with other parameters (E-3).
#[derive(Debug, Clone, PartialEq)]
pub struct LeafPlan {
    /// Raw table name, as the schema writes it.
    pub table: String,
    /// The table's columns that the plan reads. `Expr::Column::index` points here.
    pub columns: Vec<ColumnRef>,
    /// A row passes when this is true (not false, not NULL).
    pub filter: Option<Expr>,
    pub output: Output,
    pub options: LeafOptions,
    pub made: Made,
}

impl LeafPlan {
    /// A hint: the answer may hold the rows that it permits to drop. `None` if it does not fit the output.
    pub fn top_per_key(&self) -> Option<&TopPerKey> {
        let (Some(top), Output::Rows { exprs, order, .. }) = (&self.made.top_per_key, &self.output) else { return None };
        let is_output = |index: &u32| exprs.get(*index as usize).is_some_and(|expr| !expr.ty().multi);
        (order.is_empty() && top.keys.iter().chain([&top.order.index]).all(is_output)).then_some(top)
    }

    pub fn with_top_per_key(mut self, top: TopPerKey) -> LeafPlan {
        self.made.top_per_key = Some(Arc::new(top));
        self
    }
}

/// What makes a plan cheaper to run, and may be lost: hints of the planner, and what the last run prepared for the next.
/// A copy keeps only the hints, and only they count when plans are compared.
#[derive(Default)]
pub struct Made {
    prepared: [OnceLock<Arc<dyn Any + Send + Sync>>; 4],
    top_per_key: Option<Arc<TopPerKey>>,
}

impl Made {
    pub fn get<T: Any + Send + Sync>(&self) -> Option<Arc<T>> {
        self.prepared.iter().map_while(OnceLock::get).find(|made| made.is::<T>())?.clone().downcast().ok()
    }

    /// The first of each type that is kept stays, for up to four types.
    pub fn keep<T: Any + Send + Sync>(&self, made: Arc<T>) {
        let _ = self.prepared.iter().any(|slot| slot.get_or_init(|| made.clone()).is::<T>());
    }
}

impl Clone for Made {
    fn clone(&self) -> Made {
        Made { prepared: Default::default(), top_per_key: self.top_per_key.clone() }
    }
}

impl PartialEq for Made {
    fn eq(&self, other: &Made) -> bool {
        self.top_per_key == other.top_per_key
    }
}

impl fmt::Debug for Made {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Made").finish_non_exhaustive()
    }
}

/// A column asked for by schema name. In a segment that lacks it every row is null (E-7).
#[derive(Debug, Clone, PartialEq)]
pub struct ColumnRef {
    pub name: String,
    pub ty: Type,
    /// Standard SQL nulls: the null bitmap makes rows NULL. Otherwise the stored default value stands (E-9).
    pub nulls: bool,
    /// The schema's default null value (element value for a multi-value column).
    pub default: Scalar,
}

#[derive(Debug, Clone, PartialEq)]
pub enum Output {
    /// One row per passing row: the values of `exprs`. With `order`, the first `limit` rows in that order (keys name
    /// `exprs` by index); without, any `limit` of them.
    Rows { exprs: Vec<Expr>, order: Vec<SortKey>, limit: Option<u64> },
    /// One row per group: key values, then each aggregate's state columns (E-1). No keys: always exactly one group.
    /// A key whose type is multi-value expands: a row counts once in the group of each of its elements (E-4).
    /// `limit` without aggregates (DISTINCT) or without order above: any `limit` whole groups are enough.
    Groups { keys: Vec<Expr>, aggregates: Vec<AggregateCall>, limit: Option<u64> },
}

/// One aggregate. Arguments are expressions over the leaf's columns.
#[derive(Debug, Clone, PartialEq)]
pub struct AggregateCall {
    /// Registry name, e.g. `sum`, `distinctcount`.
    pub function: String,
    pub version: u32,
    pub args: Vec<Expr>,
    /// Constant parameters after the arguments: percentile, precision ...
    pub params: Vec<Scalar>,
    /// FILTER (WHERE ...).
    pub filter: Option<Expr>,
    /// Type of the finished value, as the profile has it (E-2: SUM(INT) is DOUBLE in sse, LONG in mse).
    pub ty: Type,
}

/// Sorts by value `index` of the row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SortKey {
    pub index: u32,
    pub descending: bool,
    pub nulls_first: bool,
}

/// What the query's options ask of the execution, beyond its meaning.
#[derive(Debug, Clone, PartialEq)]
pub struct LeafOptions {
    pub use_star_tree: bool,
    /// `skipIndexes`: (column, index kind) pairs that must not be used.
    pub skip_indexes: Vec<(String, String)>,
    /// `numGroupsLimit`: acts only when set, and raises its flag (E-6).
    pub num_groups_limit: Option<u64>,
    /// What is asked for of groups in the end. It does not travel: only who holds every row of the table may leave groups out.
    pub top: Option<TopGroups>,
}

/// The first `limit` groups in an order.
#[derive(Debug, Clone, PartialEq)]
pub struct TopGroups {
    /// Keys name the group keys, then the aggregates. Groups that are equal in all of them may all be among the first.
    pub order: Vec<SortKey>,
    pub limit: u64,
}

impl Default for LeafOptions {
    fn default() -> Self {
        LeafOptions { use_star_tree: true, skip_indexes: Vec::new(), num_groups_limit: None, top: None }
    }
}
