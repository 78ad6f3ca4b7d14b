//! A table's upsert or dedup settings, and the fixed-width encoding of its keys and comparison values.

use super::long_values::LongValues;
use arrow_array::cast::AsArray;
use arrow_array::types::{Float32Type, Float64Type, Int32Type, Int64Type, TimestampMillisecondType};
use arrow_array::{Array, ArrayRef, Float64Array, RecordBatch};
use arrow_buffer::BooleanBuffer;
use cluster_ingest::delete_markers;
use cluster_ingest::stream_segment::WATERMARK_COLUMN;
use cluster_types::upsert_config::{MergeStrategy, UpsertConfig};
use cluster_types::{Schema, TableConfig, feature_level};
use segfmt::value::{from_ordered_f64, normalize_f64};
use segfmt::{ColumnSpec, DataType, Physical, ScalarRef};
use std::collections::BTreeMap;
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

const NUMBER_BYTES: usize = 8;
const HASH_BYTES: usize = 16;
pub(super) const KEY_BYTES_MAX: usize = HASH_BYTES;
/// The index holds this many leading bytes of a comparison string, padded with zeros.
const PREFIX_BYTES: usize = 40;

#[derive(Debug, Clone)]
pub(crate) struct KeyRules {
    /// `None` for dedup.
    pub upsert: Option<UpsertConfig>,
    /// Other replicas may be servers of feature level 4, so their rules apply: the watermark is the greatest value so
    /// far, a key's TTL starts at its own value, an empty list is a value, and only the bytes in the index are compared.
    pub legacy: bool,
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
    /// For each row, a bit for each comparison column that it sets. Empty unless there are several.
    set_columns: Vec<u16>,
    /// By row and comparison column, the values that `versions` does not determine.
    long_values: BTreeMap<(usize, usize), Box<[u8]>>,
    deleted: Option<BooleanBuffer>,
    watermarks: Option<Float64Array>,
}

impl EncodedKeys {
    pub fn key(&self, row: usize) -> &[u8] {
        &self.keys[row * self.key_bytes..][..self.key_bytes]
    }

    /// The comparison values, each in bytes that sort as it does. Null is all zeros.
    pub fn version(&self, row: usize) -> &[u8] {
        &self.versions[row * self.version_bytes..][..self.version_bytes]
    }

    fn sets(&self, row: usize, column: usize) -> bool {
        self.set_columns.get(row).is_none_or(|bits| bits & (1 << column) != 0)
    }

    fn long_value(&self, row: usize, column: usize) -> Option<&[u8]> {
        self.long_values.get(&(row, column)).map(|value| &**value)
    }

    pub fn is_deleted(&self, row: usize) -> bool {
        self.deleted.as_ref().is_some_and(|flags| flags.value(row))
    }

    /// Only a row that was read from a file can have one.
    pub fn watermark(&self, row: usize) -> Option<f64> {
        self.watermarks.as_ref().filter(|values| values.is_valid(row)).map(|values| values.value(row))
    }
}

impl KeyRules {
    /// `level` is the cluster's feature level.
    pub fn of(config: &TableConfig, schema: &Schema, level: u32) -> cluster_types::Result<Option<KeyRules>> {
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
        let legacy = level < feature_level::UPSERT_HISTORY;
        Ok(Some(KeyRules { upsert, legacy, columns, key, comparison, delete, ttl, deleted_ttl }))
    }

    /// Equal for rules that derive the same index from the same stored rows.
    pub fn fingerprint(&self) -> u64 {
        let names = |specs: &[ColumnSpec]| specs.iter().map(|spec| &*spec.name).collect::<Vec<_>>().join("\0");
        let columns = [&self.key[..], &self.comparison[..], self.delete.as_slice()].map(names).join("\n");
        let differs_from_legacy = !self.legacy && (self.keys_expire() || self.version_bytes() > NUMBER_BYTES);
        let expiry = format!("{} {}{}", self.ttl, self.deleted_ttl, if differs_from_legacy { " 2" } else { "" });
        xxh3_64(format!("{columns}\n{} {expiry}", self.upsert.is_some()).as_bytes())
    }

    /// Equal for rules that store the same rows for the same messages.
    pub fn merge_rules(&self) -> (Option<&UpsertConfig>, bool) {
        (self.upsert.as_ref(), self.legacy)
    }

    pub fn stores_watermarks(&self) -> bool {
        self.keys_expire() && !self.legacy
    }

    /// Whether a row inherits values from the one that it replaces.
    pub(super) fn merges(&self) -> bool {
        let mut strategies = self.upsert.iter().flat_map(|upsert| &upsert.strategies);
        strategies.any(|strategy| *strategy != MergeStrategy::ForceOverwrite)
    }

    /// The columns that are read from a file to index its rows.
    pub(super) fn stored_columns(&self) -> Vec<ColumnSpec> {
        let mut columns = self.indexed_columns();
        columns.extend(self.stores_watermarks().then(|| ColumnSpec::new(WATERMARK_COLUMN, DataType::Double)));
        columns
    }

    /// The columns that the index is built from.
    pub fn indexed_columns(&self) -> Vec<ColumnSpec> {
        self.key.iter().chain(&self.comparison).chain(&self.delete).cloned().collect()
    }

    /// A single number is stored as it is, and any other key as a 128-bit hash.
    pub(super) fn key_bytes(&self) -> usize {
        if matches!(&self.key[..], [only] if width(only) == NUMBER_BYTES) { NUMBER_BYTES } else { HASH_BYTES }
    }

    fn version_bytes(&self) -> usize {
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
        let deleted = self.delete.as_ref().map(|spec| delete_markers(&**column(spec)));
        let watermarks =
            batch.column_by_name(WATERMARK_COLUMN).map(|array| array.as_primitive::<Float64Type>().clone());
        let versions = vec![0; batch.num_rows() * version_bytes];
        let set_columns = vec![0; if self.comparison.len() > 1 { batch.num_rows() } else { 0 }];
        let long_values = BTreeMap::new();
        let mut encoded =
            EncodedKeys { keys, key_bytes, versions, version_bytes, set_columns, long_values, deleted, watermarks };
        self.encode_versions(batch, &mut encoded);
        encoded
    }

    fn encode_versions(&self, batch: &RecordBatch, out: &mut EncodedKeys) {
        let mut start = 0;
        for (column, spec) in self.comparison.iter().enumerate() {
            let width = width(spec);
            for_each_value(&batch[spec.name.as_str()], spec.data_type, |row, value| {
                let Some(value) = value else {
                    return;
                };
                let version = &mut out.versions[row * out.version_bytes + start..][..width];
                write_ordered(value, version);
                if let Some(bits) = out.set_columns.get_mut(row)
                    && (!self.legacy || version.iter().any(|byte| *byte != 0))
                {
                    *bits |= 1 << column;
                }
                if let ScalarRef::Bytes(bytes) = value
                    && !self.legacy
                    && (bytes.len() > PREFIX_BYTES || bytes.ends_with(&[0]))
                {
                    out.long_values.insert((row, column), bytes.into());
                }
            });
            start += width;
        }
    }

    /// Also compares the delete markers, and the times that decide whether a row replaced its key or found it expired.
    pub fn have_same_keys(&self, one: &RecordBatch, other: &RecordBatch) -> bool {
        let (one, other) = (self.encode(one), self.encode(other));
        let times_matter = self.upsert.is_some() && self.ttl.is_finite();
        one.keys == other.keys && one.deleted == other.deleted && (!times_matter || one.versions == other.versions)
    }

    /// Moves `stored` on to a row, unless that is older. Of several comparison columns, only those that it sets count.
    pub(super) fn advance(&self, stored: &mut [u8], long: &LongValues, rows: &EncodedKeys, row: usize) -> bool {
        let new = rows.version(row);
        let ranges = self.comparison.iter().scan(0, |end, spec| {
            *end += width(spec);
            Some(*end - width(spec)..*end)
        });
        let set = ranges.enumerate().filter(|(column, _)| rows.sets(row, *column));
        let wins_tie = |column| long.is_empty() || rows.long_value(row, column) >= long.get(rows.key(row), column);
        let is_newer = set.clone().all(|(column, at)| {
            let order = new[at.clone()].cmp(&stored[at]);
            order.is_gt() || (order.is_eq() && wins_tie(column))
        });
        if is_newer {
            set.for_each(|(_, at)| stored[at.clone()].copy_from_slice(&new[at]));
        }
        is_newer
    }

    /// Records those of an accepted row. `is_new`: the row inherits no values.
    pub(super) fn store_long_values(&self, long: &mut LongValues, rows: &EncodedKeys, row: usize, is_new: bool) {
        if long.is_empty() && rows.long_values.is_empty() {
            return;
        }
        for column in (0..self.comparison.len()).filter(|column| is_new || rows.sets(row, *column)) {
            long.set(rows.key(row), column, rows.long_value(row, column));
        }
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

    /// The bytes of an index entry's value: the comparison values and, if keys expire, the start of the TTL.
    pub(super) fn value_bytes(&self) -> usize {
        self.version_bytes() + if self.keys_expire() { NUMBER_BYTES } else { 0 }
    }

    /// A late row's TTL starts at the watermark, so that the next versions of its key still find it.
    pub(super) fn start_ttl(&self, value: &mut [u8], watermark: f64) {
        if self.keys_expire() {
            let (version, start) = value.split_at_mut(NUMBER_BYTES);
            let time = self.time(version);
            start.copy_from_slice(&if self.legacy { time } else { time.max(watermark) }.to_le_bytes());
        }
    }

    pub(super) fn is_expired(&self, value: &[u8], deleted: bool, watermark: f64) -> bool {
        let start = value.last_chunk().filter(|_| self.keys_expire()).map(|start| f64::from_le_bytes(*start));
        start.is_some_and(|start| start < watermark - if deleted { self.deleted_ttl } else { self.ttl })
    }
}

/// The columns that a table's primary-key index is built from. Empty if it has none.
pub(crate) fn key_index_columns(config: &TableConfig, schema: &Schema) -> cluster_types::Result<Vec<ColumnSpec>> {
    let rules =
        if config.has_primary_key_index() { KeyRules::of(config, schema, feature_level::LATEST)? } else { None };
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
