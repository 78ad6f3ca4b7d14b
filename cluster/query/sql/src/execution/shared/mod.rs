//! Runs subplans that several operators read. They are computed before the rest of the query, and kept until it ends.
//!
//! | Module | Contents |
//! |---|---|
//! | `root` | The plan node and the operator that compute them |
//! | `rows` | Their results, in memory and on disk |
//! | `scan` | The table and the operator that read one |

mod root;
mod rows;
mod scan;

pub(crate) use root::{WithSharedExec, physical_plan};
pub(crate) use rows::SharedResults;
pub(crate) use scan::SharedScanExec;
