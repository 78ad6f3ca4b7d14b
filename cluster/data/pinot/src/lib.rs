//! Decodes the rows of Apache Pinot's segments to Arrow arrays.
//!
//! Only forward indexes, dictionaries and null vectors are read. Numbers in the files are big-endian unless noted.

#![forbid(unsafe_code)]

mod chunks;
mod codec;
mod dictionary;
mod error;
mod files;
mod ids;
mod indexes;
mod memory;
mod metadata;
mod packed;
mod placeholder;
mod properties;
mod reader;
mod region;
mod segment;
mod values;

pub use error::{Error, Result};
pub use metadata::{Column, DataType};
pub use reader::Reader;
pub use segment::Segment;
