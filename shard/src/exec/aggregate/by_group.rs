//! (group, id) pairs in one number each, and sorted by group.

/// The group above, the id below. No id is the greatest number.
pub(super) fn pair(group: u32, id: u32) -> u64 {
    u64::from(group) << 32 | u64::from(id)
}

/// Pairs by group.
#[derive(Debug, Default)]
pub(super) struct ByGroup {
    /// Where each group's ids begin, and where the last one's end.
    starts: Vec<u32>,
    ids: Vec<u32>,
}

impl ByGroup {
    pub fn new(groups: usize, pairs: impl Iterator<Item = u64> + Clone) -> ByGroup {
        let mut starts = vec![0; groups + 1];
        pairs.clone().for_each(|pair| starts[(pair >> 32) as usize + 1] += 1);
        (0..groups).for_each(|group| starts[group + 1] += starts[group]);
        let mut next = starts.clone();
        let mut ids = vec![0; starts[groups] as usize];
        for pair in pairs {
            let next = &mut next[(pair >> 32) as usize];
            ids[*next as usize] = pair as u32;
            *next += 1;
        }
        ByGroup { starts, ids }
    }

    pub fn len(&self) -> usize {
        self.ids.len()
    }

    /// In no order.
    pub fn of(&self, group: u32) -> &[u32] {
        let group = group as usize;
        &self.ids[self.starts[group] as usize..self.starts[group + 1] as usize]
    }
}
