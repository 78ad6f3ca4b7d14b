//! `SHOW ...` and `DESCRIBE ...`: questions about tables, as queries over the tables that a node makes of what it knows.

use crate::catalog::{TableCatalog, TableInfo, find_table};
use crate::error::{Result, SqlError};
use cluster_statement::Statement;
use cluster_statement::lexer::{Kind, Token, position};
use std::sync::Arc;

/// More rows than any answer has: these queries have no implicit limit.
const ALL: &str = "LIMIT 1000000000";

/// What SHOW can be followed by.
const SHOWN: &str = "TABLES, DATABASES, COLUMNS FROM table, SEGMENTS [FROM table], FUNCTIONS, QUERIES";

/// The query that a command stands for; `None` for what is no command.
pub fn as_query(statement: &Statement, catalog: &dyn TableCatalog) -> Result<Option<String>> {
    let mut words = Words { sql: &statement.sql, rest: &statement.tokens };
    let query = if words.take(&["SHOW"]) {
        show(&mut words, catalog)?
    } else if words.take(&["DESCRIBE", "DESC"]) {
        words.take(&["TABLE"]);
        columns(&*words.table(catalog)?)
    } else {
        return Ok(None);
    };
    match words.rest.first() {
        None => Ok(Some(query)),
        Some(token) => Err(words.unexpected(token)),
    }
}

fn show(words: &mut Words<'_>, catalog: &dyn TableCatalog) -> Result<String> {
    if words.take(&["TABLES"]) {
        let database = if words.take(&["FROM", "IN"]) { Some(words.name()?) } else { None };
        let of = match database.or_else(|| catalog.database().map(str::to_owned)) {
            // Names of other databases' tables begin with theirs.
            Some(database) if !database.eq_ignore_ascii_case("default") => {
                format!("name LIKE {} ESCAPE '!'", text(&format!("{}.%", literally(&database))))
            }
            Some(_) => "name NOT LIKE '%.%'".to_owned(),
            None => "TRUE".to_owned(),
        };
        let like = words.like()?;
        return Ok(format!(
            "SELECT name, type, \"rows\", segments, bytes FROM system.tables WHERE {of} AND name {like} ORDER BY name {ALL}"
        ));
    }
    if words.take(&["DATABASES", "SCHEMAS"]) {
        return Ok(format!("SELECT schema_name AS name FROM information_schema.schemata ORDER BY 1 {ALL}"));
    }
    if words.take(&["COLUMNS"]) {
        if !words.take(&["FROM", "IN"]) {
            return Err(words.expected("FROM and a table"));
        }
        return Ok(columns(&*words.table(catalog)?));
    }
    if words.take(&["SEGMENTS"]) {
        let of = match words.take(&["FROM", "IN"]) {
            true => format!("table_name = {}", text(raw_name(&*words.table(catalog)?))),
            false => "TRUE".to_owned(),
        };
        return Ok(format!(
            "SELECT table_name, name, \"rows\", bytes, start_time, end_time, residency, error FROM system.segments \
             WHERE {of} ORDER BY 1, 2 {ALL}"
        ));
    }
    if words.take(&["FUNCTIONS"]) {
        let like = words.like()?;
        return Ok(format!("SELECT * FROM system.functions WHERE name {like} ORDER BY name, kind {ALL}"));
    }
    if words.take(&["QUERIES", "PROCESSLIST"]) {
        return Ok(format!("SELECT * FROM system.queries ORDER BY running_ms DESC {ALL}"));
    }
    Err(words.expected(SHOWN))
}

/// The system tables list the halves of a hybrid table under one name.
fn raw_name(table: &TableInfo) -> &str {
    ["_OFFLINE", "_REALTIME"].into_iter().find_map(|suffix| table.name.strip_suffix(suffix)).unwrap_or(&table.name)
}

fn columns(table: &TableInfo) -> String {
    let (schema, name) = raw_name(table).split_once('.').unwrap_or(("default", raw_name(table)));
    format!(
        "SELECT column_name AS name, pinot_type AS type, field_type, is_nullable AS nullable, column_default AS \"default\" \
         FROM information_schema.columns WHERE table_schema = {} AND table_name = {} ORDER BY ordinal_position {ALL}",
        text(schema),
        text(name)
    )
}

/// A literal.
fn text(value: &str) -> String {
    format!("'{}'", value.replace('\'', "''"))
}

/// A text in a LIKE pattern whose escape is `!`.
fn literally(value: &str) -> String {
    value.replace('!', "!!").replace('%', "!%").replace('_', "!_")
}

/// What is left of a command.
struct Words<'s> {
    sql: &'s str,
    rest: &'s [Token],
}

impl Words<'_> {
    /// Takes the next word if it is one of these.
    fn take(&mut self, words: &[&str]) -> bool {
        let found = self.rest.first().is_some_and(|token| words.iter().any(|word| token.is_word(self.sql, word)));
        if found {
            self.rest = &self.rest[1..];
        }
        found
    }

    /// `a`, `"a"`, `a.b`
    fn name(&mut self) -> Result<String> {
        let mut name = String::new();
        loop {
            let part = match self.rest.first() {
                Some(token) if token.kind == Kind::Word => token.text(self.sql).to_owned(),
                Some(token) if token.kind == Kind::Quoted => unquoted(token.text(self.sql)),
                _ => return Err(self.expected("a name")),
            };
            name.push_str(&part);
            self.rest = &self.rest[1..];
            if !self.rest.first().is_some_and(|token| token.is_mark(b'.')) {
                return Ok(name);
            }
            name.push('.');
            self.rest = &self.rest[1..];
        }
    }

    fn table(&mut self, catalog: &dyn TableCatalog) -> Result<Arc<TableInfo>> {
        let (line, column) = self.place();
        let name = self.name()?;
        find_table(catalog, &name).map_err(|error| error.at(line, column))
    }

    /// `LIKE 'pattern'`, or what all names are like.
    fn like(&mut self) -> Result<String> {
        if !self.take(&["LIKE"]) {
            return Ok("IS NOT NULL".to_owned());
        }
        match self.rest.first() {
            Some(token) if token.kind == Kind::Text => {
                self.rest = &self.rest[1..];
                Ok(format!("LIKE {}", token.text(self.sql)))
            }
            _ => Err(self.expected("a pattern in single quotes")),
        }
    }

    fn place(&self) -> (u64, u64) {
        position(self.sql, self.rest.first().map_or(self.sql.trim_end().len(), |token| token.start))
    }

    fn expected(&self, what: &str) -> SqlError {
        let (line, column) = self.place();
        let found = self.rest.first().map_or("the end", |token| token.text(self.sql));
        SqlError::parsing(format!("syntax error: expected {what}, found {found}")).at(line, column)
    }

    fn unexpected(&self, token: &Token) -> SqlError {
        let (line, column) = self.place();
        SqlError::parsing(format!("syntax error: unexpected `{}`", token.text(self.sql))).at(line, column)
    }
}

/// A quoted name without its quotes.
fn unquoted(quoted: &str) -> String {
    let quote = &quoted[..1];
    quoted[1..quoted.len() - 1].replace(&quote.repeat(2), quote)
}
