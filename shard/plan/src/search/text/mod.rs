//! The queries of `TEXT_MATCH` and their evaluation on the tokens of a row.

mod analyzer;
mod options;
mod parser;

pub use analyzer::{Analyzer, Token};
pub use options::format_options;

use super::{AnchoredRegex, try_any};
use crate::error::Result;
use crate::limits;
use arrow_array::Array;
use arrow_array::cast::AsArray;
use std::ops::{Bound, RangeBounds};

#[derive(Debug)]
pub struct TextQuery {
    pub analyzer: Analyzer,
    pub root: Clause,
}

impl TextQuery {
    pub fn parse(query: &str, options: &str) -> Result<TextQuery> {
        let options = options::Options::parse(options)?;
        let analyzer = Analyzer::new(options.column.analyzer.clone());
        Ok(TextQuery { root: parser::parse(query, &analyzer, &options)?, analyzer })
    }
}

#[derive(Debug, Clone)]
pub enum TermPattern {
    Exact(String),
    Prefix(String),
    /// Every match starts with `prefix`.
    Regex {
        prefix: String,
        regex: AnchoredRegex,
    },
    Fuzzy {
        term: String,
        edits: usize,
    },
    Range(Bound<String>, Bound<String>),
}

impl TermPattern {
    pub fn matches(&self, candidate: &str) -> Result<bool> {
        limits::tick(candidate.len())?;
        Ok(match self {
            TermPattern::Exact(term) => candidate == term,
            TermPattern::Prefix(prefix) => candidate.starts_with(prefix),
            TermPattern::Regex { regex, .. } => regex.is_match(candidate)?,
            TermPattern::Fuzzy { term, edits } if term.chars().count().abs_diff(candidate.chars().count()) > *edits => {
                false
            }
            TermPattern::Fuzzy { term, edits } => {
                limits::tick(term.len() * candidate.len())?;
                strsim::osa_distance(term, candidate) <= *edits
            }
            TermPattern::Range(low, high) => {
                let bounds = (low.as_ref().map(String::as_str), high.as_ref().map(String::as_str));
                RangeBounds::<str>::contains(&bounds, candidate)
            }
        })
    }

    /// What every match starts with.
    pub fn prefix(&self) -> &str {
        match self {
            TermPattern::Exact(prefix) | TermPattern::Prefix(prefix) | TermPattern::Regex { prefix, .. } => prefix,
            TermPattern::Fuzzy { .. } | TermPattern::Range(..) => "",
        }
    }
}

#[derive(Debug)]
pub struct Phrase {
    /// Each with its offset in the phrase.
    pub terms: Vec<(u32, TermPattern)>,
    slop: u32,
}

impl Phrase {
    /// Whether each term has an occurrence of its own, such that their displacements differ by at most the slop.
    /// `positions` has an ascending list for each term.
    pub fn matches(&self, positions: &[Vec<u32>]) -> Result<bool> {
        let terms = || self.terms.iter().map(|(offset, _)| i64::from(*offset)).zip(positions);
        let anchors = terms().take(if self.slop == 0 { 1 } else { usize::MAX });
        let starts = anchors.flat_map(|(offset, list)| list.iter().map(move |at| i64::from(*at) - offset));
        let mut used = Vec::new();
        try_any(starts, |start| {
            used.clear();
            for (offset, list) in terms() {
                limits::tick(8 + used.len() * used.len())?;
                let later = &list[list.partition_point(|at| i64::from(*at) < start + offset)..];
                match later.iter().find(|at| !used.contains(*at)) {
                    Some(at) if i64::from(*at) <= start + offset + i64::from(self.slop) => used.push(*at),
                    _ => return Ok(false),
                }
            }
            Ok(true)
        })
    }
}

#[derive(Debug)]
pub enum Clause {
    Term(TermPattern),
    Phrase(Phrase),
    And(Vec<Clause>),
    Or(Vec<Clause>),
    Not(Box<Clause>),
}

impl Clause {
    pub(crate) fn matches(&self, tokens: &[Token<'_>]) -> Result<bool> {
        match self {
            Clause::Term(pattern) => try_any(tokens, |(_, term)| pattern.matches(term)),
            Clause::Phrase(phrase) => {
                let mut positions = Vec::new();
                for (_, pattern) in &phrase.terms {
                    let mut found = Vec::new();
                    for (position, term) in tokens {
                        found.extend(pattern.matches(term)?.then_some(*position));
                    }
                    if found.is_empty() {
                        return Ok(false);
                    }
                    positions.push(found);
                }
                phrase.matches(&positions)
            }
            Clause::And(parts) => Ok(!try_any(parts, |part| Ok(!part.matches(tokens)?))?),
            Clause::Or(parts) => try_any(parts, |part| part.matches(tokens)),
            Clause::Not(inner) => Ok(!inner.matches(tokens)?),
        }
    }
}

/// The values in one row of a single-value or multi-value STRING column.
pub fn strings_at(array: &dyn Array, row: usize) -> impl Iterator<Item = &str> {
    let (values, range) = match array.as_list_opt::<i32>() {
        Some(lists) => {
            (&**lists.values(), lists.value_offsets()[row] as usize..lists.value_offsets()[row + 1] as usize)
        }
        None => (array, row..row + 1),
    };
    let values = values.as_string_opt::<i32>();
    range.filter_map(move |at| values.filter(|values| values.is_valid(at)).map(|values| values.value(at)))
}
