//! Recognises `DELETE FROM t WHERE ...`, and turns it into the query that counts its rows.

use crate::error::{Result, SqlError};
use crate::lexer::{Kind, Token};
use crate::options::{QueryOptions, Statement, split};
use std::sync::Arc;

const FORM: &str = "syntax error: expected DELETE FROM table WHERE condition; use WHERE true to delete all rows";

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Delete {
    /// As written, with its quotes.
    pub table: String,
    pub count_query: String,
    pub options: QueryOptions,
    pub dry_run: bool,
}

impl Delete {
    /// `None` for any other statement.
    pub fn parse(sql: &Arc<str>, options: &QueryOptions) -> Option<Result<Delete>> {
        // Spares nearly every query a second tokenization.
        sql.as_bytes().windows(6).find(|word| word.eq_ignore_ascii_case(b"delete"))?;
        let Statement { sql, options, tokens } = split(sql.clone(), options.clone()).ok()?;
        let prefix = tokens.iter().zip(["EXPLAIN", "PLAN", "FOR"]);
        let explain = prefix.take_while(|(token, word)| token.is_word(&sql, word)).count();
        let (verb, rest) = tokens[explain..].split_first()?;
        verb.is_word(&sql, "DELETE").then(|| {
            let (table, condition) = clauses(&sql, rest).ok_or_else(|| SqlError::parsing(FORM))?;
            let count_query = format!("SELECT count(*) FROM {table} WHERE ({condition})");
            Ok(Delete {
                table: table.to_owned(),
                count_query,
                dry_run: is_dry_run(options.iter())? || explain > 0,
                options,
            })
        })
    }
}

fn clauses<'s>(sql: &'s str, tokens: &[Token]) -> Option<(&'s str, &'s str)> {
    tokens.first().filter(|token| token.is_word(sql, "FROM"))?;
    let at = tokens.iter().position(|token| token.is_word(sql, "WHERE"))?;
    let (table, condition) = (&tokens[1..at], &tokens[at + 1..]);
    let mut names = table.split(|token| token.is_mark(b'.'));
    names.all(|name| matches!(name, [Token { kind: Kind::Word | Kind::Quoted, .. }])).then_some(())?;
    // The condition must not close the brackets that are put around it.
    condition.iter().try_fold(0usize, |depth, token| {
        (depth + usize::from(token.is_mark(b'('))).checked_sub(token.is_mark(b')').into())
    })?;
    let text = |tokens: &[Token]| Some(&sql[tokens.first()?.start..tokens.last()?.end]);
    text(table).zip(text(condition))
}

/// Unknown options are usually ignored, but a misspelt dry run must not delete.
pub fn is_dry_run<'a>(options: impl Iterator<Item = (&'a str, &'a str)>) -> Result<bool> {
    options.filter(|(name, _)| name.to_ascii_lowercase().contains("dry")).try_fold(false, |any, (name, value)| {
        let asked = value.to_ascii_lowercase().parse::<bool>().ok().filter(|_| name.eq_ignore_ascii_case("dryRun"));
        Ok(asked.ok_or_else(|| SqlError::validation(format!("`{name}={value}` is not valid; use dryRun=true")))? || any)
    })
}
