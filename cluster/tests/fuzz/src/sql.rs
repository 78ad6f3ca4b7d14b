//! SQL tokens, query options, literals and the nesting check.

use cluster_statement::{QueryOptions, Shape, lexer, nesting, shape, split};
use sqlparser::dialect::GenericDialect;
use sqlparser::parser::Parser;

use crate::runner::{fuzz, path, read_files};

#[rustfmt::skip]
const WORDS: &[&str] = &[
    "'", "''", "\"", "`", "--", "/*", "*/", "\n", "\r", ";", "SET ", "SET a='b';", " OPTION(", "=", "(", ")", ",", " IN (",
    "-", ".", "1e", "e+", "9223372036854775808", "é", "\u{2003}", "X'", "?", "[", " INTERVAL ",
];

#[test]
fn sql_tokens() {
    let scripts = read_files(&path("../slt"), "slt").concat();
    let queries = scripts.split(|byte| *byte == b'\n').filter(|line| line.starts_with(b"SE"));
    let mut corpus: Vec<_> = queries.step_by(10).map(<[u8]>::to_vec).collect();
    corpus.push("SET timeoutMs = 5; /* é */ SELECT 'a''b' FROM \"t\" OPTION(skipIndexes='a=range', b=1); -- c".into());
    fuzz("sql_tokens", corpus, WORDS, |input, _| {
        let text = String::from_utf8_lossy(input);
        let statement = split(text.as_ref().into(), QueryOptions::parse(&text).unwrap_or_default())?;
        let (sql, tokens) = (&*statement.sql, &statement.tokens);
        assert!(tokens.iter().all(|token| !token.text(sql).is_empty()), "a token is empty");
        assert!(tokens.windows(2).all(|pair| pair[0].end <= pair[1].start), "tokens overlap");
        if let Some(last) = tokens.last() {
            let (line, column) = lexer::position(sql, last.start);
            assert_eq!(lexer::offset(sql, line, column), Some(last.start), "a position leads back to its token");
        }
        let literals = Shape::of(sql, tokens, Vec::new());
        for value in (0..literals.literals()).filter_map(|literal| literals.one(literal)) {
            value.scalar();
        }
        shape::places(sql, tokens);
        statement.options.skip_indexes();
        statement.options.timeout_ms()?;
        nesting::check_tokens(&Parser::new(&GenericDialect).try_with_sql(sql)?, 200)?;
        Ok(format!("{} {}", statement.options.iter().count().min(8), literals.literals().min(32)))
    });
}
