//! Replaces correlated subqueries and LATERAL joins with ordinary joins.
//!
//! The method is that of T. Neumann and A. Kemper, "Unnesting Arbitrary Queries", BTW 2015. Subqueries are taken from the outside
//! in, so the outer rows of a nested one are never correlated themselves and can be computed once.
//!
//! | Module | Contents |
//! |---|---|
//! | `subqueries` | Joins the result of each subquery to its outer rows |
//! | `dependent_join` | One subquery's outer columns, their domain, and partly decorrelated plans |
//! | `operators` | Pushes the dependent join through each kind of operator |
//! | `aggregates` | The same for aggregations, which may have a row without any input |
//! | `build` | Plan construction |

mod aggregates;
mod build;
mod dependent_join;
mod guard;
mod operators;
mod subqueries;

pub(crate) use subqueries::decorrelate;
