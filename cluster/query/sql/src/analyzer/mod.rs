//! Semantic analysis: binds functions, assigns types and normalizes subqueries in the logical plan.
//!
//! | Module | Contents |
//! |---|---|
//! | `provider` | Table and function lookup for DataFusion's SQL planner |
//! | `analyze` | The analyzer pass over plan nodes |
//! | `lower` | Type checking and binding of expressions |
//! | `session` | Engine profile, null handling and time zone |
//! | `representations` | Stored dates in the session's zone, and intervals as text |
//! | `subqueries` | Null-aware rewriting of IN and EXISTS |
//! | `subquery_inputs` | Inputs for subqueries in VALUES and ORDER BY |
//! | `volatile_operands` | One `rand()` for each row in the operand of IN |
//! | `outer_references` | Scoping of correlated columns |
//! | `dependencies` | Sound functional dependencies |
//! | `names` | Rewrites that keep the names of columns |
//! | `elements` | Unnesting of multi-value group keys |
//! | `asof`, `unnest` | Plans of ASOF JOIN and UNNEST |
//! | `frames` | Normalization of window frames |

pub(crate) mod analyze;
mod asof;
pub(crate) mod conversions;
pub(crate) mod dependencies;
pub(crate) mod elements;
pub(crate) mod frames;
pub(crate) mod index_options;
pub(crate) mod lower;
pub(crate) mod marks;
pub(crate) mod names;
pub(crate) mod outer_references;
pub(crate) mod provider;
pub(crate) mod representations;
pub(crate) mod session;
mod subqueries;
mod subquery_inputs;
mod unnest;
mod volatile_operands;
