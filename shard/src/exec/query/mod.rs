//! State that spans segments: the request, the prepared plan, and what is cached for a table snapshot.
//!
//! | Module | Contents |
//! |---|---|
//! | `request` | Request, response, statistics and table snapshot |
//! | `prepared` | Data-independent preparation, cached with the plan |
//! | `instance` | A copy of the plan with the values of its parameters |
//! | `output` | Bound output expressions and aggregates |
//! | `decimals` | Aggregate arguments that are evaluated as scaled integers |
//! | `errand` | Spill I/O on a blocking thread |
//! | `global_dictionary` | Ids that hold across the segments of a table |
//! | `table_ids` | A snapshot's view of the global dictionaries |
//! | `inputs` | The distinct arguments and filters of the aggregates |
//! | `linear` | Sums of linear expressions of one column |
//! | `numbers` | The id space of a column: local, global or bucketed |
//! | `bounds` | Segment pruning by minimum and maximum |
//! | `key_index` | The segments and rows of each value of a lookup column |
//! | `key_lookup` | The use of a key index for a filter |
//! | `hidden_columns` | Frequent JSON paths, stored as columns |
//! | `layout` | What snapshots of the same segments share |
//! | `scope` | The segments and rows that a query reads |
//! | `quota` | Memory limits of the node's caches |

pub(crate) mod bounds;
pub(crate) mod decimals;
pub(crate) mod errand;
pub(crate) mod global_dictionary;
pub(crate) mod hidden_columns;
pub(crate) mod inputs;
pub(crate) mod instance;
pub(crate) mod key_index;
pub(crate) mod key_lookup;
pub(crate) mod layout;
pub(crate) mod linear;
pub(crate) mod numbers;
pub(crate) mod output;
pub(crate) mod prepared;
mod quota;
pub mod request;
pub(crate) mod scope;
pub(crate) mod table_ids;
