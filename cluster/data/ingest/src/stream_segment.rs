//! Builds the segment file of rows that were consumed from a stream, holding one column in memory at a time.

use std::fs::File;
use std::io::BufWriter;
use std::ops::Range;
use std::path::Path;

use arrow_array::ArrayRef;
use arrow_array::cast::AsArray;
use arrow_array::types::{Float32Type, Float64Type, Int32Type, Int64Type, TimestampMillisecondType};
use cluster_types::feature_level::STREAM_SETTINGS;
use cluster_types::{Schema, TableConfig};
use segfmt::{ColumnInput, ColumnSpec, DataType, Identity, Segment, SegmentInfo, SegmentWriter};

use crate::build::{SCALED_DECIMALS_LEVEL, SortOrder};
use crate::column::{Chunk, Column, Data, append};
use crate::convert::Target;
use crate::error::Error;
use crate::intern::Interner;
use crate::progress::Cancel;
use crate::rollup::Rollup;
use crate::star_tree::{SegmentFile, add_star_trees};
use crate::table_settings::BuildSettings;
use crate::transform;

/// A hidden INT column with each row's number in stream order. A table with primary keys has it where rows were sorted
/// or removed.
pub const ARRIVAL_COLUMN: &str = "$arrival";
/// A hidden BOOLEAN column of an upsert table. It exists where a row was older than its key's latest row on arrival.
pub const OUT_OF_ORDER_COLUMN: &str = "$outOfOrder";
/// A hidden DOUBLE column of an upsert or dedup table with a TTL: the watermark that each row met on arrival.
pub const WATERMARK_COLUMN: &str = "$watermark";
/// A hidden LONG column of a merged upsert segment: the sequence of the segment in which each row arrived.
pub const SEQUENCE_COLUMN: &str = "$sequence";

/// The values of a segment's hidden columns.
#[derive(Default)]
pub(crate) struct Hidden {
    /// `None` if they count up from 0.
    pub arrivals: Option<Vec<i32>>,
    pub sequences: Option<Vec<i64>>,
    pub watermarks: Option<Vec<f64>>,
}

pub struct StreamSegment<'a> {
    pub name: &'a str,
    pub schema: &'a Schema,
    pub config: &'a TableConfig,
    pub identity: Identity,
    pub rows: u32,
    pub out_of_order: &'a [u32],
    /// The cluster's, which limits the encodings.
    pub feature_level: u32,
}

impl StreamSegment<'_> {
    /// Writes the file, without syncing it, and returns its footer. `read` gives at most a block of a column's rows.
    pub fn write<E: From<Error>>(
        &self,
        path: &Path,
        read: impl Fn(&ColumnSpec, Range<u32>) -> Result<ArrayRef, E>,
    ) -> Result<Segment, E> {
        let specs = self.config.column_specs(self.schema).map_err(|error| Error::Schema(error.to_string()))?;
        self.write_columns(path, &specs, Hidden::default(), read)
    }

    /// Like [`StreamSegment::write`], but merges rows as the table's [`Rollup`] says. Also returns how many rows remain.
    ///
    /// `watermarks` are the values of [`WATERMARK_COLUMN`]. A table that has them has primary keys, and so no rollup.
    pub fn write_merged<E: From<Error>>(
        &self,
        path: &Path,
        watermarks: Option<Vec<f64>>,
        read: impl Fn(&ColumnSpec, Range<u32>) -> Result<ArrayRef, E>,
    ) -> Result<(Segment, u32), E> {
        // Older replicas build the segment without merging.
        let rollup = Rollup::of(self.config, self.schema).filter(|_| self.feature_level >= STREAM_SETTINGS);
        let specs = self.config.column_specs(self.schema).map_err(|error| Error::Schema(error.to_string()))?;
        let Some(rollup) = rollup else {
            return Ok((
                self.write_columns(path, &specs, Hidden { watermarks, ..Hidden::default() }, read)?,
                self.rows,
            ));
        };
        let column = |at| self.read_column(&specs, at, &read);
        let groups = rollup.group(self.rows, column)?;
        let merged = StreamSegment { rows: groups.count(), identity: self.identity.clone(), ..*self };
        let merged_column = |at| column(at).map(|rows| rollup.merge(&groups, at, rows));
        Ok((merged.write_file(path, &specs, Hidden::default(), merged_column)?, merged.rows))
    }

    pub(crate) fn write_columns<E: From<Error>>(
        &self,
        path: &Path,
        specs: &[ColumnSpec],
        hidden: Hidden,
        read: impl Fn(&ColumnSpec, Range<u32>) -> Result<ArrayRef, E>,
    ) -> Result<Segment, E> {
        self.write_file(path, specs, hidden, |at| self.read_column(specs, at, &read))
    }

    fn read_column<E>(
        &self,
        specs: &[ColumnSpec],
        at: usize,
        read: impl Fn(&ColumnSpec, Range<u32>) -> Result<ArrayRef, E>,
    ) -> Result<Column, E> {
        let mut target = Target::new(&self.schema.columns()[at], b';', false);
        target.default_null = specs[at].default_null.clone();
        let mut whole = Column::empty(target.data_type, target.multi_value);
        whole.data = Data::with_capacity(target.data_type, self.rows as usize, 0);
        let mut strings = Interner::new(1);
        for start in (0..self.rows).step_by(segfmt::BLOCK_ROWS as usize) {
            let block = read(&specs[at], start..self.rows.min(start + segfmt::BLOCK_ROWS))?;
            append(&mut whole, &convert(&block, &target, &mut strings), 0, block.len());
        }
        Ok(whole)
    }

    /// `column` gives the column at a position in the schema.
    fn write_file<E: From<Error>>(
        &self,
        path: &Path,
        specs: &[ColumnSpec],
        Hidden { arrivals, sequences, watermarks }: Hidden,
        column: impl Fn(usize) -> Result<Column, E>,
    ) -> Result<Segment, E> {
        let invalid = |error: cluster_types::Error| Error::Schema(error.to_string());
        let in_file = |source| Error::SegmentFile { segment: self.name.to_owned(), source: Box::new(source) };
        let settings = BuildSettings::of(self.config, self.schema);

        let sort: Vec<usize> = settings.sort_columns.iter().filter_map(|name| self.schema.position(name)).collect();
        let mut order = None;
        if !sort.is_empty() {
            let types: Vec<_> = sort.iter().map(|at| specs[*at].data_type).collect();
            let plain = |column: Column| Column { data: column.data.expanded(), ..column };
            let columns = sort.iter().map(|at| column(*at).map(plain)).collect::<Result<_, E>>()?;
            let keys = Chunk { rows: self.rows as usize, columns };
            order = SortOrder::new((0..sort.len()).collect(), &types).sorted(&[keys], 1);
        }

        let info = SegmentInfo {
            name: self.name.to_owned(),
            table: self.config.table_name.clone(),
            rows: self.rows.into(),
            sort_columns: settings.sort_columns.to_vec(),
            time_column: settings.time_column.map(str::to_owned),
            identity: self.identity.clone(),
        };
        let file = File::create(path).map_err(Error::io("cannot create", path))?;
        let mut writer = SegmentWriter::new(BufWriter::with_capacity(1 << 20, file), info).map_err(in_file)?;
        writer.scale_decimals(self.feature_level >= SCALED_DECIMALS_LEVEL);
        writer.allow_fsst(self.feature_level >= cluster_types::feature_level::FSST);
        let mut write = |spec: &ColumnSpec, mut column: Column| {
            if let Some(order) = &order {
                column = column.in_order(order, spec.data_type);
            }
            let strings = column.data.dict().map(|dict| dict.read());
            let (nulls, lists) = (column.nulls.as_ref(), column.lists.as_deref());
            let input = ColumnInput { values: column.data.as_values(strings.as_ref()), nulls, lists };
            writer.write_partitioned_column(spec, input, self.config.partitioner(&spec.name).as_ref()).map_err(in_file)
        };
        for (at, spec) in specs.iter().enumerate() {
            write(spec, column(at)?)?;
        }
        if (order.is_some() || arrivals.is_some()) && self.config.has_primary_key_index() {
            let numbers = arrivals.unwrap_or_else(|| (0..self.rows as i32).collect());
            let numbers = Column { data: Data::I32(numbers), nulls: None, lists: None };
            write(&ColumnSpec::new(ARRIVAL_COLUMN, DataType::Int), numbers)?;
        }
        if !self.out_of_order.is_empty() {
            let mut flags = vec![0; self.rows as usize];
            self.out_of_order.iter().for_each(|row| flags[*row as usize] = 1);
            let flags = Column { data: Data::Bool(flags), nulls: None, lists: None };
            write(&ColumnSpec::new(OUT_OF_ORDER_COLUMN, DataType::Boolean), flags)?;
        }
        if let Some(sequences) = sequences {
            let sequences = Column { data: Data::I64(sequences), nulls: None, lists: None };
            write(&ColumnSpec::new(SEQUENCE_COLUMN, DataType::Long), sequences)?;
        }
        if let Some(watermarks) = watermarks {
            let watermarks = Column { data: Data::F64(watermarks), nulls: None, lists: None };
            write(&ColumnSpec::new(WATERMARK_COLUMN, DataType::Double), watermarks)?;
        }
        writer.finish().map_err(in_file)?;
        add_star_trees(path, &self.config.star_trees(self.schema).map_err(invalid)?, &Cancel::default())?;
        let written = SegmentFile::open(path).map_err(std::io::Error::other).map_err(Error::io("cannot read", path))?;
        Ok(written.segment)
    }
}

/// Strings stay dictionary ids where that pays, so that the writer hashes each distinct value only once.
fn convert(block: &ArrayRef, target: &Target, strings: &mut Interner) -> Column {
    if let Some(dictionary) = block.as_dictionary_opt::<Int32Type>() {
        if block.null_count() == 0
            && let Some(data) = strings.arrow(block, &[])
        {
            return Column { data, nulls: None, lists: None };
        }
        let values = arrow_select::take::take(dictionary.values(), dictionary.keys(), None);
        return convert(&values.expect("a block's values fit one array"), target, strings);
    }
    let data = match (target.data_type, target.multi_value || block.null_count() > 0) {
        (DataType::Int, false) => Data::I32(block.as_primitive::<Int32Type>().values().to_vec()),
        (DataType::Long, false) => Data::I64(block.as_primitive::<Int64Type>().values().to_vec()),
        (DataType::Timestamp, false) => Data::I64(block.as_primitive::<TimestampMillisecondType>().values().to_vec()),
        (DataType::Float, false) => Data::F32(block.as_primitive::<Float32Type>().values().to_vec()),
        (DataType::Double, false) => Data::F64(block.as_primitive::<Float64Type>().values().to_vec()),
        _ => {
            let column = transform::arrow::column(block, target);
            return if target.is_strings() { Column { data: strings.column(column.data), ..column } } else { column };
        }
    };
    Column { data, nulls: None, lists: None }
}
