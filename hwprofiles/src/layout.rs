//! Divides a machine's cores between shards and network threads.

use std::collections::BTreeMap;

use crate::{CpuSet, Topology};

/// Up to this many CPUs, shards and network threads share all of them.
const SHARED_CPUS_MAX: usize = 4;
const THREADS_PER_SOCKET: usize = 4;
const SOCKETS_MAX: usize = 16;
const QUERIES_MIN: usize = 64;
/// A broker's query spends most of its time waiting for servers.
const QUERIES_PER_THREAD: usize = 8;

/// `shards.layout` and the `network` keys of a profile. `None` is "auto".
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub(crate) struct LayoutSettings {
    pub is_derived: bool,
    pub threads: Option<usize>,
    pub sockets: Option<usize>,
}

impl LayoutSettings {
    pub fn sockets_for(self, threads: usize) -> usize {
        let derived = (threads / THREADS_PER_SOCKET).clamp(1, SOCKETS_MAX);
        self.sockets.unwrap_or(if self.is_derived { derived } else { 1 })
    }

    pub fn queries_for(self, threads: usize) -> usize {
        if self.is_derived { QUERIES_MIN.max(threads * QUERIES_PER_THREAD) } else { QUERIES_MIN }
    }
}

/// What a node's roles need from its CPUs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum Workload {
    #[default]
    BrokerAndServer,
    Server,
    Broker,
    /// Only a controller or a minion.
    Control,
}

impl Workload {
    pub(crate) fn scans(self) -> bool {
        matches!(self, Workload::BrokerAndServer | Workload::Server)
    }

    /// The network threads' part of `count` cores or CPUs. It is large because they also run the small queries.
    fn network_share(self, count: usize) -> usize {
        match self {
            Workload::Broker => count,
            Workload::BrokerAndServer => count / 3,
            Workload::Server => count / 4,
            Workload::Control => count / 8,
        }
    }

    /// The number of network threads where they share `cpus` CPUs with the shards.
    pub(crate) fn shared_threads(self, cpus: usize) -> usize {
        self.network_share(cpus).max(cpus.min(SHARED_CPUS_MAX))
    }
}

/// The hardware threads of one core.
type Core = Vec<u32>;

/// A set of CPUs, grouped by NUMA node and then by core.
pub(crate) struct Cores(Vec<Vec<Core>>);

impl Cores {
    /// A CPU that is in none of `siblings` is a core of its own.
    pub fn new(cpus: &CpuSet, topology: &Topology, siblings: &[CpuSet]) -> Cores {
        let mut nodes = BTreeMap::<_, BTreeMap<u32, Core>>::new();
        for cpu in cpus.iter() {
            let core = siblings.iter().find(|core| core.contains(cpu)).and_then(|core| core.iter().next());
            nodes.entry(topology.node_of(cpu)).or_default().entry(core.unwrap_or(cpu)).or_default().push(cpu);
        }
        Cores(nodes.into_values().map(|cores| cores.into_values().collect()).collect())
    }

    /// Whole cores with at least `count` CPUs, from each node in turn. Empty if that leaves the shards none.
    pub fn reserve(&self, count: usize) -> CpuSet {
        let mut cores: Vec<_> = self.0.iter().rev().flat_map(|node| node.iter().rev().enumerate()).collect();
        cores.sort_by_key(|(position, _)| *position);
        let mut reserved = Vec::new();
        for (_, core) in cores {
            if reserved.len() < count {
                reserved.extend_from_slice(core);
            }
        }
        self.if_enough_remain(reserved.into_iter().collect())
    }

    /// The workload's share of each node's cores.
    pub fn reserve_for(&self, workload: Workload) -> CpuSet {
        let share = |cores: usize| workload.network_share(cores).max(1).min(cores - 1);
        let reserved = self.0.iter().flat_map(|node| node.iter().rev().take(share(node.len())));
        self.if_enough_remain(reserved.flatten().copied().collect())
    }

    fn if_enough_remain(&self, reserved: CpuSet) -> CpuSet {
        let total = self.0.iter().flatten().flatten().count();
        if total > SHARED_CPUS_MAX && total > reserved.len() { reserved } else { CpuSet::default() }
    }

    /// `count` CPUs, from each node in turn. No core gives a second one before every core has given one.
    pub fn spread(&self, count: usize) -> CpuSet {
        let mut ranked = Vec::new();
        for (position, core) in self.0.iter().flat_map(|node| node.iter().enumerate()) {
            ranked.extend(core.iter().enumerate().map(|(thread, cpu)| (thread, position, *cpu)));
        }
        ranked.sort_unstable();
        ranked.into_iter().take(count).map(|(_, _, cpu)| cpu).collect()
    }
}
