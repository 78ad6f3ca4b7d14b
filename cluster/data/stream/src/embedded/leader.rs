//! A log on its host, which acknowledges and shows an append only once every in-sync follower has it on disk.
//!
//! The host waits for a follower before the catalog lists it, and until the catalog no longer does. So any listed
//! follower has every acknowledged row and may take over, and a host that was replaced can acknowledge nothing.

use std::collections::{HashMap, HashSet};
use std::path::Path;
use std::sync::Mutex;
use std::time::{Duration, Instant};
use std::{fs, io};

use cluster_base::durable;
use cluster_base::rpc::{from_json, to_json};
use cluster_catalog::State;
use cluster_catalog::realtime::RealtimeChange;
use cluster_types::sync::lock;
use cluster_types::{NodeId, TableIncarnation};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::log::Log;
use super::protocol::{Appended, Follow, Followed, LogError};

const REQUIRED_FILE: &str = "followers.json";
/// A follower that has not caught up for this long is dropped, so that appends go on.
pub(super) const LAG_MAX: Duration = Duration::from_secs(3);
/// Longer than any call of a follower, which may hold rows that this log has lost.
const FIRST_CALL_TIMEOUT: Duration = Duration::from_secs(12);
/// Dropping a follower needs the controllers, so an append may wait in vain.
const APPEND_TIMEOUT: Duration = Duration::from_secs(10);
const FOLLOW_WAIT: Duration = Duration::from_millis(400);
const TAKE_OVER_PAUSE: Duration = Duration::from_secs(3);
const SMALL_RESPONSE_BYTES: usize = 256 << 10;

/// The followers that appends wait for. They include those of any proposal that can still take effect.
#[derive(Default, Serialize, Deserialize)]
struct Required {
    /// The catalog's recovery epoch and the version of its followers. A later version ends all earlier proposals.
    version: (u64, u64),
    nodes: Vec<NodeId>,
}

struct Progress {
    offset: u64,
    caught_up: Option<Instant>,
    /// The end of the log at the follower's last call, and the time of that call.
    last_call: (u64, Instant),
}

struct Followers {
    required: Required,
    progress: HashMap<NodeId, Progress>,
    /// Those that have rows which this log has lost. They stay listed, so that they can take over.
    ahead: HashSet<NodeId>,
}

pub(super) struct Leader {
    pub log: Log,
    opened: Instant,
    followers: Mutex<Followers>,
    /// The high watermark. `None` until every required follower has called.
    acknowledged: watch::Sender<Option<u64>>,
}

impl Leader {
    /// `state` must name this server as the host.
    pub fn open(dir: &Path, disk_reserve_bytes: u64, state: &State, table: TableIncarnation) -> io::Result<Leader> {
        // The catalog on this server's disk may be older than a proposal that it has made.
        let required = match fs::read(dir.join(REQUIRED_FILE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Required::default(),
            bytes => from_json(&bytes?).map_err(io::Error::other)?,
        };
        let followers = Mutex::new(Followers { required, progress: HashMap::new(), ahead: HashSet::new() });
        let log = Log::open(dir)?.with_disk_reserve(disk_reserve_bytes);
        let leader = Leader { log, opened: Instant::now(), followers, acknowledged: watch::Sender::new(None) };
        leader.adopt_followers(state, table);
        Ok(leader)
    }

    /// Writes to this server's disk. [`Leader::await_followers`] must follow.
    pub fn append(&self, key: u128, lines: &[u8], backlog_max: u64) -> Result<Appended, LogError> {
        // If this log has lost its tail, a follower must find that out before the offsets are used again.
        self.high_watermark()?;
        let appended = self.log.append(key, lines, cluster_types::clock::now_ms(), backlog_max)?;
        self.advance(&lock(&self.followers));
        Ok(appended)
    }

    fn high_watermark(&self) -> Result<u64, LogError> {
        let reason = "its host has started and waits for a server with another copy; start that server, or remove it \
                      from the cluster if it is lost";
        let is_overdue = || self.opened.elapsed() >= FIRST_CALL_TIMEOUT;
        let unknown = || if is_overdue() { LogError::Failed(reason.to_owned()) } else { LogError::Moving };
        self.acknowledged.borrow().ok_or_else(unknown)
    }

    /// Whether one of these followers has reported a complete copy that is no longer than this log.
    pub fn covers_any(&self, nodes: &[NodeId]) -> bool {
        let followers = lock(&self.followers);
        nodes.iter().any(|node| followers.progress.contains_key(node))
    }

    pub async fn await_followers(&self, end: u64) -> Result<(), LogError> {
        let mut acknowledged = self.acknowledged.subscribe();
        let wait = async { acknowledged.wait_for(|offset| *offset >= Some(end)).await.is_ok() };
        if tokio::time::timeout(APPEND_TIMEOUT, wait).await == Ok(true) {
            return Ok(());
        }
        let reason = "a replica does not respond, and the controllers cannot be told; check `gamay cluster status`";
        Err(LogError::Failed(reason.to_owned()))
    }

    /// Waits until a consumer at `offset` has something to read, or for `timeout`.
    pub async fn await_rows(&self, offset: u64, timeout: Duration) {
        let mut acknowledged = self.acknowledged.subscribe();
        let has_news = |end: &Option<u64>| end.is_some_and(|end| end != offset);
        drop(tokio::time::timeout(timeout, acknowledged.wait_for(has_news)).await);
    }

    /// The high watermark, and acknowledged frames from the one that holds `offset`.
    pub fn read(&self, offset: u64) -> Result<(u64, Vec<u8>), LogError> {
        let end = self.high_watermark()?;
        // The consumer may have read further from an earlier host or process, or the log may have moved on.
        if offset > end && (offset <= *self.log.durable.borrow() || self.log.is_frozen()) {
            return Err(LogError::Moving);
        }
        self.log.note_consumed(offset);
        self.log.read_before(offset, end)
    }

    pub fn offset_at(&self, time_ms: i64) -> Result<u64, LogError> {
        let end = self.high_watermark()?;
        Ok(self.log.offset_at(time_ms)?.min(end))
    }

    pub fn freeze(&self) -> io::Result<Vec<String>> {
        let files = self.log.freeze()?;
        self.advance(&lock(&self.followers));
        Ok(files)
    }

    /// Notes how far a follower is, and waits briefly until there is more for it.
    pub async fn await_frames(&self, node: NodeId, follow: Follow) {
        self.note_follower(node, follow);
        if follow.acknowledges && !follow.takes_over {
            let mut durable = self.log.durable.subscribe();
            drop(tokio::time::timeout(FOLLOW_WAIT, durable.wait_for(|end| *end != follow.offset)).await);
        }
    }

    pub fn frames(&self, follow: Follow) -> Result<(Followed, Vec<u8>), LogError> {
        let (durable, mut frames) = self.log.read(follow.offset)?;
        if frames.len() > SMALL_RESPONSE_BYTES && !follow.accepts_large {
            frames.clear();
        }
        // After a failed write this fails too, so that a follower takes over.
        let written = self.log.written_end(follow.takes_over.then(|| Instant::now() + TAKE_OVER_PAUSE))?;
        let end = if follow.takes_over { written } else { durable };
        Ok((Followed { end, is_disk_low: self.log.is_disk_low()? }, frames))
    }

    /// Takes the in-sync followers from a catalog that names this server as the host of this epoch.
    pub fn adopt_followers(&self, state: &State, table: TableIncarnation) {
        let listed = state.log_followers(table);
        let (mut followers, version) = (lock(&self.followers), (state.recovery_epoch(), listed.version));
        if version > followers.required.version {
            followers.required = Required { version, nodes: listed.nodes };
        }
        self.advance(&followers);
    }

    /// The command that adds followers which have caught up, and drops those which lag or are no longer needed. Blocks.
    pub fn choose_followers(
        &self,
        state: &State,
        table: TableIncarnation,
        host: NodeId,
        lag_max: Duration,
        is_verified: bool,
    ) -> io::Result<Option<RealtimeChange>> {
        self.adopt_followers(state, table);
        let (listed, consumers) = (state.log_followers(table), state.consumers(table, 0));
        let mut followers = lock(&self.followers);
        let version = followers.required.version;
        if version != (state.recovery_epoch(), listed.version) {
            return Ok(None);
        }

        let is_new = !is_verified || self.opened.elapsed() < FIRST_CALL_TIMEOUT.max(lag_max);
        let is_healthy = |node: &NodeId| {
            let is_listed = listed.nodes.contains(node);
            match followers.progress.get(node).and_then(|progress| progress.caught_up) {
                Some(at) => at.elapsed() < if is_listed { lag_max } else { LAG_MAX },
                None => is_listed && (followers.ahead.contains(node) || is_new),
            }
        };
        let others = || consumers.iter().filter(|node| **node != host);
        let is_up = |node: &NodeId| state.topology().node(*node).is_some_and(|node| node.up);
        // A server that has lost the partition keeps its copy until the new ones have theirs.
        let is_replaced = is_verified && others().all(|node| listed.nodes.contains(node) || !is_up(node));
        let leaving = listed.nodes.iter().filter(|node| !is_replaced && !consumers.contains(node));
        let wanted: Vec<_> = others().chain(leaving).copied().filter(is_healthy).collect();

        let joining: Vec<_> = wanted.iter().copied().filter(|node| !followers.required.nodes.contains(node)).collect();
        followers.required.nodes.extend(&joining);
        // The high watermark now waits for them, so one that has reached it has every acknowledged row.
        let acknowledged = *self.acknowledged.borrow();
        let is_in_sync = |node: &NodeId| {
            listed.nodes.contains(node)
                || acknowledged.zip(followers.progress.get(node)).is_some_and(|(end, progress)| progress.offset >= end)
        };
        let chosen: Vec<_> = wanted.iter().copied().filter(is_in_sync).collect();
        let adds = chosen.iter().any(|node| !listed.nodes.contains(node));
        let drops = followers.required.nodes.iter().any(|node| !wanted.contains(node));
        let required = to_json(&followers.required);
        drop(followers);

        if adds {
            durable::replace(&self.log.dir.join(REQUIRED_FILE), &required, durable::SHARED)?;
        }
        let change =
            RealtimeChange::SetLogFollowers { table, node: host, expected_version: listed.version, followers: chosen };
        Ok((adds || drops).then_some(change))
    }

    fn note_follower(&self, node: NodeId, follow: Follow) {
        let (mut followers, now) = (lock(&self.followers), Instant::now());
        let end = *self.log.durable.borrow();
        if follow.acknowledges && follow.offset > end {
            followers.ahead.insert(node);
        } else {
            followers.ahead.remove(&node);
        }
        if !follow.acknowledges || follow.offset > end {
            followers.progress.remove(&node);
            return;
        }
        // A follower of a busy log never reaches its end, only the end at its previous call.
        let caught_up = match followers.progress.get(&node) {
            _ if follow.offset == end => Some(now),
            Some(Progress { last_call: (last_end, at), .. }) if follow.offset >= *last_end => Some(*at),
            earlier => earlier.and_then(|progress| progress.caught_up),
        };
        followers.progress.insert(node, Progress { offset: follow.offset, caught_up, last_call: (end, now) });
        self.advance(&followers);
    }

    fn advance(&self, followers: &Followers) {
        let offsets = followers.required.nodes.iter().map(|node| followers.progress.get(node).map(|of| of.offset));
        let durable = *self.log.durable.borrow();
        let end = offsets.chain([Some(durable)]).min().flatten();
        self.acknowledged.send_if_modified(|known| end > *known && std::mem::replace(known, end) != end);
    }
}
