//! Answers aggregations from the pre-aggregated records of a star-tree index.
//!
//! | Module | Contents |
//! |---|---|
//! | `star_tree` | Matching of a plan to a tree |
//! | `tree_scan` | Scan of the matching records and merge of their states |

#[allow(clippy::module_inception)]
pub(crate) mod star_tree;
pub(crate) mod tree_scan;
