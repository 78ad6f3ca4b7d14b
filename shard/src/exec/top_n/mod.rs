//! ORDER BY with LIMIT: reduces the data that a top-N query reads.
//!
//! | Module | Contents |
//! |---|---|
//! | `best_first` | Scan order of segments and blocks by their bounds on the sort key |
//! | `late` | Two-pass late materialization for streamed segments |

pub(crate) mod best_first;
pub(crate) mod late;
