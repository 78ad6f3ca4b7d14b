//! The states of the records: one aggregate after the other, each over all of them.

use std::collections::HashSet;
use std::io::Write;
use std::sync::{Arc, OnceLock};

use arrow_array::cast::AsArray;
use arrow_array::types::{Float32Type, Float64Type, Int32Type, Int64Type, TimestampMillisecondType};
use arrow_array::{Array, ArrayRef, Decimal128Array, UInt32Array};
use arrow_schema::DataType as ArrowType;
use cluster_types::{StarTreeAggregate, StarTreeSpec, did_you_mean};
use segfmt::index::StateColumn;
use segfmt::{Bitmap, Codec, ColumnInput, ColumnSpec, DataType, EncodingHint, SegmentWriter, Value, Values};
use shard_plan::arrays::totals_to_stored;
use shard_plan::{Accumulator, Aggregate, AggregateSignature, Registry, Scalar, StateKind, Type, cast, sort};

use super::Failure;
use super::read::SegmentFile;
use super::tree::Tree;

/// Sources that are merged in one go.
const MERGED: usize = 1 << 16;

fn registry() -> &'static Registry {
    static REGISTRY: OnceLock<Registry> = OnceLock::new();
    REGISTRY.get_or_init(|| {
        let mut registry = Registry::empty();
        shard_plan::aggregate::register_all(&mut registry);
        registry
    })
}

/// An aggregate whose states a tree holds.
#[derive(Clone)]
pub(super) struct Gathered {
    aggregate: Arc<dyn Aggregate>,
    params: Vec<Scalar>,
    signature: AggregateSignature,
    kind: StateKind,
    column: Option<String>,
    /// Null rows count, with their default value.
    all_rows: bool,
}

impl Gathered {
    /// `ty` is that of the column.
    pub(super) fn new(asked: &StarTreeAggregate, ty: Option<Type>) -> Result<Gathered, Failure> {
        let name = &asked.function;
        let aggregate = registry().aggregate(name).cloned().ok_or_else(|| {
            let hint = did_you_mean(&shard_plan::function::canonical_name(name), registry().aggregate_names());
            let hint = hint.map(|n| format!(", did you mean {n}?")).unwrap_or_default();
            Failure::Config(format!("{name} is not a function whose results can be aggregated further{hint}"))
        })?;
        let args: Vec<Type> = ty.into_iter().collect();
        if !aggregate.arguments().contains(&args.len()) {
            let takes =
                if args.is_empty() { "a column, not *" } else { "more than one column, which no star-tree has" };
            return Err(Failure::Config(format!("{name} takes {takes}")));
        }
        let params = aggregate.gathering_params(asked.log2m.as_slice());
        let signature = aggregate.resolve(&args, &params)?;
        let kind = aggregate.state_kind(&params)?;
        Ok(Gathered { aggregate, params, signature, kind, column: asked.column.clone(), all_rows: ty.is_none() })
    }

    fn accumulator(&self, groups: usize) -> Result<Box<dyn Accumulator>, Failure> {
        let mut made = self.aggregate.accumulator(&self.signature.args, &self.params, self.signature.result)?;
        made.resize(groups);
        Ok(made)
    }

    pub(super) fn name(&self, part: u32) -> StateColumn {
        StateColumn {
            function: self.kind.family.to_owned(),
            version: self.aggregate.state_version(),
            parameters: self.kind.parameters.clone(),
            all_rows: self.all_rows,
            part,
            column: self.column.clone().unwrap_or_default(),
        }
    }
}

/// What the tree of this segment holds: COUNT(*), and what is asked for. Where a column has null rows, once without them and
/// once with their default value, so that a query finds its states with nulls on and off (E-9), and how many rows are not null.
pub(super) fn plan(file: &SegmentFile, spec: &StarTreeSpec) -> Result<Vec<Gathered>, Failure> {
    let count = |column: Option<String>| StarTreeAggregate {
        key: spec.key.clone(),
        function: "count".to_owned(),
        column,
        log2m: None,
    };
    let mut found = vec![Gathered::new(&count(None), None)?];
    for asked in &spec.aggregates {
        let Some(name) = &asked.column else { continue };
        let column =
            file.segment.column(name).ok_or_else(|| Failure::Config(format!("the segment has no column '{name}'")))?;
        let ty = Some(Type { data: column.data_type(), multi: column.multi_value() });
        let valid = Gathered::new(asked, ty)?;
        let counts = valid.kind.family == "count";
        if column.has_nulls() {
            found.push(Gathered::new(&count(asked.column.clone()), ty)?);
            if !counts {
                found.push(Gathered { all_rows: true, ..valid.clone() });
            }
        }
        // Without null rows, COUNT(column) is COUNT(*).
        if !counts {
            found.push(valid);
        }
    }
    let mut seen = HashSet::new();
    found.retain(|gathered| seen.insert(gathered.name(0).to_string()));
    Ok(found)
}

/// Gathers the states of all records and writes their columns.
pub(super) fn write<W: Write>(
    file: &SegmentFile,
    gathered: &Gathered,
    record_of: &[u32],
    tree: &Tree,
    writer: &mut SegmentWriter<W>,
) -> Result<(), Failure> {
    let mut states: Vec<Vec<ArrayRef>> = Vec::with_capacity(tree.levels.len());
    for (at, level) in tree.levels.iter().enumerate() {
        let mut accumulator = gathered.accumulator(level.records.len())?;
        if at == 0 {
            add_rows(file, gathered, record_of, accumulator.as_mut())?;
        } else {
            let of_before = level.made_of == tree.levels[at - 1].records;
            let made_of = if of_before { states[at - 1].clone() } else { sort::concat(&states)? };
            for (sources, targets) in level.sources.chunks(MERGED).zip(level.targets.chunks(MERGED)) {
                let sources = sources.iter().map(|source| source - level.made_of.start).collect::<Vec<_>>();
                accumulator.merge(&sort::take(&made_of, &UInt32Array::from(sources))?, targets)?;
            }
        }
        states.push(accumulator.state()?);
    }
    for (part, column) in sort::concat(&states)?.iter().enumerate() {
        write_column(writer, &gathered.name(part as u32).to_string(), column)?;
    }
    Ok(())
}

fn add_rows(
    file: &SegmentFile,
    gathered: &Gathered,
    record_of: &[u32],
    accumulator: &mut dyn Accumulator,
) -> Result<(), Failure> {
    let Some(name) = &gathered.column else { return Ok(accumulator.update(&[], record_of, None)?) };
    let mut column = file.column(name)?;
    let (from, to) = (column.ty(), gathered.signature.args[0]);
    let mut first = 0;
    for block in 0..column.blocks() {
        let mut values = column.array(block, gathered.all_rows)?;
        if from != to {
            values = cast::cast_array(&values, from, to, false)?;
        }
        let rows = values.len();
        accumulator.update(&[values], &record_of[first..first + rows], None)?;
        first += rows;
    }
    Ok(())
}

/// Writes a column of states in the type that holds it.
fn write_column<W: Write>(writer: &mut SegmentWriter<W>, name: &str, array: &ArrayRef) -> Result<(), Failure> {
    if let Some(totals) = array.as_any().downcast_ref::<Decimal128Array>() {
        return write_column(writer, name, &totals_to_stored(totals)?);
    }
    let lists = array.as_list_opt::<i32>().map(|list| {
        let offsets = list.value_offsets();
        let values = list.values().slice(offsets[0] as usize, (offsets[list.len()] - offsets[0]) as usize);
        (offsets.iter().map(|o| (o - offsets[0]) as u32).collect::<Vec<u32>>(), values)
    });
    let values = lists.as_ref().map_or(array, |(_, values)| values);
    let data_type = match values.data_type() {
        ArrowType::Int32 => DataType::Int,
        ArrowType::Int64 => DataType::Long,
        ArrowType::Float32 => DataType::Float,
        ArrowType::Float64 => DataType::Double,
        ArrowType::Timestamp(..) => DataType::Timestamp,
        ArrowType::Boolean => DataType::Boolean,
        ArrowType::Utf8 => DataType::String,
        ArrowType::LargeBinary => DataType::BigDecimal,
        ArrowType::Binary => DataType::Bytes,
        other => return Err(Failure::Config(format!("states of type {other} cannot be kept in a star-tree"))),
    };
    let nulls = (array.null_count() > 0).then(|| Bitmap::from_fn(array.len(), |i| array.is_null(i)));
    // A null holds the default value.
    let spec = ColumnSpec {
        encoding: EncodingHint::Raw { codec: Codec::Lz4 },
        multi_value: lists.is_some(),
        default_null: Value::default_null(data_type, true),
        ..ColumnSpec::new(name, data_type)
    };
    let n = values.len();
    let valid = |i: usize| values.is_valid(i);
    let (mut i32s, mut i64s, mut f32s, mut f64s, mut bits) = (vec![], vec![], vec![], vec![], vec![]);
    let (mut data, mut offsets) = (Vec::new(), vec![0u64]);
    macro_rules! numbers {
        ($arrow:ty, $out:ident, $variant:ident) => {{
            let values = values.as_primitive::<$arrow>();
            $out.extend((0..n).map(|i| if valid(i) { values.value(i) } else { Default::default() }));
            Values::$variant(&$out)
        }};
    }
    let mut add = |bytes: &[u8]| {
        data.extend_from_slice(bytes);
        offsets.push(data.len() as u64);
    };
    let default: &[u8] = match &spec.default_null {
        Value::String(text) => text.as_bytes(),
        Value::BigDecimal(bytes) | Value::Bytes(bytes) => bytes,
        _ => &[],
    };
    let values = match data_type {
        DataType::Int => numbers!(Int32Type, i32s, I32),
        DataType::Long => numbers!(Int64Type, i64s, I64),
        DataType::Timestamp => numbers!(TimestampMillisecondType, i64s, I64),
        DataType::Float => numbers!(Float32Type, f32s, F32),
        DataType::Double => numbers!(Float64Type, f64s, F64),
        DataType::Boolean => {
            let values = values.as_boolean();
            bits.extend((0..n).map(|i| u8::from(valid(i) && values.value(i))));
            Values::Bool(&bits)
        }
        DataType::String | DataType::Json => {
            let values = values.as_string::<i32>();
            (0..n).for_each(|i| add(if valid(i) { values.value(i).as_bytes() } else { default }));
            Values::Bytes { offsets: &offsets, data: &data }
        }
        DataType::Bytes => {
            let values = values.as_binary::<i32>();
            (0..n).for_each(|i| add(if valid(i) { values.value(i) } else { default }));
            Values::Bytes { offsets: &offsets, data: &data }
        }
        DataType::BigDecimal => {
            let values = values.as_binary::<i64>();
            (0..n).for_each(|i| add(if valid(i) { values.value(i) } else { default }));
            Values::Bytes { offsets: &offsets, data: &data }
        }
    };
    let lists = lists.as_ref().map(|(offsets, _)| offsets.as_slice());
    writer.write_column(&spec, ColumnInput { values, nulls: nulls.as_ref(), lists })?;
    Ok(())
}
