//! GROUP BY: assigns rows to groups, by dictionary id where possible and by value otherwise.
//!
//! | Module | Contents |
//! |---|---|
//! | `group_segment` | The parts of a segment that grouping keeps |
//! | `keys` | Encoding of group keys as dense ids |
//! | `id_groups` | Grouping on ids, with late materialization of keys |
//! | `group_codes` | Group lookup by array or hash table |
//! | `group_runs` | Run detection on sorted keys |
//! | `segment_counts` | Per-segment pre-aggregation of high-cardinality counts |
//! | `row_keys` | The rows that enter hash aggregation |
//! | `groups` | Hash aggregation of one worker |
//! | `partitions` | Hash partitions, and when they are aggregated |
//! | `partition_buffers` | Radix partitioning of Arrow columns |

mod group_codes;
mod group_runs;
pub(crate) mod group_segment;
pub(crate) mod groups;
pub(crate) mod id_groups;
pub(crate) mod keys;
pub(crate) mod partition_buffers;
pub(crate) mod partitions;
pub(crate) mod row_keys;
mod segment_counts;
