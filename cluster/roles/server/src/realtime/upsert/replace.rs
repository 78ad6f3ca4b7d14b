//! Follows a committed segment into its next generation, whose rows may be fewer and in another order.

use super::{Location, NO_ROW, PrimaryKeys, RowId};
use roaring::RoaringBitmap;
use std::collections::BTreeMap;
use std::sync::Arc;

impl PrimaryKeys {
    /// `moves` has each row's new position, or `None` if it was removed. A key whose latest row was removed is forgotten.
    pub fn replace(&mut self, sequence: u64, moves: &[Option<u32>]) {
        if moves.iter().zip(0..).all(|(to, from)| *to == Some(from)) {
            return;
        }
        let at = self.segments.partition_point(|segment| segment.sequence < sequence);
        let segment = &mut self.segments[at];
        let (ids, position) = (segment.first_row..segment.end(), |row: u32| moves[row as usize]);
        segment.rows = moves.iter().flatten().count() as u32;
        segment.validity = segment.validity.invalid_rows().filter_map(position).collect();
        segment.current = segment.current.as_ref().map(|rows| Arc::new(rows.iter().filter_map(position).collect()));
        let moved = |id: RowId| match ids.contains(&id) {
            true => position((id - ids.start) as u32).map(|row| ids.start + u64::from(row)),
            false => Some(id),
        };
        self.index.retain(|mut entry| {
            let location = entry.location();
            moved(location.row).map(|row| entry.set_location(Location { row, ..location })).is_some()
        });
        for id in self.segments[at..].iter_mut().flat_map(|segment| &mut segment.obsoleted) {
            *id = moved(*id).unwrap_or(NO_ROW);
        }
    }

    /// By sequence, the rows of committed segments that no committed row has replaced.
    pub fn current_rows(&self) -> BTreeMap<u64, Arc<RoaringBitmap>> {
        self.segments.iter().filter_map(|segment| Some((segment.sequence, segment.current.clone()?))).collect()
    }
}
