//! Execution of leaf plans: bind, prune, filter, then rows or groups, then merge.
//!
//! ```text
//!   LeafRequest ─▶ Job ─▶ one Worker a shard
//!                          bind a segment (dictionary ids for literals, zone maps)      bind, predicate
//!                          or find the records of a star-tree, and merge their states  star_tree, tree_scan
//!                          take a block, load its pages                                 piece
//!                          per vector of ≤ 4,096 rows: filter ▶ selection ▶ sink        filter, groups by id or value
//!                          merge into the shard's result, then all shards' results      worker
//! ```
//!
//! A worker looks at the clock after each vector and returns after 50 µs with its state (E-16); the flags of the job
//! (cancelled, enough rows, failed) are read at every vector.
//!
//! The modules are layers. Each imports only those before it: `expr`, `column`, `query`, `filter`, `aggregate`,
//! `group_by`, `top_n`, `star_tree`, `driver`.

mod aggregate;
mod column;
mod driver;
mod expr;
mod filter;
mod group_by;
mod query;
mod star_tree;
mod top_n;

pub(crate) use column::{batches, read, read_block};
pub use column::read::read_rows;
pub use column::selection;
pub use driver::explain;
pub use query::global_dictionary::DictionaryStats;
pub use query::hidden_columns::HiddenColumnStats;
pub use query::key_index::KeyIndexStats;
pub use query::request;
