//! The `key = value` files that Pinot writes. Unlike in Java's own format, a repeated key or a comma makes a list.

use crate::error::{Error, Result, damaged, ensure, shorten};
use std::collections::HashMap;
use std::str::FromStr;

const LINES_MAX: usize = 500_000;

/// The values are still escaped.
pub(crate) struct Properties(HashMap<String, String>);

impl Properties {
    pub fn parse(text: &str) -> Result<Properties> {
        ensure(text.ends_with('\n'), "a properties file is truncated")?;
        if text.lines().count() > LINES_MAX {
            return Err(Error::TooLarge(format!("a properties file has more than {LINES_MAX} lines")));
        }
        let mut map = HashMap::<String, String>::new();
        for line in text.lines().filter(|line| !line.is_empty()) {
            match line.split_once(" = ").or_else(|| Some((line.strip_suffix(" =")?, ""))) {
                Some((key, value)) => {
                    let list = map.entry(unescape(key)?).and_modify(|list| list.push(',')).or_default();
                    list.push_str(value);
                }
                None => ensure(line.starts_with('#'), "a line of a properties file is not `key = value`")?,
            }
        }
        Ok(Properties(map))
    }

    pub fn get<T: FromStr>(&self, key: &str) -> Result<Option<T>> {
        let Some(value) = self.0.get(key) else { return Ok(None) };
        let invalid = |_| damaged(format!("the property {:?} has the value {:?}", shorten(key), shorten(value)));
        unescape(value)?.parse().map(Some).map_err(invalid)
    }

    pub fn require<T: FromStr>(&self, key: &str) -> Result<T> {
        self.get(key)?.ok_or_else(|| damaged(format!("the property {:?} is missing", shorten(key))))
    }

    pub fn keys(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    pub fn list(&self, key: &str) -> impl Iterator<Item = Result<String>> {
        let mut escaped = false;
        let is_separator = move |c: char| {
            let found = c == ',' && !escaped;
            escaped = c == '\\' && !escaped;
            found
        };
        self.0.get(key).map_or("", String::as_str).split(is_separator).filter(|item| !item.is_empty()).map(unescape)
    }
}

fn unescape(text: &str) -> Result<String> {
    if !text.contains('\\') {
        return Ok(text.to_owned());
    }
    let invalid = || damaged("a property has an invalid escape");
    let (mut input, mut output) = (text.encode_utf16(), Vec::new());
    while let Some(mut unit) = input.next() {
        if unit == u16::from(b'\\') {
            unit = input.next().ok_or_else(invalid)?;
            unit = match u8::try_from(unit) {
                Ok(b'b') => 8,
                Ok(b't') => 9,
                Ok(b'n') => 10,
                Ok(b'f') => 12,
                Ok(b'r') => 13,
                Ok(b'u') => {
                    let mut digit = || char::from_u32(input.next()?.into())?.to_digit(16);
                    (0..4).try_fold(0, |unit, _| Some(unit << 4 | digit()? as u16)).ok_or_else(invalid)?
                }
                _ => unit,
            };
        }
        output.push(unit);
    }
    String::from_utf16(&output).map_err(|_| invalid())
}
