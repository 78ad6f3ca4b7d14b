//! The functions behind `map['key']` and `CAST(x AS UUID)`.

use super::define::{Function, Site, kernel};
use super::shapes::build_texts;
use crate::cast::shown;
use crate::error::{Error, Result};
use crate::eval::value::Strings;
use crate::function::{Kernel, Registry};
use crate::limits;
use crate::types::Type;
use serde::de::{Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;
use uuid::Uuid;

pub(super) fn register(registry: &mut Registry) {
    let mut add = |function: Function| registry.add_scalar(Arc::new(function));
    add(Function::new("mapitem", "JSON, TEXT", Type::STRING, map_item));
    add(Function::new("casttouuid", "TEXT", Type::STRING, |_| to_uuid(false)));
    add(Function::new("trycasttouuid", "TEXT", Type::STRING, |_| to_uuid(true)));
}

fn map_item(_: &Site) -> Result<Arc<dyn Kernel>> {
    kernel(|args, rows| {
        let (maps, keys) = (Strings::of(&args[0])?, Strings::of(&args[1])?);
        build_texts(rows, |row| {
            let (Some(map), Some(key)) = (maps.get(row), keys.get(row)) else { return Ok(None) };
            limits::tick(map.len())?;
            item(map, key).map_err(|error| Error::evaluation(format!("'{}' is not a MAP: {error}", shown(map))))
        })
    })
}

/// Numbers keep all their digits.
fn item<'a>(map: &'a str, key: &str) -> serde_json::Result<Option<Cow<'a, str>>> {
    Ok(match serde_json::Deserializer::from_str(map).deserialize_any(FindKey(key))? {
        Some(value) if value.get().starts_with('"') => Some(Cow::Owned(serde_json::from_str(value.get())?)),
        value => value.map(|value| Cow::Borrowed(value.get())),
    })
}

struct FindKey<'k>(&'k str);

impl<'de> Visitor<'de> for FindKey<'_> {
    type Value = Option<&'de RawValue>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON object")
    }

    fn visit_unit<E>(self) -> std::result::Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> std::result::Result<Self::Value, A::Error> {
        let mut found = None;
        while let Some((key, value)) = entries.next_entry::<String, Self::Value>()? {
            if key == self.0 {
                found = value;
            }
        }
        Ok(found)
    }
}

fn to_uuid(lenient: bool) -> Result<Arc<dyn Kernel>> {
    kernel(move |args, rows| {
        let values = Strings::of(&args[0])?;
        build_texts(rows, |row| match values.get(row).map(|text| (text, Uuid::try_parse(text))) {
            Some((_, Ok(uuid))) => Ok(Some(uuid.to_string().into())),
            Some((text, Err(_))) if !lenient => {
                Err(Error::evaluation(format!("cannot cast '{}' to UUID", shown(text))))
            }
            _ => Ok(None),
        })
    })
}
