//! The text index: the analyzer's terms with their positions.

use crate::matches::RowCollector;
use crate::postings::{Postings, PostingsBuilder};
use crate::{Matches, PartBuilder};
use arrow_array::ArrayRef;
use segfmt::side_index::TextOptions;
use shard_plan::search::text::{Analyzer, Clause, Phrase, TermPattern, strings_at};
use shard_plan::{Result, limits};
use tantivy::postings::Postings as _;
use tantivy::schema::IndexRecordOption;
use tantivy::{DocSet, TERMINATED};

pub(crate) struct Builder {
    analyzer: Analyzer,
    postings: PostingsBuilder,
}

impl Builder {
    pub fn new(options: &TextOptions) -> Result<Builder> {
        let postings = PostingsBuilder::new(IndexRecordOption::WithFreqsAndPositions)?;
        Ok(Builder { analyzer: Analyzer::new(options.analyzer.clone()), postings })
    }
}

impl PartBuilder for Builder {
    fn add(&mut self, _: u32, values: &ArrayRef) -> Result<()> {
        (0..values.len()).try_for_each(|row| {
            self.analyzer.tokenize(strings_at(&**values, row), &mut |(at, term)| self.postings.add_term(at, &[&term]));
            self.postings.end_row()
        })
    }

    fn memory(&self) -> usize {
        self.postings.memory()
    }

    fn finish(self: Box<Self>) -> Result<Vec<u8>> {
        self.postings.finish()
    }
}

pub(crate) fn search(postings: &Postings, clause: &Clause) -> Result<Matches> {
    match clause {
        Clause::Term(pattern) => search_term(postings, pattern),
        Clause::Phrase(phrase) => search_phrase(postings, phrase),
        Clause::And(parts) => Matches::intersection(postings.rows, parts.iter().map(|part| search(postings, part))),
        Clause::Or(parts) => Matches::union(parts.iter().map(|part| search(postings, part))),
        Clause::Not(inner) => Ok(search(postings, inner)?.complement(postings.rows)),
    }
}

fn search_term(postings: &Postings, pattern: &TermPattern) -> Result<Matches> {
    Ok(Matches::exactly(match pattern {
        TermPattern::Exact(term) => postings.rows_of([term])?,
        _ => postings.rows_where(pattern.prefix(), &|term| pattern.matches(term))?,
    }))
}

fn search_phrase(postings: &Postings, phrase: &Phrase) -> Result<Matches> {
    let mut cursors = Vec::new();
    for (_, pattern) in &phrase.terms {
        let TermPattern::Exact(term) = pattern else {
            // A wildcard may stand for any number of terms, so the scan checks positions.
            let terms = phrase.terms.iter().map(|(_, pattern)| search_term(postings, pattern));
            return Ok(Matches::at_most(Matches::intersection(postings.rows, terms)?.possible));
        };
        cursors.push(postings.positions_of(term)?);
    }
    let (mut rows, mut positions, mut row) = (RowCollector::default(), vec![Vec::new(); cursors.len()], 0);
    while row < TERMINATED {
        limits::tick(16 * cursors.len())?;
        let candidate = row;
        for cursor in &mut cursors {
            row = if cursor.doc() < row { cursor.seek(row) } else { cursor.doc() };
        }
        if row == candidate {
            cursors.iter_mut().zip(&mut positions).for_each(|(cursor, list)| cursor.positions(list));
            if phrase.matches(&positions)? {
                rows.add(&[row]);
            }
            row += 1;
        }
    }
    Ok(Matches::exactly(rows.finish()))
}
