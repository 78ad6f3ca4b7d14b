//! State that spans segments: the request, the prepared plan, and what is cached for a table snapshot.
//!
//! | Module | Contents |
//! |---|---|
//! | `request` | Request, response, statistics and table snapshot |
//! | `prepared` | Data-independent preparation, cached with the plan |
//! | `output` | Bound output expressions and aggregates |
//! | `errand` | Spill I/O on a blocking thread |
//! | `table_ids` | Global dictionary over all segments of a table |
//! | `numbers` | The id space of a column: local, global or bucketed |
//! | `bounds` | Segment pruning by minimum and maximum |

pub(crate) mod bounds;
pub(crate) mod errand;
pub(crate) mod numbers;
pub(crate) mod output;
pub(crate) mod prepared;
pub mod request;
pub(crate) mod table_ids;
