//! Pinot's SQL for the parser (E-4), and the guard that keeps hostile nesting from the stack.

use crate::checkpoint::checkpoint;
use crate::depth::MAX_SYNTAX_DEPTH;
use crate::error::{Result, SqlError};
use crate::syntax::{extensions, repetition};
use cluster_statement::lexer;
use cluster_statement::nesting::{check_tokens, limit_depth};
use cluster_statement::options::{Statement, deepest};
use datafusion::sql::sqlparser::ast::{self, Expr};
use datafusion::sql::sqlparser::dialect::{Dialect, GenericDialect, PostgreSqlDialect, Precedence};
use datafusion::sql::sqlparser::keywords::Keyword;
use datafusion::sql::sqlparser::parser::{Parser, ParserError, ParserOptions};
use datafusion::sql::sqlparser::tokenizer::{Token, TokenWithSpan, Tokenizer, Word};
use std::cell::Cell;

pub use crate::plan::Explain;

/// `$` starts an identifier, single quotes may quote an alias, double quotes and backticks quote names.
#[derive(Debug)]
pub struct PinotDialect {
    /// Expressions that may still be begun. Where one fails the parser goes back and tries another reading, and so begins 2ⁿ of
    /// them where n brackets are nested in a text that is no SQL.
    left: Cell<usize>,
    /// The next expression is the right side of IS DISTINCT FROM.
    in_distinct_from: Cell<bool>,
    grammar: Grammar,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Grammar {
    Gamay,
    /// PostgreSQL's operator precedence and escape strings.
    PostgresOperators,
    /// Also folds unquoted names to lower case.
    Postgres,
}

impl PinotDialect {
    pub fn new(sql: &str) -> PinotDialect {
        PinotDialect {
            left: Cell::new(100_000 + 4 * sql.len()),
            in_distinct_from: Cell::new(false),
            grammar: Grammar::Gamay,
        }
    }
}

impl Dialect for PinotDialect {
    fn parse_prefix(&self, parser: &mut Parser<'_>) -> Option<Result<Expr, ParserError>> {
        checkpoint();
        match self.left.get().checked_sub(1) {
            Some(left) => {
                self.left.set(left);
                // There a sign binds more tightly than `^`.
                if self.grammar != Grammar::Gamay && parser.consume_token(&Token::Minus) {
                    let operand = parser.parse_subexpr(self.prec_value(Precedence::Caret));
                    return Some(
                        operand.map(|expr| Expr::UnaryOp { op: ast::UnaryOperator::Minus, expr: Box::new(expr) }),
                    );
                }
                extensions::parse_lower_bound(parser, self.prec_value(Precedence::Between))
            }
            // The one error that ends every other reading too.
            None => Some(Err(ParserError::RecursionLimitExceeded)),
        }
    }

    fn is_identifier_start(&self, ch: char) -> bool {
        ch.is_alphabetic() || ch == '_' || ch == '$'
    }

    fn is_identifier_part(&self, ch: char) -> bool {
        ch.is_alphanumeric() || ch == '_' || ch == '$'
    }

    fn is_delimited_identifier_start(&self, ch: char) -> bool {
        ch == '"' || ch == '`'
    }

    fn prec_value(&self, precedence: Precedence) -> u8 {
        match self.grammar {
            Grammar::Gamay => GenericDialect.prec_value(precedence),
            _ => PostgreSqlDialect {}.prec_value(precedence),
        }
    }

    fn get_next_precedence(&self, parser: &Parser<'_>) -> Option<Result<u8, ParserError>> {
        use Token::{ExclamationMarkTilde, ExclamationMarkTildeAsterisk, Tilde, TildeAsterisk};
        match &parser.peek_token_ref().token {
            _ if self.grammar == Grammar::Gamay => None,
            Tilde | TildeAsterisk | ExclamationMarkTilde | ExclamationMarkTildeAsterisk => {
                Some(Ok(self.prec_value(Precedence::PgOther)))
            }
            _ => PostgreSqlDialect {}.get_next_precedence(parser),
        }
    }

    fn supports_string_escape_constant(&self) -> bool {
        self.grammar != Grammar::Gamay
    }

    fn supports_array_typedef_with_brackets(&self) -> bool {
        self.grammar != Grammar::Gamay
    }

    fn supports_bitwise_shift_operators(&self) -> bool {
        self.grammar != Grammar::Gamay
    }

    fn allow_extract_single_quotes(&self) -> bool {
        true
    }

    fn supports_filter_during_aggregation(&self) -> bool {
        true
    }

    fn supports_group_by_expr(&self) -> bool {
        true
    }

    fn supports_group_by_with_modifier(&self) -> bool {
        true
    }

    fn supports_unicode_string_literal(&self) -> bool {
        true
    }

    fn supports_limit_comma(&self) -> bool {
        true
    }

    fn supports_window_function_null_treatment_arg(&self) -> bool {
        true
    }

    fn supports_window_clause_named_window_reference(&self) -> bool {
        true
    }

    fn supports_nested_comments(&self) -> bool {
        true
    }

    fn supports_boolean_literals(&self) -> bool {
        true
    }

    fn supports_extract_comma_syntax(&self) -> bool {
        true
    }

    fn supports_select_wildcard_exclude(&self) -> bool {
        true
    }

    fn supports_select_wildcard_except(&self) -> bool {
        true
    }

    fn supports_parens_around_table_factor(&self) -> bool {
        true
    }

    fn supports_values_as_table_factor(&self) -> bool {
        true
    }

    fn supports_within_after_array_aggregation(&self) -> bool {
        true
    }

    /// `a IS [NOT] DISTINCT FROM b AND c`: the parser itself would read `b AND c` as the right side.
    ///
    /// The parser still builds the node: doing so here would clone the left side, whose depth is not checked yet.
    fn parse_infix(&self, parser: &mut Parser<'_>, _expr: &Expr, _precedence: u8) -> Option<Result<Expr, ParserError>> {
        checkpoint();
        let follows = |keywords: &[Keyword]| {
            keywords.iter().enumerate().all(|(n, keyword)| matches!(&parser.peek_nth_token_ref(n).token, Token::Word(word) if word.keyword == *keyword))
        };
        self.in_distinct_from.set(
            follows(&[Keyword::IS, Keyword::DISTINCT, Keyword::FROM])
                || follows(&[Keyword::IS, Keyword::NOT, Keyword::DISTINCT, Keyword::FROM]),
        );
        None
    }

    /// The precedence at which the parser starts an expression.
    fn prec_unknown(&self) -> u8 {
        if self.in_distinct_from.take() { self.prec_value(Precedence::Is) } else { 0 }
    }
}

/// Parses one query. `EXPLAIN PLAN FOR`, `EXPLAIN PLAN WITHOUT IMPLEMENTATION FOR`, `EXPLAIN IMPLEMENTATION PLAN FOR`,
/// `EXPLAIN` and `EXPLAIN ANALYZE` may stand before it.
pub fn parse(statement: &mut Statement, max_depth: usize) -> Result<(Option<Explain>, Box<ast::Query>)> {
    parse_with(statement, max_depth, Grammar::Gamay)
}

pub(crate) fn parse_with(
    statement: &mut Statement,
    max_depth: usize,
    grammar: Grammar,
) -> Result<(Option<Explain>, Box<ast::Query>)> {
    let explain = cut_explain(statement)?;
    let sql = &*statement.sql;
    let (depth, at) = deepest(sql, &statement.tokens);
    if depth > max_depth {
        let (line, column) = lexer::position(sql, at);
        return Err(SqlError::parsing(format!(
            "syntax error: brackets, signs and NOTs are nested {depth} deep, the limit is {max_depth}; write the query flatter"
        ))
        .at(line, column));
    }
    let failed = |error: ParserError| parser_error(sql, error, max_depth);
    // The parser keeps a token for each space too.
    let tokens = statement.tokens.len() + sql.bytes().filter(u8::is_ascii_whitespace).count();
    shard_plan::limits::reserve(tokens * size_of::<TokenWithSpan>())?;
    let dialect = PinotDialect { grammar, ..PinotDialect::new(sql) };
    let mut tokens = Tokenizer::new(&dialect, sql).tokenize_with_location().map_err(|error| failed(error.into()))?;
    check_numbers(&tokens)?;
    if grammar == Grammar::Postgres {
        check_escape_strings(statement)?;
    }
    for TokenWithSpan { token, .. } in &mut tokens {
        match token {
            Token::Word(word @ Word { quote_style: None, .. }) if grammar == Grammar::Postgres => {
                word.value.make_ascii_lowercase()
            }
            Token::EscapedStringLiteral(text) => *token = Token::SingleQuotedString(std::mem::take(text)),
            _ => {}
        }
    }
    let mut parser = Parser::new(&dialect)
        .with_recursion_limit(max_depth * 8)
        .with_options(ParserOptions::new().with_trailing_commas(false))
        .with_tokens_with_locations(extensions::encode(tokens));
    check_tokens(&parser, max_depth)?;
    let first = parser.peek_token();
    if let Some(way) = instead_of(&first.token.to_string()) {
        return Err(SqlError::parsing(format!("{} is not supported here; {way}", first.token))
            .at(first.span.start.line, first.span.start.column));
    }
    if !starts_query(&first.token.to_string()) {
        return Err(SqlError::parsing(format!(
            "syntax error: expected SELECT, WITH, VALUES, EXPLAIN, SHOW, DESCRIBE or SET, found `{}`",
            first.token
        ))
        .at(first.span.start.line, first.span.start.column));
    }
    let mut query = parser.parse_query().map_err(failed)?;
    let rest = parser.peek_token();
    if rest.token != Token::EOF {
        return Err(SqlError::parsing(format!("syntax error: unexpected `{}`", rest.token))
            .at(rest.span.start.line, rest.span.start.column));
    }
    limit_depth(&mut query, MAX_SYNTAX_DEPTH)?;
    repetition::check(&query)?;
    Ok((explain, query))
}

/// The lexer that finds cached plans would end `E'it\'s'` at the second quote.
fn check_escape_strings(statement: &Statement) -> Result<()> {
    let sql = &*statement.sql;
    let has_escaped_quote = |pair: &[lexer::Token]| {
        let is_string = pair[0].is_word(sql, "E") && pair[0].end == pair[1].start && pair[1].kind == lexer::Kind::Text;
        is_string && pair[1].text(sql).replace("\\\\", "").contains("\\'")
    };
    match statement.tokens.windows(2).any(has_escaped_quote) {
        true => Err(SqlError::parsing("syntax error: \\' in an escape string is not supported; write ''")),
        false => Ok(()),
    }
}

/// The tokenizer reads `1_000` and `0b11` as a number and an alias.
fn check_numbers(tokens: &[TokenWithSpan]) -> Result<()> {
    for pair in tokens.windows(2) {
        let (Token::Number(digits, _), Token::Word(word)) = (&pair[0].token, &pair[1].token) else { continue };
        let continues = match word.value.as_bytes() {
            [b'_', ..] => true,
            [b'b' | b'B' | b'o' | b'O' | b'X', next, ..] => digits == "0" && next.is_ascii_hexdigit(),
            _ => false,
        };
        if continues && word.quote_style.is_none() {
            let message =
                format!("syntax error: `{digits}{word}` is not a number; write decimal digits without separators");
            return Err(SqlError::parsing(message).at(pair[0].span.start.line, pair[0].span.start.column));
        }
    }
    Ok(())
}

/// How to do what a statement of other databases does.
fn instead_of(verb: &str) -> Option<&'static str> {
    Some(match verb.to_ascii_uppercase().as_str() {
        "INSERT" | "COPY" | "LOAD" | "MERGE" => "`gamay ingest FILE --table T` adds rows",
        "DELETE" => "send DELETE with `gamay sql` or POST /query/sql",
        "UPDATE" => "`gamay ingest FILE --table T --replace` replaces the rows of a table",
        "DROP" | "TRUNCATE" => "`gamay table drop T` drops a table",
        "CREATE" | "ALTER" => "`gamay ingest FILE --table T` makes a table, and PUT /tableConfigs/T changes one",
        _ => return None,
    })
}

fn starts_query(word: &str) -> bool {
    ["SELECT", "WITH", "VALUES", "(", "FROM", "TABLE"].iter().any(|w| w.eq_ignore_ascii_case(word))
}

fn cut_explain(statement: &mut Statement) -> Result<Option<Explain>> {
    let sql = statement.sql.clone();
    let tokens = &statement.tokens;
    if !tokens[0].is_word(&sql, "EXPLAIN") {
        return Ok(None);
    }
    let words = |from: usize, expected: &[&str]| {
        expected.iter().enumerate().all(|(i, word)| tokens.get(from + i).is_some_and(|t| t.is_word(&sql, word)))
    };
    let (explain, count) = if words(1, &["ANALYZE"]) {
        (Explain::Analyze, 2 + usize::from(words(2, &["VERBOSE"])))
    } else if words(1, &["PLAN", "WITHOUT", "IMPLEMENTATION", "FOR"]) {
        (Explain::Plan, 5)
    } else if words(1, &["IMPLEMENTATION", "PLAN", "FOR"]) {
        (Explain::Plan, 4)
    } else if words(1, &["PLAN", "FOR"]) {
        (Explain::Plan, 3)
    } else {
        (Explain::Plan, 1)
    };
    let Some(first) = tokens.get(count) else {
        let (line, column) = lexer::position(&sql, tokens[0].start);
        return Err(SqlError::parsing("syntax error: EXPLAIN without a query").at(line, column));
    };
    let (start, end) = (tokens[0].start, first.start);
    statement.sql = [&sql[..start], &blank(&sql[start..end]), &sql[end..]].concat().into();
    statement.tokens.drain(..count);
    Ok(Some(explain))
}

/// Spaces in place of a text, line ends kept.
fn blank(text: &str) -> String {
    text.bytes().map(|b| if b == b'\n' { '\n' } else { ' ' }).collect()
}

fn parser_error(sql: &str, error: ParserError, max_depth: usize) -> SqlError {
    let text = match error {
        ParserError::TokenizerError(text) | ParserError::ParserError(text) => text,
        ParserError::RecursionLimitExceeded => {
            return SqlError::parsing(format!(
                "syntax error: the query is nested too deeply (the limit is about {max_depth} levels)"
            ));
        }
    };
    // sqlparser appends " at Line: 1, Column: 8".
    let Some((message, place)) = text.rsplit_once(" at Line: ") else {
        return SqlError::parsing(format!("syntax error: {}", lower_first(&text)))
            .at(lexer::position(sql, sql.len()).0, lexer::position(sql, sql.len()).1);
    };
    let mut numbers = place.split(", Column: ").filter_map(|n| n.trim().parse::<u64>().ok());
    let (line, column) = (numbers.next().unwrap_or(1), numbers.next().unwrap_or(1));
    SqlError::parsing(format!("syntax error: {}", lower_first(message))).at(line, column)
}

fn lower_first(text: &str) -> String {
    let mut chars = text.chars();
    match chars.next() {
        Some(first) => first.to_lowercase().chain(chars).collect(),
        None => String::new(),
    }
}
