//! Moves a column's rows to the places that a sort has found for them.
//!
//! Rows that are picked one by one from a large column each wait for memory. So they move in two steps that stay near the
//! processor: the first reads the column in order and deals it out to piles, one for each 65,536 places; the second puts each
//! pile in order.

use std::sync::OnceLock;

use crate::column::Loc;

/// Places of a pile: what a number of two bytes tells apart, and few enough for the second cache.
const PILE: usize = 1 << 16;

/// Where each row of a column belongs.
#[derive(Debug)]
pub(crate) struct Places {
    /// The pile of each row.
    piles: Vec<u16>,
    /// Of each place, which of its pile's values belongs there, as they lie when they are dealt.
    picks: Vec<u16>,
    /// The row of each place, once a column of texts or lists has asked for it.
    rows: OnceLock<Vec<Loc>>,
}

impl Places {
    /// `rows`: for each place the row that belongs there, each once.
    pub(crate) fn new(rows: &[u32]) -> Self {
        let mut place_of = vec![0u32; rows.len()];
        (0..).zip(rows).for_each(|(place, row)| place_of[*row as usize] = place);
        let piles: Vec<u16> = place_of.iter().map(|place| (place / PILE as u32) as u16).collect();
        let dealt = deal(&piles, &place_of.iter().map(|place| *place as u16).collect::<Vec<_>>());
        let mut picks = vec![0; rows.len()];
        for (picks, dealt) in picks.chunks_mut(PILE).zip(dealt.chunks(PILE)) {
            dealt.iter().enumerate().for_each(|(i, place)| picks[usize::from(*place)] = i as u16);
        }
        Self { piles, picks, rows: OnceLock::new() }
    }

    pub(crate) fn len(&self) -> usize {
        self.piles.len()
    }

    /// The row of each place, for values that do not all have one length.
    pub(crate) fn rows(&self) -> &[Loc] {
        self.rows.get_or_init(|| self.order((0..self.len()).map(|row| Loc::new(0, row)).collect()))
    }

    /// The rows' values, each in its place.
    pub(crate) fn order<T: Copy + Default>(&self, mut values: Vec<T>) -> Vec<T> {
        let dealt = deal(&self.piles, &values);
        let piles = values.chunks_mut(PILE).zip(dealt.chunks(PILE)).zip(self.picks.chunks(PILE));
        for ((values, dealt), picks) in piles {
            // Reads from everywhere overlap, writes to everywhere wait for each other.
            values.iter_mut().zip(picks).for_each(|(value, pick)| *value = dealt[usize::from(*pick)]);
        }
        values
    }
}

/// The values pile by pile, in each as they came.
fn deal<T: Copy + Default>(piles: &[u16], values: &[T]) -> Vec<T> {
    let mut next: Vec<usize> = (0..values.len()).step_by(PILE).collect();
    let mut dealt = vec![T::default(); values.len()];
    for (value, pile) in values.iter().zip(piles) {
        let next = &mut next[usize::from(*pile)];
        dealt[*next] = *value;
        *next += 1;
    }
    dealt
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(20))]
        #[test]
        fn rows_come_to_their_places(keys in proptest::collection::vec(any::<u8>(), 0..4), rows in 0usize..3 * PILE) {
            // Few keys that repeat, as dates do.
            let key = |row: &u32| keys.get(*row as usize % keys.len().max(1)).copied();
            let mut sorted: Vec<u32> = (0..rows as u32).collect();
            sorted.sort_by_key(key);
            let places = Places::new(&sorted);
            prop_assert_eq!(places.len(), rows);
            prop_assert_eq!(places.order((0..rows as u32).collect()), sorted);
        }
    }
}
