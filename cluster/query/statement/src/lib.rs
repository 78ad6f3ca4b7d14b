//! The text of a query before it is planned: what every query goes through, also one whose plan is known (E-3).
//!
//! ```text
//!   text ──tokens──▶ options cut off ──▶ shape + literals ──▶ a known plan ──▶ its parameters, bound
//!                                                      └────▶ none: cluster-sql parses and plans
//! ```
//!
//! **Invariant:** only `chain` and `nesting` know SQL's grammar, and a query with a known plan is read once, without an
//! allocation for each of its literals.

pub mod chain;
pub mod delete;
pub mod error;
pub mod lexer;
pub mod nesting;
pub mod options;
pub mod params;
pub mod plans;
pub mod shape;

pub use error::{Position, Result, SqlError};
pub use options::{QueryOptions, Statement, split};
pub use params::ParamSlot;
pub use plans::PlanCache;
pub use shape::Shape;
