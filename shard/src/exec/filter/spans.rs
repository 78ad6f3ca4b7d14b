//! Rows that are known by their numbers. Those that the sorted index of a column found are spans, one for each id, so that the column
//! itself is not read.

use crate::error::Result;
use crate::exec::column::bound_column::BoundColumn;
use crate::exec::column::decode::Scratch;
use crate::exec::column::id_test::Verdict;
use crate::exec::column::input::Input;
use crate::exec::column::selection::{Mask, Vector, WORDS};
use crate::exec::filter::masks::set_bits;
use crate::exec::filter::term::Term;
use std::ops::Range;

/// Spans of rows of a segment, ascending and apart.
#[derive(Debug)]
pub(crate) struct SpansTerm {
    /// The column that found them; `None`: an earlier pass chose them.
    pub column: Option<usize>,
    /// The second column that the spans are of.
    second: Option<usize>,
    index: &'static str,
    spans: Vec<Range<u64>>,
}

impl SpansTerm {
    /// `spans` ascend.
    pub fn chosen(spans: impl Iterator<Item = Range<u32>>) -> SpansTerm {
        SpansTerm { column: None, ..SpansTerm::new(0, None, spans) }
    }

    /// `spans` ascend.
    pub fn of_key(column: usize, spans: impl Iterator<Item = Range<u32>>) -> SpansTerm {
        SpansTerm { index: "key", ..SpansTerm::new(column, None, spans) }
    }

    /// `spans` ascend.
    pub fn new(column: usize, second: Option<usize>, spans: impl Iterator<Item = Range<u32>>) -> SpansTerm {
        let mut joined: Vec<Range<u64>> = Vec::new();
        for span in spans.filter(|span| !span.is_empty()) {
            let span = u64::from(span.start)..u64::from(span.end);
            match joined.last_mut() {
                Some(last) if last.end == span.start => last.end = span.end,
                _ => joined.push(span),
            }
        }
        SpansTerm { column: Some(column), second, index: "sorted", spans: joined }
    }

    pub fn is_empty(&self) -> bool {
        self.spans.is_empty()
    }

    /// The parts of the spans that lie in some rows.
    fn within(&self, rows: Range<u64>) -> impl Iterator<Item = Range<u64>> {
        let first = self.spans.partition_point(|span| span.end <= rows.start);
        let inside = self.spans[first..].iter().take_while(move |span| span.start < rows.end);
        inside.map(move |span| span.start.max(rows.start)..span.end.min(rows.end))
    }
}

impl Term for SpansTerm {
    fn column(&self) -> Option<usize> {
        None
    }

    fn cost(&self) -> u32 {
        0
    }

    fn is_slow(&self) -> bool {
        false
    }

    fn verdict(&self, block: u32, rows_per_block: u32, columns: &[BoundColumn]) -> Verdict {
        let first = u64::from(block) * u64::from(rows_per_block);
        let stored = self.column.and_then(|column| columns[column].stored());
        let rows = stored.map_or(rows_per_block, |s| s.column().block_rows(block));
        let rows = first..first + u64::from(rows);
        match self.within(rows.clone()).next() {
            None => Verdict::None,
            Some(span) if span == rows => Verdict::All,
            Some(_) => Verdict::Some,
        }
    }

    fn apply(&self, input: &Input<'_>, vector: Vector, mask: &mut Mask, _: &mut Scratch) -> Result<u64> {
        let first = input.first_row + vector.start as u64;
        let mut passed = [0; WORDS];
        for span in self.within(first..first + vector.len as u64) {
            set_bits(&mut passed, (span.start - first) as usize, (span.end - first) as usize);
        }
        mask.iter_mut().zip(passed).for_each(|(m, p)| *m &= p);
        Ok(0)
    }

    fn next_row(&self, row: u64) -> u64 {
        let next = self.spans.partition_point(|span| span.end <= row);
        self.spans.get(next).map_or(u64::MAX, |span| span.start.max(row))
    }

    fn rows(&self) -> Option<u64> {
        Some(self.spans.iter().map(|span| span.end - span.start).sum())
    }

    fn describe(&self, columns: &[BoundColumn]) -> String {
        let rows = self.rows().unwrap_or(0);
        let name = |column: usize| &columns[column].reference.name;
        let second = self.second.map_or(String::new(), |second| format!(" and the order of {}", name(second)));
        match self.column {
            Some(column) => format!("{rows} rows by the {} index of {}{second}", self.index, name(column)),
            None => format!("{rows} rows chosen by their order"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exec::filter::filter::Node;

    #[test]
    fn rows_between_spans_are_passed_over() {
        let spans = SpansTerm::new(0, None, [5..7, 7..9, 20..21].into_iter());
        let next: Vec<u64> = [0, 5, 8, 9, 20, 21].into_iter().map(|row| spans.next_row(row)).collect();
        assert_eq!(next, [5, 5, 8, 20, 20, u64::MAX]);
        let both = Node::And(vec![Node::Term(Box::new(spans)), Node::Const(true)]);
        assert_eq!((both.next_row(9), Node::Or(vec![both]).next_row(9)), (20, 9));
    }
}
