//! The `'key=value;key=value'` argument of some functions. Keys ignore case.

use crate::cast::shown;
use crate::error::{Error, Result};
use std::ops::RangeInclusive;

pub(crate) struct Settings<'a> {
    function: &'a str,
    pairs: Vec<(&'a str, &'a str)>,
}

impl<'a> Settings<'a> {
    pub fn parse(function: &'a str, text: &'a str, keys: &[&'a str]) -> Result<Settings<'a>> {
        let mut pairs = Vec::new();
        for setting in text.split(';').filter(|setting| !setting.trim().is_empty()) {
            let known = |(key, value): (&str, &'a str)| {
                Some((*keys.iter().find(|known| known.eq_ignore_ascii_case(key.trim()))?, value.trim()))
            };
            let (key, value) = setting.split_once('=').and_then(known).ok_or_else(|| {
                let (setting, keys) = (shown(setting), keys.join(", "));
                Error::Signature(format!("{function} has no setting '{setting}'; write key=value with one of {keys}"))
            })?;
            pairs.retain(|(earlier, _)| *earlier != key);
            pairs.push((key, value));
        }
        Ok(Settings { function, pairs })
    }

    pub fn get(&self, key: &str) -> Option<&'a str> {
        self.pairs.iter().find(|(known, _)| *known == key).map(|(_, value)| *value)
    }

    pub fn integer(&self, key: &str, default: i64, range: RangeInclusive<i64>) -> Result<i64> {
        let value = self.get(key).map_or(Some(default), |value| value.parse().ok());
        let expected = || format!("an integer from {} to {}", range.start(), range.end());
        value.filter(|value| range.contains(value)).ok_or_else(|| self.invalid(key, &expected()))
    }

    pub fn probability(&self, key: &str, default: f64) -> Result<f64> {
        let value = self.get(key).map_or(Some(default), |value| value.parse().ok());
        value.filter(|value| (1e-12..=1.0).contains(value)).ok_or_else(|| self.invalid(key, "from 1e-12 to 1"))
    }

    pub fn flag(&self, key: &str) -> Result<bool> {
        self.get(key).unwrap_or("false").to_ascii_lowercase().parse().map_err(|_| self.invalid(key, "true or false"))
    }

    fn invalid(&self, key: &str, expected: &str) -> Error {
        Error::Signature(format!("the setting {key} of {} must be {expected}", self.function))
    }
}
