//! Finds the comparison by which a connector divides a hybrid table. The exact boundary replaces it, because one
//! comparison loses late rows and rows without a time.

use cluster_catalog::State;
use cluster_statement::lexer::{Kind, Token, tokens};
use cluster_types::TableType;
use std::ops::Range;

/// Trino's, then Presto's and Spark's.
const COMPARISONS: [(TableType, &str); 4] = [
    (TableType::Offline, " <= "),
    (TableType::Realtime, " > "),
    (TableType::Offline, " < "),
    (TableType::Realtime, " >= "),
];
pub(super) const SPARK_LIMIT: &str = " LIMIT 2147483647";

/// Such as `time <= value` on `t_OFFLINE`. The connectors put every other condition in parentheses.
pub(super) struct TimePredicate<'a> {
    pub table: &'a str,
    pub half: TableType,
    pub column: &'a str,
    pub value: &'a str,
    sql: &'a str,
    span: Range<usize>,
}

impl<'a> TimePredicate<'a> {
    pub fn find(sql: &'a str) -> Option<TimePredicate<'a>> {
        TimePredicate::leading(sql).or_else(|| TimePredicate::trailing(sql))
    }

    /// Trino's is the first condition, with an unquoted column.
    fn leading(sql: &'a str) -> Option<TimePredicate<'a>> {
        let tokens = tokens(sql).ok()?;
        let at = tokens.iter().position(|token| token.is_word(sql, "WHERE"))? + 1;
        TimePredicate::parse(sql, &tokens, at, &COMPARISONS).filter(|_| tokens[at].kind == Kind::Word)
    }

    /// Spark's is the last condition.
    pub fn trailing(sql: &'a str) -> Option<TimePredicate<'a>> {
        let tokens = tokens(sql).ok().filter(|_| sql.ends_with(SPARK_LIMIT))?;
        let at = tokens.iter().rposition(|token| token.is_word(sql, "WHERE") || token.is_word(sql, "AND"))? + 1;
        TimePredicate::parse(sql, &tokens, at, &COMPARISONS[2..]).filter(|found| !found.value.contains(')'))
    }

    fn parse(
        sql: &'a str,
        tokens: &[Token],
        at: usize,
        comparisons: &[(TableType, &str)],
    ) -> Option<TimePredicate<'a>> {
        let keyword = |word| tokens.iter().position(|token| token.is_word(sql, word));
        let (from, filter) = (keyword("FROM")?, keyword("WHERE")?);
        let table = sql.get(tokens[from].end..tokens[filter].start)?.trim();
        let (column, rest) =
            tokens[at..].split_first().filter(|(of, _)| matches!(of.kind, Kind::Word | Kind::Quoted))?;
        let end = rest.iter().find(|token| token.is_word(sql, "AND") || token.is_word(sql, "LIMIT"))?.start;
        let (table, half, value) = comparisons.iter().find_map(|&(half, op)| {
            Some((table.strip_suffix(half.name())?.strip_suffix('_')?, half, sql[column.end..end].strip_prefix(op)?))
        })?;
        let (column, span) = (column.text(sql).trim_matches('"'), column.start..end);
        let value = value.trim().trim_matches('\'');
        (!has_outer_or(sql, &tokens[filter..])).then_some(TimePredicate { table, half, column, value, sql, span })
    }

    pub fn is_on_time_column(&self, state: &State, table: &str) -> bool {
        let mut configs = state.resolve(table).into_iter().filter_map(|table| table.config().ok());
        configs.any(|config| config.segments_config.time_column_name.as_deref() == Some(self.column))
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
