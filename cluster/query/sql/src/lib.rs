//! SQL text to plans, and plans to answers above the leaves.
//!
//! ```text
//!   text ──split──▶ options + statement ──parse──▶ tree ──rewrite──▶ names, calls, marks
//!        ──DataFusion's SqlToRel──▶ logical plan ──analyze (E-2)──▶ typed plan
//!        ──extract──▶ LeafPlan + ReducePlan                      one query over one table: DataFusion never runs (E-3)
//!                └──▶ DataFusion plan over leaves                joins, windows, set operations, subqueries
//! ```
//!
//! **Invariants:** this is the only crate that knows DataFusion. Below the analyzer there is no profile, null mode or
//! session zone: they are casts, types, limits and names in the plan (E-2). A function means the same above and below a
//! leaf, because both run `shard-plan`'s (E-1).
//!
//! The folders are layers. Each imports only the shared types (`error`, `catalog`, `plan`, `stats`, `typing`, `spill`,
//! `context`, `depth`, `description`, `traverse`) and the folders before it: `functions`, `syntax`, `analyzer`, `pushdown`, `optimizer`,
//! `execution`, `distributed`.
//! `above` and `planner` drive them.

mod above;
mod analyzer;
mod cached_plan;
pub mod catalog;
mod checkpoint;
mod context;
mod decorrelation;
mod depth;
mod description;
pub mod distributed;
pub mod error;
mod execution;
mod functions;
mod optimizer;
pub mod plan;
pub mod planner;
mod pushdown;
mod row_filters;
mod spill;
pub mod stats;
mod syntax;
mod traverse;
pub mod typing;

pub use catalog::{ColumnFacts, ColumnInfo, ColumnSummary, TableCatalog, TableInfo};
pub use cluster_statement::QueryOptions;
pub use description::{Description, ResultType};
pub use dialect::Explain;
pub use error::{Position, SqlError};
pub use execution::execute::{ExecuteContext, LeafAnswer, LeafFuture, LeafRunner, Portion, QueryResult, execute};
pub use execution::{execute, explain, operators};
pub use operators::Operator;
pub use plan::{Body, LeafQuery, Plan, Profile, ResultColumn, SqlRequest};
pub use planner::{Begun, COMPARE_WITH_POSTGRES, NOW_IS_TIMESTAMP, Planned, Planner, PlannerOptions, Unplanned};
pub use spill::SpillDisk;
pub use stats::{LeafStats, Step};
pub use syntax::names::is_keyword;
pub use syntax::rewrite::window_functions;
pub use syntax::{dialect, names};
