//! `gamay profile tune`: measures the machine, picks a candidate, and keeps it only if fresh runs confirm the gain.

use super::comparison::{Comparison, is_better, is_conclusive, median};
use super::measure::Bench;
use super::scratch::Scratch;
use anyhow::{Context, Result, ensure};
use hwprofiles::{Machine, SkuProfile, show_bytes};
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use serde::Serialize;
use std::collections::BTreeMap;
use std::fmt;
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

const BLOCK_BYTES: [u32; 5] = [16 << 10, 128 << 10, 256 << 10, 512 << 10, 1 << 20];
const DEPTHS: [u32; 5] = [1, 8, 16, 32, 64];
const ROUNDS: usize = 15;
const STEPS: usize = 3 + BLOCK_BYTES.len() * (DEPTHS.len() + 1) + ROUNDS * 4;

/// Measure this machine in scratch files and write a profile for it
#[derive(Debug, clap::Args)]
pub(super) struct TuneArgs {
    /// A directory on the data disk; nothing in it is read or left behind
    #[arg(long, value_name = "DIR", default_value = ".")]
    dir: PathBuf,
    /// The profile to improve on; use `dedicated` for a host that runs only Gamay
    #[arg(long, value_name = "PROFILE", default_value = "generic")]
    base: PathBuf,
    /// Where to write the profile
    #[arg(long, value_name = "FILE", default_value = "tuned.toml")]
    output: PathBuf,
    /// The profile's name, which nodes report as their SKU
    #[arg(long, value_name = "NAME", default_value = "tuned", value_parser = cluster_controller::join::parse_label)]
    name: String,
    /// Scratch space in MiB, 64 to 4096
    #[arg(long, value_name = "MIB", default_value_t = 1024, value_parser = clap::value_parser!(u64).range(64..=4096))]
    size_mib: u64,
    /// Time budget in seconds, 1 to 3600
    #[arg(long, value_name = "N", default_value_t = 120, value_parser = clap::value_parser!(u64).range(1..=3600))]
    seconds: u64,
    /// Replace the output file if it exists
    #[arg(long)]
    force: bool,
    /// Measure and report, but write no profile
    #[arg(long)]
    dry_run: bool,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct DiskRate {
    block_bytes: u32,
    depth: u32,
    bytes_per_second: f64,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Evidence {
    machine: String,
    base: String,
    scratch_bytes: u64,
    memory_bytes_per_second: f64,
    mmap_bytes_per_second: f64,
    direct_bytes_per_second: f64,
    disk: Vec<DiskRate>,
    /// Its differences from the base profile.
    candidate: BTreeMap<&'static str, toml::Value>,
    cold_scan: Comparison,
    warm_scan: Comparison,
    accepted: bool,
    seconds: f64,
}

struct Tuner {
    bench: Bench,
    base: SkuProfile,
    bar: ProgressBar,
    evidence: Evidence,
}

pub(super) fn run(args: &TuneArgs, json: bool) -> Result<()> {
    let shown = args.output.display();
    if !args.dry_run {
        ensure!(
            !args.output.exists() || (args.force && args.output.is_file()),
            "{shown} exists; choose another --output, or replace a file with --force"
        );
        temporary_output(args)?;
    }
    let (profile, evidence) = tune(args)?;
    if !args.dry_run {
        let mut file = temporary_output(args)?;
        for line in evidence.to_string().lines() {
            writeln!(file, "{}", format!("# {line}").trim_end())?;
        }
        write!(file, "\n{}", profile.to_toml())?;
        file.as_file().sync_all()?;
        let saved = if args.force { file.persist(&args.output) } else { file.persist_noclobber(&args.output) };
        saved.with_context(|| format!("write {shown}"))?;
    }
    if json {
        println!("{}", serde_json::to_string_pretty(&evidence)?);
    } else {
        println!("{evidence}");
    }
    if !args.dry_run {
        eprintln!("Wrote {shown}; use it with `gamay start --profile {shown}`.");
    }
    Ok(())
}

fn temporary_output(args: &TuneArgs) -> Result<tempfile::NamedTempFile> {
    let folder = std::path::absolute(&args.output)?.with_file_name("");
    let file = tempfile::Builder::new().permissions(std::fs::Permissions::from_mode(0o644)).tempfile_in(folder);
    file.with_context(|| format!("write {}", args.output.display()))
}

fn tune(args: &TuneArgs) -> Result<(SkuProfile, Evidence)> {
    let (started, budget) = (Instant::now(), Duration::from_secs(args.seconds));
    let base = SkuProfile::load(&args.base)?;
    crate::node::allow_descriptors();
    let style = ProgressStyle::with_template("{msg:24} [{bar:30}] {percent:>3}% {elapsed}")?.progress_chars("=> ");
    let bar = ProgressBar::new(STEPS as u64).with_style(style).with_finish(ProgressFinish::AndClear);
    bar.enable_steady_tick(Duration::from_secs(1));
    bar.set_message("writing scratch files");
    // The table is scanned some dozen times, so its size follows the speed of the disk.
    let scratch = Scratch::write(&args.dir, args.size_mib << 20, budget / 60)
        .with_context(|| format!("write scratch files in {}", args.dir.display()))?;
    let bench = Bench {
        machine: Machine::detect(),
        scratch,
        registry: Arc::new(crate::broker::functions()),
        time: budget / 240,
    };
    let mut tuner = Tuner { bench, base, bar, evidence: Evidence::default() };
    tuner.measure_hardware()?;
    let candidate = tuner.choose()?;
    tuner.compare(&candidate, started + budget)?;
    let Tuner { bench, base, mut evidence, .. } = tuner;
    let facts = &bench.machine.facts;
    evidence.machine = format!("{} x {}, Linux {}", facts.usable_cpus().len(), facts.cpu_model, facts.kernel);
    evidence.base = base.base.name.clone();
    evidence.seconds = started.elapsed().as_secs_f64();
    let profile = (if evidence.accepted { candidate } else { base })
        .with("name", args.name.as_str())?
        .with("description", format!("tuned on {}", evidence.machine))?
        .with("match.cpu_model", facts.cpu_model.as_str())?;
    Ok((profile, evidence))
}

impl Tuner {
    fn step(&self, message: &'static str) -> &Bench {
        self.bar.inc(1);
        self.bar.set_message(message);
        &self.bench
    }

    fn reading(&self, block_bytes: u32, depth: u32) -> Result<SkuProfile> {
        Ok(self.base.with("io.read_ahead_bytes", block_bytes)?.with("io.queue_depth", depth)?)
    }

    fn measure_hardware(&mut self) -> Result<()> {
        self.evidence.scratch_bytes = self.bench.scratch.bytes();
        self.evidence.memory_bytes_per_second = self.step("memory bandwidth").memory()?;
        for block_bytes in BLOCK_BYTES {
            for depth in DEPTHS {
                let bytes_per_second = self.step("direct reads").direct_reads(&self.reading(block_bytes, depth)?)?;
                self.evidence.direct_bytes_per_second = self.evidence.direct_bytes_per_second.max(bytes_per_second);
                self.evidence.disk.push(DiskRate { block_bytes, depth, bytes_per_second });
            }
        }
        self.evidence.mmap_bytes_per_second = self.step("mapped reads").mapped_reads()?;
        Ok(())
    }

    /// Scans with the best depth of each block size that nearly saturates the disk, and returns the fastest.
    fn choose(&self) -> Result<SkuProfile> {
        let (evidence, mut candidates) = (&self.evidence, Vec::new());
        for row in evidence.disk.chunks(DEPTHS.len()) {
            let best = row.iter().max_by(|a, b| a.bytes_per_second.total_cmp(&b.bytes_per_second));
            if let Some(best) = best.filter(|best| best.bytes_per_second >= 0.7 * evidence.direct_bytes_per_second) {
                candidates.push(self.reading(best.block_bytes, best.depth)?);
            }
        }
        if evidence.mmap_bytes_per_second > 1.25 * evidence.direct_bytes_per_second {
            candidates.push(self.base.with("memory.residency", "mapped")?);
        }
        let (mut best, mut best_rate) = (self.base.clone(), 0.0);
        for candidate in candidates {
            let rate = self.step("trying candidates").cold_scan(&candidate)?;
            if rate > best_rate {
                (best, best_rate) = (candidate, rate);
            }
        }
        // NUMA placement needs pinned shards.
        Ok(if self.bench.machine.facts.topology.nodes.len() > 1 { best.with("shards.pin", "always")? } else { best })
    }

    fn compare(&mut self, candidate: &SkuProfile, deadline: Instant) -> Result<()> {
        let (mut cold, mut warm) = (Comparison::default(), Comparison::default());
        for round in 0..ROUNDS {
            let started = Instant::now();
            self.run_pair(round, candidate, &mut cold, Bench::cold_scan)?;
            self.run_pair(round, candidate, &mut warm, Bench::warm_scan)?;
            if Instant::now() + started.elapsed() > deadline {
                break;
            }
        }
        let (evidence, base) = (&mut self.evidence, self.base.settings());
        evidence.candidate = candidate.settings().into_iter().filter(|setting| !base.contains(setting)).collect();
        evidence.accepted = !evidence.candidate.is_empty() && is_better([&cold, &warm]);
        (evidence.cold_scan, evidence.warm_scan) = (cold, warm);
        Ok(())
    }

    /// The order alternates, so that drift favours neither.
    fn run_pair(
        &self,
        round: usize,
        candidate: &SkuProfile,
        runs: &mut Comparison,
        scan: fn(&Bench, &SkuProfile) -> Result<f64>,
    ) -> Result<()> {
        let mut sides = [(&self.base, &mut runs.generic), (candidate, &mut runs.candidate)];
        sides.rotate_left(round % 2);
        for (profile, rates) in sides {
            rates.push(scan(self.step("comparing with the base"), profile)?);
        }
        Ok(())
    }
}

impl fmt::Display for Evidence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}; {} of scratch files; {:.0} s\n", self.machine, show_bytes(self.scratch_bytes), self.seconds)?;
        writeln!(f, "Direct reads in GB/s, by block size and queue depth")?;
        writeln!(f, "{:8}{}", "", DEPTHS.map(|depth| format!("{depth:7}")).concat())?;
        for row in self.disk.chunks(DEPTHS.len()) {
            write!(f, "{:>8}", show_bytes(row[0].block_bytes.into()))?;
            row.iter().try_for_each(|rate| write!(f, "{:7.2}", rate.bytes_per_second / 1e9))?;
            writeln!(f)?;
        }
        let [memory, direct, mmap] =
            [self.memory_bytes_per_second, self.direct_bytes_per_second, self.mmap_bytes_per_second].map(|r| r / 1e9);
        writeln!(f, "\nMemory {memory:.1} GB/s; disk {direct:.2} GB/s with direct reads, {mmap:.2} GB/s with mmap")?;
        let base = &self.base;
        let changes: Vec<_> = self.candidate.iter().map(|(key, value)| format!("{key} = {value}")).collect();
        writeln!(
            f,
            "Candidate: {}",
            if changes.is_empty() { format!("the same as {base}") } else { changes.join(", ") }
        )?;
        for (name, runs) in [("Cold", &self.cold_scan), ("Warm", &self.warm_scan)] {
            let (before, candidate) = (median(&runs.generic) / 1e9, median(&runs.candidate) / 1e9);
            write!(f, "{name} scan: {base} {before:.2} GB/s, candidate {candidate:.2} GB/s; ")?;
            writeln!(f, "{:.2}x, faster in {} of {} interleaved rounds", runs.gain(), runs.wins(), runs.generic.len())?;
        }
        f.write_str(match (self.accepted, is_conclusive(&self.cold_scan)) {
            (true, _) => "The candidate is faster, so the profile has its settings.",
            (false, true) => "The base settings are right for this machine: the candidate is not clearly faster.",
            (false, false) => "There were too few rounds to decide, so the base settings stay; raise --seconds.",
        })
    }
}
