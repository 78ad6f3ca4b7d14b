//! Files become typed rows, rows become segments.
//!
//! The way of a row: a [`Source`] is opened as bytes; a reader (`csv`, `json`, `parquet`, `avro`, `orc`, `pinot`) yields [`batch::Batch`]es of raw
//! columns; `convert` makes typed columns of them by the schema, strictly; `transform` derives columns and drops rows as the table's
//! `ingestionConfig` says; `build` sorts them over the whole input, within a
//! budget of memory, cuts them into segments and writes each with `segfmt`. Where there is no schema, `infer` makes one from
//! all of every file first.
//!
//! Another format is one more implementation of [`batch::RowReader`], its name in `source`, its types in `infer`, and one
//! line in `read`.
//!
//! **Invariant:** no catalog, no clock, no randomness, and no network but in `locate`: the same files and options give the same segment bytes
//! whatever the memory, the number of threads or the machine.

#![forbid(unsafe_code)]

mod avro;
pub mod batch;
mod build;
mod column;
mod complex;
mod contents;
mod convert;
mod csv;
mod delete_marker;
mod encoding;
mod error;
mod fields;
pub mod file_push;
mod finished;
mod guard;
mod gzip;
mod infer;
mod intern;
mod job;
pub mod job_spec;
mod json;
mod locale;
pub mod locate;
pub mod messages;
mod narrow;
mod normalize;
mod number;
mod orc;
pub mod parallel;
mod parquet;
mod parse_options;
mod partition;
pub mod pinot;
mod places;
mod progress;
mod read;
mod reject;
pub mod rewrite;
mod rollup;
mod source;
mod star_tree;
pub mod stream_segment;
pub mod table_settings;
mod text;
mod time_column;
mod time_format;
mod timestamp;
mod transform;
mod transform_planner;
mod window;

pub use batch::ReadOptions;
pub use build::{BuiltSegment, OnSegment, SCALED_DECIMALS_LEVEL, SegmentNames};
pub use delete_marker::delete_markers;
pub use encoding::{encoding_named, read_document};
pub use encoding_rs::Encoding;
pub use error::{Error, Place, Result};
pub use finished::{FirstRows, first_rows, rename_segment};
pub use infer::{InferOptions, Inference, infer_schema, infer_schema_with};
pub use job::{IngestJob, IngestOptions, IngestReport};
pub use parse_options::{DateOrder, DecimalMark, ParseOptions};
pub use partition::Partition;
pub use progress::{Cancel, OnProgress, Phase, Progress};
pub use reject::OnError;
pub use rollup::Rollup;
pub use source::{Compression, Format, Source};
pub use star_tree::{Failure as StarTreeFailure, check_star_trees};
pub use time_column::TimeColumn;
pub use time_format::input_time_formats;
pub use transform::{RowFunction, Transforms};
pub use transform_planner::TransformPlanner;
