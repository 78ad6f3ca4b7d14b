//! A list for each of many groups, linked within one vector, so that a group needs no allocation of its own.

use crate::error::Result;
use crate::hash_index::next_id;
use crate::limits;

const END: u32 = u32::MAX;

pub(super) struct Chains<T> {
    /// The last item of each group.
    heads: Vec<u32>,
    items: Vec<T>,
    /// By item: the one before it in its group.
    links: Vec<u32>,
}

impl<T> Default for Chains<T> {
    fn default() -> Self {
        Chains { heads: Vec::new(), items: Vec::new(), links: Vec::new() }
    }
}

impl<T> Chains<T> {
    pub fn resize(&mut self, groups: usize) {
        self.heads.resize(groups, END);
    }

    pub fn groups(&self) -> Vec<u32> {
        (0..self.heads.len() as u32).collect()
    }

    /// Call before pushing up to so many items.
    pub fn reserve(&mut self, items: usize) -> Result<()> {
        let needed = self.items.len() + items;
        next_id(needed)?;
        if needed > self.items.capacity() {
            limits::reserve(needed * (size_of::<T>() + size_of::<u32>()))?;
            self.items.reserve(items);
        }
        Ok(())
    }

    #[inline]
    pub fn push(&mut self, group: usize, item: T) {
        self.links.push(std::mem::replace(&mut self.heads[group], self.items.len() as u32));
        self.items.push(item);
    }

    /// All items, in the order in which they came.
    pub fn items(&mut self) -> &mut [T] {
        &mut self.items
    }

    /// A group's items with their positions, the latest first.
    pub fn of(&self, group: u32) -> impl Iterator<Item = (usize, &T)> {
        let position = |link: u32| (link != END).then_some(link as usize);
        let positions =
            std::iter::successors(position(self.heads[group as usize]), move |at| position(self.links[*at]));
        positions.map(|at| (at, &self.items[at]))
    }

    pub fn size(&self) -> usize {
        self.items.capacity() * size_of::<T>() + (self.heads.capacity() + self.links.capacity()) * size_of::<u32>()
    }
}
