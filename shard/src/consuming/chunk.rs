//! An immutable run of rows of a consuming segment, which queries scan as a source of one block.

use crate::error::Result;
use crate::exec::read::{concat, read_column};
use crate::source::encode::{encode, type_of};
use crate::source::{ColumnHandle, ColumnKind, DOC_ID, HiddenColumns, PARTITION_ID, RowSource};
use arrow_array::{Array, ArrayRef, Int32Array, new_null_array};
use segfmt::{BLOCK_ROWS, Codec, ColumnSpec, EncodingHint, Physical};
use shard_plan::cast::cast_array;
use shard_plan::memory::column_bytes;
use shard_plan::{Scalar, Type};
use std::collections::HashMap;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

/// What the chunks of one segment and schema version share.
#[derive(Debug)]
pub(super) struct Layout {
    pub name: String,
    pub partition: u32,
    pub columns: Vec<ColumnSpec>,
    positions: HashMap<String, usize>,
    /// Per column: a query has read it since the last full block.
    queried: Vec<AtomicBool>,
}

impl Layout {
    pub fn new(name: &str, partition: u32, columns: Vec<ColumnSpec>) -> Arc<Layout> {
        let positions = columns.iter().map(|spec| spec.name.clone()).zip(0..).collect();
        let queried = columns.iter().map(|_| AtomicBool::new(false)).collect();
        Arc::new(Layout { name: name.to_owned(), partition, columns, positions, queried })
    }

    pub fn position(&self, column: &str) -> Option<usize> {
        self.positions.get(column).copied()
    }
}

#[derive(Debug)]
pub(super) struct Chunk {
    layout: Arc<Layout>,
    /// Row numbers in the segment.
    pub range: Range<u32>,
    /// Empty in a full block, which keeps only the encoded form.
    arrays: Vec<ArrayRef>,
    encoded: Vec<OnceLock<ColumnHandle>>,
    hidden: HiddenColumns,
    bytes: AtomicU64,
}

impl Chunk {
    /// `parts` returns the rows of the column at a position, in any number of arrays.
    pub fn new(layout: &Arc<Layout>, range: Range<u32>, parts: impl Fn(usize) -> Vec<ArrayRef>) -> Result<Chunk> {
        let encoded = layout.columns.iter().map(|_| OnceLock::new()).collect();
        let (arrays, hidden, bytes) = Default::default();
        let mut chunk = Chunk { layout: layout.clone(), range, arrays, encoded, hidden, bytes };
        for (at, spec) in layout.columns.iter().enumerate() {
            if chunk.range.len() == BLOCK_ROWS as usize {
                chunk.encoded[at] = chunk.encode(spec, &parts(at), layout.queried[at].swap(false, Relaxed))?.into();
            } else {
                chunk.arrays.push(concat(type_of(spec), &parts(at))?);
            }
        }
        *chunk.bytes.get_mut() += column_bytes(&chunk.arrays) as u64;
        Ok(chunk)
    }

    pub fn bytes(&self) -> u64 {
        self.bytes.load(Relaxed)
    }

    /// Encodes the columns that queries are reading, so that they do not have to.
    pub fn encode_queried(&self) {
        for at in (0..self.arrays.len()).filter(|at| self.layout.queried[*at].load(Relaxed)) {
            self.encoded(at);
        }
    }

    /// A column of a chunk that is not a full block.
    pub fn array(&self, spec: &ColumnSpec) -> ArrayRef {
        let cast = |at: usize| cast_array(&self.arrays[at], type_of(&self.layout.columns[at]), type_of(spec), true);
        // Only several forced schema changes within one chunk can lead to a type with no cast.
        let array = self.layout.position(&spec.name).and_then(|at| cast(at).ok());
        array.unwrap_or_else(|| new_null_array(&type_of(spec).arrow(), self.range.len()))
    }

    /// Reads strictly ascending rows, numbered as in the segment.
    pub fn read(&self, spec: &ColumnSpec, rows: &[u32]) -> Result<Vec<ArrayRef>> {
        let column = |at| if self.arrays.is_empty() { self.encoded(at).clone() } else { self.unencoded(at) };
        let rows: Vec<u32> = rows.iter().map(|row| row - self.range.start).collect();
        read_column(self.layout.position(&spec.name).map(column), spec, self.rows_per_block(), &rows)
    }

    /// A column of a full block, if it can be decoded in bulk.
    pub fn read_block(&self, spec: &ColumnSpec) -> Result<Option<ArrayRef>> {
        let at = self.layout.position(&spec.name).filter(|_| self.arrays.is_empty());
        let at = at.filter(|at| type_of(&self.layout.columns[*at]) == type_of(spec));
        at.map_or(Ok(None), |at| crate::exec::read_block::first_block(self.encoded(at)))
    }

    fn unencoded(&self, at: usize) -> ColumnHandle {
        let (ty, array) = (type_of(&self.layout.columns[at]), self.arrays[at].clone());
        ColumnHandle { ty, has_nulls: array.null_count() > 0, kind: ColumnKind::Arrays([array].into()) }
    }

    fn encoded(&self, at: usize) -> &ColumnHandle {
        self.encoded[at].get_or_init(|| {
            self.encode(&self.layout.columns[at], &self.arrays[at..=at], true).unwrap_or_else(|error| {
                tracing::warn!(%error, "scanning a column of a consuming segment without encoding it");
                self.unencoded(at)
            })
        })
    }

    /// Indexes and slow codecs are left to the final build.
    fn encode(&self, spec: &ColumnSpec, arrays: &[ArrayRef], queried: bool) -> Result<ColumnHandle> {
        // In few rows most strings are distinct, but only a dictionary lets predicate results be cached.
        let wants_dictionary = spec.inverted || (queried && spec.data_type.physical() == Physical::Var);
        let encoding = match spec.encoding {
            EncodingHint::Raw { .. } => EncodingHint::Raw { codec: Codec::default() },
            _ if wants_dictionary => EncodingHint::Dictionary,
            hint => hint,
        };
        let spec = ColumnSpec { encoding, inverted: false, range: false, bloom: None, partition: None, ..spec.clone() };
        let (column, bytes) = encode(self.name(), &spec, arrays, self.rows_per_block())?;
        self.bytes.fetch_add(bytes, Relaxed);
        Ok(column)
    }
}

impl RowSource for Chunk {
    fn name(&self) -> &str {
        &self.layout.name
    }

    fn rows(&self) -> u64 {
        self.range.len() as u64
    }

    fn rows_per_block(&self) -> u32 {
        (self.range.len() as u32).next_multiple_of(512)
    }

    fn column_for_rows(&self, name: &str) -> Option<ColumnHandle> {
        let Some(at) = self.layout.position(name) else { return self.column(name) };
        self.layout.queried[at].store(true, Relaxed);
        Some(self.encoded[at].get().cloned().unwrap_or_else(|| self.unencoded(at)))
    }

    fn column(&self, name: &str) -> Option<ColumnHandle> {
        if let Some(at) = self.layout.position(name) {
            self.layout.queried[at].store(true, Relaxed);
            return Some(self.encoded(at).clone());
        }
        let (ty, kind) = if name.eq_ignore_ascii_case(DOC_ID) {
            let ids: ArrayRef = Arc::new(Int32Array::from_iter_values(self.range.clone().map(|row| row as i32)));
            (Type::INT, ColumnKind::Arrays([ids].into()))
        } else if name.eq_ignore_ascii_case(PARTITION_ID) {
            (Type::STRING, ColumnKind::Constant(Scalar::String(self.layout.partition.to_string().into())))
        } else {
            return self.hidden.column(name);
        };
        Some(ColumnHandle { ty, kind, has_nulls: false })
    }

    fn hidden_columns(&self) -> Option<&HiddenColumns> {
        Some(&self.hidden)
    }
}
