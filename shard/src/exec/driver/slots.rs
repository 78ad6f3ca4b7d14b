//! The segments that a query looks at, and where each of them stands.

use crate::exec::driver::bind::BoundSegment;
use std::ops::Index;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, Mutex};

/// Where a segment stands.
#[derive(Debug)]
pub(crate) enum Slot {
    New,
    Binding,
    Bound(Arc<BoundSegment>),
    Done,
}

pub(crate) struct SegmentSlot {
    /// The segment's number in the snapshot.
    pub number: usize,
    pub slot: Mutex<Slot>,
    /// A worker has seen [`Slot::Done`], so the others need not take the lock.
    pub done: AtomicBool,
    /// Index of the next block to be taken.
    pub next: AtomicUsize,
    /// It was not pruned.
    pub processed: AtomicBool,
    /// A row of it passed the filter.
    pub matched: AtomicBool,
}

/// Those that the table's bounds have left, in the order in which they are looked at.
pub(crate) struct Slots {
    all: Vec<SegmentSlot>,
    /// Where the slot of each segment is, by its number; `None` where they are in the order of their numbers.
    places: Option<Vec<u32>>,
}

impl Slots {
    pub fn new(left: &[u32]) -> Slots {
        let slot = |number: &u32| SegmentSlot {
            number: *number as usize,
            slot: Mutex::new(Slot::New),
            done: AtomicBool::new(false),
            next: AtomicUsize::new(0),
            processed: AtomicBool::new(false),
            matched: AtomicBool::new(false),
        };
        let places = (!left.is_sorted()).then(|| {
            let mut places = vec![0; left.iter().max().map_or(0, |last| *last as usize + 1)];
            left.iter().zip(0..).for_each(|(number, place)| places[*number as usize] = place);
            places
        });
        Slots { all: left.iter().map(slot).collect(), places }
    }

    pub fn all(&self) -> &[SegmentSlot] {
        &self.all
    }
}

impl Index<usize> for Slots {
    type Output = SegmentSlot;

    fn index(&self, number: usize) -> &SegmentSlot {
        match &self.places {
            Some(places) => &self.all[places[number] as usize],
            None => &self.all[self.all.partition_point(|slot| slot.number < number)],
        }
    }
}
