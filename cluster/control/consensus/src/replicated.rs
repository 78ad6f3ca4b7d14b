//! A node's handle on the replicated catalog.

use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex, Weak};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use cluster_base::rpc::Link;
use cluster_catalog::log::Disk;
use cluster_catalog::{Applied, Body, CatalogClient, Command, Error, Recovery, Result, State};
use cluster_types::sync::lock;
use cluster_types::{NodeId, OperationId};
use tokio::sync::watch;

use crate::driver::{self, Event, Published};
use crate::protocol::{Config, Core, Mode, Status};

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
    driver: driver::Handle,
    thread: Mutex<Option<JoinHandle<()>>>,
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
        let (node, controller) = (config.node, config.mode.is_controller());
        let weak_disk = Arc::downgrade(&disk);
        let (core, recovery) = Core::open(disk, config)?;
        let published = Published {
            state: watch::Sender::new(core.state().clone()),
            status: watch::Sender::new(core.status()),
            stepped: Arc::new(Mutex::new(Instant::now())),
        };
        let (driver, thread) = driver::spawn(core, Box::new(clock), link, controller, published.clone())
            .map_err(|e| Error::io("start the thread", "catalog", e))?;
        let (thread, sequence) = (Mutex::new(Some(thread)), AtomicU64::new(0));
        Ok(Arc::new(ReplicatedCatalog {
            node,
            driver,
            thread,
            published,
            recovery,
            disk: weak_disk,
            session: RandomState::new().hash_one(node),
            sequence,
        }))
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
        lock(&self.published.stepped).elapsed()
    }

    /// [`CatalogClient::barrier`] without blocking a thread.
    pub async fn await_barrier(&self) -> Result<()> {
        let (done, result) = tokio::sync::oneshot::channel();
        let event = Event::Submit(None, Box::new(move |result| drop(done.send(result))));
        self.driver.inbox.send(event).map_err(|_| Error::Stopped)?;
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
        let kept = match body {
            Body::Deletion(_) | Body::DropTable(_) | Body::DropSchema(_) | Body::DropSegments(_) => RAFT_BYTES,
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
        if let Some(thread) = lock(&self.thread).take() {
            self.driver.inbox.send(Event::Stop).ok();
            thread.join().ok();
        }
    }

    /// The committed commands after the state's `index`, as logged. `None` if some are no longer in memory.
    pub async fn commands_after(&self, index: u64) -> Option<Vec<Vec<u8>>> {
        let (reply, commands) = tokio::sync::oneshot::channel();
        self.on_core(move |core| drop(reply.send(core.commands_after(index))));
        commands.await.ok()?
    }

    /// Follows a controller that this node's copy may not list.
    pub fn fetch_from(&self, controller: NodeId) {
        self.on_core(move |core| core.fetch_from(controller));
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

    fn on_core(&self, call: impl FnOnce(&mut Core) + Send + 'static) {
        self.driver.inbox.send(Event::Run(Box::new(call))).ok();
    }

    fn submit(&self, command: Option<Command>) -> Result<Applied> {
        let (done, result) = mpsc::sync_channel(1);
        let event = Event::Submit(command, Box::new(move |result| drop(done.send(result))));
        // With other voters, heartbeats must never wait for a caller's thread.
        if self.published.status.borrow().voters == [self.node] {
            self.driver.run_or_send(event);
        } else {
            self.driver.inbox.send(event).map_err(|_| Error::Stopped)?;
        }
        result.recv_timeout(Duration::from_secs(STALL_SECONDS)).map_err(|error| match error {
            RecvTimeoutError::Timeout => Error::NoQuorum { seconds: STALL_SECONDS },
            RecvTimeoutError::Disconnected => Error::Stopped,
        })?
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
}

impl Drop for ReplicatedCatalog {
    fn drop(&mut self) {
        self.stop();
    }
}
