//! Run-length encoded group numbers of a vector.

use crate::exec::column::selection::Vector;
use segfmt::Runs;

/// Rows of a vector in runs of one group each.
#[derive(Debug, Clone, Copy)]
pub(crate) struct GroupRuns<'a> {
    pub groups: &'a [u32],
    /// Rows from the vector's first to the end of each run.
    pub ends: &'a [u32],
}

impl<'a> GroupRuns<'a> {
    /// Each run's group, and its rows counted from the vector's first.
    pub fn each(&self) -> impl Iterator<Item = (u32, std::ops::Range<usize>)> {
        let starts = std::iter::once(0).chain(self.ends.iter().copied());
        let rows = starts.zip(self.ends).map(|(start, end)| start as usize..*end as usize);
        self.groups.iter().copied().zip(rows)
    }

    /// Rows that share a group and, by the runs of another column, an id: group, id, and how many they are.
    pub fn parts(self, page: &Runs<'_>, vector: Vector) -> impl Iterator<Item = (u32, u32, u32)> {
        let (groups, ends) = (self.groups, self.ends);
        let (start, len) = (vector.start as u32, vector.len as u32);
        let (mut at, mut group, mut run) = (0, 0, page.run_of(vector.start));
        std::iter::from_fn(move || {
            if at == len {
                return None;
            }
            let end = ends[group].min(page.ends()[run] - start).min(len);
            let part = (groups[group], page.ids()[run], end - at);
            group += usize::from(ends[group] == end);
            run += usize::from(page.ends()[run] - start == end);
            at = end;
            Some(part)
        })
    }

    /// The group of a row, which is counted from the vector's first.
    pub fn group_of(&self, row: usize) -> u32 {
        self.groups[self.ends.partition_point(|end| *end as usize <= row)]
    }

    /// The group of each row.
    pub fn expand(&self, out: &mut Vec<u32>) {
        out.clear();
        self.each().for_each(|(group, rows)| out.resize(rows.end, group));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_say_which_rows_they_have() {
        let runs = GroupRuns { groups: &[7, 2, 7], ends: &[2, 3, 6] };
        let each: Vec<_> = runs.each().collect();
        assert_eq!(each, [(7, 0..2), (2, 2..3), (7, 3..6)]);
        let mut expanded = vec![9];
        runs.expand(&mut expanded);
        assert_eq!(expanded, [7, 7, 2, 7, 7, 7]);
        assert!(expanded.iter().enumerate().all(|(row, group)| runs.group_of(row) == *group));
    }
}
