//! A user's permissions, in the shape of Pinot's user config.

use crate::error::Error;
use cluster_types::TableName;
use serde::{Deserialize, Serialize};
use std::fmt;

const NAME_BYTES_MAX: usize = 128;
const TABLES_MAX: usize = 1000;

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
        }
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
        let excluded = |pattern: &String| matches(&pattern.to_lowercase(), &table.to_lowercase());
        self.has(permission) && included && !self.exclude_tables.iter().any(excluded)
    }

    pub fn may_on_all(&self, permission: Permission) -> bool {
        let included = self.tables.is_empty() || self.tables.iter().any(|pattern| pattern == "*");
        self.has(permission) && included && self.exclude_tables.is_empty()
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
        let parse = |name: &str| TableName::parse(name).map_err(|error| Error::Invalid(error.to_string()));
        for pattern in self.tables.iter_mut().chain(&mut self.exclude_tables).filter(|pattern| *pattern != "*") {
            *pattern = match pattern.strip_suffix(".*") {
                Some(database) => format!("{}.*", parse(&format!("{database}.table"))?.database()),
                None => parse(pattern)?.raw(),
            };
        }
        Ok(self)
    }
}

fn matches(pattern: &str, table: &str) -> bool {
    match pattern.strip_suffix(".*") {
        Some(database) => database == table.split_once('.').map_or("default", |(database, _)| database),
        None => pattern == "*" || pattern == table,
    }
}
