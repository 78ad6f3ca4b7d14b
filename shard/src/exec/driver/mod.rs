//! Morsel-driven execution: one cooperative worker per shard takes blocks, runs the operators and merges the results.
//!
//! | Module | Contents |
//! |---|---|
//! | `job` | State shared by the workers of a query |
//! | `start` | Starting a job on the caller's thread or on shards |
//! | `worker` | The time-sliced state machine of one shard |
//! | `bind` | Resumable binding of a plan to a segment |
//! | `scan` | The vectorized pipeline from filter to sink |
//! | `fetch` | The same for the few rows that a key index found |
//! | `per_key` | Top-N per key between the filter and the sink |
//! | `movable` | Workers that leave their shard for long steps |
//! | `piece` | A morsel: one block and its pages |
//! | `read_ahead` | Prefetching for streamed segments |
//! | `slots` | Progress of each segment |
//! | `cutoff` | Dynamic filter from the top-N threshold |
//! | `expression_cutoff` | The same for an arithmetic sort key |
//! | `overflow` | Spilling of groups that exceed the memory budget |
//! | `finish` | Merge of the workers' results |
//! | `helping` | Work sharing during finalization |
//! | `id_answer` | Top-N selection and materialization of id groups |
//! | `part_merge` | Parallel merge of hash partitions |
//! | `group_output` | Finalization and top-N trimming of hash tables |
//! | `explain` | EXPLAIN output for a leaf plan |

mod bind;
mod cutoff;
pub mod explain;
mod expression_cutoff;
mod fetch;
mod finish;
mod group_output;
mod helping;
mod id_answer;
mod job;
mod movable;
mod overflow;
mod part_merge;
mod per_key;
mod piece;
mod read_ahead;
mod scan;
mod slots;
mod start;
mod worker;
