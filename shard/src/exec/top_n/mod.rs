//! ORDER BY with LIMIT: reduces the data that a top-N query reads.
//!
//! | Module | Contents |
//! |---|---|
//! | `best_first` | Scan order of segments and blocks by their bounds on the sort key |
//! | `late` | Two-pass late materialization for streamed segments |
//! | `per_key` | The first rows of each key, for ranking window functions |

pub(crate) mod best_first;
pub(crate) mod late;
pub(crate) mod per_key;
