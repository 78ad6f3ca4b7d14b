//! A table's upsert or dedup settings, and the fixed-width encoding of its keys and comparison values.

use arrow_array::cast::AsArray;
use arrow_array::types::{Float32Type, Float64Type, Int32Type, Int64Type, TimestampMillisecondType};
use arrow_array::{Array, ArrayRef, BooleanArray, RecordBatch};
use cluster_types::upsert_config::UpsertConfig;
use cluster_types::{Schema, TableConfig};
use segfmt::value::{from_ordered_f64, normalize_f64};
use segfmt::{ColumnSpec, DataType, Physical, ScalarRef};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

const NUMBER_BYTES: usize = 8;
const HASH_BYTES: usize = 16;
/// Strings in a comparison column are compared by this many leading bytes.
const PREFIX_BYTES: usize = 40;

#[derive(Debug, Clone)]
pub(crate) struct KeyRules {
    /// `None` for dedup.
    pub upsert: Option<UpsertConfig>,
    pub(super) columns: Vec<ColumnSpec>,
    key: Vec<ColumnSpec>,
    comparison: Vec<ColumnSpec>,
    delete: Option<ColumnSpec>,
    /// Infinite if keys never expire.
    ttl: f64,
    deleted_ttl: f64,
}

/// The rows of a batch as the index sees them.
pub(super) struct EncodedKeys {
    keys: Vec<u8>,
    key_bytes: usize,
    versions: Vec<u8>,
    version_bytes: usize,
    deleted: Option<BooleanArray>,
}

impl EncodedKeys {
    pub fn key(&self, row: usize) -> &[u8] {
        &self.keys[row * self.key_bytes..][..self.key_bytes]
    }

    /// The comparison values, each in bytes that sort as it does. Null is all zeros.
    pub fn version(&self, row: usize) -> &[u8] {
        &self.versions[row * self.version_bytes..][..self.version_bytes]
    }

    pub fn is_deleted(&self, row: usize) -> bool {
        self.deleted.as_ref().is_some_and(|flags| flags.is_valid(row) && flags.value(row))
    }
}

impl KeyRules {
    pub fn of(config: &TableConfig, schema: &Schema) -> cluster_types::Result<Option<KeyRules>> {
        let (columns, upsert) = (config.column_specs(schema)?, config.upsert(schema)?);
        let specs = |positions: &[usize]| positions.iter().map(|at| columns[*at].clone()).collect::<Vec<_>>();
        let (key, comparison, ttl) = match (&upsert, config.dedup(schema)?) {
            (Some(upsert), _) => (specs(&upsert.key_columns), specs(&upsert.comparison_columns), upsert.metadata_ttl),
            (None, Some(dedup)) => {
                let (time, ttl) = dedup.ttl.unzip();
                (specs(&dedup.key_columns), specs(time.as_slice()), ttl)
            }
            (None, None) => return Ok(None),
        };
        let ttl = ttl.unwrap_or(f64::INFINITY);
        let deleted_ttl = upsert.as_ref().and_then(|upsert| upsert.deleted_keys_ttl).map_or(ttl, |own| own.min(ttl));
        let delete = upsert.as_ref().and_then(|upsert| upsert.delete_column).map(|at| columns[at].clone());
        Ok(Some(KeyRules { upsert, columns, key, comparison, delete, ttl, deleted_ttl }))
    }

    /// Equal for rules that derive the same index from the same stored rows.
    pub fn fingerprint(&self) -> u64 {
        let names = |specs: &[ColumnSpec]| specs.iter().map(|spec| &*spec.name).collect::<Vec<_>>().join("\0");
        let columns = [&self.key[..], &self.comparison[..], self.delete.as_slice()].map(names).join("\n");
        xxh3_64(format!("{columns}\n{} {} {}", self.upsert.is_some(), self.ttl, self.deleted_ttl).as_bytes())
    }

    /// The columns that the index is built from.
    pub(super) fn indexed_columns(&self) -> Vec<ColumnSpec> {
        self.key.iter().chain(&self.comparison).chain(&self.delete).cloned().collect()
    }

    /// A single number is stored as it is, and any other key as a 128-bit hash.
    pub(super) fn key_bytes(&self) -> usize {
        if matches!(&self.key[..], [only] if width(only) == NUMBER_BYTES) { NUMBER_BYTES } else { HASH_BYTES }
    }

    pub(super) fn version_bytes(&self) -> usize {
        self.comparison.iter().map(width).sum()
    }

    pub(super) fn encode(&self, batch: &RecordBatch) -> EncodedKeys {
        let column = |spec: &ColumnSpec| batch.column_by_name(&spec.name).expect("a batch has the indexed columns");
        let (key_bytes, version_bytes) = (self.key_bytes(), self.version_bytes());
        let (mut keys, mut input) = (vec![0; batch.num_rows() * key_bytes], Vec::new());
        for spec in &self.key {
            for_each_value(column(spec), spec.data_type, |row, value| {
                let key = &mut keys[row * key_bytes..][..key_bytes];
                let value = value.unwrap_or_else(|| spec.default_null.as_scalar());
                if key_bytes == NUMBER_BYTES {
                    return write_ordered(value, key);
                }
                input.clear();
                input.extend_from_slice(key);
                match value {
                    ScalarRef::Bytes(bytes) => input.extend_from_slice(bytes),
                    number => input.extend(number.ordered_key().to_be_bytes()),
                }
                key.copy_from_slice(&xxh3_128(&input).to_le_bytes());
            });
        }
        let (mut versions, mut start) = (vec![0; batch.num_rows() * version_bytes], 0);
        for spec in &self.comparison {
            for_each_value(column(spec), spec.data_type, |row, value| {
                if let Some(value) = value {
                    write_ordered(value, &mut versions[row * version_bytes + start..]);
                }
            });
            start += width(spec);
        }
        let deleted = self.delete.as_ref().map(|spec| column(spec).as_boolean().clone());
        EncodedKeys { keys, key_bytes, versions, version_bytes, deleted }
    }

    /// Moves `stored` on to `new`, unless `new` is older. Of several comparison columns, only those that `new` sets count.
    pub(super) fn advance(&self, stored: &mut [u8], new: &[u8]) -> bool {
        let ranges = self.comparison.iter().scan(0, |end, spec| {
            *end += width(spec);
            Some(*end - width(spec)..*end)
        });
        let set = ranges.filter(|at| self.comparison.len() == 1 || new[at.clone()].iter().any(|byte| *byte != 0));
        let is_newer = set.clone().all(|at| new[at.clone()] >= stored[at]);
        if is_newer {
            set.for_each(|at| stored[at.clone()].copy_from_slice(&new[at]));
        }
        is_newer
    }

    pub(super) fn keys_expire(&self) -> bool {
        self.deleted_ttl.is_finite()
    }

    /// The comparison value of a table whose keys expire.
    pub(super) fn time(&self, version: &[u8]) -> f64 {
        let ordered = u64::from_be_bytes(version.try_into().expect("a TTL needs one numeric comparison column"));
        match self.comparison[0].data_type.physical() {
            Physical::Float => from_ordered_f64(ordered),
            _ => (ordered ^ (1 << 63)) as i64 as f64,
        }
    }

    pub(super) fn is_expired(&self, version: &[u8], deleted: bool, watermark: f64) -> bool {
        self.keys_expire() && self.time(version) < watermark - if deleted { self.deleted_ttl } else { self.ttl }
    }
}

/// The columns that a table's primary-key index is built from. Empty if it has none.
pub(crate) fn key_index_columns(config: &TableConfig, schema: &Schema) -> cluster_types::Result<Vec<ColumnSpec>> {
    let rules = if config.has_primary_key_index() { KeyRules::of(config, schema)? } else { None };
    Ok(rules.map(|rules| rules.indexed_columns()).unwrap_or_default())
}

fn width(spec: &ColumnSpec) -> usize {
    if spec.data_type.physical() == Physical::Var { PREFIX_BYTES } else { NUMBER_BYTES }
}

fn write_ordered(value: ScalarRef<'_>, out: &mut [u8]) {
    match value {
        ScalarRef::Bytes(bytes) => {
            let length = bytes.len().min(PREFIX_BYTES);
            out[..length].copy_from_slice(&bytes[..length]);
        }
        number => out[..NUMBER_BYTES].copy_from_slice(&number.ordered_key().to_be_bytes()),
    }
}

fn for_each_value<'a>(array: &'a ArrayRef, data_type: DataType, visit: impl FnMut(usize, Option<ScalarRef<'a>>)) {
    fn each<'a, T>(
        values: impl IntoIterator<Item = Option<T>>,
        convert: impl Fn(T) -> ScalarRef<'a>,
        mut visit: impl FnMut(usize, Option<ScalarRef<'a>>),
    ) {
        values.into_iter().enumerate().for_each(|(row, value)| visit(row, value.map(&convert)));
    }
    let float = |value: f64| ScalarRef::Float(normalize_f64(value));
    match data_type {
        DataType::Int => each(array.as_primitive::<Int32Type>(), |value| ScalarRef::Int(value.into()), visit),
        DataType::Long => each(array.as_primitive::<Int64Type>(), ScalarRef::Int, visit),
        DataType::Timestamp => each(array.as_primitive::<TimestampMillisecondType>(), ScalarRef::Int, visit),
        DataType::Boolean => each(array.as_boolean(), |value| ScalarRef::Int(value.into()), visit),
        DataType::Float => each(array.as_primitive::<Float32Type>(), |value| float(value.into()), visit),
        DataType::Double => each(array.as_primitive::<Float64Type>(), float, visit),
        DataType::String | DataType::Json => {
            each(array.as_string::<i32>(), |value: &'a str| ScalarRef::Bytes(value.as_bytes()), visit);
        }
        DataType::Bytes => each(array.as_binary::<i32>(), ScalarRef::Bytes, visit),
        DataType::BigDecimal => each(array.as_binary::<i64>(), ScalarRef::Bytes, visit),
    }
}
