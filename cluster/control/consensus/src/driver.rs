//! The thread that runs the core against the real clock and network.

use std::collections::HashMap;
use std::sync::mpsc::{self, Receiver, Sender};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use cluster_base::rpc::Link;
use cluster_base::tasks::report_permanent_panic;
use cluster_catalog::{Applied, Command, Result, State};
use cluster_types::NodeId;
use cluster_types::retry::{Backoff, RetryPolicy};
use cluster_types::sync::lock;
use tokio::runtime::Runtime;
use tokio::sync::{oneshot, watch};

use crate::network::{IncomingRequest, Network, Received};
use crate::protocol::{Core, Input, Output, Response, Status, TICK};

/// Events that share one log sync.
const GROUP_MAX: usize = 256;
const JOB_NICE: i32 = 5;
const HANDOVER_TIMEOUT: Duration = Duration::from_millis(1_500);
const REOPEN: RetryPolicy = RetryPolicy::from_millis(1_000, 8_000);
/// The delays start over once the disk has worked for this long.
const REOPEN_RESET: Duration = Duration::from_secs(60);

/// Takes the result of a proposal or barrier.
pub type Done = Box<dyn FnOnce(Result<Applied>) + Send>;

/// Milliseconds since 1970.
pub type Clock = Arc<Mutex<dyn Fn() -> i64 + Send>>;

pub enum Event {
    Input(Input),
    Received(Received),
    Submit(Option<Command>, Done),
    Run(Box<dyn FnOnce(&mut Core) + Send>),
    Stop,
}

impl From<Received> for Event {
    fn from(received: Received) -> Event {
        Event::Received(received)
    }
}

/// What the thread shows to the rest of the process.
#[derive(Clone)]
pub struct Published {
    pub state: watch::Sender<Arc<State>>,
    pub status: watch::Sender<Status>,
    /// When the last step ended. There is one at every tick.
    pub stepped: Arc<Mutex<Instant>>,
    /// A controller has told this node to subscribe instead of fetching the log.
    pub must_subscribe: watch::Sender<bool>,
}

/// The way in for the node's other threads.
pub struct Handle {
    pub inbox: Sender<Event>,
    /// `None` once stopped.
    driver: Arc<Mutex<Option<Driver>>>,
}

impl Handle {
    /// Handles the event on the calling thread if the driver is idle, which saves two thread switches. Otherwise the
    /// event joins the next group.
    pub fn run_or_send(&self, event: Event) {
        match self.driver.try_lock().as_deref_mut() {
            Ok(Some(driver)) => driver.step([event], false),
            _ => drop(self.inbox.send(event)),
        }
    }
}

struct Driver {
    node: NodeId,
    core: Core,
    clock: Clock,
    network: Network<Event>,
    /// Runs calls and jobs, so that neither waits for queries or for the log's syncs.
    runtime: Runtime,
    inbox: Sender<Event>,
    published: Published,
    next_token: u64,
    submitters: HashMap<u64, Done>,
    callers: HashMap<u64, oneshot::Sender<Response>>,
    stop_by: Option<Instant>,
    running_jobs: usize,
    reopen_at: Instant,
    reopen_backoff: Backoff,
}

pub fn spawn(
    core: Core,
    clock: Clock,
    link: Arc<dyn Link>,
    controller: bool,
    published: Published,
) -> std::io::Result<(Handle, JoinHandle<()>)> {
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).thread_name("catalog-io").enable_all().build()?;
    let (inbox, events) = mpsc::channel();
    let driver = Driver {
        node: link.local(),
        network: Network::new(link, runtime.handle().clone(), inbox.clone()),
        inbox: inbox.clone(),
        next_token: 0,
        submitters: HashMap::new(),
        callers: HashMap::new(),
        stop_by: None,
        running_jobs: 0,
        reopen_at: Instant::now(),
        reopen_backoff: REOPEN.backoff(),
        core,
        clock,
        runtime,
        published,
    };
    driver.network.serve_requests();
    if controller {
        driver.network.serve_raft();
    }
    let status = driver.published.status.clone();
    let shared = Arc::new(Mutex::new(Some(driver)));
    let handle = Handle { inbox, driver: shared.clone() };
    let thread = std::thread::Builder::new().name("catalog".to_owned()).spawn(move || {
        let outcome = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| run(&shared, &events)));
        // The process stays up for queries: a command that cannot be applied would otherwise end every node at once.
        let panicked = outcome.inspect_err(|panic| report_permanent_panic("catalog", &**panic)).is_err();
        let driver = lock(&shared).take();
        if let Some(Err(error)) = driver.filter(|_| !panicked).map(|driver| driver.core.close()) {
            tracing::warn!(error = error.chain(), "cannot record the end of the catalog's log");
        }
        status.send_modify(|status| {
            status.leader = None;
            if panicked {
                status.error = Some("the catalog's thread panicked; restart the node and report its log".to_owned());
            }
        });
    })?;
    Ok((handle, thread))
}

fn run(driver: &Mutex<Option<Driver>>, events: &Receiver<Event>) {
    let mut next_tick = Instant::now();
    loop {
        let first = events.recv_timeout(next_tick.saturating_duration_since(Instant::now()));
        let mut guard = driver.lock().expect("the core panicked on another thread");
        let driver = guard.as_mut().expect("only this thread removes the driver");
        let now = Instant::now();
        let tick = now >= next_tick;
        if tick {
            next_tick = (next_tick + TICK).max(now + TICK / 2);
        }
        driver.reopen_if_due();
        driver.step(first.into_iter().chain(events.try_iter()).take(GROUP_MAX), tick);
        if driver.may_stop() {
            return;
        }
    }
}

impl Driver {
    fn step(&mut self, events: impl IntoIterator<Item = Event>, tick: bool) {
        let mut inputs = Vec::new();
        events.into_iter().for_each(|event| self.accept(event, &mut inputs));
        inputs.extend(tick.then_some(Input::Tick));
        let now_ms = lock(&self.clock)();
        let outputs = self.core.step(inputs, now_ms);
        self.publish();
        outputs.into_iter().for_each(|output| self.perform(output));
        *lock(&self.published.stepped) = Instant::now();
    }

    fn reopen_if_due(&mut self) {
        if !self.core.can_reopen() || self.running_jobs > 0 || Instant::now() < self.reopen_at {
            return;
        }
        if self.reopen_at.elapsed() > REOPEN_RESET {
            self.reopen_backoff.reset();
        }
        match self.core.reopen() {
            Ok(()) => tracing::info!("the catalog has resumed"),
            Err(error) => tracing::warn!(error = error.chain(), "the catalog cannot resume yet"),
        }
        self.reopen_at = Instant::now() + self.reopen_backoff.next_delay();
    }

    /// A leader stays until it hears from its successor, which may need its vote.
    fn may_stop(&self) -> bool {
        self.stop_by.is_some_and(|deadline| {
            Instant::now() >= deadline || self.core.status().leader.is_some_and(|leader| leader != self.node)
        })
    }

    fn accept(&mut self, event: Event, inputs: &mut Vec<Input>) {
        self.next_token += 1;
        let token = self.next_token;
        match event {
            Event::Input(input) | Event::Received(Received::Input(input)) => {
                self.running_jobs -= usize::from(matches!(input, Input::JobDone(_)));
                inputs.push(input);
            }
            Event::Received(Received::Raft(messages, _permit)) => {
                inputs.extend(messages.into_iter().map(Box::new).map(Input::Raft));
            }
            Event::Received(Received::Request(IncomingRequest { from, roles, request, reply }, _permit)) => {
                self.callers.insert(token, reply);
                inputs.push(Input::Request { token, from, roles, request });
            }
            Event::Submit(command, done) => {
                self.submitters.insert(token, done);
                inputs.push(Input::Submit { id: token, command });
            }
            Event::Run(call) => call(&mut self.core),
            Event::Stop => {
                let status = self.core.status();
                let hands_over = status.leader == Some(self.node) && status.voters.len() > 1;
                self.stop_by = Some(Instant::now() + if hands_over { HANDOVER_TIMEOUT } else { Duration::ZERO });
                inputs.push(Input::Resign);
            }
        }
    }

    fn publish(&self) {
        let status = self.core.status();
        let before = self.published.status.send_replace(status.clone());
        if (before.leader, &before.voters, before.recovering) != (status.leader, &status.voters, status.recovering) {
            let Status { leader, term, voters, recovering, .. } = status;
            let (leader, voters) = (leader.map(|leader| leader.0), voters.len());
            tracing::info!(leader, term, voters, recovering, "the Raft group changed");
        }
        if self.core.must_subscribe() {
            self.published.must_subscribe.send_replace(true);
        }
        if !Arc::ptr_eq(&self.published.state.borrow(), self.core.state()) {
            self.published.state.send_replace(self.core.state().clone());
        }
    }

    /// A failed send means that the receiver has given up waiting.
    fn perform(&mut self, output: Output) {
        match output {
            Output::Raft(message) => self.network.send(*message),
            Output::Call { call, to, request } => self.network.call(call, to, request),
            Output::Reply { token, response } => {
                if let Some(caller) = self.callers.remove(&token) {
                    caller.send(response).ok();
                }
            }
            Output::Done { id, result } => {
                if let Some(done) = self.submitters.remove(&id) {
                    done(result);
                }
            }
            Output::Job(job) => {
                self.running_jobs += 1;
                let inbox = self.inbox.clone();
                self.runtime.spawn_blocking(move || {
                    lower_priority();
                    inbox.send(Event::Input(Input::JobDone(job.run()))).ok()
                });
            }
        }
    }
}

/// A large snapshot takes seconds of CPU time, which heartbeats and polls need first. Affects only the calling thread.
fn lower_priority() {
    if rustix::process::getpriority_process(None).is_ok_and(|nice| nice < JOB_NICE)
        && let Err(error) = rustix::process::setpriority_process(None, JOB_NICE)
    {
        tracing::debug!(%error, "catalog snapshots keep normal priority");
    }
}
