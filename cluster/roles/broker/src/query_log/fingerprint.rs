//! A statement without its values.

use cluster_sql::Plan;
use cluster_statement::lexer::{self, Kind, Token};
use xxhash_rust::xxh3::xxh3_64;

/// Only the start of a longer statement counts, which bounds the time and the memory.
const SQL_BYTES_MAX: usize = 64 << 10;
const TEXT_BYTES_MAX: usize = 1024;

/// The tokens, with one for each list of literals. A statement that cannot be split has none.
pub(super) fn tokens(sql: &str) -> Vec<Token> {
    let start = &sql[..sql.floor_char_boundary(SQL_BYTES_MAX)];
    // The cut may fall inside a string.
    let before_last_quote = || lexer::tokens(&start[..start.rfind('\'')?]).ok();
    let mut tokens = lexer::tokens(start).ok().or_else(before_last_quote).unwrap_or_default();
    let mut kept = 0;
    for at in 0..tokens.len() {
        let token = tokens[at];
        match tokens[..kept] {
            [.., first, comma] if is_literal(&token) && is_literal(&first) && comma.is_mark(b',') => kept -= 1,
            _ => {
                tokens[kept] = token;
                kept += 1;
            }
        }
    }
    tokens.truncate(kept);
    tokens
}

fn is_literal(token: &Token) -> bool {
    matches!(token.kind, Kind::Text | Kind::Number)
}

pub(super) fn hash(sql: &str, tokens: &[Token]) -> u64 {
    let mut shape = Vec::with_capacity(tokens.last().map_or(0, |last| last.end) + tokens.len());
    for token in tokens {
        shape.extend_from_slice(if is_literal(token) { b"?" } else { token.text(sql).as_bytes() });
        shape.push(b' ');
    }
    shape.make_ascii_lowercase();
    xxh3_64(&shape)
}

/// An alias can be a value, as in a pivot. So only keywords, functions and the names in the catalog are shown.
pub(super) fn text(sql: &str, tokens: &[Token], plan: &Plan) -> String {
    let is_stored = |name: &str| {
        let is_table = |table: &str| table.split('.').any(|part| part.eq_ignore_ascii_case(name));
        plan.tables.iter().any(|table| is_table(&table.name) || table.column(name).is_some())
    };
    let mut text = String::new();
    for (at, token) in tokens.iter().enumerate() {
        let written = token.text(sql);
        let is_call = tokens.get(at + 1).is_some_and(|next| next.is_mark(b'(') && next.start == token.end);
        let shown = match token.kind {
            Kind::Text | Kind::Number => "?",
            Kind::Word if is_call || cluster_sql::is_keyword(written) || is_stored(written) => written,
            Kind::Quoted if is_stored(written.trim_matches(['"', '`'])) => written,
            Kind::Word | Kind::Quoted => "_",
            Kind::Mark(_) => written,
        };
        if at > 0 && sql[..token.start].ends_with(char::is_whitespace) {
            text.push(' ');
        }
        if text.len() + shown.len() > TEXT_BYTES_MAX {
            return text + "...";
        }
        text.push_str(shown);
    }
    text
}
