//! Semantic analysis: binds functions, assigns types and normalizes subqueries in the logical plan.
//!
//! | Module | Contents |
//! |---|---|
//! | `provider` | Table and function lookup for DataFusion's SQL planner |
//! | `analyze` | The analyzer pass over plan nodes |
//! | `lower` | Type checking and binding of expressions |
//! | `session` | Engine profile, null handling and time zone |
//! | `subqueries` | Null-aware rewriting of IN and EXISTS |
//! | `correlate` | Decorrelation of scalar subqueries with non-equality predicates |
//! | `elements` | Unnesting of multi-value group keys |
//! | `asof`, `unnest` | Plans of ASOF JOIN and UNNEST |
//! | `frames` | Normalization of window frames |

pub(crate) mod analyze;
mod asof;
pub(crate) mod correlate;
pub(crate) mod elements;
mod frames;
pub(crate) mod index_options;
pub(crate) mod lower;
pub(crate) mod provider;
pub(crate) mod session;
mod subqueries;
mod unnest;
