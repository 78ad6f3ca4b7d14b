//! A node's handle on the replicated catalog.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use cluster_base::rpc::Link;
use cluster_base::tasks::report_join;
use cluster_catalog::jobs::Op;
use cluster_catalog::log::Disk;
use cluster_catalog::{Applied, Body, CatalogClient, Command, Error, Recovery, Result, State};
use cluster_types::sync::lock;
use cluster_types::{NodeId, OperationId, TableIncarnation};
use tokio::sync::watch;

use crate::backend::{Backend, Starter};
use crate::driver::{self, Done, Event, Published};
use crate::protocol::{Config, Core, Mode, Status};
use crate::subscription::{Feed, Heartbeats, Subscriber};

/// The core times requests out itself. This bounds the wait when its thread is stuck on the disk.
const STALL_SECONDS: u64 = 30;

/// With less space than this, counting the catalog's reserve, the disk is reported as full.
const DISK_LOW_BYTES: u64 = 1280 << 10;
/// Space that only deletions may use, and space that stays for Raft's own writes.
const DELETION_BYTES: u64 = 256 << 10;
const RAFT_BYTES: u64 = 128 << 10;
/// More than any log entry.
const DISK_AMPLE_BYTES: u64 = 64 << 20;

/// Stops when it is dropped.
pub struct ReplicatedCatalog {
    node: NodeId,
    starter: Starter,
    backend: Mutex<Backend>,
    /// Held while the backend is replaced or stopped.
    changing: Mutex<()>,
    is_stopped: watch::Sender<bool>,
    /// On a controller.
    feed: Option<Arc<Feed>>,
    published: Published,
    recovery: Recovery,
    disk: Weak<dyn Disk>,
    session: u64,
    sequence: AtomicU64,
}

impl ReplicatedCatalog {
    /// Starts from the saved state without waiting for other nodes. A sole voter is leader when this returns.
    pub fn open(disk: Arc<dyn Disk>, link: Arc<dyn Link>, mode: Mode) -> Result<Arc<ReplicatedCatalog>> {
        let config = Config::new(link.local(), mode, RandomState::new().hash_one(link.local()));
        ReplicatedCatalog::open_with(disk, link, config, cluster_types::clock::now_ms)
    }

    /// Like [`ReplicatedCatalog::open`], with the protocol's settings and the clock that stamps log time, in milliseconds
    /// since 1970. `config.node` must be the node of `link`.
    pub fn open_with(
        disk: Arc<dyn Disk>,
        link: Arc<dyn Link>,
        config: Config,
        clock: impl Fn() -> i64 + Send + 'static,
    ) -> Result<Arc<ReplicatedCatalog>> {
        assert_eq!(config.node, link.local(), "the config is for another node than the link");
        let (node, weak_disk) = (config.node, Arc::downgrade(&disk));
        let starter = Starter { link, config, clock: Arc::new(Mutex::new(clock)) };
        let (backend, published, recovery) = starter.open(disk)?;
        Ok(Arc::new(ReplicatedCatalog {
            node,
            feed: starter.config.mode.is_controller().then(|| Feed::new(published.clone())),
            starter,
            backend: Mutex::new(backend),
            changing: Mutex::default(),
            is_stopped: watch::Sender::new(false),
            published,
            recovery,
            disk: weak_disk,
            session: RandomState::new().hash_one(node),
            sequence: AtomicU64::new(0),
        }))
    }

    /// Serves subscribers on a controller. On a broker or server, subscribes while the cluster has subscriptions on.
    /// Runs until it is dropped.
    pub async fn run_subscriptions(self: Arc<Self>, heartbeats: Arc<dyn Heartbeats>) {
        let run = async {
            if let Some(feed) = &self.feed {
                return feed.clone().run(&self.starter.link, &heartbeats).await;
            }
            loop {
                match self.subscriber() {
                    Some(subscriber) => subscriber.run(&*heartbeats).await,
                    None => _ = self.published.must_subscribe.subscribe().wait_for(|must| *must).await,
                }
                let this = self.clone();
                report_join("catalog-subscription", tokio::task::spawn_blocking(move || this.change_backend()).await);
            }
        };
        let mut is_stopped = self.is_stopped.subscribe();
        tokio::select! {
            () = run => {}
            _ = is_stopped.wait_for(|is_stopped| *is_stopped) => {}
        }
        std::future::pending().await
    }

    fn change_backend(&self) {
        let _changing = lock(&self.changing);
        let Some(disk) = self.disk.upgrade() else { return };
        let old = std::mem::replace(&mut *lock(&self.backend), Backend::Stopped);
        *lock(&self.published.stepped) = Instant::now();
        let new = match old {
            Backend::Stopped => return,
            Backend::Log(..) => {
                tracing::info!("this node now subscribes to the tables of its tenants");
                old.stop();
                self.starter.subscribe(disk, &self.published)
            }
            Backend::Subscription(subscriber) => {
                tracing::info!("subscriptions are off, so this node fetches the whole catalog");
                let log = subscriber.discard().and_then(|disk| self.starter.resume_log(disk, &self.published));
                log.unwrap_or_else(|error| {
                    tracing::error!(error = error.chain(), "cannot open the catalog's log; will retry");
                    self.starter.subscribe(disk, &self.published)
                })
            }
        };
        *lock(&self.backend) = new;
    }

    fn subscriber(&self) -> Option<Arc<Subscriber>> {
        if let Backend::Subscription(subscriber) = &*lock(&self.backend) { Some(subscriber.clone()) } else { None }
    }

    fn driver(&self) -> Option<Arc<driver::Handle>> {
        if let Backend::Log(driver, _) = &*lock(&self.backend) { Some(driver.clone()) } else { None }
    }

    /// Whether this node follows the catalog by a subscription now.
    pub fn is_subscribed(&self) -> bool {
        self.subscriber().is_some()
    }

    /// The progress that a subscribed broker needs for its tables to be as current as this node's catalog.
    pub fn progress_required_of(&self, broker: NodeId) -> (u64, u64) {
        let (epoch, index) = self.snapshot().progress();
        let last_change = match &self.feed {
            Some(feed) => feed.last_change_for(broker),
            None => self.subscriber().and_then(|subscriber| subscriber.last_change_for(broker)),
        };
        (epoch, last_change.unwrap_or(index))
    }

    /// The brokers whose tables, users or configs have changed after `index`. `None` unless this is a controller of a
    /// cluster with subscriptions. Blocks.
    pub fn brokers_concerned_after(&self, index: u64) -> Option<BTreeSet<NodeId>> {
        self.feed.as_ref()?.brokers_concerned_after(index)
    }

    /// The brokers and servers that subscribe to a table. `None` as above, and for an unknown table. Blocks.
    pub fn subscribers_of(&self, table: TableIncarnation) -> Option<BTreeSet<NodeId>> {
        self.feed.as_ref()?.subscribers_of(table)
    }

    /// Clone the state out of a borrow at once: a held borrow blocks the catalog's thread.
    pub fn watch(&self) -> watch::Receiver<Arc<State>> {
        self.published.state.subscribe()
    }

    pub fn status(&self) -> Status {
        self.published.status.borrow().clone()
    }

    pub fn is_leader(&self) -> bool {
        self.published.status.borrow().leader == Some(self.node)
    }

    /// Why this node cannot record changes, or soon will not.
    pub fn problem(&self) -> Option<String> {
        self.status().error.or_else(|| (self.free_bytes() < DISK_LOW_BYTES).then(|| Error::DiskFull.to_string()))
    }

    /// The time since the catalog's thread last ran, normally at most a tick. [`Self::status`] is as old as that.
    pub fn stalled_for(&self) -> Duration {
        self.subscriber().map_or_else(|| lock(&self.published.stepped).elapsed(), |subscriber| subscriber.stalled_for())
    }

    /// [`CatalogClient::barrier`] without blocking a thread.
    pub async fn await_barrier(&self) -> Result<()> {
        let (done, result) = tokio::sync::oneshot::channel();
        self.send(None, Box::new(move |result| drop(done.send(result))));
        match tokio::time::timeout(Duration::from_secs(STALL_SECONDS), result).await {
            Ok(result) => result.unwrap_or(Err(Error::Stopped)).map(drop),
            Err(_) => Err(Error::NoQuorum { seconds: STALL_SECONDS }),
        }
    }

    fn free_bytes(&self) -> u64 {
        self.disk.upgrade().and_then(|disk| disk.free_bytes()).unwrap_or(u64::MAX)
    }

    /// A failed write stops the catalog, so a command that would not fit is refused first.
    fn check_space(&self, command: &Command) -> Result<()> {
        let body = if let Body::Fenced(fenced) = &command.body { &fenced.body } else { &command.body };
        let is_deletion = |op: &Op| matches!(op, Op::Command(body) if matches!(**body, Body::Deletion(_)));
        let kept = match body {
            Body::Deletion(_) | Body::DropTable(_) | Body::DropSchema(_) | Body::DropSegments(_) => RAFT_BYTES,
            Body::Transaction(changes) if changes.ops.iter().all(is_deletion) => RAFT_BYTES,
            // With login on, a deletion needs its audit record.
            Body::ExpireSegments(_) | Body::PurgeTombstones(_) | Body::AbortPush(_) | Body::PutRecord(_) => RAFT_BYTES,
            _ => RAFT_BYTES + DELETION_BYTES,
        };
        let free = self.free_bytes();
        if free < DISK_AMPLE_BYTES && free < kept + command.encode(0)?.len() as u64 {
            Err(Error::DiskFull)
        } else {
            Ok(())
        }
    }

    /// What opening found.
    pub fn recovery(&self) -> &Recovery {
        &self.recovery
    }

    /// Hands over leadership, ends the threads and releases the disk. The last state stays readable.
    pub fn stop(&self) {
        let _changing = lock(&self.changing);
        self.is_stopped.send_replace(true);
        let backend = std::mem::replace(&mut *lock(&self.backend), Backend::Stopped);
        backend.stop();
    }

    /// The committed commands after the state's `index`, as logged. `None` if some are no longer in memory.
    pub async fn commands_after(&self, index: u64) -> Option<Vec<Vec<u8>>> {
        let (reply, commands) = tokio::sync::oneshot::channel();
        self.on_core(move |core| drop(reply.send(core.commands_after(index))));
        commands.await.ok()?
    }

    /// Follows a controller that this node's copy may not list.
    pub fn fetch_from(&self, controller: NodeId) {
        match self.subscriber() {
            Some(subscriber) => subscriber.move_to(controller),
            None => self.on_core(move |core| core.fetch_from(controller)),
        }
    }

    /// Fetches the next entries from a node that is known to have them.
    pub fn catch_up_from(&self, node: NodeId) {
        self.on_core(move |core| core.catch_up_from(node));
    }

    /// Takes no further part in the group, and reports `reason`. The last state stays readable.
    pub fn halt(&self, reason: &'static str) {
        self.on_core(move |core| core.halt(reason.to_owned()));
    }

    /// Ends a halt once the cluster has been recovered. The node does not vote until it has caught up.
    pub fn end_halt(&self) {
        self.on_core(Core::end_halt);
    }

    /// While set, this node ignores requests for its vote.
    pub fn withhold_votes(&self, withheld: bool) {
        self.on_core(move |core| core.votes_withheld = withheld);
    }

    /// For a directory that may lack votes and entries which this node gave: it does not vote until it has caught up.
    /// Returns whether that would outlast a restart.
    pub async fn mark_recovering(&self) -> bool {
        let (reply, recorded) = tokio::sync::oneshot::channel();
        self.on_core(move |core| reply.send(core.mark_recovering()).unwrap_or_default());
        recorded.await.unwrap_or(false)
    }

    /// Does nothing on a subscriber.
    fn on_core(&self, call: impl FnOnce(&mut Core) + Send + 'static) {
        self.driver().map(|driver| driver.inbox.send(Event::Run(Box::new(call))).ok());
    }

    /// Drops `done` if the backend has stopped, or stops first.
    fn send(&self, command: Option<Command>, done: Done) {
        if let Some(subscriber) = self.subscriber() {
            subscriber.submit(command, done);
        } else if let Some(driver) = self.driver() {
            driver.inbox.send(Event::Submit(command, done)).ok();
        }
    }

    fn submit(&self, command: Option<Command>) -> Result<Applied> {
        let deadline = Instant::now() + Duration::from_secs(STALL_SECONDS);
        loop {
            let (done, result) = mpsc::sync_channel(1);
            let (done, was_subscribed): (Done, _) =
                (Box::new(move |result| drop(done.send(result))), self.is_subscribed());
            // With other voters, heartbeats must never wait for a caller's thread.
            let is_sole_voter = self.published.status.borrow().voters == [self.node];
            match self.driver().filter(|_| is_sole_voter) {
                Some(driver) => driver.run_or_send(Event::Submit(command.clone(), done)),
                None => self.send(command.clone(), done),
            }
            match result.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
                Ok(result) => return result,
                Err(RecvTimeoutError::Timeout) => return Err(Error::NoQuorum { seconds: STALL_SECONDS }),
                Err(RecvTimeoutError::Disconnected) => {
                    // The operation id makes it safe to propose again on the other backend.
                    drop(lock(&self.changing));
                    if self.is_subscribed() == was_subscribed {
                        return Err(Error::Stopped);
                    }
                }
            }
        }
    }
}

impl CatalogClient for ReplicatedCatalog {
    fn snapshot(&self) -> Arc<State> {
        self.published.state.borrow().clone()
    }

    fn operation(&self) -> OperationId {
        OperationId { session: self.session, sequence: self.sequence.fetch_add(1, Ordering::Relaxed) }
    }

    fn propose(&self, command: Command) -> Result<Applied> {
        if !self.is_leader() {
            // An oversized command fails here instead of crossing the network.
            command.encode(0)?;
        }
        self.check_space(&command)?;
        self.submit(Some(command))
    }

    fn barrier(&self) -> Result<()> {
        self.submit(None).map(drop)
    }

    fn request_index(&self, index: u64) {
        self.subscriber().inspect(|subscriber| subscriber.request_index(index));
    }
}

impl Drop for ReplicatedCatalog {
    fn drop(&mut self) {
        self.stop();
    }
}
