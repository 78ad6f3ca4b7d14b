//! Syntax that sqlparser lacks, encoded in syntax that it has.
//!
//! | Written | Parsed as |
//! |---|---|
//! | `LEFT ASOF JOIN` | `GLOBAL ASOF JOIN` |
//! | `OVER (w ROWS ... EXCLUDE TIES)` | A base window with the unquoted name `w EXCLUDE TIES` |
//! | `GROUPING SETS (a, GROUPING SETS (b))` | `GROUPING SETS (a, b)` |
//! | `TRIM(LEADING FROM s)` | `TRIM(LEADING ' ' FROM s)` |
//! | `x IN ((SELECT a), b)` | `x IN (COALESCE((SELECT a)), b)` |
//! | `BETWEEN SYMMETRIC a AND b` | A lower bound with the prefix `SYMMETRIC` |

use crate::functions::exclusion::Exclusion;
use datafusion::sql::sqlparser::ast::{Expr, Ident};
use datafusion::sql::sqlparser::keywords::Keyword;
use datafusion::sql::sqlparser::parser::{Parser, ParserError};
use datafusion::sql::sqlparser::tokenizer::{Token, TokenWithSpan};
use std::collections::HashMap;

pub const SYMMETRIC: &str = "SYMMETRIC";

/// The tokens other than whitespace, with their indexes.
type Significant<'t> = [(usize, &'t Token)];

fn is_word(token: &Token, expected: &str) -> bool {
    matches!(token, Token::Word(word) if word.quote_style.is_none() && word.value.eq_ignore_ascii_case(expected))
}

/// The index at which `phrase` starts, if `tokens` end with it.
fn suffix(tokens: &Significant<'_>, phrase: &str) -> Option<usize> {
    phrase.rsplit(' ').try_fold(tokens.len(), |end, word| end.checked_sub(1).filter(|at| is_word(tokens[*at].1, word)))
}

pub fn encode(tokens: Vec<TokenWithSpan>) -> Vec<TokenWithSpan> {
    let indexed = tokens.iter().map(|token| &token.token).enumerate();
    let mut edits = edits(&indexed.filter(|(_, token)| !matches!(token, Token::Whitespace(_))).collect::<Vec<_>>());
    if edits.is_empty() {
        return tokens;
    }
    let edited = tokens.into_iter().enumerate().flat_map(|(index, TokenWithSpan { token, span })| {
        edits.remove(&index).unwrap_or_else(|| vec![token]).into_iter().map(move |token| TokenWithSpan { token, span })
    });
    edited.collect()
}

/// The replacements of tokens, by index.
fn edits(tokens: &Significant<'_>) -> HashMap<usize, Vec<Token>> {
    let mut edits = HashMap::new();
    let mut replace = |replaced: &Significant<'_>, mut with: Vec<Token>| {
        edits.extend(replaced.iter().map(|(index, _)| (*index, std::mem::take(&mut with))));
    };
    let mut parentheses = Vec::new();
    for (at, (_, token)) in tokens.iter().enumerate() {
        let before = &tokens[..at];
        if **token == Token::LParen {
            parentheses.push(at);
        } else if is_word(token, "FROM")
            && let [.., (_, trim), (_, Token::LParen), (_, side)] = before
            && is_word(trim, "TRIM")
            && ["LEADING", "TRAILING", "BOTH"].iter().any(|word| is_word(side, word))
        {
            replace(&tokens[at..=at], vec![Token::SingleQuotedString(" ".to_owned()), (*token).clone()]);
        } else if is_word(token, "JOIN") {
            let left = ["LEFT ASOF", "LEFT OUTER ASOF", "ASOF LEFT", "ASOF LEFT OUTER"];
            if let Some(start) = left.iter().find_map(|phrase| suffix(before, phrase)) {
                replace(&before[start..], vec![Token::make_keyword("GLOBAL"), Token::make_keyword("ASOF")]);
            } else if let Some(start) = suffix(before, "GLOBAL ASOF").or_else(|| suffix(before, "INNER ASOF")) {
                replace(&before[start..], vec![Token::make_keyword("ASOF")]);
            }
        } else if **token == Token::RParen
            && let Some(open) = parentheses.pop()
        {
            let grouping_sets = |open: &usize| suffix(&tokens[..*open], "GROUPING SETS");
            if let Some(start) = grouping_sets(&open).filter(|_| parentheses.last().and_then(grouping_sets).is_some()) {
                replace(&tokens[start..=open], Vec::new());
                replace(&tokens[at..=at], Vec::new());
            } else if starts_list(tokens, open, at) {
                replace(&tokens[open..=open], vec![Token::make_keyword("COALESCE"), Token::LParen, Token::LParen]);
                replace(&tokens[at..=at], vec![Token::RParen, Token::RParen]);
            } else if let Some((start, exclusion)) = frame_exclusion(before) {
                replace(&before[start..], Vec::new());
                let first = match tokens[open + 1].1 {
                    Token::Word(base) if base.keyword == Keyword::NoKeyword => {
                        vec![Token::make_word(&format!("{} {}", base.value, exclusion.sql()), None)]
                    }
                    other => vec![Token::make_word(exclusion.sql(), None), other.clone()],
                };
                replace(&tokens[open + 1..open + 2], first);
            }
        }
    }
    edits
}

/// Whether the parentheses hold a subquery that begins the first value of an IN list. The parser would take it for the whole list.
fn starts_list(tokens: &Significant<'_>, open: usize, close: usize) -> bool {
    const CLAUSES: [&str; 8] = ["UNION", "EXCEPT", "INTERSECT", "MINUS", "ORDER", "LIMIT", "OFFSET", "FETCH"];
    let continues_query = |next: &Token| *next == Token::RParen || CLAUSES.iter().any(|word| is_word(next, word));
    matches!(&tokens[..open], [.., (_, keyword), (_, Token::LParen)] if is_word(keyword, "IN"))
        && ["SELECT", "WITH"].iter().any(|word| is_word(tokens[open + 1].1, word))
        && tokens.get(close + 1).is_some_and(|(_, next)| !continues_query(next))
}

fn frame_exclusion(window: &Significant<'_>) -> Option<(usize, Exclusion)> {
    let (start, exclusion) = Exclusion::ALL.into_iter().find_map(|kind| Some((suffix(window, kind.sql())?, kind)))?;
    let ends_frame = |bound: &&str| suffix(&window[..start], bound).is_some();
    ["CURRENT ROW", "PRECEDING", "FOLLOWING"].iter().any(ends_frame).then_some((start, exclusion))
}

/// Takes the EXCLUDE clause off the name of a base window.
pub fn take_exclusion(base: &mut Option<Ident>) -> Option<Ident> {
    let name = base.as_mut().filter(|name| name.quote_style.is_none())?;
    let clause = Exclusion::ALL.into_iter().map(Exclusion::sql).find(|clause| name.value.ends_with(clause))?;
    name.value.truncate(name.value.len().saturating_sub(clause.len() + 1));
    base.take_if(|name| name.value.is_empty());
    Some(Ident::new(clause))
}

/// Parses a lower bound of BETWEEN that starts with SYMMETRIC or ASYMMETRIC.
pub fn parse_lower_bound(parser: &mut Parser<'_>, precedence: u8) -> Option<Result<Expr, ParserError>> {
    if !is_word(&parser.get_current_token().token, "BETWEEN") || is_word(&parser.peek_nth_token_ref(1).token, "AND") {
        return None;
    }
    let keyword = parser.parse_one_of_keywords(&[Keyword::SYMMETRIC, Keyword::ASYMMETRIC])?;
    Some(parser.parse_subexpr(precedence).map(|bound| match keyword {
        Keyword::SYMMETRIC => Expr::Prefixed { prefix: Ident::new(SYMMETRIC), value: Box::new(bound) },
        _ => bound,
    }))
}
