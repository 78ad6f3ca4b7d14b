//! Cardinality estimates: the formulas that logical and physical plans share.
//!
//! They assume uniform, independent columns, and that the keys of one side of a join are contained in the other's. An estimate
//! chooses between plans and never changes a result.

use datafusion::common::JoinType;

/// The share of rows that pass a predicate of which nothing is known.
pub const DEFAULT_SELECTIVITY: f64 = 0.3;
/// Operators below this depth are not looked at, so that a long chain of joins is not estimated in quadratic time.
pub const DEPTH_MAX: usize = 48;
/// Assumed for a table without statistics.
pub const UNKNOWN_ROWS: f64 = 1000.0;

/// The output of an operator.
#[derive(Debug, Clone)]
pub struct Estimate {
    pub rows: f64,
    pub columns: Vec<ColumnEstimate>,
}

/// A column before any filter: filtering a dimension table removes its keys, and as many rows of the fact table with them.
#[derive(Debug, Clone, Copy)]
pub struct ColumnEstimate {
    pub distinct: f64,
    /// Rows of the table that the column comes from.
    pub table_rows: f64,
    pub range: Option<(f64, f64)>,
}

impl ColumnEstimate {
    pub fn unique(rows: f64) -> ColumnEstimate {
        ColumnEstimate { distinct: rows.max(1.0), table_rows: rows.max(1.0), range: None }
    }
}

impl Estimate {
    pub fn unknown(rows: f64, columns: usize) -> Estimate {
        Estimate { rows, columns: vec![ColumnEstimate::unique(rows); columns] }
    }

    pub fn scaled(self, share: f64) -> Estimate {
        Estimate { rows: self.rows * share, ..self }
    }

    pub fn limited(self, limit: Option<usize>) -> Estimate {
        Estimate { rows: limit.map_or(self.rows, |limit| self.rows.min(limit as f64)), ..self }
    }

    /// A computed column, whose index is `None`, counts as unique.
    pub fn column(&self, index: Option<usize>) -> ColumnEstimate {
        index.and_then(|index| self.columns.get(index).copied()).unwrap_or_else(|| ColumnEstimate::unique(self.rows))
    }

    pub fn projected(&self, columns: impl IntoIterator<Item = Option<usize>>) -> Estimate {
        Estimate { rows: self.rows, columns: columns.into_iter().map(|index| self.column(index)).collect() }
    }

    /// The groups of `keys`, which are the first of `width` columns.
    pub fn grouped(&self, keys: impl IntoIterator<Item = Option<usize>>, width: usize) -> Estimate {
        let mut columns = self.projected(keys).columns;
        let combinations: f64 = columns.iter().map(|key| key.distinct).product();
        let rows = if columns.is_empty() { 1.0 } else { combinations.min(self.rows) };
        columns.resize(width, ColumnEstimate::unique(rows));
        Estimate { rows, columns }
    }

    /// `keys` are pairs of a left and a right column; `share` of the matches pass the join's other conditions.
    pub fn joined(&self, right: &Estimate, kind: JoinType, keys: &[[ColumnEstimate; 2]], share: f64) -> Estimate {
        let matches = self.rows * right.rows * key_selectivity(keys) * share;
        let with_partner = |side: &Estimate| matches.min(side.rows);
        let without_partner = |side: &Estimate| (side.rows - matches).max(side.rows * DEFAULT_SELECTIVITY);
        let both = |rows| Estimate { rows, columns: [&self.columns[..], &right.columns].concat() };
        let one = |side: &Estimate, rows| Estimate { rows, columns: side.columns.clone() };
        let marked = |side: &Estimate| side.projected((0..side.columns.len()).map(Some).chain([None]));
        match kind {
            JoinType::Inner => both(matches),
            JoinType::Left => both(matches.max(self.rows)),
            JoinType::Right => both(matches.max(right.rows)),
            JoinType::Full => both(matches.max(self.rows).max(right.rows)),
            JoinType::LeftSemi => one(self, with_partner(self)),
            JoinType::RightSemi => one(right, with_partner(right)),
            JoinType::LeftAnti => one(self, without_partner(self)),
            JoinType::RightAnti => one(right, without_partner(right)),
            JoinType::LeftMark => marked(self),
            JoinType::RightMark => marked(right),
        }
    }
}

/// The share of all pairs of rows whose keys are equal.
///
/// Several keys between the same two tables are usually one composite key, which has no more values than the smaller table has
/// rows. Tables are told apart by their sizes.
pub fn key_selectivity(keys: &[[ColumnEstimate; 2]]) -> f64 {
    let mut composite: Vec<([f64; 2], f64, f64)> = Vec::new();
    for [left, right] in keys {
        let (tables, distinct) = ([left.table_rows, right.table_rows], left.distinct.max(right.distinct));
        match composite.iter_mut().find(|(known, ..)| *known == tables) {
            Some((_, product, largest)) => (*product, *largest) = (*product * distinct, largest.max(distinct)),
            None => composite.push((tables, distinct, distinct)),
        }
    }
    let values = composite.iter().map(|([left, right], product, largest)| product.min(left.min(*right)).max(*largest));
    1.0 / values.product::<f64>().max(1.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn column(distinct: f64, table_rows: f64) -> ColumnEstimate {
        ColumnEstimate { distinct, table_rows, range: None }
    }

    #[test]
    fn a_foreign_key_finds_one_row_and_a_filtered_dimension_fewer() {
        let (facts, dimension) = (Estimate::unknown(1e6, 0), Estimate::unknown(1000.0, 0));
        let key = [[column(1000.0, 1e6), column(1000.0, 1000.0)]];
        assert_eq!(facts.joined(&dimension, JoinType::Inner, &key, 1.0).rows.round(), 1e6);
        assert_eq!(facts.joined(&dimension.clone().scaled(0.1), JoinType::Inner, &key, 1.0).rows.round(), 1e5);
        assert_eq!(facts.joined(&dimension.scaled(0.1), JoinType::Left, &key, 1.0).rows, 1e6);
    }

    #[test]
    fn a_composite_key_has_no_more_values_than_its_table_has_rows() {
        let keys = [[column(500.0, 1e6), column(500.0, 2000.0)], [column(100.0, 1e6), column(100.0, 2000.0)]];
        assert_eq!(key_selectivity(&keys), 1.0 / 2000.0);
        let of_two_tables = [keys[0], [column(100.0, 7e4), column(100.0, 2000.0)]];
        assert_eq!(key_selectivity(&of_two_tables), 1.0 / 50_000.0);
    }
}
