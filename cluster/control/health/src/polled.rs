//! The subscribers that poll this controller, and the stream that relays them to the other controllers.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use cluster_base::rpc::{self, Frames, Method, RpcError};
use cluster_routing::frames::{ReportEncoder, decode_report};
use cluster_routing::observed::ServerReport;
use cluster_types::sync::lock;
use cluster_types::{NodeId, NodeRole, Plane, Roles};
use futures_util::stream::{self, StreamExt};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::peers::Port;
use crate::subscriber::{REPORT, Report, SubscriberHeartbeat};
use crate::{Health, Problem};

pub(crate) static RELAY: Method =
    Method { name: "health.relay", plane: Plane::Control, callers: Roles::CONTROLLER.with(NodeRole::Minion) };

/// A frame follows the one before no sooner and no later than this.
const FRAME_INTERVAL: std::ops::Range<Duration> = Duration::from_millis(5)..Duration::from_millis(500);
/// A frame ends with the update that makes it this large.
const FRAME_BYTES: usize = 256 << 10;
const UPDATES_MAX: usize = 1_000;

/// What a controller knows of one of its subscribers.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Presence {
    /// When it last came to this controller. For a moment after a move, two controllers have it.
    pub since_ms: i64,
    pub problems: Vec<Problem>,
    pub blocked: Vec<(NodeId, Port)>,
    #[serde(skip)]
    pub report: Option<Arc<ServerReport>>,
}

/// A relay frame is a list of these.
#[derive(Serialize, Deserialize)]
pub(crate) struct Update {
    pub node: NodeId,
    /// `None` once it has stopped polling.
    pub presence: Option<Presence>,
    /// The difference from the report in the node's previous update.
    pub report: Option<String>,
}

struct Member {
    process: u64,
    polled: Instant,
    /// Of its last report.
    sequence: u64,
    presence: Presence,
}

#[derive(Default)]
pub(crate) struct Polled {
    members: BTreeMap<NodeId, Member>,
    /// Each node that has ever polled, by the version of its last change.
    changes: BTreeMap<u64, NodeId>,
    versions: HashMap<NodeId, u64>,
    version: watch::Sender<u64>,
}

impl Polled {
    pub fn record_heartbeat(&mut self, node: NodeId, heartbeat: SubscriberHeartbeat, now: Instant, now_ms: i64) {
        let SubscriberHeartbeat { process, problems, blocked } = heartbeat;
        match self.members.get_mut(&node).filter(|member| member.process == process) {
            Some(Member { polled, presence, .. }) => {
                *polled = now;
                if (&presence.problems, &presence.blocked) == (&problems, &blocked) {
                    return;
                }
                (presence.problems, presence.blocked) = (problems, blocked);
            }
            None => {
                let presence = Presence { since_ms: now_ms, problems, blocked, report: None };
                self.members.insert(node, Member { process, polled: now, sequence: 0, presence });
            }
        }
        self.note_change(node);
    }

    /// After an error the server sends its whole report.
    fn record_report(&mut self, node: NodeId, report: &Report, now_ms: i64) -> Result<(), RpcError> {
        let is_next = |member: &&mut Member| {
            member.process == report.process
                && (report.sequence == 0
                    || (member.presence.report.is_some() && member.sequence + 1 == report.sequence))
        };
        let member = self.members.get_mut(&node).filter(is_next);
        let member = member.ok_or_else(|| RpcError::Failed("the report continues an unknown one".to_owned()))?;
        let decoded = decode_report(&report.frame, member.presence.report.as_deref())?;
        (member.sequence, member.presence.report) = (report.sequence, Some(Arc::new(decoded)));
        if report.sequence == 0 {
            member.presence.since_ms = now_ms;
        }
        self.note_change(node);
        Ok(())
    }

    pub fn has_report(&self, node: NodeId) -> bool {
        self.members.get(&node).is_some_and(|member| member.presence.report.is_some())
    }

    /// Forgets the subscribers that have not polled since `oldest`.
    pub fn expire(&mut self, oldest: Instant) {
        let expired: Vec<_> = self.members.extract_if(.., |_, member| member.polled < oldest).collect();
        for (node, _) in expired {
            self.note_change(node);
        }
    }

    /// The subscribers in a circle, starting after `node`.
    pub fn after(&self, node: NodeId) -> impl Iterator<Item = NodeId> {
        self.members.range(NodeId(node.0.saturating_add(1))..).chain(self.members.range(..=node)).map(|(id, _)| *id)
    }

    fn note_change(&mut self, node: NodeId) {
        let version = *self.version.borrow() + 1;
        if let Some(old) = self.versions.insert(node, version) {
            self.changes.remove(&old);
        }
        self.changes.insert(version, node);
        self.version.send_replace(version);
    }

    fn changes_after(&self, version: u64) -> Vec<(u64, NodeId, Option<Presence>)> {
        let presence = |node| self.members.get(node).map(|member| member.presence.clone());
        let changes = self.changes.range(version + 1..).take(UPDATES_MAX);
        changes.map(|(version, node)| (*version, *node, presence(node))).collect()
    }
}

/// The sending end of one relay stream.
struct Relay {
    health: Weak<Health>,
    versions: watch::Receiver<u64>,
    sent: u64,
    encoders: HashMap<NodeId, ReportEncoder>,
}

impl Relay {
    async fn next_frame(&mut self) -> Option<Vec<Update>> {
        tokio::time::sleep(FRAME_INTERVAL.start).await;
        let sent = self.sent;
        _ = tokio::time::timeout(FRAME_INTERVAL.end, self.versions.wait_for(|version| *version > sent)).await;
        let changes = lock(&self.health.upgrade()?.polled).changes_after(sent);
        let (mut updates, mut bytes) = (Vec::new(), 0);
        for (version, node, presence) in changes {
            let report = presence.as_ref().and_then(|presence| presence.report.as_ref());
            let report = report.map(|report| self.encoders.entry(node).or_default().encode(report));
            if report.is_none() {
                self.encoders.remove(&node);
            }
            (self.sent, bytes) = (version, bytes + report.as_ref().map_or(0, String::len));
            updates.push(Update { node, presence, report });
            if bytes > FRAME_BYTES {
                break;
            }
        }
        Some(updates)
    }
}

impl Health {
    pub(crate) fn serve_subscribers(self: &Arc<Self>) {
        let weak = Arc::downgrade(self);
        self.link.serve_json(&REPORT, move |node, report: Report| {
            let health = weak.upgrade().ok_or_else(|| RpcError::Failed("the node is stopping".to_owned()));
            std::future::ready(health.and_then(|of| lock(&of.polled).record_report(node, &report, of.clock.now_ms())))
        });
        let (health, versions) = (Arc::downgrade(self), lock(&self.polled).version.subscribe());
        let relay = move |_| -> Frames {
            let relay = Relay { health: health.clone(), versions: versions.clone(), sent: 0, encoders: HashMap::new() };
            let next = |mut relay: Relay| async move { Some((Ok(rpc::to_json(&relay.next_frame().await?)), relay)) };
            stream::unfold(relay, next).boxed()
        };
        self.link.serve(&RELAY, Arc::new(relay));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeId = NodeId(7);

    fn poll(polled: &mut Polled, process: u64, now: Instant) {
        polled.record_heartbeat(
            NODE,
            SubscriberHeartbeat { process, problems: Vec::new(), blocked: Vec::new() },
            now,
            0,
        );
    }

    #[test]
    fn a_report_must_continue_the_last_one_of_the_polling_process() {
        let (mut polled, mut encoder, now) = (Polled::default(), ReportEncoder::default(), Instant::now());
        let mut send = |polled: &mut Polled, process, sequence| {
            polled.record_report(NODE, &Report { process, sequence, frame: encoder.encode(&Arc::default()) }, 0).is_ok()
        };
        poll(&mut polled, 1, now);
        assert!(send(&mut polled, 1, 0) && send(&mut polled, 1, 1));
        assert!(!send(&mut polled, 1, 3), "a report was lost");
        poll(&mut polled, 2, now);
        assert!(!polled.has_report(NODE) && !send(&mut polled, 1, 2) && !send(&mut polled, 2, 1));
    }

    #[test]
    fn only_changes_are_relayed() {
        let (mut polled, now) = (Polled::default(), Instant::now());
        poll(&mut polled, 1, now);
        poll(&mut polled, 1, now + Duration::from_secs(2));
        polled.expire(now + Duration::from_secs(1));
        assert!(matches!(polled.changes_after(0)[..], [(1, NODE, Some(_))]));
        polled.expire(now + Duration::from_secs(3));
        assert!(matches!(polled.changes_after(0)[..], [(2, NODE, None)]));
    }
}
