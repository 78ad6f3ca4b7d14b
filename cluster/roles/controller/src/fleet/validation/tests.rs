use cluster_base::vitals::{Sample, Vitals};
use cluster_routing::partitions::{Freshness, PartitionStatus};
use cluster_types::TableIncarnation;
use fastrand::Rng;

use super::*;

const HOST: NodeId = NodeId(1);
const BROKER: NodeId = NodeId(9);
const PERIOD_MS: i64 = 10_000;

/// Three classes of requests, a third of which also wait in a queue.
fn samples(rng: &mut Rng, count: u64) -> Vec<Sample> {
    let sample = |_| {
        let (class, queueing) = (rng.u32(..3), if rng.u8(..3) == 0 { rng.f64() * 2.0 } else { 0.0 });
        Sample {
            class,
            micros: (f64::from(300u32 << (3 * class)) * (rng.f64() * 0.8 + queueing).exp()) as u32,
            age_ms: 0,
        }
    };
    (0..count).map(sample).collect()
}

fn healthy(rng: &mut Rng, period: u64, traffic: u64) -> Reading {
    let count = period * traffic;
    let calls = (1..=3).map(|server| (NodeId(server), samples(rng, count))).collect();
    let logs = [("ERROR everywhere".to_owned(), period)].into();
    let partition = PartitionStatus {
        table: TableIncarnation(1),
        partition: 0,
        freshness: Freshness::Fresh,
        offset: 100 + count,
        end_offset: None,
        rows: 0,
        memory_bytes: 0,
        last_consumed_ms: None,
        last_message_ms: None,
        stalled: None,
    };
    let vitals = Vitals {
        cpu_micros: count * 10_000,
        request_count: count,
        requests: samples(rng, count),
        calls,
        logs,
        ..Vitals::default()
    };
    Reading { vitals, partitions: vec![partition] }
}

/// Changes the readings of the host and the broker.
type Defect = fn(&mut Reading);

const NONE: Defect = |_| {};
const SLOW: Defect = |host| host.vitals.requests.iter_mut().for_each(|sample| sample.micros = sample.micros * 13 / 10);
const NEW_ERROR: Defect = |host| host.vitals.logs.extend([("ERROR disk".to_owned(), 1)]);

/// The checks that end with `outcome`.
fn validate(seed: u64, traffic: u64, before: Defect, after: Defect, outcome: Outcome) -> Vec<String> {
    let (mut rng, mut probes) = (Rng::with_seed(seed), Probes::default());
    let mut answer = |probes: &mut Probes, now_ms: i64, defect: Defect| {
        for probe in probes.take(now_ms) {
            let mut reading = healthy(&mut rng, (now_ms / PERIOD_MS).unsigned_abs(), traffic);
            if [HOST, BROKER].contains(&probe.node) {
                defect(&mut reading);
            }
            probes.answer(probe, Some(reading));
        }
    };
    let panel = Panel { host: HOST, is_controller: false, peers: vec![NodeId(2), NodeId(3)], brokers: vec![BROKER] };
    assert!(panel.baseline(&mut probes, -2 * PERIOD_MS, PERIOD_MS).is_pending());
    answer(&mut probes, -2 * PERIOD_MS, before);
    let Poll::Ready(baseline) = panel.baseline(&mut probes, -2 * PERIOD_MS, PERIOD_MS) else { panic!("no baseline") };
    let mut observation = Observation::new(vec![(panel, baseline)], 0, PERIOD_MS, 15);
    for now_ms in (0..5 * PERIOD_MS).step_by(1000) {
        observation.advance(&mut probes, now_ms, |_| None);
        answer(&mut probes, now_ms, after);
    }
    observation.results[&HOST].iter().filter(|check| check.outcome == outcome).map(|check| check.name.clone()).collect()
}

#[test]
fn a_slowdown_of_30_percent_fails_and_clean_hosts_pass() {
    let failures =
        |defect| (0..100).filter(|seed| !validate(*seed, 300, NONE, defect, Outcome::Failed).is_empty()).count();
    assert_eq!(failures(NONE), 0);
    assert!(failures(SLOW) >= 98, "{}", failures(SLOW));
}

#[test]
fn each_defect_fails_its_own_check() {
    let defects: [(&str, Defect); 7] = [
        ("health", |host| host.vitals.started_ms = host.vitals.request_count as i64),
        ("logs", NEW_ERROR),
        ("logs", |host| host.vitals.logs.extend([("WARN again".to_owned(), host.vitals.request_count)])),
        ("ingestion", |host| host.partitions[0].offset = 99),
        ("latency", SLOW),
        ("cpu", |host| host.vitals.cpu_micros *= 3),
        ("stalls", |broker| {
            broker.vitals.calls.get_mut(&HOST).unwrap().iter_mut().step_by(3).for_each(|call| call.micros += 200_000)
        }),
    ];
    for (check, defect) in defects {
        assert_eq!(validate(0, 300, NONE, defect, Outcome::Failed), [check]);
    }
}

#[test]
fn what_a_host_did_before_is_not_held_against_it() {
    for defect in [SLOW, NEW_ERROR] {
        assert_eq!(validate(0, 300, defect, defect, Outcome::Passed).len(), 6);
    }
}

/// Such as requests that wake no other CPU. Their share drifts on a healthy host.
#[test]
fn a_tenth_of_unusually_fast_requests_changes_no_verdict() {
    const LUCKY: Defect = |host| host.vitals.requests.iter_mut().step_by(10).for_each(|sample| sample.micros /= 3);
    const SLOW_AND_LUCKY: Defect = |host| [SLOW, LUCKY].iter().for_each(|defect| defect(host));
    let failures = |before, after| {
        (0..100).filter(|seed| !validate(*seed, 1000, before, after, Outcome::Failed).is_empty()).count()
    };
    let (clean, slow) = (failures(LUCKY, NONE), failures(NONE, SLOW_AND_LUCKY));
    assert!(clean <= 2 && slow >= 90, "{clean} clean and {slow} slow hosts in 100 failed");
}

/// Peers keep no samples from before their restart, so the host's samples can reach further back than theirs.
#[test]
fn a_change_of_load_is_not_attributed_to_the_host() {
    for (seed, earlier_percent, peers_throughout) in [(0, 60, 0), (1, 160, 0), (2, 60, 1), (3, 160, 1)] {
        let mut rng = Rng::with_seed(seed);
        let mut node = |length_ms: u32, percent: u32| -> Vec<Sample> {
            let at_its_time = |(index, sample): (usize, Sample)| {
                let age_ms = index as u32 * 4;
                let load_percent = if age_ms > 2_000 { earlier_percent } else { 100 };
                Sample { age_ms, micros: sample.micros * load_percent / 100 * percent / 100, ..sample }
            };
            samples(&mut rng, u64::from(length_ms / 4)).into_iter().enumerate().map(at_its_time).collect()
        };
        let peers: Vec<Sample> =
            (0..4).flat_map(|peer| node(if peer < peers_throughout { 8_000 } else { 2_000 }, 100)).collect();
        for percent in [100, 130] {
            let found = statistics::slowdown(&node(8_000, percent), &peers).unwrap().value.exp() * 100.0;
            assert!((found / f64::from(percent) - 1.0).abs() < 0.08, "seed {seed}: {found:.0} % for {percent} %");
        }
    }
}

/// Busy peers keep only their last moments, and the nodes are not read at the same instant.
#[test]
fn a_slow_host_fails_although_few_of_its_requests_overlap_with_its_peers() {
    const SPREAD_OUT: Defect =
        |host| host.vitals.requests.iter_mut().zip(0..).for_each(|(sample, index)| sample.age_ms = index * 30);
    const SLOW_AND_SPREAD_OUT: Defect = |host| [SLOW, SLOW, SPREAD_OUT].iter().for_each(|defect| defect(host));
    let failures = |before, after| {
        (0..100).filter(|seed| !validate(*seed, 300, before, after, Outcome::Failed).is_empty()).count()
    };
    assert_eq!(failures(SPREAD_OUT, SLOW_AND_SPREAD_OUT), 100);
    for defect in [SPREAD_OUT, SLOW_AND_SPREAD_OUT] {
        assert!(failures(defect, defect) <= 2, "{}", failures(defect, defect));
    }
}

#[test]
fn too_little_traffic_is_inconclusive() {
    assert_eq!(validate(0, 0, NONE, SLOW, Outcome::Inconclusive), ["ingestion", "latency", "cpu", "stalls"]);
}
