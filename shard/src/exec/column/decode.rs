//! Values of selected rows as Arrow arrays: what every operator without a kernel of its own works on.

use crate::error::{Error, Result};
use crate::exec::column::bound_column::BoundColumn;
use crate::exec::column::chunks::ChunkCache;
use crate::exec::column::computed::Bounded;
use crate::exec::column::entry_conditions::EntryConditions;
use crate::exec::column::frames;
use crate::exec::column::input::Input;
use crate::exec::column::room::Room;
use crate::exec::expr::unread;
use crate::kernels::{GROUP, Simd, gather, repeats, strings};
use crate::source::BlockColumn;
use crate::source::block::PageCell;
use arrow_array::cast::AsArray;
use arrow_array::{Array, ArrayRef, BooleanArray, Int32Array, ListArray, UInt32Array};
use arrow_buffer::{BooleanBuffer, NullBuffer, OffsetBuffer};
use arrow_schema::Field;
use segfmt::{DataType, FloatPage, IdPage, IntPage, Packed, PageValues, Repeats, VarPage};
use shard_plan::arrays::{floats_array, ints_array};
use shard_plan::decimal_ops::columns::from_scaled;
use shard_plan::eval::SharedValues;
use shard_plan::{Error as PlanError, Scalar};
use std::sync::Arc;

/// Fewer rows than this are looked up among the runs one by one.
const SOME_RUNS: usize = 8;

/// Selected values of a packed vector. Whole groups unpack faster than single rows.
fn unpack(packed: &Packed<'_>, rows: &[u32], out: &mut Vec<u32>) {
    match (rows.first(), rows.last()) {
        (Some(first), Some(last)) if rows.len() >= GROUP && (last - first) as usize + 1 == rows.len() && (*first as usize).is_multiple_of(GROUP) => {
            gather::decode(Simd::get(), packed, *first as usize, rows.len(), out);
        }
        _ => gather::gather(Simd::get(), packed, rows, out),
    }
}

/// Ids of selected values. `rows` ascend.
pub(crate) fn ids(page: &IdPage<'_>, rows: &[u32], out: &mut Vec<u32>) {
    match page {
        IdPage::Constant { id, .. } => {
            out.clear();
            out.resize(rows.len(), *id);
        }
        IdPage::Packed(packed) => unpack(packed, rows, out),
        IdPage::Runs(runs) => {
            out.clear();
            let (Some(first), Some(last)) = (rows.first(), rows.last()) else { return };
            if rows.len() < SOME_RUNS {
                out.extend(rows.iter().map(|row| runs.ids()[runs.run_of(*row as usize)]));
                return;
            }
            // A bit for each run that starts after the first one: no row has to guess how many runs it is behind the one before.
            let (run, start) = (runs.run_of(*first as usize), first / 64 * 64);
            let mut starts = vec![0u64; ((last - start) / 64 + 1) as usize];
            for end in runs.ends()[run..].iter().take_while(|end| **end <= *last) {
                starts[((end - start) / 64) as usize] |= 1 << (end % 64);
            }
            repeats::ranks(Simd::get(), &starts, start, rows, out);
            let ids = &runs.ids()[run..];
            out.iter_mut().for_each(|rank| *rank = ids[*rank as usize]);
        }
        IdPage::Repeats(Repeats { starts, ids }) => {
            let mut runs = Vec::new();
            repeats::runs_of(Simd::get(), starts, rows, &mut runs);
            gather::gather(Simd::get(), ids, &runs, out);
        }
    }
}

/// Integers of selected values. `rows` ascend.
pub(crate) fn ints(page: &IntPage<'_>, rows: &[u32], scratch: &mut Vec<u32>, out: &mut Vec<i64>) {
    out.clear();
    match page {
        IntPage::Constant { value, .. } => out.resize(rows.len(), *value),
        IntPage::For { base, packed } if packed.width() <= 32 => {
            unpack(packed, rows, scratch);
            out.extend(scratch.iter().map(|v| base.wrapping_add(i64::from(*v))));
        }
        IntPage::For { .. } if is_dense(rows) => by_span(rows, page.len(), out, |range, out| page.decode(range, out)),
        IntPage::For { base, packed } => {
            out.extend(rows.iter().map(|r| base.wrapping_add(packed.get(*r as usize) as i64)))
        }
        IntPage::Delta(_) => by_span(rows, page.len(), out, |range, out| page.decode(range, out)),
        IntPage::Frames(values) => frames::pick(values, rows, out),
        IntPage::Repeats { starts, values } => {
            repeats::runs_of(Simd::get(), starts, rows, scratch);
            frames::pick(values, scratch, out);
        }
    }
}

/// Numbers of selected values. `rows` ascend.
pub(crate) fn floats(page: &FloatPage<'_>, rows: &[u32], scratch: &mut Vec<u32>, out: &mut Vec<f64>) {
    out.clear();
    match page {
        FloatPage::Constant { value, .. } => out.resize(rows.len(), *value),
        FloatPage::Raw32(values) => out.extend(rows.iter().map(|r| f64::from(values[*r as usize]))),
        FloatPage::Raw64(values) if is_contiguous(rows) => out.extend_from_slice(&values[rows[0] as usize..][..rows.len()]),
        FloatPage::Raw64(values) => out.extend(rows.iter().map(|r| values[*r as usize])),
        FloatPage::Decimal(decimals) if decimals.packed().width() < 32 => {
            let (Some(first), Some(last)) = (rows.first(), rows.last()) else { return };
            unpack(&decimals.packed(), rows, scratch);
            decimals.extend(scratch, out);
            let mut at = 0;
            for (row, value) in decimals.exceptions_in(*first as usize..*last as usize + 1) {
                at += rows[at..].iter().take_while(|selected| (**selected as usize) < row).count();
                if rows[at] as usize == row {
                    out[at] = value;
                }
            }
        }
        FloatPage::Decimal(_) => by_span(rows, page.len(), out, |range, out| page.decode(range, out)),
    }
}

/// Whether there are ascending rows, without a gap.
pub(crate) fn is_contiguous(rows: &[u32]) -> bool {
    rows.first().zip(rows.last()).is_some_and(|(first, last)| (last - first) as usize + 1 == rows.len())
}

/// Whether ascending rows lie so close together that decoding all between them is cheaper than reading each.
fn is_dense(rows: &[u32]) -> bool {
    rows.first().zip(rows.last()).is_some_and(|(first, last)| ((last - first) as usize) < rows.len() * 8)
}

/// Decodes whole stretches of 512 values where rows are selected, and keeps those.
fn by_span<T: Copy + Default>(
    rows: &[u32],
    len: usize,
    out: &mut Vec<T>,
    decode: impl Fn(std::ops::Range<usize>, &mut [T]),
) {
    let mut values = [T::default(); 512];
    let mut at = 0;
    while at < rows.len() {
        let start = rows[at] as usize / 512 * 512;
        let end = (start + 512).min(len);
        decode(start..end, &mut values[..end - start]);
        let here = &rows[at..rows.len().min(at + 512)];
        let here = &here[..here.partition_point(|row| (*row as usize) < end)];
        if here.len() == end - start {
            out.extend_from_slice(&values[..end - start]);
        } else {
            out.extend(here.iter().map(|row| values[*row as usize - start]));
        }
        at += here.len();
    }
}

/// Reusable memory of a scan's decoding.
#[derive(Debug, Default)]
pub(crate) struct Scratch {
    pub ids: Vec<u32>,
    pub ints: Vec<i64>,
    /// Spare vectors for decimal arithmetic.
    pub operands: Vec<Bounded>,
    floats: Vec<f64>,
    elements: Vec<u32>,
    pub chunks: ChunkCache,
    pub compared: Room,
    /// The plan's columns that aggregates have decoded for the current rows, and the subexpressions that they share.
    decoded: Vec<Option<ArrayRef>>,
    pub shared: SharedValues,
    pub conditions: EntryConditions,
}

impl Scratch {
    /// Call before [`shared_columns`] is used for other rows.
    pub fn forget_rows(&mut self) {
        self.decoded.clear();
        self.shared.clear();
    }
}

/// As [`columns`], decoding each column only once until [`Scratch::forget_rows`].
pub(crate) fn shared_columns(
    input: &Input<'_>,
    rows: &[u32],
    used: impl Iterator<Item = usize>,
    scratch: &mut Scratch,
) -> Result<Vec<ArrayRef>> {
    scratch.decoded.resize(input.columns.len(), None);
    let mut last = None;
    for i in used {
        if scratch.decoded[i].is_none() {
            scratch.decoded[i] = Some(column(&input.columns[i], &input.blocks[i], input.first_row, rows, scratch)?);
        }
        last = scratch.decoded[i].clone();
    }
    // Columns that are not read may hold anything.
    let Some(filler) = last else { return Ok(Vec::new()) };
    Ok(scratch.decoded.iter().map(|array| array.as_ref().unwrap_or(&filler).clone()).collect())
}

/// The plan's columns at `rows` of a block; those that are not `used` hold nothing.
pub(crate) fn columns(
    bound: &[BoundColumn],
    blocks: &[BlockColumn],
    first_row: u64,
    rows: &[u32],
    used: impl Fn(usize) -> bool,
    scratch: &mut Scratch,
) -> Result<Vec<ArrayRef>> {
    let of_block = bound.iter().zip(blocks).enumerate();
    of_block
        .map(
            |(i, (bound, block))| {
                if used(i) { column(bound, block, first_row, rows, scratch) } else { Ok(unread(&bound.ty.arrow())) }
            },
        )
        .collect()
}

/// Values of `rows` (block-local, ascending) of one column of a block.
pub(crate) fn column(
    bound: &BoundColumn,
    block: &BlockColumn,
    first_row: u64,
    rows: &[u32],
    scratch: &mut Scratch,
) -> Result<ArrayRef> {
    match block {
        BlockColumn::Constant(scalar) => Ok(shard_plan::repeat(scalar, rows.len())?),
        BlockColumn::Sequence { first } => {
            Ok(Arc::new(rows.iter().map(|r| (*first + i64::from(*r)) as i32).collect::<Int32Array>()))
        }
        BlockColumn::Array(array) => {
            let taken = arrow_select::take::take(array, &UInt32Array::from(rows.to_vec()), None).map_err(arrow)?;
            if bound.reference.nulls || taken.null_count() == 0 {
                Ok(taken)
            } else {
                fill_nulls(&taken, &bound.reference.default, bound.ty.multi)
            }
        }
        BlockColumn::Page(cell) => {
            let page = cell.borrow_dependent();
            let nulls = bound.null_buffer(first_row, rows);
            let broken = |e: segfmt::Error| bound.broken(e);
            match page.lists() {
                None => values(bound, cell, rows, nulls, scratch, &broken),
                Some(lists) => {
                    let mut elements = std::mem::take(&mut scratch.elements);
                    elements.clear();
                    let mut lengths = Vec::with_capacity(rows.len());
                    for row in rows {
                        let range = lists.range(*row as usize);
                        lengths.push(range.len());
                        elements.extend(range.map(|i| i as u32));
                    }
                    let inner = values(bound, cell, &elements, None, scratch, &broken);
                    scratch.elements = elements;
                    let inner = inner?;
                    let field = Arc::new(Field::new("item", inner.data_type().clone(), true));
                    Ok(Arc::new(
                        ListArray::try_new(field, OffsetBuffer::from_lengths(lengths), inner, nulls).map_err(arrow)?,
                    ))
                }
            }
        }
        BlockColumn::Unread => {
            Err(PlanError::Plan(format!("column {} is used but was not asked for", bound.reference.name)).into())
        }
    }
}

pub(crate) fn arrow(e: arrow_schema::ArrowError) -> Error {
    PlanError::Plan(e.to_string()).into()
}

/// The default value where an array is null (placeholder nulls, E-9).
fn fill_nulls(array: &ArrayRef, default: &Scalar, multi: bool) -> Result<ArrayRef> {
    let default = if multi { Scalar::List(default.ty().data, Arc::from([default.clone()])) } else { default.clone() };
    let filler = shard_plan::repeat(&default, 1)?;
    let indices: Vec<(usize, usize)> =
        (0..array.len()).map(|i| if array.is_null(i) { (1, 0) } else { (0, i) }).collect();
    arrow_select::interleave::interleave(&[array.as_ref(), filler.as_ref()], &indices).map_err(arrow)
}

fn values(
    bound: &BoundColumn,
    cell: &Arc<PageCell>,
    rows: &[u32],
    nulls: Option<NullBuffer>,
    scratch: &mut Scratch,
    broken: &dyn Fn(segfmt::Error) -> Error,
) -> Result<ArrayRef> {
    match cell.borrow_dependent().values() {
        PageValues::Ids(ids_page) => {
            let mut found = std::mem::take(&mut scratch.ids);
            ids(ids_page, rows, &mut found);
            let made = bound.dict().and_then(|dict| dict.values(&found, nulls));
            scratch.ids = found;
            made
        }
        PageValues::Ints(page) => {
            ints(page, rows, &mut scratch.ids, &mut scratch.ints);
            match cell.borrow_dependent().decimals() {
                Some((_, scale)) => Ok(from_scaled(scratch.ints.iter().copied(), scale, nulls)?),
                None => Ok(ints_array(bound.ty.data, &scratch.ints, nulls)),
            }
        }
        PageValues::Floats(page) => {
            floats(page, rows, &mut scratch.ids, &mut scratch.floats);
            Ok(floats_array(bound.ty.data, &scratch.floats, nulls))
        }
        PageValues::Var(page) => {
            var(bound.ty.data, cell, page, rows, nulls, &mut scratch.chunks).map_err(|e| match e {
                VarError::Segment(e) => broken(e),
                VarError::Other(e) => e,
            })
        }
    }
}

enum VarError {
    Segment(segfmt::Error),
    Other(Error),
}

fn var(
    data: DataType,
    cell: &Arc<PageCell>,
    page: &VarPage<'_>,
    rows: &[u32],
    nulls: Option<NullBuffer>,
    chunks: &mut ChunkCache,
) -> Result<ArrayRef, VarError> {
    let mut bytes = Vec::new();
    let mut lengths = Vec::with_capacity(rows.len());
    chunks.append(cell, page, rows, &mut bytes, &mut lengths).map_err(VarError::Segment)?;
    bytes_array(data, bytes, lengths, nulls).map_err(VarError::Other)
}

/// [`shard_plan::arrays::bytes_array`], with a quicker check of strings.
pub(crate) fn bytes_array(data: DataType, bytes: Vec<u8>, lengths: Vec<usize>, nulls: Option<NullBuffer>) -> Result<ArrayRef> {
    let is_text = matches!(data, DataType::String | DataType::Json);
    match if is_text { strings::array(bytes, &lengths, nulls) } else { Err((bytes, nulls)) } {
        Ok(array) => Ok(Arc::new(array)),
        Err((bytes, nulls)) => Ok(shard_plan::arrays::bytes_array(data, bytes, lengths, nulls)?),
    }
}

/// The rows of a condition that are true, as a bit buffer.
pub(crate) fn true_bits(condition: &BooleanArray) -> BooleanBuffer {
    match condition.nulls() {
        Some(nulls) => condition.values() & nulls.inner(),
        None => condition.values().clone(),
    }
}

/// Whether an array is a list.
pub(crate) fn as_list(array: &ArrayRef) -> Option<&ListArray> {
    array.as_list_opt::<i32>()
}
