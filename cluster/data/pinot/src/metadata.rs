//! The columns that `metadata.properties` describes.

use crate::error::{Error, Result, ensure, shorten};
use crate::properties::Properties;
use arrow_schema::{DataType as Arrow, Field, TimeUnit};
use std::collections::BTreeSet;

const COLUMNS_MAX: usize = 10_000;
const COLUMN_LISTS: [&str; 5] = [
    "segment.dimension.column.names",
    "segment.metric.column.names",
    "segment.datetime.column.names",
    "segment.complex.column.names",
    "segment.time.column.name",
];
/// Old segments list these without storing them.
const VIRTUAL_COLUMNS: [&str; 3] = ["$docId", "$hostName", "$segmentName"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum DataType {
    Int,
    Long,
    Float,
    Double,
    Boolean,
    Timestamp,
    /// Decoded to text, because each value has its own scale.
    BigDecimal,
    String,
    Json,
    Bytes,
    /// Decoded to the text of a JSON object.
    Map,
}

impl DataType {
    fn parse(name: &str) -> Result<DataType> {
        Ok(match name {
            "INT" => DataType::Int,
            "LONG" => DataType::Long,
            "FLOAT" => DataType::Float,
            "DOUBLE" => DataType::Double,
            "BOOLEAN" => DataType::Boolean,
            "TIMESTAMP" => DataType::Timestamp,
            "BIG_DECIMAL" => DataType::BigDecimal,
            "STRING" => DataType::String,
            "JSON" => DataType::Json,
            "BYTES" => DataType::Bytes,
            "MAP" => DataType::Map,
            _ => return Err(Error::Unsupported(format!("the data type {:?}", shorten(name)))),
        })
    }

    /// The stored size of a value, if it is fixed.
    pub(crate) fn width(self) -> Option<usize> {
        match self {
            DataType::Int | DataType::Float | DataType::Boolean => Some(4),
            DataType::Long | DataType::Double | DataType::Timestamp => Some(8),
            _ => None,
        }
    }
}

#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Column {
    pub name: String,
    pub data_type: DataType,
    pub multi_value: bool,
    pub(crate) dictionary: Option<DictionaryEncoding>,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct DictionaryEncoding {
    pub cardinality: usize,
    pub longest_value: usize,
    pub id_bits: usize,
    /// Over all rows.
    pub id_count: usize,
    pub sorted: bool,
}

impl Column {
    /// The field of the decoded arrays.
    pub fn field(&self) -> Field {
        let item = match self.data_type {
            DataType::Int => Arrow::Int32,
            DataType::Long => Arrow::Int64,
            DataType::Float => Arrow::Float32,
            DataType::Double => Arrow::Float64,
            DataType::Boolean => Arrow::Boolean,
            DataType::Timestamp => Arrow::Timestamp(TimeUnit::Millisecond, Some("+00:00".into())),
            DataType::Bytes => Arrow::Binary,
            DataType::BigDecimal | DataType::String | DataType::Json | DataType::Map => Arrow::Utf8,
        };
        Field::new(&self.name, if self.multi_value { Arrow::new_list(item, true) } else { item }, true)
    }

    fn parse(properties: &Properties, name: &str, rows: usize) -> Result<Column> {
        let key = |suffix: &str| format!("column.{name}.{suffix}");
        let count = |suffix: &str| properties.require::<u32>(&key(suffix)).map(|count| count as usize);
        let flag = |suffix: &str| properties.require::<bool>(&key(suffix));
        ensure(count("totalDocs")? == rows, "the column and the segment have different row counts")?;
        let data_type = DataType::parse(&properties.require::<String>(&key("dataType"))?)?;
        let dictionary = if rows > 0 && flag("hasDictionary")? {
            Some(DictionaryEncoding {
                cardinality: count("cardinality")?,
                longest_value: data_type.width().map_or_else(|| count("lengthOfEachEntry"), Ok)?,
                id_bits: count("bitsPerElement")?,
                id_count: count("totalNumberOfEntries")?,
                sorted: flag("isSorted")?,
            })
        } else {
            None
        };
        Ok(Column { name: name.to_owned(), data_type, multi_value: !flag("isSingleValues")?, dictionary })
    }
}

/// Ordered by name, as in Pinot's `SELECT *`.
pub(crate) fn columns(properties: &Properties, rows: usize) -> Result<Vec<Column>> {
    let mut names = BTreeSet::new();
    for name in COLUMN_LISTS.iter().flat_map(|key| properties.list(key)) {
        names.insert(name?);
        if names.len() > COLUMNS_MAX {
            return Err(Error::TooLarge(format!("it has more than {COLUMNS_MAX} columns")));
        }
    }
    names.retain(|name| !VIRTUAL_COLUMNS.contains(&name.as_str()));
    ensure(!names.is_empty(), "its metadata lists no column")?;
    names.iter().map(|name| Column::parse(properties, name, rows).map_err(|error| error.in_column(name))).collect()
}
