//! Operator pushdown: turns single-table parts of a logical plan into leaf plans that run on the shards.
//!
//! | Module | Contents |
//! |---|---|
//! | `extract` | Pushdown of filter, projection, aggregation, sort and limit |
//! | `dependent_keys` | Removal of group keys that follow from others |
//! | `semi_join` | EXISTS as an IN list |
//! | `convert` | Translation of DataFusion expressions to leaf expressions |

pub(crate) mod convert;
pub(crate) mod dependent_keys;
pub(crate) mod extract;
mod semi_join;
