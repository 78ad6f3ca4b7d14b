//! Runs the scenario over many seeds, with and without planted bugs.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::faults;
use crate::scenario::run;
use crate::trace::Invariant;
use crate::world::Bug;

const DEFAULT_SEEDS: Range<u64> = 0..20;

/// Passing means little unless the runs got into these situations.
const SITUATIONS: [&str; 16] = [
    "catching up by snapshot",
    "controller removed",
    "damaged controller",
    "damaged subscriber",
    "outcome unknown",
    "power lost during a write",
    "power lost during start",
    "purge",
    "push aborted",
    "push published",
    "query failed over",
    "query flagged as partial",
    "rejected",
    "released copy deleted",
    "replica released",
    "safe zone lost",
];

fn seeds() -> Range<u64> {
    let Ok(range) = std::env::var("GAMAY_SIM_SEEDS") else { return DEFAULT_SEEDS };
    let parsed = range.split_once("..").and_then(|(start, end)| Some(start.parse().ok()?..end.parse().ok()?));
    parsed.filter(|seeds| !seeds.is_empty()).expect("GAMAY_SIM_SEEDS is a range such as 0..500")
}

#[test]
fn every_seed_keeps_the_invariants_and_repeats_exactly() {
    let (mut reached, mut failures) = (BTreeMap::<_, u64>::new(), Vec::new());
    for seed in seeds() {
        match std::panic::catch_unwind(|| run(seed, None)) {
            Ok(Ok(trace)) => {
                if DEFAULT_SEEDS.contains(&seed) {
                    assert_eq!(run(seed, None).map(|again| again.digest()), Ok(trace.digest()), "seed {seed}");
                }
                trace.reached.into_iter().for_each(|(name, count)| *reached.entry(name).or_default() += count);
            }
            Ok(Err((invariant, detail))) => failures.push(format!("seed {seed} violates {invariant:?}: {detail}")),
            Err(_) => failures.push(format!("seed {seed} panicked")),
        }
    }
    println!("{reached:?}");
    assert!(failures.is_empty(), "{}\nreplay seed 7 with GAMAY_SIM_SEEDS=7..8 GAMAY_SIM_TRACE=1", failures.join("\n"));
    if seeds().count() >= DEFAULT_SEEDS.count() {
        let missed: Vec<_> = faults::names().chain(SITUATIONS).filter(|name| !reached.contains_key(name)).collect();
        assert!(missed.is_empty(), "no run reached {missed:?}");
    }
}

#[test]
fn planted_bugs_are_caught() {
    for (bug, expected) in [
        (Bug::AcknowledgeBeforeSync, Invariant::DurableBeforeAcknowledged),
        (Bug::PublishBeforeLoad, Invariant::ReplicaAvailable),
        (Bug::DeleteByAbsence, Invariant::NoSegmentLost),
    ] {
        let caught = (0..100).find_map(|seed| Some((seed, run(seed, Some(bug)).err()?)));
        println!("{bug:?}: {caught:?}");
        assert_eq!(caught.map(|(_, (invariant, _))| invariant), Some(expected), "{bug:?}");
    }
}
