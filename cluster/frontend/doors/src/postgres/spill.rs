//! The unread rows of a cursor, kept in an unnamed file.

use arrow_array::RecordBatch;
use arrow_ipc::reader::FileReader;
use arrow_ipc::writer::FileWriter;
use arrow_schema::{ArrowError, Field, Schema};
use cluster_types::sync::lock;
use std::fs::File;
use std::path::Path;
use std::sync::Mutex;

/// The approximate size of a page, which is all that a cursor keeps in memory.
pub const PAGE_BYTES: usize = 256 << 10;

#[derive(Debug)]
pub struct SpillFile {
    /// The first row of each page.
    starts: Vec<usize>,
    reader: Mutex<PageReader>,
}

#[derive(Debug)]
struct PageReader {
    file: FileReader<File>,
    cached: Option<(usize, RecordBatch)>,
}

impl SpillFile {
    pub fn write(directory: &Path, batches: &[RecordBatch]) -> Result<SpillFile, ArrowError> {
        // Batches may differ in nullability.
        let columns = batches.iter().take(1).flat_map(RecordBatch::columns);
        let fields: Vec<Field> = columns.map(|column| Field::new("", column.data_type().clone(), true)).collect();
        let file = tempfile::tempfile_in(directory)?;
        let mut writer = FileWriter::try_new_buffered(file.try_clone()?, &Schema::new(fields))?;
        let (mut starts, mut written) = (Vec::new(), 0);
        for batch in batches {
            let step = (batch.num_rows() * PAGE_BYTES / value_bytes(batch).max(1)).max(1);
            for start in (0..batch.num_rows()).step_by(step) {
                starts.push(written + start);
                writer.write(&batch.slice(start, step.min(batch.num_rows() - start)))?;
            }
            written += batch.num_rows();
        }
        writer.finish()?;
        let reader = PageReader { file: FileReader::try_new(file, None)?, cached: None };
        Ok(SpillFile { starts, reader: Mutex::new(reader) })
    }

    /// Up to `limit` rows from `row` to the end of its page.
    pub fn read(&self, row: usize, limit: usize) -> Result<RecordBatch, ArrowError> {
        let index = self.starts.partition_point(|start| *start <= row).saturating_sub(1);
        let mut reader = lock(&self.reader);
        let page = match reader.cached.take() {
            Some((cached, page)) if cached == index => page,
            _ => {
                reader.file.set_index(index)?;
                reader.file.next().ok_or_else(|| ArrowError::IpcError("a page is missing".to_owned()))??
            }
        };
        let offset = row - self.starts[index];
        let rows = page.slice(offset, limit.min(page.num_rows() - offset));
        reader.cached = Some((index, page));
        Ok(rows)
    }
}

pub fn value_bytes(batch: &RecordBatch) -> usize {
    batch.columns().iter().map(|column| shard_plan::gather::array_bytes(column.as_ref())).sum()
}
