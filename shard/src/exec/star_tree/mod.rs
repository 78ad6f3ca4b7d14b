//! Answers aggregations from the pre-aggregated records of a star-tree index.
//!
//! | Module | Contents |
//! |---|---|
//! | `sketch_kinds` | The kind of sketch in HyperLogLog states that do not record it |
//! | `star_tree` | Matching of a plan to a tree |
//! | `tree_scan` | Scan of the matching records and merge of their states |

mod sketch_kinds;
#[allow(clippy::module_inception)]
pub(crate) mod star_tree;
pub(crate) mod tree_scan;
