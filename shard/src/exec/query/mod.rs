//! State that spans segments: the request, the prepared plan, and what is cached for a table snapshot.
//!
//! | Module | Contents |
//! |---|---|
//! | `request` | Request, response, statistics and table snapshot |
//! | `prepared` | Data-independent preparation, cached with the plan |
//! | `output` | Bound output expressions and aggregates |
//! | `decimals` | Aggregate arguments that are evaluated as scaled integers |
//! | `errand` | Spill I/O on a blocking thread |
//! | `global_dictionary` | Ids that hold across the segments of a table |
//! | `table_ids` | A snapshot's view of the global dictionaries |
//! | `inputs` | The distinct arguments and filters of the aggregates |
//! | `linear` | Sums of linear expressions of one column |
//! | `numbers` | The id space of a column: local, global or bucketed |
//! | `bounds` | Segment pruning by minimum and maximum |

pub(crate) mod bounds;
pub(crate) mod decimals;
pub(crate) mod errand;
pub(crate) mod global_dictionary;
pub(crate) mod inputs;
pub(crate) mod linear;
pub(crate) mod numbers;
pub(crate) mod output;
pub(crate) mod prepared;
pub mod request;
pub(crate) mod table_ids;
