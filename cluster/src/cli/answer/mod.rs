//! A broker's answer, read as it comes: each row goes on at once, only what stands beside the rows is kept.
//!
//! Values stay the text that the broker wrote, so that no number loses a digit on its way to the reader.

pub(super) mod dates;
pub mod file;
pub mod parquet;
pub mod print;
pub mod table;

use anyhow::{Result, anyhow};
use serde::de::{DeserializeSeed, Deserializer, Error as _, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_json::{Map, Value};
use std::fmt;
use std::io::{BufReader, Read};
use std::sync::atomic::{AtomicBool, Ordering};

/// Takes the parts of an answer in the order in which they come.
pub trait Sink {
    fn columns(&mut self, columns: &Columns) -> Result<()>;
    fn row(&mut self, row: &RawValue) -> Result<()>;
    /// A field beside the rows.
    fn field(&mut self, name: &str, value: &RawValue) -> Result<()>;
    /// The answer is complete.
    fn end(&mut self) -> Result<()>;
}

/// Pinot's `dataSchema`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Columns {
    pub column_names: Vec<String>,
    pub column_data_types: Vec<String>,
}

/// What an answer says beside its rows, and how many there were.
#[derive(Debug, Default)]
pub struct Summary {
    pub rows: u64,
    pub fields: Map<String, Value>,
}

impl Summary {
    /// Messages of the answer's exceptions; `None` when it is not a broker's answer.
    pub fn errors(&self) -> Option<Vec<String>> {
        let exceptions = self.fields.get("exceptions")?.as_array()?.iter();
        let message = |e: &Value| e["message"].as_str().unwrap_or("an error without a message").to_owned();
        Some(exceptions.map(message).collect())
    }
}

/// Reads an answer into `sink`, until `stopped` is set.
pub fn read(answer: impl Read, sink: &mut dyn Sink, stopped: &AtomicBool) -> Result<Summary> {
    let mut reading = Reading { sink, stopped, summary: Summary::default(), refused: None };
    let mut json = serde_json::Deserializer::from_reader(BufReader::with_capacity(1 << 16, answer));
    let read = Whole(&mut reading).deserialize(&mut json).and_then(|()| json.end());
    match (reading.refused, read) {
        (Some(refused), _) => Err(refused),
        (None, Err(error)) => Err(anyhow!("the answer broke off, or is not a broker's: {error}")),
        (None, Ok(())) => Ok(reading.summary),
    }
}

struct Reading<'a> {
    sink: &'a mut dyn Sink,
    stopped: &'a AtomicBool,
    summary: Summary,
    /// Why the sink takes no more; serde's own errors carry text only.
    refused: Option<anyhow::Error>,
}

impl Reading<'_> {
    fn give<E: serde::de::Error>(&mut self, to: impl FnOnce(&mut dyn Sink) -> Result<()>) -> Result<(), E> {
        to(self.sink).map_err(|error| {
            self.refused = Some(error);
            E::custom("the reader stopped")
        })
    }
}

/// The answer's object.
struct Whole<'r, 'a>(&'r mut Reading<'a>);
/// `resultTable`, which may be null.
struct Table<'r, 'a>(&'r mut Reading<'a>);
/// `rows`.
struct Rows<'r, 'a>(&'r mut Reading<'a>);

impl<'de> DeserializeSeed<'de> for Whole<'_, '_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<(), D::Error> {
        from.deserialize_map(self)
    }
}

impl<'de> Visitor<'de> for Whole<'_, '_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object with resultTable or exceptions")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        while let Some(name) = map.next_key::<String>()? {
            if name == "resultTable" {
                map.next_value_seed(Table(&mut *self.0))?;
                continue;
            }
            let text: Box<RawValue> = map.next_value()?;
            let value = serde_json::from_str(text.get()).map_err(A::Error::custom)?;
            self.0.give(|sink| sink.field(&name, &text))?;
            self.0.summary.fields.insert(name, value);
        }
        Ok(())
    }
}

impl<'de> DeserializeSeed<'de> for Table<'_, '_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<(), D::Error> {
        from.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Table<'_, '_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a table of dataSchema and rows")
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        let mut known = false;
        while let Some(name) = map.next_key::<String>()? {
            match name.as_str() {
                "dataSchema" => {
                    let columns: Columns = map.next_value()?;
                    self.0.give(|sink| sink.columns(&columns))?;
                    known = true;
                }
                "rows" if known => map.next_value_seed(Rows(&mut *self.0))?,
                "rows" => return Err(A::Error::custom("rows came before dataSchema")),
                _ => {
                    map.next_value::<IgnoredAny>()?;
                }
            }
        }
        Ok(())
    }
}

impl<'de> DeserializeSeed<'de> for Rows<'_, '_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<(), D::Error> {
        from.deserialize_seq(self)
    }
}

impl<'de> Visitor<'de> for Rows<'_, '_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an array of rows")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut rows: A) -> Result<(), A::Error> {
        while let Some(row) = rows.next_element::<Box<RawValue>>()? {
            let stopped = self.0.stopped.load(Ordering::Relaxed);
            self.0.give(|sink| if stopped { Err(anyhow!("cancelled")) } else { sink.row(&row) })?;
            self.0.summary.rows += 1;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Writes down what it is given.
    #[derive(Default)]
    struct Log(Vec<String>);

    impl Sink for Log {
        fn columns(&mut self, columns: &Columns) -> Result<()> {
            self.0.push(columns.column_names.join(","));
            Ok(())
        }
        fn row(&mut self, row: &RawValue) -> Result<()> {
            self.0.push(row.get().to_owned());
            Ok(())
        }
        fn field(&mut self, name: &str, value: &RawValue) -> Result<()> {
            self.0.push(format!("{name}={}", value.get()));
            Ok(())
        }
        fn end(&mut self) -> Result<()> {
            Ok(())
        }
    }

    fn log(text: &str, stopped: bool) -> (Result<Summary>, Vec<String>) {
        let mut log = Log::default();
        let read = read(text.as_bytes(), &mut log, &AtomicBool::new(stopped));
        (read, log.0)
    }

    const ANSWER: &str = r#"{"resultTable":{"dataSchema":{"columnNames":["a"],"columnDataTypes":["LONG"]},
        "rows":[[9223372036854775807],[0.1000000000000000055511151231257827]]},"exceptions":[{"message":"late"}],"totalDocs":7}"#;

    #[test]
    fn values_keep_their_digits() {
        let (read, log) = log(ANSWER, false);
        let summary = read.unwrap();
        assert_eq!(log[..3], ["a", "[9223372036854775807]", "[0.1000000000000000055511151231257827]"]);
        assert_eq!((summary.rows, summary.errors().unwrap()), (2, vec!["late".to_owned()]));
        assert_eq!(summary.fields["totalDocs"], 7);
    }

    #[test]
    fn only_a_whole_answer_is_one() {
        let said = |text: &str| format!("{:#}", log(text, false).0.unwrap_err());
        for end in [1, 50, 120, 170, ANSWER.len() - 1] {
            assert!(said(&ANSWER[..end]).contains("broke off"), "{end}");
        }
        assert!(said("<html>").contains("not a broker's"));
        assert!(log("{}", false).0.unwrap().errors().is_none());
        assert_eq!(log(ANSWER, true).0.unwrap_err().to_string(), "cancelled");
    }
}
