//! The health of a broker or server that subscribes. It hears from one controller, whose polls carry the heartbeats.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use cluster_base::rpc::Method;
use cluster_catalog::{CatalogClient, State};
use cluster_routing::frames::ReportEncoder;
use cluster_routing::observed::ServerReport;
use cluster_types::retry::RetryPolicy;
use cluster_types::sync::lock;
use cluster_types::{NodeId, NodeRole, Plane, Roles};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::assess::LEADER_CONTACT;
use crate::freshness::Progress;
use crate::peers::Port;
use crate::probes::{FAST, NORMAL, Pace, Probe, TICK};
use crate::{Findings, Health, POLL_INTERVAL, Problem};

pub(crate) static REPORT: Method = Method { name: "health.report", plane: Plane::Control, callers: Roles::SERVER };

/// A broker probes its servers for this long after a query.
const BUSY: Duration = Duration::from_secs(30);
/// How long after the last word of a leader a broker asks the witnesses. An idle one sits an election out.
const WITNESSES_AFTER: Duration = Duration::from_secs(1);
const IDLE_WITNESSES_AFTER: Duration = Duration::from_secs(8);
/// How often an idle broker asks them from then on, with jitter.
const IDLE_WITNESS_INTERVAL: RetryPolicy = RetryPolicy::constant_millis(2_000);
/// Changes of a report that follow each other faster are sent together.
const REPORT_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Serialize, Deserialize)]
pub(crate) struct SubscriberHeartbeat {
    /// Differs at each start.
    pub process: u64,
    pub problems: Vec<Problem>,
    pub blocked: Vec<(NodeId, Port)>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct ControllerHeartbeat {
    pub cluster_time_ms: i64,
    /// The leader's progress, and how many milliseconds ago it had that.
    pub leader: Option<(Progress, u64)>,
    pub has_report: bool,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Report {
    pub process: u64,
    /// 0 for a whole report. Each later one is a difference from the one before.
    pub sequence: u64,
    pub frame: String,
}

#[derive(Default)]
pub(crate) struct Contact {
    /// The controller's latest cluster time, and when it had that.
    pub clock: Option<(Instant, i64)>,
    pub leader: Option<Instant>,
    /// When the last round of calls to the witnesses ended, whatever they answered.
    asked_witnesses: Option<Instant>,
    /// Most witnesses did not answer that round, and no leader has been heard of since.
    pub lacks_witnesses: bool,
}

impl Contact {
    /// Beyond this, a broker has to ask the witnesses before it answers.
    pub fn confirmed_until(&self) -> Option<Instant> {
        Some(self.leader.max(self.asked_witnesses)? + LEADER_CONTACT)
    }
}

impl Health {
    /// Call it for each query. A subscribed broker probes its servers only while it has some.
    pub fn note_query(&self) {
        let until_ms = (self.started.elapsed() + BUSY).as_millis() as u64;
        if until_ms > self.busy_until_ms.load(Ordering::Relaxed) + 1_000 {
            self.busy_until_ms.store(until_ms, Ordering::Relaxed);
            self.update_busy();
        }
    }

    pub(crate) fn update_busy(&self) {
        self.busy.send_if_modified(|was_busy| {
            let is_busy = (self.started.elapsed().as_millis() as u64) < self.busy_until_ms.load(Ordering::Relaxed);
            std::mem::replace(was_busy, is_busy) != is_busy
        });
    }

    pub(crate) fn is_subscribed_broker(&self) -> bool {
        self.roles.contains(NodeRole::Broker) && self.catalog.is_subscribed()
    }

    pub(crate) fn subscriber_heartbeat(&self) -> SubscriberHeartbeat {
        let blocked = lock(&self.findings).blocked.clone();
        SubscriberHeartbeat { process: self.process, problems: self.own_problems(), blocked }
    }

    pub(crate) fn hear_controller(&self, controller: NodeId, written: Instant, heartbeat: ControllerHeartbeat) {
        self.controller
            .send_if_modified(|current| current.replace(controller) != Some(controller) || !heartbeat.has_report);
        let is_broker = self.roles.contains(NodeRole::Broker);
        let mut findings = lock(&self.findings);
        findings.contact.clock = Some((written, heartbeat.cluster_time_ms));
        if let Some((progress, age_ms)) = heartbeat.leader {
            findings.contact.lacks_witnesses = false;
            let after_gap = findings.contact.leader.is_none_or(|before| before.elapsed() > LEADER_CONTACT);
            findings.contact.leader = findings.contact.leader.max(written.checked_sub(Duration::from_millis(age_ms)));
            if is_broker {
                self.hear(&mut findings, progress, after_gap);
            }
        }
        drop(findings);
        if is_broker {
            self.assess();
        }
    }

    /// A server has none. A broker pings the servers of its tables while it needs them, and until a failing one answers.
    pub(crate) fn subscriber_probes(&self, state: &State, findings: &Findings) -> Vec<(Probe, Pace)> {
        let (mut wanted, is_busy) = (Vec::new(), *self.busy.borrow());
        let servers =
            state.topology().nodes_with(NodeRole::Server).take_while(|_| self.roles.contains(NodeRole::Broker));
        for node in servers.filter(|node| node.id != self.link.local() && state.is_peer(node.id)) {
            let is_suspect = findings.peers.get(&node.id).is_some_and(|peer| peer.is_failing(Port::Query));
            if is_busy || (is_suspect && node.up) {
                wanted.push(((node.id, Some(Port::Query)), FAST));
                wanted.extend(is_suspect.then_some(((node.id, None), NORMAL)));
            }
        }
        wanted
    }

    /// On a broker: asks the witnesses while it hears of no leader. Runs until it is dropped.
    pub(crate) async fn watch_witnesses(&self) {
        let (mut busy, mut idle_interval) = (self.busy.subscribe(), IDLE_WITNESS_INTERVAL.backoff());
        loop {
            let is_busy = *busy.borrow_and_update();
            let patience = if is_busy { WITNESSES_AFTER } else { IDLE_WITNESSES_AFTER };
            let (started, contact) = (Instant::now(), lock(&self.findings).contact.leader);
            let due = contact.map_or(self.started + WITNESSES_AFTER, |contact| contact + patience);
            let mut next = started + if is_busy { FAST.0 } else { idle_interval.next_delay() };
            if started < due {
                next = due;
            } else if self.is_subscribed_broker() {
                // Without a copy, it does not know who they are.
                let has_majority = !self.catalog.status().recovering && self.poll_witnesses().await;
                let mut findings = lock(&self.findings);
                findings.freshness.contact = findings.freshness.contact.max(has_majority.then_some(started));
                (findings.contact.asked_witnesses, findings.contact.lacks_witnesses) =
                    (Some(Instant::now()), !has_majority);
                drop(findings);
                self.assess();
            }
            _ = tokio::time::timeout_at(next.into(), busy.changed()).await;
        }
    }

    /// Holds a query back until the broker has heard of a leader or has asked the witnesses.
    pub(crate) async fn await_confirmation(&self) {
        let deadline = Instant::now() + WITNESSES_AFTER + FAST.1 + TICK;
        let is_confirmed = || lock(&self.findings).contact.confirmed_until() > Some(Instant::now());
        while self.is_subscribed_broker() && !is_confirmed() && Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
        }
    }

    /// While this server subscribes, sends its report to its controller. Runs until it is dropped.
    pub async fn send_reports(self: Arc<Self>, mut reports: watch::Receiver<Arc<ServerReport>>) {
        let (mut controllers, mut encoder, mut sequence) = (self.controller.subscribe(), ReportEncoder::default(), 0);
        loop {
            let mut has_failed = false;
            let (controller, report) = (*controllers.borrow_and_update(), reports.borrow_and_update().clone());
            if let Some(controller) = controller.filter(|_| self.catalog.is_subscribed()) {
                let report = Report { process: self.process, sequence, frame: encoder.encode(&report) };
                let limit = self.catalog.snapshot().lease() / 2;
                has_failed = self.link.call_json::<_, ()>(controller, &REPORT, &report, limit).await.is_err();
                sleep(if has_failed { TICK } else { REPORT_INTERVAL }).await;
            }
            let starts_over = has_failed
                || tokio::select! {
                    biased;
                    _ = controllers.changed() => true,
                    Ok(()) = reports.changed() => false,
                };
            sequence += 1;
            if starts_over {
                (encoder, sequence) = Default::default();
            }
        }
    }
}
