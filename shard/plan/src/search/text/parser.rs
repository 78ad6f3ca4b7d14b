//! Lucene's classic query syntax. Tantivy's parser differs in operator precedence, wildcards and escapes.

use super::options::{Options, SLOP_MAX, Syntax};
use super::{Analyzer, Clause, Phrase, TermPattern};
use crate::cast::shown;
use crate::error::{Error, Result};
use crate::search::{CLAUSES_MAX, DEPTH_MAX, QUERY_BYTES_MAX, anchored_regex};
use std::ops::Bound;

const EDITS_MAX: usize = 2;
const FUZZY_CHARS_MAX: usize = 255;

pub(super) fn parse(query: &str, analyzer: &Analyzer, options: &Options) -> Result<Clause> {
    let mut parser = Parser { rest: query, analyzer, options, terms: 0 };
    if query.len() > QUERY_BYTES_MAX {
        return Err(parser.expected(&format!("at most {QUERY_BYTES_MAX} bytes")));
    }
    let is_plain = |word: &str| !word.contains(ends_word) && !word.starts_with(['+', '-']) && !is_operator(word);
    let is_wildcard_phrase =
        options.column.wildcard_phrases && query.contains('*') && query.split_whitespace().all(is_plain);
    let root = if is_wildcard_phrase || options.syntax == Syntax::MatchPhrase {
        parser.phrase(query, options.slop, is_wildcard_phrase)?
    } else {
        let root = parser.clauses(0)?;
        if !parser.rest.is_empty() {
            return Err(parser.expected("the end"));
        }
        root
    };
    Ok(root.unwrap_or(Clause::Or(Vec::new())))
}

fn ends_word(c: char) -> bool {
    c.is_whitespace() || "!():^[]\"{}~/".contains(c)
}

fn is_operator(word: &str) -> bool {
    matches!(word, "AND" | "OR" | "NOT" | "&&" | "||")
}

/// Each character, with its offset and whether a backslash escapes it.
fn characters(raw: &str) -> impl Iterator<Item = (usize, char, bool)> {
    let mut chars = raw.char_indices();
    std::iter::from_fn(move || match chars.next()? {
        (at, '\\') => Some((at, chars.next().map_or('\\', |(_, c)| c), true)),
        (at, c) => Some((at, c, false)),
    })
}

fn unescape(raw: &str) -> String {
    characters(raw).map(|(_, c, _)| c).collect()
}

/// Splits before the first unescaped character that `ends` accepts.
fn split(raw: &str, ends: impl Fn(char) -> bool) -> (&str, &str) {
    raw.split_at(characters(raw).find(|(_, c, escaped)| !escaped && ends(*c)).map_or(raw.len(), |(at, ..)| at))
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Occur {
    Must,
    Should,
    MustNot,
}

/// Its methods return `None` for a clause that has only stop words.
struct Parser<'a> {
    rest: &'a str,
    analyzer: &'a Analyzer,
    options: &'a Options,
    terms: usize,
}

impl<'a> Parser<'a> {
    fn expected(&self, what: &str) -> Error {
        let place = if self.rest.is_empty() { "the end".to_owned() } else { format!("`{}`", shown(self.rest)) };
        Error::Signature(format!("invalid TEXT_MATCH query: expected {what} at {place}"))
    }

    fn accept(&mut self, symbol: &str) -> bool {
        self.rest = self.rest.trim_start();
        self.rest.strip_prefix(symbol).map(|rest| self.rest = rest).is_some()
    }

    fn keyword(&mut self, word: &str) -> bool {
        split(self.rest.trim_start(), ends_word).0 == word && self.accept(word)
    }

    fn take_until(&mut self, ends: impl Fn(char) -> bool) -> &'a str {
        let taken;
        (taken, self.rest) = split(self.rest, ends);
        taken
    }

    fn enclosed(&mut self, close: &str) -> Result<&'a str> {
        let inner = self.take_until(|c| close.contains(c));
        if self.accept(close) { Ok(inner) } else { Err(self.expected(&format!("a closing {close}"))) }
    }

    fn count_terms(&mut self, terms: usize) -> Result<()> {
        self.terms += terms;
        if self.terms > CLAUSES_MAX { Err(self.expected(&format!("at most {CLAUSES_MAX} terms"))) } else { Ok(()) }
    }

    /// AND and OR have no precedence. They make their two neighbours required or optional.
    fn clauses(&mut self, depth: usize) -> Result<Option<Clause>> {
        if depth > DEPTH_MAX {
            return Err(self.expected(&format!("at most {DEPTH_MAX} nested parentheses")));
        }
        let and_by_default = self.options.column.and_by_default;
        let (mut clauses, mut and, mut or) = (Vec::new(), false, false);
        loop {
            let occur = if self.accept("-") || self.accept("!") || self.keyword("NOT") {
                Occur::MustNot
            } else if self.accept("+") || and || (and_by_default && !or) {
                Occur::Must
            } else {
                Occur::Should
            };
            clauses.extend(self.clause(depth)?.map(|clause| (occur, clause)));
            // A boost only affects ranking.
            if self.accept("^") && self.number().is_none() {
                return Err(self.expected("a number"));
            }
            self.rest = self.rest.trim_start();
            if self.rest.is_empty() || self.rest.starts_with(')') {
                return Ok(combine(clauses));
            }
            and = self.keyword("AND") || self.keyword("&&");
            or = !and && (self.keyword("OR") || self.keyword("||"));
            match clauses.last_mut() {
                Some((previous @ Occur::Should, _)) if and => *previous = Occur::Must,
                Some((previous @ Occur::Must, _)) if or && and_by_default => *previous = Occur::Should,
                _ => {}
            }
        }
    }

    fn clause(&mut self, depth: usize) -> Result<Option<Clause>> {
        if self.accept("(") {
            let inner = self.clauses(depth + 1)?;
            return if self.accept(")") { Ok(inner) } else { Err(self.expected("a closing )")) };
        }
        if self.accept("*:*") {
            return Ok(Some(Clause::And(Vec::new())));
        }
        if self.accept("\"") {
            let raw = self.enclosed("\"")?;
            let slop = if self.accept("~") { self.number() } else { None };
            let slop = slop.map_or(self.options.slop, |slop| slop as u32);
            return self.phrase(raw, slop, self.options.syntax == Syntax::Complex);
        }
        let pattern = if self.accept("/") {
            let regex = anchored_regex(self.enclosed("/")?, self.analyzer.ignores_case())?;
            TermPattern::Regex { prefix: String::new(), regex }
        } else if self.rest.starts_with(['[', '{']) {
            self.range()?
        } else {
            let raw = self.take_until(ends_word);
            if self.rest.starts_with(':') {
                return Err(self.expected("no field name (write \\: for a colon, and one TEXT_MATCH per column)"));
            }
            if raw.is_empty() || is_operator(raw) {
                return Err(self.expected("a term"));
            }
            match self.wildcard(raw)? {
                Some(pattern) => pattern,
                None if self.accept("~") => self.fuzzy(raw)?,
                None => return self.word(raw),
            }
        };
        self.count_terms(1)?;
        Ok(Some(Clause::Term(pattern)))
    }

    fn number(&mut self) -> Option<f64> {
        self.take_until(|c| !c.is_ascii_digit() && c != '.').parse().ok()
    }

    fn normalized(&self, raw: &str) -> String {
        self.analyzer.normalize(&unescape(raw)).into_owned()
    }

    fn analyze(&self, raw: &str) -> Vec<(u32, TermPattern)> {
        let mut terms = Vec::new();
        self.analyzer.tokenize([&*unescape(raw)], &mut |(at, term)| terms.push((at, TermPattern::Exact(term.into()))));
        terms
    }

    /// The default operator joins the terms of a word such as `wi-fi`.
    fn word(&mut self, raw: &str) -> Result<Option<Clause>> {
        let occur = if self.options.column.and_by_default { Occur::Must } else { Occur::Should };
        let terms = self.analyze(raw);
        self.count_terms(terms.len())?;
        Ok(combine(terms.into_iter().map(|(_, term)| (occur, Clause::Term(term))).collect()))
    }

    fn phrase(&mut self, raw: &str, slop: u32, has_wildcards: bool) -> Result<Option<Clause>> {
        if slop > SLOP_MAX {
            return Err(self.expected(&format!("a slop of at most {SLOP_MAX}")));
        }
        let mut terms = if has_wildcards { self.wildcard_terms(raw)? } else { self.analyze(raw) };
        self.count_terms(terms.len())?;
        if let (true, Some((_, last @ TermPattern::Exact(_)))) = (self.options.prefix_match, terms.last_mut()) {
            *last = TermPattern::Prefix(last.prefix().to_owned());
        }
        Ok(match terms.len() {
            0 | 1 => terms.pop().map(|(_, term)| Clause::Term(term)),
            _ => Some(Clause::Phrase(Phrase { terms, slop })),
        })
    }

    fn wildcard_terms(&self, raw: &str) -> Result<Vec<(u32, TermPattern)>> {
        let (mut terms, mut offset) = (Vec::new(), 0);
        for word in raw.split_whitespace() {
            if terms.len() > CLAUSES_MAX {
                break;
            }
            let found = self.wildcard(word)?.map_or_else(|| self.analyze(word), |pattern| vec![(0, pattern)]);
            let width = found.last().map_or(1, |(at, _)| at + 1);
            terms.extend(found.into_iter().map(|(at, term)| (offset + at, term)));
            offset += width;
        }
        Ok(terms)
    }

    fn wildcard(&self, raw: &str) -> Result<Option<TermPattern>> {
        let (prefix, rest) = split(raw, |c| c == '*' || c == '?');
        if prefix.is_empty() && self.options.forbid_leading_wildcard {
            return Err(self.expected("no leading wildcard (allowLeadingWildcard is false)"));
        }
        let translate = |(_, c, escaped): (usize, char, bool)| match (c, escaped) {
            ('*', false) => ".*".to_owned(),
            ('?', false) => ".".to_owned(),
            _ => regex::escape(&c.to_string()),
        };
        Ok(match rest {
            "" => None,
            "*" => Some(TermPattern::Prefix(self.normalized(prefix))),
            _ => {
                let pattern: String = characters(&self.analyzer.normalize(raw)).map(translate).collect();
                Some(TermPattern::Regex { prefix: self.normalized(prefix), regex: anchored_regex(&pattern, false)? })
            }
        })
    }

    /// A number between 0 and 1 is a similarity, and any other a number of edits.
    fn fuzzy(&mut self, raw: &str) -> Result<TermPattern> {
        let term = self.normalized(raw);
        let length = term.chars().count();
        if length > FUZZY_CHARS_MAX {
            return Err(self.expected(&format!("a fuzzy term of at most {FUZZY_CHARS_MAX} characters")));
        }
        let edits = match self.number() {
            Some(similarity) if similarity > 0.0 && similarity < 1.0 => ((1.0 - similarity) * length as f64) as usize,
            edits => edits.map_or(EDITS_MAX, |edits| edits as usize),
        };
        Ok(TermPattern::Fuzzy { term, edits: edits.min(EDITS_MAX) })
    }

    fn range(&mut self) -> Result<TermPattern> {
        let (open, inner) = self.take_until(|c| c == ']' || c == '}').split_at(1);
        let includes_high = self.accept("]");
        let bounds = inner.split_once(" TO ").filter(|_| includes_high || self.accept("}"));
        let (low, high) = bounds.ok_or_else(|| self.expected("a range such as [a TO b]"))?;
        let bound = |raw: &str, included: bool| match raw.trim() {
            "*" => Bound::Unbounded,
            raw if included => Bound::Included(self.normalized(raw.trim_matches('"'))),
            raw => Bound::Excluded(self.normalized(raw.trim_matches('"'))),
        };
        Ok(TermPattern::Range(bound(low, open == "["), bound(high, includes_high)))
    }
}

/// Optional clauses count only if none is required. Prohibited clauses alone match nothing.
fn combine(clauses: Vec<(Occur, Clause)>) -> Option<Clause> {
    if clauses.is_empty() {
        return None;
    }
    let (mut required, mut optional, mut prohibited) = (Vec::new(), Vec::new(), Vec::new());
    for (occur, clause) in clauses {
        match occur {
            Occur::Must => required.push(clause),
            Occur::Should => optional.push(clause),
            Occur::MustNot => prohibited.push(Clause::Not(Box::new(clause))),
        }
    }
    if required.is_empty() {
        required.push(if optional.len() == 1 { optional.remove(0) } else { Clause::Or(optional) });
    }
    required.append(&mut prohibited);
    if required.len() == 1 { required.pop() } else { Some(Clause::And(required)) }
}
