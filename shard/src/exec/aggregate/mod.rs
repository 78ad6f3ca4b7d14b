//! Aggregate functions on encoded data. Their state is held in arrays indexed by group number.
//!
//! | Module | Contents |
//! |---|---|
//! | `aggregate_segment` | The parts of a segment that aggregates read |
//! | `id_aggregates` | Aggregate state, answers from statistics, and finalization |
//! | `id_rows` | State updates by bitmask, by run or by row |
//! | `feed` | Choice of the access path for an argument |
//! | `valid` | Removal of null arguments |
//! | `masked` | Sums under a bitmask |
//! | `sums` | Grouped COUNT, SUM, MIN and MAX |
//! | `small_sums` | Several narrow sums packed into one word (SWAR) |
//! | `decimals` | Decimal aggregates fed with scaled integers |
//! | `shared_sums` | Aggregates derived from one sum of a column |
//! | `unseen` | Distinct values of large dictionaries without global ids |
//! | `id_tally` | Histograms of dictionary ids for percentiles |
//! | `pairs` | COUNT DISTINCT as a bitmap or hash set of (group, id) pairs |
//! | `pair_log` | Append-only pair log with deferred deduplication |
//! | `by_group` | Pairs sorted by group |
//! | `own` | Id ranges that occur in only one block of a sorted column |

pub(crate) mod aggregate_segment;
mod by_group;
mod decimals;
pub(crate) mod feed;
pub(crate) mod id_aggregates;
mod id_rows;
mod id_tally;
mod masked;
pub(crate) mod own;
mod pair_log;
mod pairs;
pub(crate) mod shared_sums;
pub(crate) mod small_sums;
pub(crate) mod sums;
mod unseen;
mod valid;
