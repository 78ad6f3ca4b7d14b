//! Hardware-specific settings of the shards.

use crate::io::map::MapAdvice;
use crate::io::{NumaNode, ReadLimits};

/// What a hardware profile sets beyond [`super::ShardOptions`].
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Tuning {
    /// The CPUs that unpinned shards may use; empty for all.
    pub cpus: Vec<usize>,
    /// The NUMA node of each shard; empty leaves memory placement to the kernel.
    pub shard_nodes: Vec<NumaNode>,
    /// The memory of each NUMA node in bytes, by its id. A node that is not listed is taken to have enough.
    pub node_memory: Vec<(u32, u64)>,
    /// Keeps resident segments off huge pages.
    pub small_pages: bool,
    pub advice: MapAdvice,
    pub reads: ReadLimits,
}
