//! A user's permissions, in the shape of Pinot's user config.

use crate::error::Error;
use cluster_types::TableName;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::num::NonZeroU64;

const NAME_BYTES_MAX: usize = 128;
const TABLES_MAX: usize = 1000;
const ROW_FILTERS_MAX: usize = 100;

/// An enum that is written in upper case and read in any case, as in Pinot.
macro_rules! keyword {
    ($(#[$doc:meta])* $name:ident { $($(#[$attribute:meta])* $variant:ident = $word:literal),+ }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(rename_all = "UPPERCASE", try_from = "String")]
        pub enum $name { $($(#[$attribute])* $variant),+ }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(match self { $($name::$variant => $word),+ })
            }
        }

        impl TryFrom<String> for $name {
            type Error = String;

            fn try_from(word: String) -> Result<$name, String> {
                match word.to_ascii_uppercase().as_str() {
                    $($word => Ok($name::$variant),)+
                    _ => Err(format!("`{word}` is not one of {}", [$($word),+].join(", "))),
                }
            }
        }
    };
}

keyword! {
    /// The ports on which an account is valid. Pinot has no `ALL`.
    #[derive(Default)]
    Component { #[default] All = "ALL", Controller = "CONTROLLER", Broker = "BROKER", Server = "SERVER" }
}
keyword! { Role { Admin = "ADMIN", User = "USER" } }
keyword! { Permission { Create = "CREATE", Read = "READ", Update = "UPDATE", Delete = "DELETE" } }

impl Component {
    /// The name of an account, such as `ada_BROKER`.
    pub fn account(self, username: &str) -> String {
        format!("{username}_{self}")
    }

    pub(crate) fn covers(self, port: Component) -> bool {
        self == Component::All || self == port
    }
}

/// Unknown fields are refused, because a misspelt restriction would grant everything.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct User {
    pub username: String,
    #[serde(default)]
    pub component: Component,
    pub role: Role,
    /// Table names, `database.*` or `*`. Empty means all.
    #[serde(default)]
    tables: Vec<String>,
    #[serde(default)]
    exclude_tables: Vec<String>,
    /// Empty means all.
    #[serde(default)]
    permissions: Vec<Permission>,
    #[serde(default, skip_serializing_if = "Limits::is_empty")]
    limits: Limits,
    /// SQL conditions by table name, `database.*` or `*`. A row must meet all that apply to its table.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    rls_filters: BTreeMap<String, Vec<String>>,
}

/// What one user's queries may take of each broker.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub struct Limits {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_concurrent_queries: Option<NonZeroU64>,
    /// Of all running queries together.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_memory_mib: Option<NonZeroU64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_timeout_ms: Option<NonZeroU64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_queries_per_second: Option<NonZeroU64>,
}

impl Limits {
    pub fn memory_bytes(self) -> u64 {
        self.max_memory_mib.map_or(u64::MAX, |mib| mib.get().saturating_mul(1 << 20))
    }

    pub(crate) fn is_empty(&self) -> bool {
        *self == Limits::default()
    }
}

impl User {
    pub(crate) fn administrator(username: &str) -> User {
        User {
            username: username.to_owned(),
            component: Component::All,
            role: Role::Admin,
            tables: Vec::new(),
            exclude_tables: Vec::new(),
            permissions: Vec::new(),
            limits: Limits::default(),
            rls_filters: BTreeMap::new(),
        }
    }

    /// Like an exclusion, a filter applies to its table in any case.
    pub fn row_filters(&self, table: &str) -> Vec<&str> {
        let lists = self.rls_filters.iter().filter(|(pattern, _)| matches_in_any_case(pattern, table));
        lists.flat_map(|(_, conditions)| conditions).map(String::as_str).collect()
    }

    pub(crate) fn unmatched_row_filters(&self, tables: &[String]) -> Vec<String> {
        let readable = || tables.iter().filter(|table| self.may(Permission::Read, table));
        let is_unmatched = |pattern: &&String| !readable().any(|table| matches_in_any_case(pattern, table));
        self.rls_filters.keys().filter(is_unmatched).cloned().collect()
    }

    /// The conditions of all row filters.
    pub fn conditions(&self) -> impl Iterator<Item = &String> {
        self.rls_filters.values().flatten()
    }

    pub(crate) fn conditions_mut(&mut self) -> impl Iterator<Item = &mut String> {
        self.rls_filters.values_mut().flatten()
    }

    pub fn has_row_filters(&self) -> bool {
        !self.rls_filters.is_empty()
    }

    /// Empty without filters.
    pub(crate) fn row_filters_digest(&self) -> String {
        let text = self.has_row_filters().then(|| serde_json::json!(self.rls_filters).to_string());
        text.map(|text| crate::secret::digest(&text)).unwrap_or_default()
    }

    /// Whether the user may see what describes all rows of a table, such as its files and statistics.
    pub fn may_read_all_rows(&self, table: &str) -> bool {
        self.may(Permission::Read, table) && self.row_filters(table).is_empty()
    }

    pub fn limits(&self) -> Limits {
        self.limits
    }

    pub fn account(&self) -> String {
        self.component.account(&self.username)
    }

    /// Restrictions outrank the role: whoever manages users could lift them.
    pub fn is_admin(&self) -> bool {
        use Permission::{Create, Delete, Read, Update};
        self.role == Role::Admin && [Create, Read, Update, Delete].into_iter().all(|needed| self.may_on_all(needed))
    }

    /// `table` is a name without type, as the catalog spells it.
    pub fn may(&self, permission: Permission, table: &str) -> bool {
        let included = self.tables.is_empty() || self.tables.iter().any(|pattern| matches(pattern, table));
        let excluded = |pattern: &String| matches_in_any_case(pattern, table);
        // Any change could touch hidden rows, or make them pass the filter.
        let is_read_only = permission != Permission::Read && !self.row_filters(table).is_empty();
        self.has(permission) && included && !is_read_only && !self.exclude_tables.iter().any(excluded)
    }

    pub fn may_on_all(&self, permission: Permission) -> bool {
        let included = self.tables.is_empty() || self.tables.iter().any(|pattern| pattern == "*");
        self.has(permission) && included && self.exclude_tables.is_empty() && !self.has_row_filters()
    }

    /// On any table.
    pub fn has(&self, permission: Permission) -> bool {
        self.permissions.is_empty() || self.permissions.contains(&permission)
    }

    /// Checks the limits and removes table types and the default database from names.
    pub(crate) fn normalized(mut self) -> Result<User, Error> {
        let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_-.@".contains(&byte);
        if !(1..=NAME_BYTES_MAX).contains(&self.username.len()) || !self.username.bytes().all(allowed) {
            return Err(Error::Invalid(format!("a user name has 1 to {NAME_BYTES_MAX} letters, digits or `_-.@`")));
        }
        if self.tables.len() + self.exclude_tables.len() > TABLES_MAX {
            return Err(Error::Invalid(format!("a user names at most {TABLES_MAX} tables; use `database.*`")));
        }
        self.tables.iter_mut().chain(&mut self.exclude_tables).try_for_each(normalize_pattern)?;
        for (mut pattern, conditions) in std::mem::take(&mut self.rls_filters) {
            normalize_pattern(&mut pattern)?;
            if conditions.is_empty() || conditions.iter().any(|condition| condition.trim().is_empty()) {
                return Err(Error::Invalid(format!(
                    "the row filter of `{pattern}` is empty; give a condition or remove it"
                )));
            }
            self.rls_filters.entry(pattern).or_default().extend(conditions);
        }
        if self.rls_filters.values().map(Vec::len).sum::<usize>() > ROW_FILTERS_MAX {
            return Err(Error::Invalid(format!("a user has at most {ROW_FILTERS_MAX} row filters; use `database.*`")));
        }
        Ok(self)
    }
}

pub(crate) fn normalize_pattern(pattern: &mut String) -> Result<(), Error> {
    let parse = |name: &str| TableName::parse(name).map_err(|error| Error::Invalid(error.to_string()));
    *pattern = match pattern.strip_suffix(".*") {
        Some(database) => format!("{}.*", parse(&format!("{database}.table"))?.database()),
        None if pattern == "*" => return Ok(()),
        None => parse(pattern)?.raw(),
    };
    Ok(())
}

fn matches_in_any_case(pattern: &str, table: &str) -> bool {
    matches(pattern, table) || matches(&pattern.to_lowercase(), &table.to_lowercase())
}

pub(crate) fn matches(pattern: &str, table: &str) -> bool {
    match pattern.strip_suffix(".*") {
        Some(database) => database == table.split_once('.').map_or("default", |(database, _)| database),
        None => pattern == "*" || pattern == table,
    }
}
