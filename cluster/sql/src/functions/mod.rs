//! Adapters that run the scalar and aggregate functions of `shard-plan` inside DataFusion plans.
//!
//! | Module | Contents |
//! |---|---|
//! | `calls` | Scalar functions, unresolved and bound |
//! | `aggregates` | Aggregate functions and their accumulators |
//! | `coerce` | Implicit type coercion |
//! | `watch` | Cancellation and deadline checks inside running operators |
//! | `batch_memory`, `window_values` | Memory checks inside running operators |

pub(crate) mod aggregates;
pub(crate) mod batch_memory;
pub(crate) mod calls;
pub(crate) mod coerce;
pub(crate) mod watch;
pub(crate) mod window_values;
