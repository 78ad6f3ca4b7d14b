//! Turns a hardware profile and the flags that override it into the settings of a node.

use crate::options::{ExecutorChoice, NodeOptions, ResidencyChoice};
use hwprofiles::{Count, CpuSet, Machine, Madvise, NodeLimits, Numa, SkuProfile, When};
use shard::io::{NumaNode, ReadLimits};
use shard::rt::Tuning;
use shard::{Advice, Executor, Residency, ShardOptions};

const SKU_CHARS_MAX: usize = 128;

pub(crate) struct Hardware {
    pub profile: SkuProfile,
    pub limits: NodeLimits,
    /// What the node reports without `--sku`.
    pub sku: String,
    numa_nodes: usize,
}

impl Hardware {
    pub fn new(machine: &Machine, profile: SkuProfile, memory_bytes: Option<u64>) -> hwprofiles::Result<Hardware> {
        let limits = NodeLimits::with_memory(&machine.facts, &profile.base, memory_bytes)?;
        let label = |c: char| if c.is_ascii_alphanumeric() || "_.:".contains(c) { c } else { '-' };
        let sku = profile.base.name.chars().take(SKU_CHARS_MAX).map(label).collect();
        Ok(Hardware { profile, limits, sku, numa_nodes: machine.facts.topology.nodes.len() })
    }

    /// Also logs what was chosen and what it costs.
    pub fn of_node(options: &NodeOptions) -> hwprofiles::Result<Hardware> {
        let machine = Machine::detect();
        let named = options.profile.as_deref().map(SkuProfile::load).transpose()?;
        let mut profile = named.unwrap_or_else(|| SkuProfile::default_for(&machine));
        let unpinned = options.shards.is_some() && profile.base.pin == hwprofiles::Pin::Always;
        if options.shards.is_some() {
            (profile.base.shards, profile.base.pin) = (Count::Auto, hwprofiles::Pin::Never);
        }
        let mut hardware = Hardware::new(&machine, profile, options.memory_bytes)?;
        let limits = &mut hardware.limits;
        limits.shards = options.shards.unwrap_or(limits.shards);
        limits.executor = match options.executor {
            ExecutorChoice::Auto => limits.executor,
            ExecutorChoice::Glommio => hwprofiles::Executor::Glommio,
            ExecutorChoice::Threads => hwprofiles::Executor::Threads,
        };
        tracing::info!("{}", limits.summary());
        limits.lines().iter().for_each(|line| tracing::warn!("{line}"));
        if unpinned {
            tracing::warn!("--shards turns off pinning and NUMA placement; set shards.count in the profile instead");
        }
        for unmet in hardware.profile.criteria(&machine).iter().filter(|criterion| !criterion.met) {
            tracing::warn!(
                "the profile expects {} = {}, but this machine has {}",
                unmet.key,
                unmet.wanted,
                unmet.found
            );
        }
        if options.profile.is_none() {
            hardware.sku = SkuProfile::best_for(&machine).base.name;
            if hardware.sku != limits.profile {
                tracing::info!("if this host is dedicated to the node, start it with --profile {}", hardware.sku);
            }
        }
        Ok(hardware)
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
        if strict || (profile.numa == Numa::Auto && self.numa_nodes > 1) {
            let nodes = limits.shard_nodes.iter().map(|id| id.map(|id| NumaNode { id, strict }));
            tuning.shard_nodes = nodes.collect::<Option<_>>().unwrap_or_default();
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
