//! ORC, through the `orc-rust` crate; its timestamps are decoded here (`time`).

mod numbers;
mod reader;
mod tail;
mod time;

pub(crate) use reader::OrcReader;

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use arrow_schema::Fields;
use orc_rust::reader::ChunkReader;
use orc_rust::reader::metadata::FileMetadata;
use orc_rust::{ArrowSchemaOptions, TimestampPrecision};

use crate::error::{Error, Result};
use crate::fields;
use crate::infer::Inferred;
use crate::source::Source;

/// The file's bytes. Places come out of the file itself, so each is checked before memory is taken for it.
struct Bytes {
    file: File,
    length: u64,
}

impl ChunkReader for Bytes {
    type T = io::Empty;

    fn len(&self) -> u64 {
        self.length
    }

    fn get_read(&self, _: u64) -> io::Result<io::Empty> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn get_bytes(&self, offset: u64, length: u64) -> io::Result<bytes::Bytes> {
        if offset.checked_add(length).is_none_or(|end| end > self.length) {
            return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "a part of the file lies behind its end"));
        }
        let mut bytes = vec![0; length as usize];
        self.file.read_exact_at(&mut bytes, offset)?;
        Ok(bytes.into())
    }
}

struct Opened {
    bytes: Bytes,
    metadata: FileMetadata,
}

impl Opened {
    /// The columns, timestamps to the microsecond.
    fn fields(&self) -> Fields {
        let options = ArrowSchemaOptions::new().with_timestamp_precision(TimestampPrecision::Microsecond);
        self.metadata.root_data_type().create_arrow_schema_with_options(&Default::default(), options).fields
    }
}

fn open(source: &Source) -> Result<Opened> {
    let file = File::open(&source.path).map_err(Error::io("cannot open", &source.path))?;
    let length = source.file_bytes()?;
    if length == 0 {
        return Err(Error::file(&source.name, "the file is empty (0 bytes)"));
    }
    let bytes = Bytes { file, length };
    let metadata = tail::read(&bytes, &source.name)?;
    Ok(Opened { bytes, metadata })
}

/// The columns that a file gives when nobody says, in its order.
pub(crate) fn infer(source: &Source) -> Result<Vec<Inferred>> {
    Ok(fields::infer(&open(source)?.fields()).into_iter().flatten().collect())
}
