//! The columns and rows of a Pinot segment.

use super::{Settings, in_file, open};
use crate::batch::{Batch, OnBadRow, RawColumn, RowReader, Wanted};
use crate::error::Result;
use crate::fields;
use crate::infer::Inferred;
use crate::source::Source;
use cluster_pinot::{Column, DataType as PinotType, Reader, Segment};
use segfmt::DataType;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Without those of timestamp indexes, such as `$ts$DAY`.
fn user_columns(segment: &Segment) -> Vec<&Column> {
    segment.columns().iter().filter(|column| !column.name.starts_with('$')).collect()
}

pub(crate) fn infer(source: &Source, settings: &Settings) -> Result<Vec<Inferred>> {
    let opened = open(source, settings)?;
    let inferred = user_columns(&opened.segment).into_iter().flat_map(|column| {
        let data_type = match column.data_type {
            PinotType::BigDecimal => DataType::BigDecimal,
            PinotType::Json | PinotType::Map => DataType::Json,
            _ => return fields::infer(&vec![column.field()].into()).concat(),
        };
        vec![Inferred { multi_value: column.multi_value, ..Inferred::one(&column.name, data_type) }]
    });
    Ok(inferred.collect())
}

pub(crate) struct PinotReader {
    file: String,
    reader: Reader,
    /// For each wanted column, whether the segment has it.
    present: Vec<bool>,
    digest: u64,
    rows_read: u64,
    bytes_per_row: f64,
    consumed: Arc<AtomicU64>,
}

impl PinotReader {
    pub(crate) fn open(source: &Source, wanted: &Wanted, consumed: &Arc<AtomicU64>) -> Result<PinotReader> {
        let settings = &wanted.parsing.pinot;
        let opened = open(source, settings)?;
        let all = user_columns(&opened.segment);
        let paths = fields::resolve(&all.iter().map(|column| column.field()).collect(), wanted, &source.name)?;
        let columns: Vec<Column> = paths.iter().flatten().map(|path| all[path.0[0]].clone()).collect();
        Ok(PinotReader {
            file: source.name.clone(),
            reader: opened.segment.read(&columns, settings.memory_bytes as usize).map_err(in_file(&source.name))?,
            present: paths.iter().map(Option::is_some).collect(),
            digest: opened.digest,
            rows_read: 0,
            bytes_per_row: source.file_bytes()? as f64 / opened.segment.rows().max(1) as f64,
            consumed: consumed.clone(),
        })
    }
}

impl RowReader for PinotReader {
    fn next_batch(&mut self, _: &mut OnBadRow<'_>) -> Result<Option<Batch>> {
        let Some(batch) = self.reader.next().transpose().map_err(in_file(&self.file))? else { return Ok(None) };
        let (rows, first_row) = (batch.num_rows(), self.rows_read);
        self.rows_read += rows as u64;
        self.consumed.fetch_add((rows as f64 * self.bytes_per_row) as u64, Ordering::Relaxed);

        let mut arrays = batch.columns().iter().cloned().map(RawColumn::Arrow);
        let column = |is_present: &bool| is_present.then(|| arrays.next()).flatten().unwrap_or(RawColumn::Missing);
        let columns = self.present.iter().map(column).collect();
        Ok(Some(Batch { rows, first_row, lines: Vec::new(), columns, texts: None }))
    }

    fn digest(&self) -> Result<u64> {
        Ok(self.digest)
    }
}
