//! Selects among Gamay's, Pinot's and PostgreSQL's behaviour where they differ.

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
    /// Only for queries, so [`FromStr`], which reads the default of a cluster or table, refuses it.
    Postgres,
}

impl Dialect {
    /// The query option, and the key in a table's `metadata.customConfigs`.
    pub const OPTION: &str = "dialect";
    pub const CLUSTER_CONFIG: &str = "gamay.dialect";
    /// The dialect of the PostgreSQL port. With `.user.NAME` appended, it is that of one user there.
    pub const PORT_CONFIG: &str = "gamay.postgres.dialect";

    pub fn name(self) -> &'static str {
        match self {
            Dialect::Gamay => "gamay",
            Dialect::Pinot => "pinot",
            Dialect::Postgres => "postgres",
        }
    }

    /// Reads the dialect of a query or session.
    pub fn of_query(name: &str) -> Result<Dialect> {
        let all = [Dialect::Gamay, Dialect::Pinot, Dialect::Postgres];
        all.into_iter().find(|known| known.name().eq_ignore_ascii_case(name)).ok_or_else(|| {
            Error::invalid(Dialect::OPTION, format!("`{}` is unknown; use gamay, pinot or postgres", abbreviate(name)))
        })
    }

    /// The user that a cluster config sets a dialect for, which is empty for the whole PostgreSQL port.
    pub fn port_config_user(key: &str) -> Option<&str> {
        let rest = key.strip_prefix(Dialect::PORT_CONFIG)?;
        if rest.is_empty() { Some(rest) } else { rest.strip_prefix(".user.").filter(|user| !user.is_empty()) }
    }

    /// The dialect that the cluster configs give a user on the PostgreSQL port.
    pub fn of_port<'a>(configs: impl Iterator<Item = (&'a str, &'a str)>, user: &str) -> Option<Dialect> {
        let by_user = configs.filter_map(|(key, value)| Some((Dialect::port_config_user(key)?, value)));
        let (_, name) = by_user.filter(|(own, _)| own.is_empty() || *own == user).max_by_key(|(own, _)| own.len())?;
        Dialect::of_query(name).ok()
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
            let problem = match Dialect::of_query(name) {
                Ok(_) => format!("postgres is for queries only; set the cluster config {}", Dialect::PORT_CONFIG),
                Err(_) => format!("`{}` is unknown; use gamay or pinot", abbreviate(name)),
            };
            Error::invalid(Dialect::OPTION, problem)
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
