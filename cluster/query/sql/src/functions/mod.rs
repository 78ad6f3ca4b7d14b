//! Adapters that run the scalar and aggregate functions of `shard-plan` inside DataFusion plans.
//!
//! | Module | Contents |
//! |---|---|
//! | `calls` | Scalar functions, unresolved and bound |
//! | `aggregates` | Aggregate functions and their accumulators |
//! | `internal`, `carry_forward` | Functions that the planner writes for ASOF JOIN, UNNEST and GAPFILL |
//! | `exclusion` | Window frames with EXCLUDE |
//! | `coerce` | Implicit type coercion |
//! | `watch` | Cancellation and deadline checks inside running operators |
//! | `batch_memory`, `window_values` | Memory checks inside running operators |

pub(crate) mod aggregates;
pub(crate) mod batch_memory;
pub(crate) mod calls;
pub(crate) mod carry_forward;
pub(crate) mod coerce;
pub(crate) mod exclusion;
pub(crate) mod internal;
pub(crate) mod watch;
pub(crate) mod window_values;
