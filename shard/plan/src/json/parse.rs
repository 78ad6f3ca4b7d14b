//! Parses with serde_json, and looks up the text of each number that it hands over as a double.

use super::number::{Numbers, compare, is_short};
use super::{Map, Value};
use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use std::fmt;

impl Value {
    pub fn parse(text: &str) -> serde_json::Result<Value> {
        let mut parser = serde_json::Deserializer::from_str(text);
        let value = parser.deserialize_any(&mut Builder { numbers: Numbers(text), integers: 0 })?;
        parser.end().map(|()| value)
    }
}

struct Builder<'a> {
    numbers: Numbers<'a>,
    /// Those that were parsed since `numbers` last advanced.
    integers: usize,
}

impl<'de> DeserializeSeed<'de> for &mut Builder<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, parser: D) -> Result<Value, D::Error> {
        parser.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for &mut Builder<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, flag: bool) -> Result<Value, E> {
        Ok(Value::Bool(flag))
    }

    fn visit_i64<E>(self, number: i64) -> Result<Value, E> {
        self.integers += 1;
        Ok(Value::Number(number.into()))
    }

    fn visit_u64<E>(self, number: u64) -> Result<Value, E> {
        self.integers += 1;
        Ok(Value::Number(number.into()))
    }

    fn visit_f64<E: Error>(self, rounded: f64) -> Result<Value, E> {
        let text = self.numbers.nth(std::mem::take(&mut self.integers)).ok_or_else(|| E::custom("invalid number"))?;
        if is_short(text) {
            return Ok(rounded.into());
        }
        // serde_json does not always find the nearest double.
        let nearest = text.parse::<f64>().map_err(|_| E::custom("invalid number"))?;
        let nearest = serde_json::Number::from_f64(nearest).ok_or_else(|| E::custom("number out of range"))?;
        let is_exact = text.contains(['.', 'e', 'E']) && compare(text, &nearest.to_string()).is_eq();
        Ok(if is_exact { Value::Number(nearest) } else { Value::LongNumber(text.to_ascii_lowercase()) })
    }

    fn visit_str<E>(self, text: &str) -> Result<Value, E> {
        Ok(Value::String(text.to_owned()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<Value, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = elements.next_element_seed(&mut *self)? {
            items.push(item);
        }
        Ok(Value::Array(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Value, A::Error> {
        let mut object = Map::default();
        while let Some(key) = members.next_key()? {
            object.insert(key, members.next_value_seed(&mut *self)?);
        }
        Ok(Value::Object(object))
    }
}
