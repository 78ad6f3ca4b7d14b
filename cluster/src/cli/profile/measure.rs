//! The tuner's measurements, all in bytes per second. Reads and scans run on real shards, set up as a node would.

use super::scratch::{Scratch, scan_plan};
use crate::hardware::Hardware;
use anyhow::{Result, anyhow, ensure};
use cluster_types::Roles;
use hwprofiles::{Machine, SkuProfile};
use shard::io::direct::DataFile;
use shard::io::map::FileMap;
use shard::io::memory::Block;
use shard::{Advice, LeafRequest, Residency, SegmentHandle, SegmentKey, ShardOptions, Shards, TableSnapshot};
use shard_plan::Registry;
use std::hint::black_box;
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Barrier};
use std::time::{Duration, Instant};

pub(super) struct Bench {
    pub machine: Machine,
    pub scratch: Scratch,
    pub registry: Arc<Registry>,
    /// The length of one measurement.
    pub time: Duration,
}

impl Bench {
    /// Several times the caches, if there is room.
    fn memory_bytes(&self) -> u64 {
        let facts = &self.machine.facts;
        let caches = facts.topology.caches.l3_bytes * facts.usable_cpus().len().div_ceil(16) as u64;
        (caches * 8)
            .max(256 << 20)
            .min(facts.usable_memory_bytes() / 4)
            .min(self.scratch.bytes())
            .max(self.scratch.segment_bytes)
    }

    fn threads(&self) -> usize {
        self.machine.facts.usable_cpus().len()
    }

    fn on_all_cpus(&self, work: impl Fn() -> Result<f64> + Sync) -> Result<f64> {
        std::thread::scope(|scope| {
            let threads: Vec<_> = (0..self.threads()).map(|_| scope.spawn(&work)).collect();
            threads.into_iter().map(|thread| thread.join().map_err(|_| anyhow!("a measurement panicked"))?).sum()
        })
    }

    /// Repeats a step that returns its bytes.
    fn rate(&self, mut step: impl FnMut() -> Result<u64>) -> Result<f64> {
        let started = Instant::now();
        let mut bytes = step()?;
        while started.elapsed() < self.time {
            bytes += step()?;
        }
        Ok(bytes as f64 / started.elapsed().as_secs_f64())
    }

    pub fn memory(&self) -> Result<f64> {
        let (len, ready) = (self.memory_bytes() as usize / self.threads(), Barrier::new(self.threads()));
        self.on_all_cpus(|| {
            let mut block = Block::to_fill(len);
            if let Ok(block) = &mut block {
                block.as_mut_slice().fill(1);
            }
            ready.wait();
            let block = block?;
            self.rate(|| Ok(touch(block.as_slice(), 64)))
        })
    }

    pub fn direct_reads(&self, profile: &SkuProfile) -> Result<f64> {
        let open = |path: &PathBuf| {
            let mut file = DataFile::open(path)?;
            file.make_direct();
            ensure!(file.direct(), "this file system has no direct reads; use a --dir on the data disk");
            Ok(Arc::new(file))
        };
        let files = self.scratch.paths().iter().map(open).collect::<Result<Vec<_>>>()?;
        Ok(self.shards(&profile.with("shards.count", 1)?)?.read_rate(&files, self.time)?)
    }

    /// Page faults on uncached files.
    pub fn mapped_reads(&self) -> Result<f64> {
        self.scratch.evict()?;
        let (paths, next, started) = (self.scratch.paths(), AtomicUsize::new(0), Instant::now());
        let bytes = self.on_all_cpus(|| {
            let mut bytes = 0;
            while let Some(path) = paths.get(next.fetch_add(1, Relaxed)) {
                bytes += touch(FileMap::open(path, Advice::Sequential)?.as_slice(), 4096);
                if started.elapsed() > self.time {
                    break;
                }
            }
            Ok(bytes as f64)
        })?;
        let rate = bytes / started.elapsed().as_secs_f64();
        self.scratch.evict()?;
        Ok(rate)
    }

    pub fn cold_scan(&self, profile: &SkuProfile) -> Result<f64> {
        let (shards, paths, mut held) = (self.shards(profile)?, self.scratch.paths(), Vec::new());
        let residency = residency(profile, Residency::Streamed);
        // A reopened segment finds nothing in the buffer pool. The previous pass stays open to keep the pool full.
        let mut pass = || {
            self.scratch.evict()?;
            let table = open(&paths, residency, &shards)?;
            let bytes = self.scan(&shards, &table)?;
            if residency == Residency::Streamed {
                held.clear();
                held.push(table);
            }
            Ok(bytes)
        };
        pass()?;
        self.rate(pass)
    }

    pub fn warm_scan(&self, profile: &SkuProfile) -> Result<f64> {
        let (shards, count) = (self.shards(profile)?, (self.memory_bytes() / self.scratch.segment_bytes) as usize);
        let table = open(&self.scratch.paths()[..count], residency(profile, Residency::Resident), &shards)?;
        self.rate(|| self.scan(&shards, &table))
    }

    fn shards(&self, profile: &SkuProfile) -> Result<Shards> {
        let hardware = Hardware::new(&self.machine, profile.clone(), Roles::SERVER, None)?;
        let options =
            ShardOptions { pool_bytes: self.memory_bytes(), resident_bytes: None, ..hardware.shard_options() };
        Ok(Shards::start_tuned(options, hardware.tuning(), self.registry.clone())?)
    }

    fn scan(&self, shards: &Shards, table: &Arc<TableSnapshot>) -> Result<u64> {
        let request = LeafRequest::new(Arc::new(scan_plan(&self.registry)?), Arc::from([]), table.clone());
        Ok(shards.run_blocking(request)?.stats.bytes_read)
    }
}

fn residency(profile: &SkuProfile, unless_mapped: Residency) -> Residency {
    if profile.base.residency == hwprofiles::Residency::Mapped {
        Residency::Mapped(Advice::Normal)
    } else {
        unless_mapped
    }
}

fn open(paths: &[PathBuf], residency: Residency, shards: &Shards) -> Result<Arc<TableSnapshot>> {
    let open = |(path, ordinal)| {
        SegmentHandle::open(path, SegmentKey { table_incarnation: 1, ordinal, generation: 1 }, residency, shards)
    };
    Ok(TableSnapshot::new(paths.iter().zip(0..).map(open).collect::<Result<_, _>>()?))
}

/// Reads one byte in each `stride`, and returns the length.
fn touch(bytes: &[u8], stride: usize) -> u64 {
    black_box(black_box(bytes).iter().step_by(stride).fold(0, |all, byte| all ^ byte));
    bytes.len() as u64
}
