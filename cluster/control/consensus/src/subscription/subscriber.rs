//! A broker's or server's side of subscriptions. It needs no thread of its own.

use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use cluster_base::invariants::Invariant;
use cluster_base::rpc::{self, Frames, Link, RpcError};
use cluster_base::tasks::report_join;
use cluster_catalog::log::Disk;
use cluster_catalog::{Applied, Command, Error, Rejection, Result, State};
use cluster_types::sync::lock;
use cluster_types::{NodeId, OperationId, Roles};
use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::sync::{Notify, mpsc};
use tokio::time::{sleep, timeout};

use super::Heartbeats;
use super::file::CopyFile;
use super::sources::Sources;
use super::wire::{Header, LastChanges, Outcome, POLL, PROBE, Pace, Poll};
use crate::driver::{Done, Published};
use crate::network::call_core;
use crate::protocol::{Config, FORKED, Request, SUBMIT_SECONDS};

const RETRY_PAUSE: Duration = Duration::from_millis(100);
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a fork or a removal is reported after it was last seen.
const REFUSAL_LIFETIME: Duration = Duration::from_secs(5);

type Submission = (Option<Command>, Done);

pub(crate) struct Subscriber {
    link: Arc<dyn Link>,
    roles: Roles,
    published: Published,
    /// `None` once closed.
    file: Mutex<Option<CopyFile>>,
    sources: Mutex<Sources>,
    wanted: Mutex<Wanted>,
    interrupt: Notify,
    moved: Notify,
    /// Another controller may have become better than the current one.
    reconsider: Notify,
    /// An update is being transferred or applied, so a missing index is no reason to move.
    is_receiving: AtomicBool,
    /// Only on a witness, with the index up to which they are complete.
    last_changes: Mutex<Option<(u64, LastChanges)>>,
    faults: Mutex<Faults>,
    submit: mpsc::UnboundedSender<Submission>,
    submitted: tokio::sync::Mutex<mpsc::UnboundedReceiver<Submission>>,
    session: u64,
    sequence: AtomicU64,
}

struct Response {
    sent: Instant,
    header: Header,
    chunks: Vec<Bytes>,
}

#[derive(Default)]
struct Wanted {
    index: u64,
    /// When the index is forgotten unless it is requested again. It may be from before a recovery, and never come.
    expires: Option<Instant>,
    /// The next poll is not held, whatever its index.
    response: bool,
}

#[derive(Default)]
struct Faults {
    saving_since: Option<Instant>,
    disk: Option<String>,
    refusal: Option<(Instant, String)>,
}

impl Subscriber {
    /// Continues from the published state, which it replaces unless that is a partial copy.
    pub fn new(disk: Arc<dyn Disk>, link: Arc<dyn Link>, config: &Config, published: Published) -> Arc<Subscriber> {
        let (submit, submitted) = mpsc::unbounded_channel();
        let (file, state) = (CopyFile::new(disk), published.state.borrow().clone());
        let last_changes = file.read_last_changes(&state).map(|changes| (state.applied_index(), changes));
        Arc::new(Subscriber {
            sources: Mutex::new(Sources::new(config.node, config.mode.seeds().to_vec())),
            link,
            roles: config.roles,
            published,
            file: Mutex::new(Some(file)),
            wanted: Mutex::new(Wanted { response: true, ..Wanted::default() }),
            interrupt: Notify::new(),
            moved: Notify::new(),
            reconsider: Notify::new(),
            is_receiving: AtomicBool::new(false),
            last_changes: Mutex::new(last_changes),
            faults: Mutex::default(),
            submit,
            submitted: submitted.into(),
            session: RandomState::new().hash_one(config.node),
            sequence: AtomicU64::new(0),
        })
    }

    /// The saved copy, and a note if a part of it is lost.
    pub fn read(disk: Arc<dyn Disk>, config: &Config) -> Result<(State, Option<String>)> {
        CopyFile::new(disk).read(config.mode.cluster())
    }

    /// Polls and proposes until the cluster turns subscriptions off.
    pub async fn run(self: &Arc<Self>, heartbeats: &dyn Heartbeats) {
        tokio::select! {
            () = self.follow(heartbeats) => {}
            () = self.probe_all() => {}
            () = self.submit_all() => {}
        }
    }

    /// Releases the disk, after any write in progress.
    pub fn close(&self) {
        lock(&self.file).take();
    }

    /// Closes the subscriber and deletes its file.
    pub fn discard(&self) -> Result<Arc<dyn Disk>> {
        lock(&self.file).take().ok_or(Error::Stopped)?.discard()
    }

    pub fn submit(&self, command: Option<Command>, done: Done) {
        // The receiver lives as long as the sender.
        _ = self.submit.send((command, done));
    }

    pub fn request_index(&self, index: u64) {
        let (state, mut wanted) = (self.state(), lock(&self.wanted));
        if index >= wanted.index {
            wanted.expires = Some(Instant::now() + state.lease());
        }
        if index > wanted.index.max(state.applied_index()) {
            wanted.index = index;
            self.interrupt.notify_one();
            self.reconsider.notify_one();
        }
    }

    pub fn move_to(&self, controller: NodeId) {
        lock(&self.sources).move_to(controller, Instant::now());
        self.moved.notify_one();
        self.request_response();
    }

    fn request_response(&self) {
        lock(&self.wanted).response = true;
        self.interrupt.notify_one();
    }

    /// `None` unless this node is a witness that knows it for its published state.
    pub fn last_change_for(&self, broker: NodeId) -> Option<u64> {
        let (index, last_changes) = (self.state().applied_index(), lock(&self.last_changes));
        let (_, changes) = last_changes.as_ref().filter(|(complete, _)| *complete >= index)?;
        Some(changes.of_all.max(*changes.by_broker.get(&broker)?))
    }

    pub fn stalled_for(&self) -> Duration {
        lock(&self.faults).saving_since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    fn state(&self) -> Arc<State> {
        self.published.state.borrow().clone()
    }

    fn pace(&self) -> Pace {
        Pace::of(self.roles, self.state().lease())
    }

    /// The controller to poll, and a better one to probe.
    fn choose(&self) -> Option<(NodeId, Option<NodeId>)> {
        let (state, observers) = (self.state(), self.published.status.borrow().learners.clone());
        let (wanted, hold, now) = (self.wanted_index(), self.pace().hold, Instant::now());
        let mut sources = lock(&self.sources);
        sources.await_index(state.applied_index(), wanted, now + hold);
        sources.choose(&state, &observers, now)
    }

    async fn follow(self: &Arc<Self>, heartbeats: &dyn Heartbeats) {
        // Never two polls in a row, or moves could keep a large update from ever arriving.
        let mut may_abandon = true;
        loop {
            // After an abandoned poll, the update may simply be large.
            self.is_receiving.store(!may_abandon, Ordering::Relaxed);
            let Some((controller, _)) = self.choose() else {
                sleep(RETRY_PAUSE).await;
                continue;
            };
            self.reconsider.notify_one();
            let outcome = match self.poll(controller, heartbeats, &mut may_abandon).await {
                Ok(None) => continue,
                Ok(Some(response)) => self.accept(controller, response, heartbeats).await,
                Err(error) => Err(error),
            };
            may_abandon = true;
            match outcome {
                Ok(Outcome::Served) => continue,
                Ok(Outcome::Disabled) => return,
                Ok(Outcome::Unavailable) => {}
                Ok(Outcome::Removed) => _ = self.refuse(Rejection::NodeRemoved { node: self.link.local() }.to_string()),
                Ok(Outcome::Forked) => {
                    if self.refuse(FORKED.to_owned()) {
                        Invariant::History.violated(FORKED);
                    }
                }
                Err(error) => tracing::debug!(%controller, %error, "a poll failed"),
            }
            lock(&self.sources).record_failure(controller, Instant::now());
            lock(&self.wanted).response = true;
            self.publish_status(None);
            sleep(RETRY_PAUSE).await;
            // A proposal, or a request for a newer copy, ends the wait.
            _ = timeout(self.pace().retry_delay(), self.interrupt.notified()).await;
        }
    }

    /// Returns whether there was no refusal before.
    fn refuse(&self, reason: String) -> bool {
        lock(&self.faults).refusal.replace((Instant::now(), reason)).is_none()
    }

    /// Runs beside the polls: a dead controller takes seconds to fail a probe, and an overloaded one to answer a poll.
    async fn probe_all(&self) {
        loop {
            let (overdue_at, now) = (lock(&self.sources).overdue_at(), Instant::now());
            match overdue_at {
                Some(at) if at > now => _ = timeout(at - now, self.reconsider.notified()).await,
                Some(_) => _ = timeout(self.pace().hold, self.reconsider.notified()).await,
                None => self.reconsider.notified().await,
            }
            if let Some(better) = self.better() {
                self.probe(better).await;
            }
        }
    }

    fn better(&self) -> Option<NodeId> {
        if self.is_receiving.load(Ordering::Relaxed) { None } else { self.choose()?.1 }
    }

    async fn probe(&self, better: NodeId) {
        let pace = self.pace();
        if self.link.call_json(better, &PROBE, &(), PROBE_TIMEOUT + pace.spread / 2).await != Ok(true) {
            lock(&self.sources).record_failed_probe(better, Instant::now(), pace.patience() / 2);
        } else if self.better() == Some(better) {
            tracing::info!(controller = %better, "this node now polls another controller");
            self.move_to(better);
        }
    }

    async fn await_move(&self, from: NodeId) {
        while lock(&self.sources).current() == Some(from) {
            self.moved.notified().await;
        }
    }

    fn wanted_index(&self) -> u64 {
        let mut wanted = lock(&self.wanted);
        if wanted.expires.take_if(|expires| *expires <= Instant::now()).is_some() {
            wanted.index = 0;
        }
        wanted.index
    }

    /// `None` if the poll was given up for a more urgent one.
    async fn poll(
        &self,
        controller: NodeId,
        heartbeats: &dyn Heartbeats,
        may_abandon: &mut bool,
    ) -> Result<Option<Response>, RpcError> {
        let state = self.state();
        let wanted = self.wanted_after(&state);
        lock(&self.wanted).response = false;
        let poll = Poll {
            position: state.position_at(state.applied_index()),
            has_copy: state.is_partial(),
            wanted,
            has_last_changes: lock(&self.last_changes).is_some(),
            heartbeat: heartbeats.request(),
        };
        let (sent, silence) = (Instant::now(), self.pace().silence);
        let mut frames = self.link.call(controller, &POLL, rpc::to_json(&poll), None);
        // Only a held poll is interrupted, or a series of requests could keep a large update from ever arriving.
        let mut is_held = wanted.is_none();
        let frame = loop {
            tokio::select! {
                biased;
                frame = next_frame(&mut frames, silence) => match frame? {
                    Some(frame) if frame.is_empty() => is_held = false,
                    frame => break frame,
                },
                () = self.await_request(&state), if is_held => return Ok(None),
                () = self.await_move(controller), if *may_abandon => {
                    *may_abandon = false;
                    return Ok(None);
                }
            }
        };
        self.is_receiving.store(true, Ordering::Relaxed);
        let header = rpc::from_json(&frame.unwrap_or_default())?;
        let mut chunks = Vec::new();
        while let Some(chunk) = next_frame(&mut frames, silence).await? {
            chunks.push(chunk);
        }
        Ok(Some(Response { sent, header, chunks }))
    }

    async fn accept(
        self: &Arc<Self>,
        controller: NodeId,
        Response { sent, mut header, chunks }: Response,
        heartbeats: &dyn Heartbeats,
    ) -> Result<Outcome, RpcError> {
        if header.outcome != Outcome::Served {
            return Ok(header.outcome);
        }
        if !chunks.is_empty() || lock(&self.faults).disk.is_some() {
            let this = self.clone();
            let applied = report_join("catalog-update", tokio::task::spawn_blocking(move || this.apply(&chunks)).await);
            applied.unwrap_or_else(|| Err("it crashed".to_owned())).map_err(|reason| {
                tracing::error!(%controller, reason, "cannot apply an update of the catalog");
                self.refuse(format!("an update cannot be applied: {reason}"));
                RpcError::Failed(reason)
            })?;
        }
        if self.record_last_changes(header.last_changes.take()) {
            let this = self.clone();
            report_join("catalog-update", tokio::task::spawn_blocking(move || this.save_last_changes()).await);
        }
        let (lease, pace, now) = (self.state().lease(), self.pace(), Instant::now());
        lock(&self.sources).record_response(
            controller,
            header.leader.is_some(),
            header.had_leader,
            now + pace.patience(),
        );
        lock(&self.sources).forget_failures(lease + pace.return_delay(self.session), now);
        let (written, heartbeat) = (sent + Duration::from_millis(header.held_ms), header.heartbeat.take());
        self.publish_status(Some(header));
        heartbeats.on_response(controller, written.min(Instant::now()), heartbeat);
        Ok(Outcome::Served)
    }

    fn wanted_after(&self, state: &State) -> Option<u64> {
        let wanted = lock(&self.wanted);
        if wanted.response { Some(0) } else { Some(wanted.index).filter(|index| *index > state.applied_index()) }
    }

    async fn await_request(&self, state: &State) {
        while self.wanted_after(state).is_none() {
            self.interrupt.notified().await;
        }
    }

    /// Saves and publishes an update. One that cannot be saved is published too: the node is then sick, but current.
    fn apply(&self, chunks: &[Bytes]) -> Result<(), String> {
        let mut file = lock(&self.file);
        let Some(file) = file.as_mut() else { return Ok(()) };
        let state = if chunks.is_empty() { self.state() } else { Arc::new(self.state().updated(chunks)?) };
        let has_lost_table = self.state().tables().any(|table| state.table(table.incarnation).is_none());
        lock(&self.faults).saving_since = Some(Instant::now());
        let error = file
            .save(&state, chunks, has_lost_table)
            .err()
            .map(|error| error.chain() + "; it is saved once the disk works again");
        let mut faults = lock(&self.faults);
        (faults.saving_since, faults.disk) = (None, error);
        drop(faults);
        let epoch = state.recovery_epoch();
        if self.published.state.send_replace(state).recovery_epoch() < epoch {
            lock(&self.wanted).index = 0;
        }
        Ok(())
    }

    /// Returns whether they are now known up to another index.
    fn record_last_changes(&self, newer: Option<LastChanges>) -> bool {
        let (index, mut known) = (self.state().applied_index(), lock(&self.last_changes));
        let is_new = newer.is_some() && known.as_ref().is_none_or(|(complete, _)| *complete != index);
        let mut by_broker = known.take().map(|(_, changes)| changes.by_broker).unwrap_or_default();
        *known = newer.map(|newer| {
            by_broker.extend(newer.by_broker);
            (index, LastChanges { of_all: newer.of_all, by_broker })
        });
        is_new
    }

    /// Without them, a witness that restarts while the controllers are down would make other tenants' brokers flag
    /// their answers. Blocks.
    fn save_last_changes(&self) {
        let (state, known) = (self.state(), lock(&self.last_changes).clone());
        let Some((_, changes)) = known.filter(|(complete, _)| *complete == state.applied_index()) else { return };
        if let Some(Err(error)) = lock(&self.file).as_ref().map(|file| file.save_last_changes(&state, &changes)) {
            tracing::debug!(error = error.chain(), "cannot save when each broker's tables last changed");
        }
    }

    fn publish_status(&self, header: Option<Header>) {
        let (state, mut faults) = (self.state(), lock(&self.faults));
        faults.refusal.take_if(|(seen, _)| seen.elapsed() > REFUSAL_LIFETIME);
        let error = faults.refusal.as_ref().map(|(_, reason)| reason).or(faults.disk.as_ref()).cloned();
        drop(faults);
        self.published.status.send_modify(|status| {
            (status.applied_index, status.recovering) = (state.applied_index(), state.applied_index() == 0);
            (status.leader, status.error) = (None, error);
            if let Some(Header { leader, voters, learners, .. }) = header {
                (status.voters, status.learners) = (voters, learners);
                (status.leader, status.term) =
                    leader.map_or((None, status.term), |(leader, term)| (Some(leader), term));
            }
        });
    }

    async fn submit_all(&self) {
        let (mut submitted, mut running) = (self.submitted.lock().await, FuturesUnordered::new());
        loop {
            tokio::select! {
                Some((command, done)) = submitted.recv() => running.push(async move {
                    let result = timeout(Duration::from_secs(SUBMIT_SECONDS), self.propose(command)).await;
                    done(result.unwrap_or(Err(Error::NoQuorum { seconds: SUBMIT_SECONDS })));
                }),
                Some(()) = running.next() => {}
            }
        }
    }

    /// Returns once the copy includes the command, or what it was rejected for.
    async fn propose(&self, command: Option<Command>) -> Result<Applied> {
        let result = self.ask_leader(command).await;
        let index = match &result {
            Ok(applied) => applied.index,
            Err(Error::Rejected(Rejection::NodeRemoved { .. })) => 0,
            Err(Error::Rejected(_)) => self.ask_leader(None).await?.index,
            Err(_) => 0,
        };
        self.request_index(index);
        let mut states = self.published.state.subscribe();
        states.wait_for(|state| state.applied_index() >= index).await.map_err(|_| Error::Stopped)?;
        result
    }

    async fn ask_leader(&self, command: Option<Command>) -> Result<Applied> {
        let id = OperationId { session: self.session, sequence: self.sequence.fetch_add(1, Ordering::Relaxed) };
        let command = command.map(|command| Box::new((command.operation, command.body)));
        loop {
            let leader = {
                let status = self.published.status.borrow();
                status.leader.map(|leader| (leader, status.term))
            };
            if let Some((leader, term)) = leader {
                let response =
                    call_core(&*self.link, leader, &Request::Submit { term, id, command: command.clone() }).await;
                if let Some(result) = response.and_then(|response| response.decision()) {
                    return result;
                }
            }
            // The leader may have changed since the last poll.
            lock(&self.sources).stop_waiting();
            self.request_response();
            sleep(2 * RETRY_PAUSE).await;
        }
    }
}

async fn next_frame(frames: &mut Frames, silence: Duration) -> Result<Option<Bytes>, RpcError> {
    timeout(silence, frames.next()).await.map_err(|_| RpcError::Timeout)?.transpose()
}
