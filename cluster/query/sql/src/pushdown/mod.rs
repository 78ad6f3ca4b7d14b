//! Operator pushdown: turns single-table parts of a logical plan into leaf plans that run on the shards.
//!
//! | Module | Contents |
//! |---|---|
//! | `extract` | Pushdown of filter, projection, aggregation, sort and limit |
//! | `dependent_keys` | Removal of group keys that follow from others |
//! | `row_filter` | Restriction of a leaf to the rows that a user may see |
//! | `semi_join` | EXISTS as an IN list |
//! | `convert` | Translation of DataFusion expressions to leaf expressions |

pub(crate) mod convert;
pub(crate) mod dependent_keys;
pub(crate) mod extract;
pub(crate) mod row_filter;
mod semi_join;
