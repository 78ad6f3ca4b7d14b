//! Column types that are stored as another type.

use crate::FieldJson;
use segfmt::{DataType, Value};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogicalType {
    /// String keys and values of one type, stored as a JSON object.
    Map(DataType),
    /// Stored as a STRING in lower case with hyphens, which sorts like its 16 bytes.
    Uuid,
}

impl LogicalType {
    /// `None` for all other types, including maps of arrays or maps.
    pub(crate) fn of(field: &FieldJson) -> Option<LogicalType> {
        match field.data_type.as_str() {
            "UUID" => Some(LogicalType::Uuid),
            "MAP" => {
                let value = field.other.get("childFieldSpecs")?.get("value")?;
                let single = field.single_value_field && value["singleValueField"] != false;
                DataType::from_pinot_name(value["dataType"].as_str()?).filter(|_| single).map(LogicalType::Map)
            }
            _ => None,
        }
    }

    pub(crate) fn stored(self) -> DataType {
        match self {
            LogicalType::Map(_) => DataType::Json,
            LogicalType::Uuid => DataType::String,
        }
    }

    pub(crate) fn default_null(self) -> Value {
        match self {
            LogicalType::Map(_) => Value::Json("{}".into()),
            LogicalType::Uuid => Value::String("00000000-0000-0000-0000-000000000000".into()),
        }
    }
}

const DATE_KEY: &str = "logicalType";

/// A DATE keeps the `dataType` TIMESTAMP, so that Pinot's clients can read the schema.
impl FieldJson {
    pub(crate) fn is_date(&self) -> bool {
        self.data_type == "TIMESTAMP" && self.other.get(DATE_KEY).is_some_and(|value| value == "DATE")
    }

    /// Declares a TIMESTAMP field to be a DATE.
    pub fn make_date(&mut self) {
        self.other.insert(DATE_KEY.to_owned(), "DATE".into());
    }
}
