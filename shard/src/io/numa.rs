//! Assigns resident segments to NUMA nodes and binds memory to them.

use crate::lock;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};

/// The kernel's limit on node numbers.
const NODES_MAX: usize = 1024;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct NumaNode {
    pub id: u32,
    /// Never use another node's memory, even when this one is full.
    pub strict: bool,
}

thread_local!(static CURRENT: Cell<Option<NumaNode>> = const { Cell::new(None) });

impl NumaNode {
    /// The node of the calling thread, if it is a pinned shard.
    pub(crate) fn current() -> Option<NumaNode> {
        CURRENT.get()
    }

    pub(crate) fn set_current(node: Option<NumaNode>) {
        CURRENT.set(node);
    }

    /// Applies to the pages of the range that have not been touched yet.
    pub(crate) fn bind(self, start: *mut u8, len: usize) -> io::Result<()> {
        let mut mask = [0u64; NODES_MAX / 64];
        *mask.get_mut(self.id as usize / 64).ok_or(io::ErrorKind::InvalidInput)? = 1 << (self.id % 64);
        let mode = if self.strict { libc::MPOL_BIND } else { libc::MPOL_PREFERRED };
        // SAFETY: a policy changes no memory contents. The kernel reads one bit less of the mask than it is told.
        let failed = unsafe { libc::syscall(libc::SYS_mbind, start, len, mode, mask.as_ptr(), NODES_MAX + 1, 0) } != 0;
        if failed { Err(io::Error::last_os_error()) } else { Ok(()) }
    }
}

#[derive(Debug, Default)]
struct Load {
    shards: u64,
    bytes: u64,
}

/// Keeps the resident bytes per shard equal across nodes.
#[derive(Debug)]
pub(crate) struct Balancer(Mutex<BTreeMap<NumaNode, Load>>);

/// A segment's bytes count against its node while this lives.
#[derive(Debug)]
pub(crate) struct Assignment {
    pub node: NumaNode,
    bytes: u64,
    balancer: Arc<Balancer>,
}

impl Balancer {
    pub fn new(shard_nodes: &[NumaNode]) -> Arc<Balancer> {
        let mut loads = BTreeMap::<_, Load>::new();
        shard_nodes.iter().for_each(|node| loads.entry(*node).or_default().shards += 1);
        Arc::new(Balancer(Mutex::new(loads)))
    }

    /// `None` if the shards have no nodes.
    pub fn assign(self: &Arc<Self>, bytes: u64) -> Option<Assignment> {
        let mut loads = lock(&self.0);
        let (node, load) = loads.iter_mut().min_by_key(|(_, load)| (load.bytes + bytes) / load.shards)?;
        load.bytes += bytes;
        Some(Assignment { node: *node, bytes, balancer: self.clone() })
    }
}

impl Drop for Assignment {
    fn drop(&mut self) {
        lock(&self.balancer.0).entry(self.node).and_modify(|load| load.bytes -= self.bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn segments_follow_the_shard_counts_and_refill_an_emptied_node() {
        let balancer = Balancer::new(&[0, 0, 0, 2].map(|id| NumaNode { id, strict: false }));
        let mut segments: Vec<_> = (0..40).map(|_| balancer.assign(3000).unwrap()).collect();
        segments.retain(|segment| segment.node.id == 0);
        assert_eq!(segments.len(), 30);
        assert_eq!(balancer.assign(3000).unwrap().node.id, 2);
    }
}
