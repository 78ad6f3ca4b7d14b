//! How much memory the bytes of segments may take: those that are held as a whole come first, and what they leave is for the pages of
//! the others.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

#[derive(Debug)]
pub(crate) struct Room {
    /// Bytes of segments that are held as a whole.
    resident: AtomicU64,
    /// How many these may be; `None` for any number, of which nothing is left.
    most: Option<u64>,
    /// For pages in any case.
    pages: u64,
}

/// Bytes that count as resident as long as this lives.
#[derive(Debug)]
pub(crate) struct RoomTaken(Arc<Room>, u64);

impl Drop for RoomTaken {
    fn drop(&mut self) {
        self.0.resident.fetch_sub(self.1, Ordering::Relaxed);
    }
}

impl Room {
    pub fn new(most: Option<u64>, pages: u64) -> Arc<Room> {
        Arc::new(Room { resident: AtomicU64::new(0), most, pages })
    }

    /// Takes room for a segment before its bytes are read, since others are opened at the same time. `None` when there is too little,
    /// and nobody insists.
    pub fn take(self: &Arc<Room>, bytes: u64, insists: bool) -> Option<RoomTaken> {
        let most = self.most.filter(|_| !insists).unwrap_or(u64::MAX);
        let more = |held: u64| held.checked_add(bytes).filter(|all| *all <= most);
        let taken = self.resident.try_update(Ordering::Relaxed, Ordering::Relaxed, more);
        taken.ok().map(|_| RoomTaken(self.clone(), bytes))
    }

    pub fn resident(&self) -> u64 {
        self.resident.load(Ordering::Relaxed)
    }

    /// Bytes that pages may take now.
    pub fn for_pages(&self) -> u64 {
        self.pages + self.most.map_or(0, |most| most.saturating_sub(self.resident()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_get_what_segments_leave() {
        let room = Room::new(Some(100), 10);
        assert_eq!(room.for_pages(), 110);
        let first = room.take(70, false).unwrap();
        assert!(room.take(40, false).is_none());
        assert_eq!((room.resident(), room.for_pages()), (70, 40));
        let second = room.take(40, true).unwrap();
        assert_eq!(room.for_pages(), 10);
        drop((first, second));
        assert_eq!((room.resident(), room.for_pages()), (0, 110));
        let unlimited = Room::new(None, 10);
        let _held = unlimited.take(1 << 40, false).unwrap();
        assert_eq!(unlimited.for_pages(), 10);
    }
}
