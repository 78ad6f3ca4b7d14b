//! What SET changes and SHOW shows. Settings that PostgreSQL does not have are Gamay's query options.

use super::error::PgError;
use cluster_pgcatalog::SERVER_VERSION;
use cluster_sql::QueryOptions;
use cluster_types::Dialect;

/// PostgreSQL's settings that clients read or set, as they are at the start.
const KNOWN: &[(&str, &str)] = &[
    ("application_name", ""),
    ("bytea_output", "hex"),
    ("client_encoding", "UTF8"),
    ("client_min_messages", "notice"),
    ("DateStyle", "ISO, MDY"),
    ("default_table_access_method", "heap"),
    ("default_tablespace", ""),
    ("default_transaction_deferrable", "off"),
    ("default_transaction_isolation", "read committed"),
    ("default_transaction_read_only", "on"),
    ("extra_float_digits", "1"),
    ("idle_in_transaction_session_timeout", "0"),
    ("integer_datetimes", "on"),
    ("IntervalStyle", "postgres"),
    ("is_superuser", "off"),
    ("jit", "off"),
    ("lc_collate", "C"),
    ("lc_ctype", "C"),
    ("lc_messages", "C"),
    ("lc_monetary", "C"),
    ("lc_numeric", "C"),
    ("lc_time", "C"),
    ("lock_timeout", "0"),
    ("max_identifier_length", "63"),
    ("max_index_keys", "32"),
    ("role", "none"),
    ("row_security", "on"),
    ("search_path", "public"),
    ("server_encoding", "UTF8"),
    ("server_version", SERVER_VERSION),
    ("server_version_num", "160000"),
    ("session_authorization", ""),
    ("ssl", "off"),
    ("standard_conforming_strings", "on"),
    ("statement_timeout", "0"),
    ("synchronize_seqscans", "off"),
    ("TimeZone", "UTC"),
    ("transaction_deferrable", "off"),
    ("transaction_isolation", "read committed"),
    ("transaction_read_only", "on"),
];

/// Those that a client is told of at the start and whenever they change.
const TOLD: &[&str] = &[
    "application_name",
    "client_encoding",
    "DateStyle",
    "default_transaction_read_only",
    "integer_datetimes",
    "IntervalStyle",
    "is_superuser",
    "server_encoding",
    "server_version",
    "session_authorization",
    "standard_conforming_strings",
    "TimeZone",
];

/// Settings of one connection at most: each is remembered.
const MOST: usize = 200;

#[derive(Debug, Clone)]
pub struct Settings {
    values: Vec<(String, String)>,
    at_start: Vec<(String, String)>,
    /// The values that ROLLBACK restores.
    on_rollback: Option<Vec<(String, String)>>,
    /// The settings without SET LOCAL, which COMMIT restores.
    on_commit: Option<Box<Settings>>,
}

impl Settings {
    pub fn new(user: &str) -> Settings {
        let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        let mut settings = Settings {
            values: KNOWN.iter().map(owned).collect(),
            at_start: Vec::new(),
            on_rollback: None,
            on_commit: None,
        };
        settings.put("session_authorization", user);
        settings.begin();
        settings
    }

    /// What is set now is what RESET goes back to.
    pub fn begin(&mut self) {
        self.at_start.clone_from(&self.values);
    }

    pub fn begin_transaction(&mut self) {
        self.on_rollback.get_or_insert_with(|| self.values.clone());
    }

    /// Returns the names of the settings that changed back.
    pub fn end_transaction(&mut self, commit: bool) -> Vec<String> {
        let committed = self.on_commit.take().map(|settings| settings.values);
        let Some(values) = self.on_rollback.take().filter(|_| !commit).or(committed) else { return Vec::new() };
        let before = std::mem::replace(&mut self.values, values);
        self.values.iter().filter(|setting| !before.contains(setting)).map(|(name, _)| name.clone()).collect()
    }

    /// Sets a value, or the default, until the transaction ends.
    pub fn set_local(&mut self, name: &str, value: Option<&str>) -> Result<(), PgError> {
        let session = self.on_commit.take().unwrap_or_else(|| Box::new(self.clone()));
        let result = match value {
            Some(value) => self.set(name, value),
            None => {
                self.reset(Some(name));
                Ok(())
            }
        };
        self.on_commit = Some(session);
        result
    }

    pub fn all(&self) -> &[(String, String)] {
        &self.values
    }

    pub fn told(&self) -> impl Iterator<Item = &(String, String)> {
        self.values.iter().filter(|(name, _)| TOLD.contains(&name.as_str()))
    }

    pub fn get(&self, name: &str) -> Option<&(String, String)> {
        let name = one_name(name);
        self.values.iter().find(|(known, _)| known.eq_ignore_ascii_case(name))
    }

    fn put(&mut self, name: &str, value: &str) {
        match self.values.iter_mut().find(|(known, _)| known.eq_ignore_ascii_case(name)) {
            Some((_, known)) => value.clone_into(known),
            None => self.values.push((name.to_owned(), value.to_owned())),
        }
    }

    /// Changes a setting; what Gamay cannot do otherwise is refused.
    pub fn set(&mut self, name: &str, value: &str) -> Result<(), PgError> {
        // Drivers quote what they send at the start.
        let (name, value) = (one_name(name), value.trim_matches('\''));
        let lower = value.to_ascii_lowercase();
        let possible = match name.to_ascii_lowercase().as_str() {
            "client_encoding" => matches!(lower.replace(['-', '_'], "").as_str(), "utf8" | "unicode"),
            "dialect" => {
                Dialect::of_query(value).map_err(|error| PgError::new("22023", error.to_string()))?;
                true
            }
            "datestyle" => lower.starts_with("iso"),
            "standard_conforming_strings" => matches!(lower.as_str(), "on" | "true" | "1"),
            "statement_timeout" | "lock_timeout" | "idle_in_transaction_session_timeout" => {
                duration_ms(value).is_some()
            }
            "bytea_output" => lower == "hex",
            "server_version" | "server_version_num" | "server_encoding" | "integer_datetimes" | "is_superuser" => {
                return Err(PgError::new("55P02", format!("parameter \"{name}\" cannot be changed")));
            }
            _ => true,
        };
        if !possible {
            return Err(PgError::new("22023", format!("{name} cannot be \"{value}\" here")));
        }
        if self.get(name).is_none() && self.values.len() >= MOST {
            return Err(PgError::new("53400", format!("a connection has at most {MOST} settings")));
        }
        // Clients compare it with the word.
        let value = if name.eq_ignore_ascii_case("client_encoding") { "UTF8" } else { value };
        self.put(name, value);
        self.on_commit.as_mut().map_or(Ok(()), |session| session.set(name, value))
    }

    /// To what it was at the start; all without a name.
    pub fn reset(&mut self, name: Option<&str>) {
        if let Some(session) = &mut self.on_commit {
            session.reset(name);
        }
        match name.map(one_name) {
            None => self.values.clone_from(&self.at_start),
            Some(name) => {
                self.values.retain(|(known, _)| !known.eq_ignore_ascii_case(name));
                let before = self.at_start.iter().find(|(known, _)| known.eq_ignore_ascii_case(name));
                self.values.extend(before.cloned());
            }
        }
    }

    /// Milliseconds that a statement may take, where the client says it.
    pub fn timeout_ms(&self) -> Option<u64> {
        duration_ms(&self.get("statement_timeout")?.1).filter(|time| *time > 0)
    }

    pub fn options(&self) -> QueryOptions {
        let mut options = QueryOptions::default();
        let known = |name: &str| KNOWN.iter().any(|(known, _)| known.eq_ignore_ascii_case(name));
        for (name, value) in self.values.iter().filter(|(name, _)| !known(name)) {
            options.set(name.strip_prefix("gamay.").unwrap_or(name), value);
        }
        if let Some(timeout) = self.timeout_ms() {
            options.set("timeoutMs", &timeout.to_string());
        }
        options
    }
}

/// The session reads its dialect too, so both spellings are one setting.
fn one_name(name: &str) -> &str {
    if name.eq_ignore_ascii_case("gamay.dialect") { Dialect::OPTION } else { name }
}

fn duration_ms(text: &str) -> Option<u64> {
    let number = text.trim_end_matches(|c: char| c.is_ascii_alphabetic() || c == ' ');
    let unit = match text[number.len()..].trim() {
        "us" => 0.001,
        "" | "ms" => 1.0,
        "s" => 1e3,
        "min" => 6e4,
        "h" => 3.6e6,
        "d" => 8.64e7,
        _ => return None,
    };
    number.trim().parse::<f64>().ok().filter(|time| *time >= 0.0).map(|time| (time * unit).round() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_that_postgres_lacks_are_query_options() {
        let mut settings = Settings::new("me");
        settings.set("statement_timeout", "2s").unwrap();
        settings.set("useStarTree", "false").unwrap();
        settings.set("gamay.numGroupsLimit", "7").unwrap();
        settings.set("TIMEZONE", "Europe/Paris").unwrap();
        let options: Vec<String> = settings.options().iter().map(|(name, value)| format!("{name}={value}")).collect();
        assert_eq!(options, ["numGroupsLimit=7", "timeoutMs=2000", "useStarTree=false"]);
        assert!(settings.set("client_encoding", "LATIN1").is_err());
        settings.reset(Some("statement_timeout"));
        assert_eq!(settings.timeout_ms(), None);
        settings.reset(None);
        assert_eq!(
            (settings.get("timezone").unwrap().1.as_str(), settings.options()),
            ("UTC", QueryOptions::default())
        );
    }
}
