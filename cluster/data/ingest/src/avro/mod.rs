//! Avro's object container files.
//!
//! The rows are decoded here, straight into Arrow arrays, so that they take Parquet's way from then on. The
//! `apache-avro` crate's reader takes a block of no rows for the end of the file, gives maps in no
//! order and refuses schemas whose defaults or names break the rules, which files that people have do.

mod bytes;
mod codec;
mod column;
mod container;
mod defaults;
pub(crate) mod message;
mod reader;
mod schema;
mod walk;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

pub(crate) use defaults::Defaults;
pub(crate) use reader::AvroReader;
pub(crate) use walk::Times;

use crate::error::{Error, Result};
use crate::fields;
use crate::infer::Inferred;
use crate::source::Source;

/// The columns that a file gives when nobody says, in its order.
pub(crate) fn infer(source: &Source) -> Result<Vec<Inferred>> {
    let container = container::Container::open(source, &Arc::new(AtomicU64::new(0)))?;
    let fields = container.rows()?.fields().map_err(|e| Error::file(&source.name, format!("its Avro schema: {e}")))?;
    Ok(fields::infer(&fields).into_iter().flatten().collect())
}
