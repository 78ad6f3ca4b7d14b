//! Turns a hardware profile and the flags that override it into the settings of a node.

use crate::options::{ExecutorChoice, NodeOptions, ResidencyChoice};
use cluster_types::{NodeRole, Roles};
use hwprofiles::{Count, CpuSet, Criterion, Machine, Madvise, NodeLimits, Numa, SkuProfile, When, Workload};
use shard::io::{NumaNode, ReadLimits};
use shard::rt::Tuning;
use shard::{Advice, Executor, Residency, ShardOptions};

const SKU_CHARS_MAX: usize = 128;
/// It fits any machine, so its name says nothing about the hardware.
const DEDICATED: &str = "dedicated";
/// For pinned shards, which cannot move away from a network thread that needs their CPU.
const SHARED_CPU_NICE: i32 = 5;

pub(crate) struct Hardware {
    pub profile: SkuProfile,
    pub limits: NodeLimits,
    /// What the node reports without `--sku`.
    pub sku: String,
    pub warnings: Vec<String>,
    /// A profile that would fit better than the default.
    suggestion: Option<String>,
    numa_nodes: Vec<hwprofiles::NumaNode>,
}

impl Hardware {
    pub fn new(
        machine: &Machine,
        profile: SkuProfile,
        roles: Roles,
        memory_bytes: Option<u64>,
    ) -> hwprofiles::Result<Hardware> {
        let workload = match (roles.contains(NodeRole::Broker), roles.contains(NodeRole::Server)) {
            (true, true) => Workload::BrokerAndServer,
            (true, false) => Workload::Broker,
            (false, true) => Workload::Server,
            (false, false) => Workload::Control,
        };
        let limits = NodeLimits::for_node(machine, &profile, workload, memory_bytes)?;
        let label = |c: char| if c.is_ascii_alphanumeric() || "_.:".contains(c) { c } else { '-' };
        Ok(Hardware {
            sku: profile.base.name.chars().take(SKU_CHARS_MAX).map(label).collect(),
            warnings: limits.lines().to_vec(),
            suggestion: None,
            numa_nodes: machine.facts.topology.nodes.clone(),
            profile,
            limits,
        })
    }

    pub fn of_node(options: &NodeOptions, roles: Roles) -> hwprofiles::Result<Hardware> {
        let machine = Machine::detect();
        let named = options.profile.as_deref().map(SkuProfile::load).transpose()?;
        let mut profile = named.unwrap_or_else(|| SkuProfile::default_for(&machine));
        let unpinned = options.shards.is_some() && Hardware::new(&machine, profile.clone(), roles, None)?.limits.pinned;
        if options.shards.is_some() {
            (profile.base.shards, profile.base.pin) = (Count::Auto, hwprofiles::Pin::Never);
        }
        let mut hardware = Hardware::new(&machine, profile, roles, options.memory_bytes)?;
        let limits = &mut hardware.limits;
        if let Some(count) = options.shards {
            limits.shards = count;
            if options.profile.is_none() {
                // The flag is how several nodes share a host.
                limits.network_threads = limits.network_threads.min(count.max(1) as usize);
            }
        }
        limits.executor = match options.executor {
            ExecutorChoice::Auto => limits.executor,
            ExecutorChoice::Glommio => hwprofiles::Executor::Glommio,
            ExecutorChoice::Threads => hwprofiles::Executor::Threads,
        };
        if unpinned {
            let warning = "--shards turns off pinning and NUMA placement; set shards.count in the profile instead";
            hardware.warnings.push(warning.to_owned());
        }
        for Criterion { key, wanted, found, met, .. } in hardware.profile.criteria(&machine) {
            if !met {
                hardware.warnings.push(format!("the profile expects {key} = {wanted}, but this machine has {found}"));
            }
        }
        if options.profile.is_none() || limits.profile == DEDICATED {
            hardware.sku = SkuProfile::best_for(&machine).base.name;
        }
        if options.profile.is_none() && hardware.sku != limits.profile {
            hardware.suggestion = Some(hardware.sku.clone());
        }
        Ok(hardware)
    }

    pub fn summary(&self) -> Vec<String> {
        let NodeLimits { network_threads, network_sockets, edge_cpus, .. } = &self.limits;
        let cpus = if edge_cpus.is_empty() { "shared CPUs".to_owned() } else { format!("CPUs {edge_cpus}") };
        let network =
            format!("network threads: {network_threads}, on {cpus}; sockets per UDP query port: {network_sockets}");
        vec![self.limits.summary(), network]
    }

    pub fn log(&self) {
        for line in self.summary() {
            tracing::info!("{line}");
        }
        for line in &self.warnings {
            tracing::warn!("{line}");
        }
        if let Some(name) = &self.suggestion {
            tracing::info!("if this host is dedicated to the node, start it with --profile {name}");
        }
    }

    /// Half of the memory holds resident segments. The buffer pool gets a twelfth, plus what they leave.
    pub fn shard_options(&self) -> ShardOptions {
        let limits = &self.limits;
        ShardOptions {
            shards: limits.shards as usize,
            executor: match limits.executor {
                hwprofiles::Executor::Auto => Executor::Auto,
                hwprofiles::Executor::Glommio => Executor::Glommio,
                hwprofiles::Executor::Threads => Executor::Threads,
            },
            pin: limits.pinned.then(|| indexes(&limits.cpus)),
            nice: (limits.pinned && limits.edge_cpus.is_empty()).then_some(SHARED_CPU_NICE),
            pool_bytes: limits.memory_bytes / 12,
            resident_bytes: Some(limits.memory_bytes / 2),
            ..ShardOptions::default()
        }
    }

    pub fn tuning(&self) -> Tuning {
        let (Hardware { profile, limits, .. }, mut tuning) = (self, Tuning::default());
        if profile.base.cpus.is_some() || !limits.edge_cpus.is_empty() {
            tuning.cpus = indexes(&limits.cpus);
        }
        let strict = profile.numa == Numa::Bind;
        if strict || (profile.numa == Numa::Auto && self.numa_nodes.len() > 1) {
            let nodes = limits.shard_nodes.iter().map(|id| id.map(|id| NumaNode { id, strict }));
            tuning.shard_nodes = nodes.collect::<Option<_>>().unwrap_or_default();
        }
        // If no node reports memory, the sizes are unknown.
        if self.numa_nodes.iter().any(|node| node.memory_bytes > 0) {
            tuning.node_memory = self.numa_nodes.iter().map(|node| (node.id, node.memory_bytes)).collect();
        }
        tuning.small_pages = profile.base.huge_pages == When::Never;
        tuning.advice.huge_pages = profile.base.huge_pages == When::Always;
        tuning.advice.will_need = limits.madvise == Madvise::WillNeed;
        tuning.advice.dictionaries = profile.madvise_dictionaries.map(advice);
        tuning.advice.indexes = profile.madvise_indexes.map(advice);
        tuning.reads =
            ReadLimits { queue_depth: limits.queue_depth as usize, request_bytes: limits.read_ahead_bytes as usize };
        tuning
    }

    pub fn residency(&self, flag: Option<ResidencyChoice>) -> Residency {
        match (flag, self.limits.residency) {
            (Some(ResidencyChoice::Resident), _) => Residency::Resident,
            (Some(ResidencyChoice::Mapped), _) | (None, hwprofiles::Residency::Mapped) => {
                Residency::Mapped(advice(self.limits.madvise))
            }
            (Some(ResidencyChoice::Streamed), _) | (None, hwprofiles::Residency::Streamed) => Residency::Streamed,
            (None, hwprofiles::Residency::Resident) => Residency::Auto,
        }
    }
}

fn indexes(cpus: &CpuSet) -> Vec<usize> {
    cpus.iter().map(|cpu| cpu as usize).collect()
}

fn advice(madvise: Madvise) -> Advice {
    match madvise {
        Madvise::Normal | Madvise::WillNeed => Advice::Normal,
        Madvise::Random => Advice::Random,
        Madvise::Sequential => Advice::Sequential,
    }
}
