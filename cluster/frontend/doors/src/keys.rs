//! Finds the keys of GROUP BY, ORDER BY and DISTINCT ON that are a single token. A literal there names a column.

use cluster_statement::lexer::{Kind, Token};

/// The offsets of those tokens, ascending.
pub(crate) fn whole_keys(sql: &str, tokens: &[Token]) -> Vec<usize> {
    let is_any = |token: &Token, words: &[&str]| words.iter().any(|word| token.is_word(sql, word));
    let (mut found, mut outer) = (Vec::new(), Vec::new());
    let (mut in_keys, mut starts_key) = (false, false);
    for (at, token) in tokens.iter().enumerate() {
        let is_first = std::mem::take(&mut starts_key);
        let follows = |words: &[&str]| tokens[..at].last().is_some_and(|before| is_any(before, words));
        match token.kind {
            Kind::Mark(b'(' | b'[') => {
                outer.push(in_keys);
                (in_keys, starts_key) = (is_first, is_first);
            }
            Kind::Mark(b')' | b']') => in_keys = outer.pop().unwrap_or(false),
            Kind::Mark(b',') => starts_key = in_keys,
            _ if is_any(token, &["BY"]) && follows(&["GROUP", "ORDER"]) => (in_keys, starts_key) = (true, true),
            _ if is_any(token, &["ON"]) => starts_key = follows(&["DISTINCT"]),
            _ if is_any(token, &["ROLLUP", "CUBE", "SETS"]) => starts_key = in_keys,
            _ if is_any(token, &["SELECT", "VALUES", "LIMIT"]) => in_keys = false,
            _ if is_first => {
                let opened = tokens[..at].iter().rev().take_while(|token| token.is_mark(b'(')).count();
                let closed = tokens[at + 1..].iter().take(opened).take_while(|token| token.is_mark(b')')).count();
                let is_operand = tokens.get(at + 1 + closed).is_some_and(|next| match next.kind {
                    Kind::Mark(mark) => !b",);".contains(&mark),
                    _ => is_any(next, &["IN", "IS", "NOT", "BETWEEN", "LIKE", "ILIKE", "AT", "AND", "OR"]),
                });
                // The select list follows DISTINCT ON, and may begin with a star.
                let is_distinct_on = at.checked_sub(2).is_some_and(|on| is_any(&tokens[on], &["ON"])) && closed == 1;
                found.extend((!is_operand || is_distinct_on).then_some(token.start));
            }
            _ => {}
        }
    }
    found
}
