//! Query execution: runs the leaf plans, then the final reduce step or DataFusion's physical plan.
//!
//! | Module | Contents |
//! |---|---|
//! | `execute` | The entry point, the `LeafRunner` trait and single-table queries |
//! | `leaves` | Leaf calls and their statistics for one query |
//! | `leaf_table` | A leaf plan as a DataFusion table and scan operator |
//! | `inline` | Small plans on the thread that received the query |
//! | `run_above` | Physical planning and execution |
//! | `join` | Adaptive choice of join algorithm and build side, and runtime filters |
//! | `window` | Sorts, streaming functions and top-N for windows |
//! | `scan` | The rows of one leaf, dealt out to partitions |
//! | `shared` | Subplans that are computed once for several readers |
//! | `shared_state` | State that the partitions of an operator share |
//! | `workers` | Threads for the partitions of one query |
//! | `orders` | Suppression of unsound sort-order equivalences |
//! | `barrier` | Barriers against unsound moves of sorts and limits |
//! | `pool` | DataFusion's memory pool, backed by the query's budget |
//! | `operators` | Row counts and times per operator |
//! | `explain` | EXPLAIN and EXPLAIN ANALYZE |

pub(crate) mod barrier;
pub mod execute;
pub mod explain;
mod explain_indexes;
pub(crate) mod inline;
pub(crate) mod join;
pub(crate) mod leaf_table;
pub(crate) mod leaves;
pub mod operators;
mod orders;
pub(crate) mod page;
pub(crate) mod pool;
pub(crate) mod run_above;
mod scan;
pub(crate) mod shared;
mod shared_state;
pub(crate) mod window;
pub(crate) mod workers;
