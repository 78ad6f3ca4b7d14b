//! Makes columns of the schema's types out of what a reader yields. Strict: a value that its type cannot hold exactly is an
//! error that names file, line (or row), column, value and type; nothing becomes NULL or zero because it did not parse.
//!
//! Rules: a number fits an integer column when it is whole (`1.0`, `1e2`); BOOLEAN takes true, false, 1, 0; TIMESTAMP takes
//! text (see `timestamp`), a date alone, or milliseconds since 1970; BYTES takes hexadecimal text; JSON takes valid JSON
//! text; STRING takes anything as written. A quoted empty CSV cell is NULL where the type is not text. A multi-value takes a
//! JSON array, a Parquet list, or a CSV cell cut at `;`; one value alone is a list of one; a NULL inside a list is an error. An
//! empty list (in CSV a quoted empty cell) is not NULL, but where the table has no nulls: there it is the default value, as in Pinot.

mod arrow;
pub(crate) mod arrow_json;
pub(crate) mod binary;
mod coerce;
pub(crate) mod length;
pub(crate) mod lenient;
pub(crate) mod logical;
pub(crate) mod scalar;
pub(crate) mod suspect;
mod text;

use std::collections::HashSet;
use std::sync::Arc;

use cluster_types::{Dialect, FieldSpec, LogicalType, MaxLengthExceedStrategy, Schema, TableConfig};
use segfmt::{DataType, Value};

use crate::batch::{BadRow, Batch, CellKind, OnBadRow, RawColumn};
use crate::column::{Chunk, Column, Data, Loc, append, gather};
use crate::error::{Error, Place, Result};
use crate::intern::Interner;
use crate::parallel;
use crate::table_settings::has_inferred_schema;

/// What one column is to become.
#[derive(Debug, Clone)]
pub(crate) struct Target {
    pub(crate) name: String,
    pub(crate) data_type: DataType,
    pub(crate) multi_value: bool,
    pub(crate) default_null: Value,
    pub(crate) list_delimiter: u8,
    /// The table has stored defaults in the place of nulls, and an empty list is one of them.
    pub(crate) empty_list_is_null: bool,
    pub(crate) max_length: Option<u32>,
    pub(crate) max_length_exceed: MaxLengthExceedStrategy,
    /// Refuses values that the type could hold.
    pub(crate) check: Option<suspect::Check>,
    pub(crate) logical: Option<LogicalType>,
    pub(crate) is_date: bool,
    /// Numbers that do not fit exactly are truncated or rounded.
    pub(crate) coerces: bool,
    /// What is still refused gets a second try by Pinot's rules.
    pub(crate) lenient: bool,
}

impl Target {
    /// Whether the column's strings may be numbered.
    pub(crate) fn is_strings(&self) -> bool {
        let bytes =
            matches!(self.data_type, DataType::String | DataType::Json | DataType::Bytes | DataType::BigDecimal);
        bytes && !self.multi_value && self.logical.is_none()
    }

    pub(crate) fn new(field: &FieldSpec, list_delimiter: u8, empty_list_is_null: bool) -> Self {
        Self {
            name: field.name.clone(),
            data_type: field.data_type,
            multi_value: field.multi_value,
            default_null: field.default_null.clone(),
            list_delimiter,
            empty_list_is_null,
            max_length: field.max_length,
            max_length_exceed: field.max_length_exceed_strategy,
            check: None,
            logical: None,
            is_date: false,
            coerces: false,
            lenient: false,
        }
    }

    pub(crate) fn in_table(self, schema: &Schema, config: &TableConfig) -> Self {
        // Nobody chose the types of an inferred schema, so a value that contradicts them stays an error.
        let coerces = config.dialect() == Some(Dialect::Pinot) && !has_inferred_schema(config);
        Self { logical: schema.logical_type(&self.name), is_date: schema.is_date(&self.name), coerces, ..self }
    }

    /// Appends a value that the strict rules refused for `reason`, if the table's dialect accepts it.
    #[cold]
    fn coerce(&self, kind: CellKind, bytes: &[u8], data: &mut Data, reason: String) -> Result<(), String> {
        if self.coerces { coerce::push(kind, bytes, self.data_type, data).ok_or(reason) } else { Err(reason) }
    }
}

/// A row that a column could not take, and why.
#[derive(Debug, Clone)]
pub(crate) struct Misfit {
    pub(crate) row: usize,
    pub(crate) reason: String,
}

/// Misfits of one column kept at most: a batch has no more rows than that, and the first is what a strict push shows.
pub(crate) type Misfits = Vec<Misfit>;

/// Where errors are passed over, a value that does not fit is null instead of a misfit.
pub(crate) fn take_misfits(column: Column, target: &Target, continue_on_error: bool, misfits: &mut Misfits) -> Column {
    if !continue_on_error || misfits.is_empty() {
        return column;
    }
    let rows: HashSet<usize> = misfits.drain(..).map(|misfit| misfit.row).collect();
    let null = Column::all_null(target.data_type, target.multi_value, &target.default_null, 1);
    let mut all = Column::empty(target.data_type, target.multi_value);
    for row in 0..column.rows() {
        if rows.contains(&row) { append(&mut all, &null, 0, 1) } else { append(&mut all, &column, row, row + 1) }
    }
    all
}

/// Turns a batch into a chunk. Rows with a misfit go to `on_bad_row` and are left out; then the rows that stayed are told too.
/// `interners` has one for each column whose strings are to be numbered. Columns are shared out among `threads` threads.
/// With `continue_on_error` a value that does not fit is null. `bad_times` is the result of `convert_times`.
#[expect(clippy::too_many_arguments, reason = "loads and streams keep these in different places")]
pub(crate) fn convert(
    batch: &Batch,
    bad_times: &[Misfits],
    targets: &[Target],
    continue_on_error: bool,
    interners: &mut [Option<Interner>],
    threads: usize,
    file: &str,
    on_bad_row: &mut OnBadRow<'_>,
) -> Result<(Chunk, Option<Vec<usize>>)> {
    let each = batch.columns.iter().zip(targets).zip(interners).enumerate().collect();
    let converted =
        parallel::map(threads, each, |(i, ((raw, target), interner)): (usize, ((&RawColumn, &Target), _))| {
            let mut misfits = Misfits::new();
            let untagged = binary::untag_column(raw, target);
            let raw = untagged.as_ref().unwrap_or(raw);
            let mut column = match raw {
                RawColumn::Missing => {
                    Column::all_null(target.data_type, target.multi_value, &target.default_null, batch.rows)
                }
                RawColumn::Text(text) => text::convert(text, target, &mut misfits),
                RawColumn::Arrow(array) => arrow::convert(array, target, interner.as_mut(), &mut misfits),
            };
            column = lenient::retry(column, raw, target, &mut misfits);
            misfits.extend(target.check.iter().flat_map(|check| check.find(raw, usize::MAX)));
            // Empty cells and markers such as `NA` have become null in the meantime.
            misfits.extend(bad_times.get(i).into_iter().flatten().filter(|bad| !column.is_null(bad.row)).cloned());
            length::apply(&mut column, target, &mut misfits);
            logical::apply(&mut column, target, &mut misfits);
            column = take_misfits(column, target, continue_on_error, &mut misfits);
            if let Some(interner) = interner {
                column.data = interner.column(column.data);
            }
            (column, misfits)
        });
    let mut columns = Vec::with_capacity(targets.len());
    let mut bad: Vec<(usize, usize, String)> = Vec::new();
    for (i, (column, misfits)) in converted.into_iter().enumerate() {
        columns.push(column);
        bad.extend(misfits.into_iter().map(|m| (m.row, i, m.reason)));
    }
    if bad.is_empty() {
        return Ok((Chunk { rows: batch.rows, columns }, None));
    }
    bad.sort();
    let mut good = vec![true; batch.rows];
    for (row, column, reason) in bad {
        if !std::mem::replace(&mut good[row], false) {
            continue;
        }
        on_bad_row(bad_row(batch, row, file, targets, Some(column), reason))?;
    }
    let kept: Vec<usize> = (0..batch.rows).filter(|r| good[*r]).collect();
    Ok((pick(&columns, targets, &kept), Some(kept)))
}

/// Some rows of columns.
pub(crate) fn pick(columns: &[Column], targets: &[Target], rows: &[usize]) -> Chunk {
    let locs: Vec<Loc> = rows.iter().map(|row| Loc::new(0, *row)).collect();
    let columns = columns.iter().zip(targets).map(|(c, t)| gather(&[c], &locs, t.data_type)).collect();
    Chunk { rows: rows.len(), columns }
}

/// A row of the batch that cannot be taken, because of a column or as a whole.
pub(crate) fn bad_row(
    batch: &Batch,
    row: usize,
    file: &str,
    targets: &[Target],
    column: Option<usize>,
    reason: String,
) -> BadRow {
    let place = Place {
        file: file.to_owned(),
        line: batch.lines.get(row).copied(),
        row: Some(batch.first_row + row as u64 + 1),
        column: column.map(|column| targets[column].name.clone()),
    };
    let (header, text) = match &batch.texts {
        Some(texts) => texts.row(row),
        None => (Arc::default(), row_json(batch, targets, row)),
    };
    BadRow { error: Error::data(place, reason), header, text }
}

/// The row as a JSON object of the columns that have types of their own.
fn row_json(batch: &Batch, targets: &[Target], row: usize) -> Vec<u8> {
    let mut out = vec![b'{'];
    for (column, target) in batch.columns.iter().zip(targets) {
        let RawColumn::Arrow(array) = column else { continue };
        if out.len() > 1 {
            out.push(b',');
        }
        crate::json::write_string(&target.name, &mut out);
        out.push(b':');
        let start = out.len();
        if let Err(reason) = arrow_json::write(array, row, &mut out) {
            out.truncate(start);
            crate::json::write_string(&reason, &mut out);
        }
    }
    out.push(b'}');
    out
}
