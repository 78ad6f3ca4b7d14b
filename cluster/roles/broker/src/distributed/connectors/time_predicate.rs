//! Finds the comparison by which Trino divides a hybrid table. The exact boundary replaces it, because one comparison
//! loses late rows and rows without a time.

use cluster_statement::lexer::{Kind, Token, tokens};
use cluster_types::TableType;
use std::ops::Range;

/// Trino's, then Presto's.
const COMPARISONS: [(TableType, &str); 4] = [
    (TableType::Offline, " <= "),
    (TableType::Realtime, " > "),
    (TableType::Offline, " < "),
    (TableType::Realtime, " >= "),
];

/// `FROM t_OFFLINE WHERE time <= value` or `FROM t_REALTIME WHERE time > value`, followed by AND or LIMIT. Trino puts
/// every other condition in parentheses.
pub(super) struct TimePredicate<'a> {
    pub table: &'a str,
    pub column: &'a str,
    pub value: &'a str,
    sql: &'a str,
    span: Range<usize>,
}

impl<'a> TimePredicate<'a> {
    pub fn find(sql: &'a str) -> Option<TimePredicate<'a>> {
        let tokens = tokens(sql).ok()?;
        let keyword = |word| tokens.iter().position(|token| token.is_word(sql, word));
        let (from, filter) = (keyword("FROM")?, keyword("WHERE")?);
        let table = sql.get(tokens[from].end..tokens[filter].start)?.trim();
        let (column, rest) = tokens[filter + 1..].split_first().filter(|(column, _)| column.kind == Kind::Word)?;
        let end = rest.iter().find(|token| token.is_word(sql, "AND") || token.is_word(sql, "LIMIT"))?.start;
        let (table, value) = COMPARISONS.into_iter().find_map(|(half, op)| {
            Some((table.strip_suffix(half.name())?.strip_suffix('_')?, sql[column.end..end].strip_prefix(op)?))
        })?;
        let (column, span) = (column.text(sql), column.start..end);
        let value = value.trim().trim_matches('\'');
        (!has_outer_or(sql, rest)).then_some(TimePredicate { table, column, value, sql, span })
    }

    /// The statement without it.
    pub fn removed(&self) -> String {
        format!("{}TRUE {}", &self.sql[..self.span.start], &self.sql[self.span.end..])
    }
}

fn has_outer_or(sql: &str, tokens: &[Token]) -> bool {
    let mut depth = 0;
    tokens.iter().any(|token| {
        depth += i32::from(token.is_mark(b'(')) - i32::from(token.is_mark(b')'));
        depth == 0 && token.is_word(sql, "OR")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_connectors_own_comparison_is_found() {
        let found =
            TimePredicate::find("SELECT a FROM t_REALTIME  WHERE day > 2024-01-31 AND (a OR b) LIMIT 5").unwrap();
        assert_eq!((found.table, found.column, found.value), ("t", "day", "2024-01-31"));
        assert_eq!(found.removed(), "SELECT a FROM t_REALTIME  WHERE TRUE AND (a OR b) LIMIT 5");
        for filter in ["(day > 1)", "\"day\" > 1", "day <= 1", "day < 1", "day > 1 AND a OR b"] {
            assert!(
                TimePredicate::find(&format!("SELECT a FROM t_REALTIME WHERE {filter} LIMIT 5")).is_none(),
                "{filter}"
            );
        }
    }
}
