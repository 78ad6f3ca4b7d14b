//! Predicate evaluation: compiles a condition for one segment and turns each vector of encoded rows into a bitmask.
//!
//! | Module | Contents |
//! |---|---|
//! | `filter` | The filter tree, its evaluation and zone map pruning |
//! | `predicate` | Compilation of three-valued SQL predicates to id and range tests |
//! | `dict_eval` | Predicate evaluation once per dictionary entry |
//! | `term` | Trait for other kinds of filter node |
//! | `masks` | Filter kernels by page encoding |
//! | `bytes` | Predicates on raw strings and bytes |
//! | `decimals` | The same on decimals stored as scaled integers |
//! | `integers` | IN lists and bucketed conditions on raw integers |
//! | `combinations` | Results of a condition by combination of dictionary ids |
//! | `compared` | Column-to-column comparisons |
//! | `indexes` | Choice between an index lookup and a scan |
//! | `lookups` | Lookups in JSON, text, H3 and vector indexes |
//! | `nearest` | Nearest neighbours without an index |
//! | `time` | `dateTrunc` comparisons and the timestamp index |
//! | `spans` | Row ranges from the sorted index |
//! | `row_range` | Ranges of `$docId` |
//! | `valid_rows` | The validity bitmap of an upsert segment |
//! | `sorted` | Binary search on a sorted column without a dictionary |
//! | `estimate` | The rows that the cheap terms leave |
//! | `second` | Binary search on the second sort column |
//! | `conditions` | Conditions of filtered aggregates (FILTER and CASE) |

mod bytes;
mod combinations;
pub(crate) mod compared;
pub(crate) mod conditions;
mod decimals;
pub(crate) mod dict_eval;
pub(crate) mod estimate;
#[allow(clippy::module_inception)]
pub(crate) mod filter;
pub(crate) mod indexes;
pub(crate) mod integers;
pub(crate) mod lookups;
pub(crate) mod masks;
mod nearest;
pub(crate) mod predicate;
mod row_range;
pub(crate) mod second;
mod sorted;
pub(crate) mod spans;
pub(crate) mod term;
pub(crate) mod time;
pub(crate) mod valid_rows;
