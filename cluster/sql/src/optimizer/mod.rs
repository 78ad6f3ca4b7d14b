//! Logical optimization of the plans that DataFusion executes.
//!
//! | Module | Contents |
//! |---|---|
//! | `optimize` | DataFusion's rules, restricted to those that preserve results |
//! | `lists` | Protection of IN lists from simplifications that ignore NULL |
//! | `eager` | Eager aggregation below joins and grouping sets |

pub(crate) mod eager;
mod lists;
pub(crate) mod optimize;
