//! Selects between Gamay's and Pinot's behaviour where the two differ.

use crate::table_name::abbreviate;
use crate::{Error, Result, TableConfig};
use serde_json::Value;
use std::str::FromStr;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Dialect {
    #[default]
    Gamay,
    Pinot,
}

impl Dialect {
    /// The query option, and the key in a table's `metadata.customConfigs`.
    pub const OPTION: &str = "dialect";
    pub const CLUSTER_CONFIG: &str = "gamay.dialect";

    pub fn name(self) -> &'static str {
        match self {
            Dialect::Gamay => "gamay",
            Dialect::Pinot => "pinot",
        }
    }

    pub fn of_cluster<'a>(mut configs: impl Iterator<Item = (&'a str, &'a str)>) -> Option<Dialect> {
        configs.find(|(key, _)| *key == Dialect::CLUSTER_CONFIG)?.1.parse().ok()
    }
}

impl FromStr for Dialect {
    type Err = Error;

    fn from_str(name: &str) -> Result<Dialect> {
        let found = [Dialect::Gamay, Dialect::Pinot].into_iter().find(|known| known.name().eq_ignore_ascii_case(name));
        found.ok_or_else(|| {
            Error::invalid(Dialect::OPTION, format!("`{}` is unknown; use gamay or pinot", abbreviate(name)))
        })
    }
}

impl TableConfig {
    /// The dialect of ingestion. It is stored with the table so that every replica and loader converts values alike.
    pub fn dialect(&self) -> Option<Dialect> {
        self.metadata.get("customConfigs")?.get(Dialect::OPTION)?.as_str()?.parse().ok()
    }

    /// Records `dialect` unless the config names one.
    pub fn inherit_dialect(&mut self, dialect: Dialect) {
        let custom = self.metadata.entry("customConfigs").or_insert(Value::Null);
        if (custom.is_null() || custom.is_object()) && custom.get(Dialect::OPTION).is_none() {
            custom[Dialect::OPTION] = dialect.name().into();
        }
    }
}
