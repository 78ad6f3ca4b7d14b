//! `gamay profile`.

mod comparison;
mod measure;
mod scratch;
mod tune;

use crate::hardware::Hardware;
use anyhow::{Result, ensure};
use cluster_types::Roles;
use hwprofiles::{Criterion, Machine, NodeLimits, SkuProfile, show_bytes};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// Detect, check and tune hardware profiles
#[derive(Debug, clap::Args)]
pub(super) struct ProfileArgs {
    #[command(subcommand)]
    command: Command,
    /// Print JSON
    #[arg(long, global = true)]
    json: bool,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// List the built-in profiles
    List,
    /// Describe this machine and explain which profile matches it
    Detect,
    /// Check a profile and print it with all defaults
    Show {
        /// A file or the name of a built-in profile (default: the one that `gamay start` uses here)
        #[arg(value_name = "PROFILE")]
        profile: Option<PathBuf>,
        /// Show the use of the CPUs for a node with these roles (default: all)
        #[arg(long, value_name = "ROLE,...")]
        roles: Option<Roles>,
        /// Fail if a node cannot start with the profile on this machine, instead of warning
        #[arg(long)]
        strict: bool,
    },
    Tune(tune::TuneArgs),
}

pub(super) fn run(ProfileArgs { command, json }: ProfileArgs) -> Result<()> {
    match command {
        Command::List => list(json),
        Command::Detect if json => println!("{:#}", detect_json(&Machine::detect())),
        Command::Detect => detect(&Machine::detect()),
        Command::Show { profile, roles, strict } => {
            show(profile.as_deref(), roles.unwrap_or(Roles::ALL), strict, json)?
        }
        Command::Tune(args) => tune::run(&args, json)?,
    }
    Ok(())
}

fn list(json: bool) {
    let profiles = SkuProfile::built_in().into_iter().map(|profile| profile.base);
    if json {
        println!("{:#}", profiles.map(|p| json!({"name": p.name, "description": p.description})).collect::<Value>());
    } else {
        profiles.for_each(|profile| println!("{:24}{}", profile.name, profile.description));
    }
}

fn show(source: Option<&Path>, roles: Roles, strict: bool, json: bool) -> Result<()> {
    let machine = Machine::detect();
    let profile = source.map(SkuProfile::load).transpose()?.unwrap_or_else(|| SkuProfile::default_for(&machine));
    // A profile for other CPUs is still valid, so that it can be checked on any machine.
    let hardware = Hardware::new(&machine, profile.clone(), roles, None);
    let notes = match &hardware {
        Ok(hardware) => [hardware.summary(), hardware.warnings.clone()].concat(),
        Err(error) => {
            let problem = format!("a node cannot start with this profile on this machine: {error}");
            ensure!(!strict, "{problem}");
            eprintln!("warning: {problem}");
            vec![error.to_string()]
        }
    };
    if json {
        let settings = BTreeMap::from_iter(profile.settings());
        let layout = hardware.ok().map(|hardware| layout_json(&hardware.limits));
        println!("{:#}", json!({"name": profile.base.name, "settings": settings, "notes": notes, "layout": layout}));
    } else {
        println!("{}\n# On this machine:", profile.to_toml());
        notes.iter().flat_map(|note| note.lines()).for_each(|line| println!("# {line}"));
    }
    Ok(())
}

fn layout_json(limits: &NodeLimits) -> Value {
    json!({
        "shards": limits.shards,
        "shardCpus": limits.cpus.to_string(),
        "pinned": limits.pinned,
        "networkThreads": limits.network_threads,
        "networkCpus": limits.edge_cpus.to_string(),
        "networkSockets": limits.network_sockets,
        "queriesMax": limits.queries_max,
        "memoryBytes": limits.memory_bytes,
    })
}

fn detect(machine: &Machine) {
    let (facts, topology) = (&machine.facts, &machine.facts.topology);
    let product = format!("{} {}", facts.sys_vendor, facts.product_name);
    let [l1, l2, l3] = [topology.caches.l1d_bytes, topology.caches.l2_bytes, topology.caches.l3_bytes].map(show_bytes);
    println!("Machine      {}", if product == " " { "not named by its firmware" } else { &product });
    println!(
        "CPUs         {} x {}, {} per core",
        facts.usable_cpus().len(),
        facts.cpu_model,
        topology.threads_per_core
    );
    println!("Caches       L1d {l1}, L2 {l2}, L3 {l3}");
    println!("Memory       {}", show_bytes(facts.usable_memory_bytes()));
    for node in &topology.nodes {
        println!("NUMA node {:<3}CPUs {}, {}", node.id, node.cpus, show_bytes(node.memory_bytes));
    }
    println!("Local SSDs   {}\n", show_bytes(machine.ssd_bytes));
    for profile in SkuProfile::built_in() {
        let criteria = profile.criteria(machine);
        let verdict = match criteria.iter().find(|criterion| !criterion.met) {
            Some(unmet) => format!("no   {}", describe(unmet)),
            None if criteria.is_empty() => "yes  matches any machine".to_owned(),
            None => format!("yes  {}", criteria.iter().map(describe).collect::<Vec<_>>().join("; ")),
        };
        println!("{:24}{verdict}", profile.base.name);
    }
    let (best, default) = (SkuProfile::best_for(machine).base.name, SkuProfile::default_for(machine).base.name);
    println!("\nThe most specific match is {best}.");
    if best != default {
        println!("It takes over the host, so `gamay start` uses {default} unless you pass --profile {best}.");
    } else if best == "generic" {
        println!("If the host runs nothing else, pass --profile dedicated.");
    }
}

fn describe(Criterion { key, wanted, found, .. }: &Criterion) -> String {
    let show = |value: &toml::Value| match value.as_integer() {
        Some(bytes) if key.contains("bytes") => show_bytes(bytes.unsigned_abs()),
        _ => value.to_string(),
    };
    format!("{key} is {}, found {}", show(wanted), show(found))
}

fn detect_json(machine: &Machine) -> Value {
    let (facts, topology) = (&machine.facts, &machine.facts.topology);
    let candidates = SkuProfile::built_in().into_iter().map(|profile| {
        let criteria = profile.criteria(machine);
        let rows = criteria.iter().map(|c| json!({"key": c.key, "wanted": c.wanted, "found": c.found, "met": c.met}));
        json!({"name": profile.base.name, "matches": criteria.iter().all(|c| c.met), "criteria": rows.collect::<Value>()})
    });
    let nodes =
        topology.nodes.iter().map(|n| json!({"id": n.id, "cpus": n.cpus.to_string(), "memoryBytes": n.memory_bytes}));
    json!({
        "profile": SkuProfile::best_for(machine).base.name,
        "defaultProfile": SkuProfile::default_for(machine).base.name,
        "machine": {
            "vendor": facts.sys_vendor,
            "product": facts.product_name,
            "cpuModel": facts.cpu_model,
            "cpus": facts.usable_cpus().len(),
            "threadsPerCore": topology.threads_per_core,
            "cacheBytes": [topology.caches.l1d_bytes, topology.caches.l2_bytes, topology.caches.l3_bytes],
            "memoryBytes": facts.usable_memory_bytes(),
            "numaNodes": nodes.collect::<Value>(),
            "ssdBytes": machine.ssd_bytes,
        },
        "candidates": candidates.collect::<Value>(),
    })
}
