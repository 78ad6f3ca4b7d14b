//! Parsing and name resolution: from SQL text to a normalized syntax tree.
//!
//! | Module | Contents |
//! |---|---|
//! | `dialect` | The Pinot dialect, the parser entry point and nesting limits |
//! | `extensions` | Syntax that the parser lacks |
//! | `repetition` | The limit on copies of nested operands |
//! | `commands` | SHOW and DESCRIBE as queries on system tables |
//! | `names` | Default names of output columns |
//! | `name_template` | Those names for other values of their literals |
//! | `scope` | Scopes for name resolution |
//! | `sql_type` | The types of expressions, such as DATE and INTERVAL |
//! | `places` | Source positions of calls, for error messages |
//! | `visit` | Expression visitors |
//! | `rewrite` | Name resolution, desugaring and parameterization of literals |

pub(crate) mod commands;
pub mod dialect;
mod extensions;
pub(crate) mod name_template;
pub mod names;
pub(crate) mod places;
mod repetition;
pub(crate) mod rewrite;
mod scope;
pub(crate) mod sql_type;
mod visit;
