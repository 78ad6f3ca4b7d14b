//! Assigns resident segments to NUMA nodes and binds memory to them.

use crate::lock;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};

/// The kernel's limit on node numbers.
const NODES_MAX: usize = 1024;
/// The rest of a node's memory is for its shards' queries and streamed pages.
const RESIDENT_PERCENT_MAX: u64 = 60;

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

#[derive(Debug)]
struct Load {
    shards: u64,
    bytes: u64,
    /// The node's memory for resident segments.
    capacity: u64,
}

impl Load {
    /// Orders the nodes for a new segment: those with room by their bytes per shard, then the others by how full they are.
    fn cost(&self, more: u64) -> (bool, u64) {
        let bytes = self.bytes + more;
        if bytes <= self.capacity { (false, bytes / self.shards) } else { (true, bytes / (self.capacity >> 10).max(1)) }
    }
}

/// Keeps the resident bytes per shard equal across nodes, as far as their memory allows.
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
    pub fn new(shard_nodes: &[NumaNode], node_memory: &[(u32, u64)]) -> Arc<Balancer> {
        let mut loads = BTreeMap::<_, Load>::new();
        for node in shard_nodes {
            let memory = node_memory.iter().find(|(id, _)| *id == node.id);
            let capacity = memory.map_or(u64::MAX, |(_, bytes)| bytes / 100 * RESIDENT_PERCENT_MAX);
            loads.entry(*node).or_insert(Load { shards: 0, bytes: 0, capacity }).shards += 1;
        }
        Arc::new(Balancer(Mutex::new(loads)))
    }

    /// `None` if the shards have no nodes.
    pub fn assign(self: &Arc<Self>, bytes: u64) -> Option<Assignment> {
        let mut loads = lock(&self.0);
        let (node, load) = loads.iter_mut().min_by_key(|(_, load)| load.cost(bytes))?;
        load.bytes += bytes;
        Some(Assignment { node: *node, bytes, balancer: self.clone() })
    }
}

impl Drop for Assignment {
    fn drop(&mut self) {
        lock(&self.balancer.0).entry(self.node).and_modify(|load| load.bytes -= self.bytes);
    }
}

/// One of the shards on `node`. The ticket is hashed, because queries may alternate between the nodes in step with it.
pub(crate) fn shard_on(node: NumaNode, shard_nodes: &[NumaNode], ticket: usize) -> Option<usize> {
    let mut shards = (0..shard_nodes.len()).filter(|shard| shard_nodes[*shard] == node);
    let hash = (ticket as u64).wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 32;
    let position = (hash * shards.clone().count() as u64) >> 32;
    shards.nth(position as usize)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_with_less_memory_gets_fewer_segments() {
        let nodes = [0, 1, 2].map(|id| NumaNode { id, strict: true });
        let balancer = Balancer::new(&nodes, &[(0, 300 << 30), (1, 100 << 30), (2, 0)]);
        for (total, expected) in [(100, [50, 50, 0]), (200, [140, 60, 0]), (320, [240, 80, 0])] {
            let segments: Vec<_> = (0..total).map(|_| balancer.assign(1 << 30).unwrap()).collect();
            assert_eq!(nodes.map(|node| segments.iter().filter(|segment| segment.node == node).count()), expected);
        }
    }

    #[test]
    fn queries_that_alternate_between_nodes_reach_every_shard() {
        let nodes: Vec<_> = (0..64).map(|shard| NumaNode { id: shard / 32, strict: false }).collect();
        let mut counts = [0; 64];
        for ticket in 0..6400 {
            let node = nodes[ticket % 2 * 32];
            let shard = shard_on(node, &nodes, ticket).unwrap();
            assert_eq!(nodes[shard], node);
            counts[shard] += 1;
        }
        assert!(counts.iter().all(|count| (90..=110).contains(count)), "{counts:?}");
    }

    #[test]
    fn segments_follow_the_shard_counts_and_refill_an_emptied_node() {
        let balancer = Balancer::new(&[0, 0, 0, 2].map(|id| NumaNode { id, strict: false }), &[]);
        let mut segments: Vec<_> = (0..40).map(|_| balancer.assign(3000).unwrap()).collect();
        segments.retain(|segment| segment.node.id == 0);
        assert_eq!(segments.len(), 30);
        assert_eq!(balancer.assign(3000).unwrap().node.id, 2);
    }
}
