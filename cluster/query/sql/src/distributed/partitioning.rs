//! Which columns decide the server that a row is on, followed through operators.

use datafusion::common::JoinType;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Function {
    /// The hash of a shuffle.
    Hash,
    /// The segment partitioning of a group of tables.
    Segments(usize),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Partitioning {
    pub function: Function,
    /// For each argument of the function, the columns that have its value. Never empty.
    arguments: Vec<Vec<usize>>,
}

/// The column indexes of a join's equalities: left, then right.
pub(super) type Keys = [(usize, usize)];

impl Partitioning {
    pub fn new(function: Function, columns: impl IntoIterator<Item = usize>) -> Partitioning {
        Partitioning { function, arguments: columns.into_iter().map(|column| vec![column]).collect() }
    }

    /// After an operator whose output column `n` is input column `sources[n]`. `None` if an argument is lost.
    pub fn through(&self, sources: &[Option<usize>]) -> Option<Partitioning> {
        let outputs = |columns: &Vec<usize>| {
            let is_copy = |output: &usize| sources[*output].is_some_and(|source| columns.contains(&source));
            Some((0..sources.len()).filter(is_copy).collect::<Vec<_>>()).filter(|outputs| !outputs.is_empty())
        };
        let arguments = self.arguments.iter().map(outputs).collect::<Option<_>>()?;
        Some(Partitioning { function: self.function, arguments })
    }

    /// The columns by which the right input of a join must be partitioned to meet this, the left one.
    pub fn partners(&self, keys: &Keys) -> Option<Vec<usize>> {
        let partner = |columns: &Vec<usize>| keys.iter().find(|(own, _)| columns.contains(own)).map(|key| key.1);
        self.arguments.iter().map(partner).collect()
    }

    /// Whether rows with equal keys are on the same server.
    pub fn meets(&self, right: &Partitioning, keys: &Keys) -> bool {
        let are_joined = |(left, right): (&Vec<usize>, &Vec<usize>)| {
            keys.iter().any(|key| left.contains(&key.0) && right.contains(&key.1))
        };
        self.function == right.function
            && self.arguments.len() == right.arguments.len()
            && self.arguments.iter().zip(&right.arguments).all(are_joined)
    }

    /// Of a join's columns, before its projection. A side that is padded with NULLs says nothing about a row's server.
    pub fn of_join(
        (left, right): (Option<&Partitioning>, Option<&Partitioning>),
        left_columns: usize,
        kind: JoinType,
        keys: &Keys,
    ) -> Option<Partitioning> {
        let shifted = || {
            let mut right = right?.clone();
            right.arguments.iter_mut().flatten().for_each(|column| *column += left_columns);
            Some(right)
        };
        match kind {
            JoinType::Inner => {
                let mut both = left.cloned().or_else(shifted)?;
                for columns in &mut both.arguments {
                    let pairs = keys.iter().map(|(left, right)| [*left, right + left_columns]);
                    let equal: Vec<_> = pairs.filter(|pair| pair.iter().any(|key| columns.contains(key))).collect();
                    columns.extend(equal.into_iter().flatten());
                }
                Some(both)
            }
            JoinType::Left | JoinType::LeftSemi | JoinType::LeftAnti | JoinType::LeftMark => left.cloned(),
            JoinType::Right => shifted(),
            JoinType::RightSemi | JoinType::RightAnti | JoinType::RightMark => right.cloned(),
            JoinType::Full => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hash(columns: &[usize]) -> Partitioning {
        Partitioning::new(Function::Hash, columns.iter().copied())
    }

    #[test]
    fn inputs_meet_only_if_the_same_function_takes_the_joined_columns_in_the_same_order() {
        let keys = [(0, 2), (1, 3)];
        assert!(hash(&[0, 1]).meets(&hash(&[2, 3]), &keys) && hash(&[1]).meets(&hash(&[3]), &keys));
        assert!(!hash(&[0, 1]).meets(&hash(&[3, 2]), &keys) && !hash(&[0]).meets(&hash(&[2, 3]), &keys));
        assert!(!hash(&[0]).meets(&Partitioning::new(Function::Segments(0), [2]), &keys));
    }

    #[test]
    fn only_an_inner_join_is_partitioned_by_the_keys_of_both_sides() {
        let (left, right) = (hash(&[0]), hash(&[1]));
        let by = |kind, column| {
            let joined = Partitioning::of_join((Some(&left), Some(&right)), 2, kind, &[(0, 1)]);
            joined.and_then(|joined| joined.through(&[Some(column)])).is_some()
        };
        let kinds = [JoinType::Inner, JoinType::Left, JoinType::Right, JoinType::Full];
        assert_eq!(kinds.map(|kind| by(kind, 0)), [true, true, false, false]);
        assert_eq!(kinds.map(|kind| by(kind, 3)), [true, false, true, false]);
    }
}
