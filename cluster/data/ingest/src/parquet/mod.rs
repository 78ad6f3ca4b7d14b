//! Parquet, through the `parquet` crate's Arrow reader.
//!
//! Types come from Parquet's own schema (the Arrow schema that some writers embed is not trusted). INT96 timestamps are read
//! as milliseconds, since nanoseconds in 64 bits end in the year 2262.

mod footer;
mod infer;
mod reader;
mod texts;

pub(crate) use infer::infer;
pub(crate) use reader::ParquetReader;

use std::fs::File;
use std::sync::Arc;

use arrow_schema::{DataType as Arrow, FieldRef, Fields, Schema, SchemaRef, TimeUnit};
use parquet::arrow::arrow_reader::{ArrowReaderMetadata, ArrowReaderOptions};
use parquet::basic::Type as Physical;

use crate::error::{Error, Result};
use crate::guard::guarded;
use crate::source::Source;

/// An opened file: its bytes and what its footer says.
pub(crate) struct Opened {
    pub(crate) file: File,
    pub(crate) metadata: ArrowReaderMetadata,
    /// The columns as they are given, which differs from what the crate reads where bytes become text.
    fields: Fields,
}

impl Opened {
    pub(crate) fn fields(&self) -> &Fields {
        &self.fields
    }

    pub(crate) fn rows(&self) -> u64 {
        u64::try_from(self.metadata.metadata().file_metadata().num_rows()).unwrap_or(0)
    }
}

pub(crate) fn open(source: &Source) -> Result<Opened> {
    let file = File::open(&source.path).map_err(Error::io("cannot open", &source.path))?;
    if file.metadata().map_err(Error::io("cannot read", &source.path))?.len() == 0 {
        return Err(Error::file(&source.name, "the file is empty (0 bytes)"));
    }
    let (metadata, fields) = guarded(&source.name, "Parquet", || {
        let options = ArrowReaderOptions::new().with_skip_arrow_metadata(true);
        let mut plain = ArrowReaderMetadata::try_new(Arc::new(footer::read(&file)?), options.clone())?;
        let leaves = plain.parquet_schema().columns().to_vec();
        if let Some(metadata) = texts::without_intervals(plain.metadata())? {
            plain = ArrowReaderMetadata::try_new(Arc::new(metadata), options.clone())?;
        }
        let read = match better_types(&plain) {
            None => plain,
            Some(schema) => ArrowReaderMetadata::try_new(Arc::clone(plain.metadata()), options.with_schema(schema))?,
        };
        let text = |leaf: usize, data_type: &Arrow, _: bool| {
            let is_text = leaves.get(leaf).is_some_and(|leaf| texts::is_text(leaf, data_type));
            if is_text { Arrow::Utf8 } else { data_type.clone() }
        };
        let fields = with_leaves(read.schema().fields(), &text);
        Ok::<_, parquet::errors::ParquetError>((read, fields))
    })?;
    let rows = metadata.metadata().file_metadata().num_rows();
    if rows < 0 {
        return Err(Error::file(&source.name, format!("not a readable Parquet file: its footer claims {rows} rows")));
    }
    Ok(Opened { file, metadata, fields })
}

/// The schema with INT96 leaves as milliseconds, and with strings as dictionaries where the file has them so; `None` where
/// nothing is to change.
fn better_types(plain: &ArrowReaderMetadata) -> Option<SchemaRef> {
    let better = |leaf: usize, data_type: &Arrow, root: bool| match plain
        .parquet_schema()
        .columns()
        .get(leaf)
        .map(|c| c.physical_type())
    {
        Some(Physical::INT96) => Arrow::Timestamp(TimeUnit::Millisecond, None),
        Some(Physical::BYTE_ARRAY) if root && data_type == &Arrow::Utf8 && has_dictionary(plain, leaf) => {
            Arrow::Dictionary(Box::new(Arrow::Int32), Box::new(Arrow::Utf8))
        }
        _ => data_type.clone(),
    };
    let fields = with_leaves(plain.schema().fields(), &better);
    (&fields != plain.schema().fields()).then(|| Arc::new(Schema::new(fields)))
}

/// The type of a leaf in place of the one it has: told its number among Parquet's columns, and whether it is a column itself.
type OfLeaf<'a> = dyn Fn(usize, &Arrow, bool) -> Arrow + 'a;

fn with_leaves(fields: &Fields, of_leaf: &OfLeaf<'_>) -> Fields {
    // Leaves come in the same order on both sides, which is how a number finds the Parquet column.
    let mut leaf = 0;
    fields.iter().map(|field| with_leaf(field, &mut leaf, true, of_leaf)).collect()
}

fn with_leaf(field: &FieldRef, leaf: &mut usize, root: bool, of_leaf: &OfLeaf<'_>) -> FieldRef {
    let mut inner = |f: &FieldRef| with_leaf(f, leaf, false, of_leaf);
    let data_type = match field.data_type() {
        Arrow::Struct(fields) => Arrow::Struct(fields.iter().map(inner).collect()),
        Arrow::List(item) => Arrow::List(inner(item)),
        Arrow::LargeList(item) => Arrow::LargeList(inner(item)),
        Arrow::FixedSizeList(item, n) => Arrow::FixedSizeList(inner(item), *n),
        Arrow::Map(entries, sorted) => Arrow::Map(inner(entries), *sorted),
        other => {
            *leaf += 1;
            of_leaf(*leaf - 1, other, root)
        }
    };
    Arc::new(texts::retyped(field, data_type))
}

/// Whether a column is likely all numbers of dictionary entries: a writer that gave its dictionary up has larger pages.
fn has_dictionary(plain: &ArrowReaderMetadata, column: usize) -> bool {
    /// Above any number's width, with some room for the dictionary itself.
    const BYTES_A_VALUE_MAX: i64 = 6;
    let groups = plain.metadata().row_groups();
    !groups.is_empty()
        && groups.iter().all(|g| {
            g.columns().get(column).is_some_and(|c| {
                c.dictionary_page_offset().is_some()
                    && c.uncompressed_size()
                        <= (c.num_values().saturating_mul(BYTES_A_VALUE_MAX)).saturating_add(1 << 16)
            })
        })
}
