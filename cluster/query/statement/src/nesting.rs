//! Nesting limits that prevent stack overflows in sqlparser and in the passes over its syntax tree.
//!
//! The parser's own recursion limit has two gaps. It skips some rules, which [`check_tokens`] bounds before parsing.
//! And it builds chains such as `1 + 1 + ...` in a loop, to any depth, which [`limit_depth`] bounds afterwards.

use crate::chain::{balanced, flatten};
use crate::error::{Result, SqlError};
use sqlparser::ast::{Expr, Query, SetExpr, TableFactor, VisitMut, VisitorMut};
use sqlparser::keywords::Keyword;
use sqlparser::parser::Parser;
use sqlparser::tokenizer::Token;
use std::ops::ControlFlow;

/// AND and OR chains are balanced from this depth on. The default name of a column is cut off before it gets here, so
/// balancing does not change it.
const BALANCE_DEPTH: usize = 1400;
/// Longest run of `INTERVAL` or `ARRAY<`. It is small because each level that the parser counts may hold such a run.
const MAX_PREFIXES: usize = 4;
/// Longest run of `[]` or `[n]`.
const MAX_SUFFIXES: usize = 1000;

/// The error for a nesting limit.
pub fn too_deep(what: &str, limit: usize) -> SqlError {
    SqlError::parsing(format!("syntax error: {what} nested more than {limit} deep; simplify or split the query"))
}

/// Limits the nesting of brackets, `INTERVAL INTERVAL ...`, `ARRAY<ARRAY<...` and `INT[][]...`.
///
/// It reads the parser's tokens because our lexer has other rules for quotes.
pub fn check_tokens(parser: &Parser<'_>, limit: usize) -> Result<()> {
    let tokens = (0..).map(|index| parser.token_at(index)).take_while(|token| token.token != Token::EOF);
    let (mut depth, mut prefixes, mut suffixes) = (0usize, 0, 0);
    for token in tokens.filter(|token| !matches!(token.token, Token::Whitespace(_))) {
        match &token.token {
            Token::LParen | Token::LBracket | Token::LBrace => depth += 1,
            Token::RParen | Token::RBracket | Token::RBrace => depth = depth.saturating_sub(1),
            _ => {}
        }
        match &token.token {
            Token::Word(word) if matches!(word.keyword, Keyword::INTERVAL | Keyword::ARRAY) => prefixes += 1,
            Token::Lt => {}
            _ => prefixes = 0,
        }
        match &token.token {
            Token::LBracket => suffixes += 1,
            Token::RBracket | Token::Number(..) => {}
            _ => suffixes = 0,
        }
        let error = if depth > limit {
            too_deep("brackets are", limit)
        } else if prefixes > MAX_PREFIXES {
            too_deep("INTERVAL and ARRAY are", MAX_PREFIXES)
        } else if suffixes > MAX_SUFFIXES {
            too_deep("subscripts or array types are", MAX_SUFFIXES)
        } else {
            continue;
        };
        return Err(error.at(token.span.start.line, token.span.start.column));
    }
    Ok(())
}

/// Balances long AND and OR chains, and rejects a tree that is still deeper than `limit`. It recurses to that depth.
pub fn limit_depth(query: &mut Query, limit: usize) -> Result<()> {
    limit_depth_while(query, limit, &|| true)
}

/// [`limit_depth`] that also fails once `may_descend` is false, for a caller that limits its stack.
pub fn limit_depth_while(query: &mut Query, limit: usize, may_descend: &dyn Fn() -> bool) -> Result<()> {
    match query.visit(&mut DepthGuard { depths: Vec::new(), limit, may_descend }) {
        ControlFlow::Continue(()) => Ok(()),
        ControlFlow::Break(()) => Err(too_deep("an expression or query is", limit)),
    }
}

struct DepthGuard<'a> {
    /// The depth of each ancestor of the current node.
    depths: Vec<usize>,
    limit: usize,
    may_descend: &'a dyn Fn() -> bool,
}

impl DepthGuard<'_> {
    fn depth(&self) -> usize {
        self.depths.last().copied().unwrap_or(0)
    }

    fn enter(&mut self, levels: usize) -> ControlFlow<()> {
        self.depths.push(self.depth() + levels);
        if self.depth() > self.limit || !(self.may_descend)() {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    }

    fn leave(&mut self) -> ControlFlow<()> {
        self.depths.pop();
        ControlFlow::Continue(())
    }
}

impl VisitorMut for DepthGuard<'_> {
    type Break = ();

    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<()> {
        // The visitor has no hook for set operations.
        self.enter(set_depth(&query.body))
    }

    fn post_visit_query(&mut self, _: &mut Query) -> ControlFlow<()> {
        self.leave()
    }

    fn pre_visit_table_factor(&mut self, _: &mut TableFactor) -> ControlFlow<()> {
        self.enter(1)
    }

    fn post_visit_table_factor(&mut self, _: &mut TableFactor) -> ControlFlow<()> {
        self.leave()
    }

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        if self.depth() >= BALANCE_DEPTH
            && let Some((op, operands)) = flatten(expr)
        {
            *expr = balanced(op, operands);
        }
        match expr {
            // A list here, but nested calls once it is bound.
            Expr::CompoundFieldAccess { access_chain, .. } => self.enter(access_chain.len().max(1)),
            _ => self.enter(1),
        }
    }

    fn post_visit_expr(&mut self, _: &mut Expr) -> ControlFlow<()> {
        self.leave()
    }
}

fn set_depth(body: &SetExpr) -> usize {
    let (mut deepest, mut pending) = (0, vec![(body, 1)]);
    while let Some((body, depth)) = pending.pop() {
        deepest = deepest.max(depth);
        if let SetExpr::SetOperation { left, right, .. } = body {
            pending.extend([(&**left, depth + 1), (&**right, depth + 1)]);
        }
    }
    deepest
}
