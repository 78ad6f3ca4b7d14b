//! Column access: reads the selected rows of encoded pages as dictionary ids, plain vectors or Arrow arrays.
//!
//! | Module | Contents |
//! |---|---|
//! | `selection` | Selection vectors and bitmasks |
//! | `bound_column` | A plan column resolved against a segment |
//! | `input` | The block that an operator reads |
//! | `nulls` | Null positions within a selection |
//! | `runs` | Run-length encoded group numbers |
//! | `id_test` | Range and set predicates on dictionary ids |
//! | `dictionary` | Dictionary lookup and decoding |
//! | `dictionary_pages` | Demand paging of large dictionaries |
//! | `decoded_entries` | A query's cache of front-coded entries |
//! | `chunks` | Cache of decompressed string chunks |
//! | `frames` | Filtering and decoding of frame-of-reference integers |
//! | `decode` | Materialization into Arrow arrays |
//! | `resolve` | Finding a column in a source, and reading it outside a scan |
//! | `directory` | The pages of a column in all segments, side by side |
//! | `gather` | Reading a few rows from each of many blocks |
//! | `converted` | Casts of columns that are stored in an older type |
//! | `loads` | Unpacking of ids and numbers into plain vectors |
//! | `computed` | Vectorized integer arithmetic |
//! | `decimals` | Decimal arithmetic on scaled integers |
//! | `batches` | Blocking reads of a whole column |
//! | `room` | Scratch buffers for column comparisons |
//! | `entry_values` | Lazy evaluation of a function once per dictionary entry |
//! | `entry_conditions` | Conditions in aggregate arguments, evaluated once per dictionary entry |
//! | `answers` | Cache of predicate and function results per dictionary |
//! | `ranks` | Order-preserving integer sort keys |
//! | `read` | Blocking reads of rows by number |
//! | `steps` | Fixed-width bucketing of integers |

pub(crate) mod answers;
pub(crate) mod batches;
pub(crate) mod bound_column;
mod chunks;
pub(crate) mod computed;
mod converted;
pub(crate) mod decimals;
pub(crate) mod decode;
mod decoded_entries;
pub(crate) mod dictionary;
pub(crate) mod dictionary_pages;
pub(crate) mod directory;
mod entry_conditions;
pub(crate) mod entry_values;
pub(crate) mod frames;
pub(crate) mod gather;
pub(crate) mod id_test;
pub(crate) mod input;
pub(crate) mod loads;
pub(crate) mod nulls;
pub(crate) mod ranks;
pub(crate) mod read;
pub(crate) mod read_block;
mod resolve;
pub(crate) mod room;
pub(crate) mod runs;
pub mod selection;
pub(crate) mod steps;
