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
//! | `groups` | Partitioned hash aggregation by value |

mod group_codes;
mod group_runs;
pub(crate) mod group_segment;
pub(crate) mod groups;
pub(crate) mod id_groups;
pub(crate) mod keys;
mod segment_counts;
