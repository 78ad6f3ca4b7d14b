//! The event loop that runs every node's consensus core. Times are virtual milliseconds.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::hash::Hash;
use std::sync::Arc;

use cluster_catalog::topology::{NodeSpec, TopologyChange};
use cluster_catalog::{Applied, Body, Command, Error, Result, State};
use cluster_consensus::protocol::{Config, Core, Input, Job, Output, Request};
use cluster_consensus::{Mode, Status};
use cluster_types::{ClusterId, NodeAddress, NodeId, NodeRole, OperationId, Roles};
use fastrand::Rng;

use crate::history::History;
use crate::network::Network;
use crate::node::{Node, Process, ProcessId};
use crate::trace::{Checked, Invariant, Trace, ensure};

const CLUSTER: ClusterId = ClusterId([5; 16]);

enum Event {
    Input(Input),
    Request {
        caller: ProcessId,
        call: u64,
        request: Request,
    },
    Job(Job),
    /// Steps the core with the inputs that have gathered.
    Step,
}

pub struct Cluster {
    pub now: u64,
    pub rng: Rng,
    /// Node `n` is at position `n - 1`.
    pub nodes: Vec<Node>,
    pub network: Network,
    pub history: History,
    pub trace: Trace,
    /// By ticket.
    pub results: BTreeMap<u64, Result<Applied>>,
    /// By time and sequence number.
    events: BTreeMap<(u64, u64), (ProcessId, Box<Event>)>,
    sequence: u64,
}

impl Cluster {
    pub fn new(seed: u64) -> Cluster {
        let (nodes, network, results, events) = Default::default();
        let (rng, history, trace) = (Rng::with_seed(seed), History::new(State::new(CLUSTER)), Trace::new());
        Cluster { now: 0, sequence: 0, rng, nodes, network, history, trace, results, events }
    }

    /// Adds a machine, which starts at the next [`Cluster::run_for`]. The first one founds the cluster.
    pub fn add(&mut self, roles: Roles, zone: &str) -> NodeId {
        let id = NodeId(self.nodes.len() as u64 + 1);
        let (cluster, seeds) = (CLUSTER, self.with_role(NodeRole::Controller));
        let mode = match roles.contains(NodeRole::Controller) {
            true if seeds.is_empty() => Mode::Bootstrap { cluster },
            true => Mode::Join { cluster, seeds },
            false => Mode::Subscribe { cluster, seeds },
        };
        let address = NodeAddress { ip: [127, 0, 0, id.0 as u8].into(), query: 1, control: 2, bulk: 3 };
        self.nodes.push(Node {
            spec: NodeSpec::new(id, roles, zone, address),
            mode,
            disk: Default::default(),
            clock: Default::default(),
            process: None,
            boots: 0,
            restart_at: 0,
            paused_until: 0,
            retired: false,
            failure_cuts_power: false,
            intact_since: None,
            shown_index: 0,
        });
        id
    }

    pub fn node(&self, id: NodeId) -> &Node {
        &self.nodes[id.0 as usize - 1]
    }

    pub fn node_mut(&mut self, id: NodeId) -> &mut Node {
        &mut self.nodes[id.0 as usize - 1]
    }

    /// Leaves out retired nodes.
    pub fn select(&self, wanted: impl Fn(&Node) -> bool) -> Vec<NodeId> {
        self.nodes.iter().filter(|node| !node.retired && wanted(node)).map(|node| node.spec.id).collect()
    }

    pub fn with_role(&self, role: NodeRole) -> Vec<NodeId> {
        self.select(|node| node.spec.roles.contains(role))
    }

    fn running_core(&self, id: NodeId) -> Option<&Core> {
        let node = self.node(id);
        node.process.as_ref().filter(|_| node.paused_until <= self.now).map(|process| &process.core)
    }

    /// `None` while the node is down or paused.
    pub fn state(&self, id: NodeId) -> Option<Arc<State>> {
        self.running_core(id).map(|core| core.state().clone())
    }

    pub fn status(&self, id: NodeId) -> Option<Status> {
        self.running_core(id).map(Core::status)
    }

    pub fn leading_term(&self, id: NodeId) -> Option<u64> {
        self.status(id).filter(|status| status.leader == Some(id)).map(|status| status.term)
    }

    pub fn leader(&self) -> Option<NodeId> {
        let controllers = self.with_role(NodeRole::Controller).into_iter();
        controllers.filter_map(|id| Some((self.leading_term(id)?, id))).max().map(|(_, id)| id)
    }

    /// Whether a call would be answered now.
    pub fn reaches(&self, from: NodeId, to: NodeId) -> bool {
        self.running_core(to).is_some()
            && self.network.passes(from, to, self.now)
            && self.network.passes(to, from, self.now)
    }

    pub fn monotonic_ms(&self, id: NodeId) -> u64 {
        self.now + self.node(id).clock.monotonic_offset_ms
    }

    pub fn note(&mut self, what: &'static str, detail: impl Hash + Debug) {
        self.trace.note(self.now, what, detail);
    }

    pub fn operation(&mut self) -> OperationId {
        self.sequence += 1;
        OperationId { session: 0, sequence: self.sequence }
    }

    /// Starts a proposal, or a barrier, and returns its ticket. No result comes if the process dies.
    pub fn submit(&mut self, id: NodeId, body: Option<Body>) -> u64 {
        let operation = self.operation();
        self.history.submitted(operation.sequence, body.is_some().then_some(operation), self.now);
        self.input(
            id,
            Input::Submit { id: operation.sequence, command: body.map(|body| Command::new(operation, body)) },
        );
        operation.sequence
    }

    pub fn register(&mut self, id: NodeId) {
        self.submit(id, Some(Body::Topology(TopologyChange::RegisterNode(self.node(id).spec.clone()))));
    }

    pub fn input(&mut self, id: NodeId, input: Input) {
        self.schedule(0, self.process_id(id), Event::Input(input));
    }

    pub fn kill(&mut self, id: NodeId, down_ms: u64) {
        let restart_at = self.now + down_ms;
        let node = self.node_mut(id);
        (node.process, node.restart_at, node.paused_until) = (None, restart_at, 0);
        node.disk.fail_after(None);
    }

    pub fn cut_power(&mut self, id: NodeId, down_ms: u64) {
        self.kill(id, down_ms);
        self.node(id).disk.clone().lose_power(&mut self.rng);
    }

    pub fn partition(&mut self, side: &[NodeId], duration_ms: u64) {
        for other in self.select(|node| !side.contains(&node.spec.id)) {
            let directions = side.iter().flat_map(|id| [(*id, other), (other, *id)]);
            self.network.cut_until.extend(directions.map(|direction| (direction, self.now + duration_ms)));
        }
    }

    pub fn run_for(&mut self, duration_ms: u64) -> Checked {
        for id in self.select(|node| node.process.is_none() && node.restart_at <= self.now) {
            self.start(id)?;
        }
        let end = self.now + duration_ms;
        while let Some(next) = self.events.first_entry().filter(|next| next.key().0 <= end) {
            let ((time, _), (target, event)) = next.remove_entry();
            self.now = time;
            self.deliver(target, *event)?;
        }
        self.now = end;
        Ok(())
    }

    fn start(&mut self, id: NodeId) -> Checked {
        let mut config = Config::new(id, self.node(id).mode.clone(), self.rng.u64(..));
        (config.snapshot_every, config.chunk_bytes) = (self.rng.u64(20..80), 4096);
        let node = self.node_mut(id);
        let (core, recovery) = match Core::open(Arc::new(node.disk.clone()), config) {
            Ok(opened) => opened,
            Err(_) if node.disk.has_failed() => {
                self.cut_power(id, 0);
                self.note("power lost during start", id);
                return Ok(());
            }
            Err(error) => return Err((Invariant::Liveness, format!("node {id} does not start: {error}"))),
        };
        let status = core.status();
        if node.intact_since.is_some() {
            ensure!(!status.recovering, Liveness, "node {id} mistook a crash for damage: {:?}", recovery.notes);
            let kept = node.is_controller() || status.applied_index >= node.shown_index;
            ensure!(kept, ServesWithoutControllers, "node {id} restarted with an older state");
        }
        let (inbox, open_calls, callers) = Default::default();
        node.process = Some(Process { core, inbox, open_calls, callers });
        node.boots += 1;
        node.shown_index = status.applied_index;
        if recovery.notes.concat().contains("does not vote") {
            self.note(if self.node(id).is_controller() { "damaged controller" } else { "damaged subscriber" }, id);
        }
        self.note("start", (id, recovery.notes));
        let phase = self.rng.u64(..100);
        self.schedule(phase, self.process_id(id), Event::Input(Input::Tick));
        self.register(id);
        Ok(())
    }

    fn process_id(&self, id: NodeId) -> ProcessId {
        (id, self.node(id).boots)
    }

    fn schedule(&mut self, delay: u64, target: ProcessId, event: Event) {
        self.sequence += 1;
        self.events.insert((self.now + delay, self.sequence), (target, Box::new(event)));
    }

    /// Returns whether the message is on its way.
    fn send(&mut self, from: NodeId, to: ProcessId, message: impl Fn() -> Event) -> bool {
        let delays = self.network.delays(from, to.0, self.now, &mut self.rng);
        delays.iter().for_each(|delay| self.schedule(*delay, to, message()));
        !delays.is_empty()
    }

    fn process(&mut self, id: NodeId) -> &mut Process {
        self.node_mut(id).process.as_mut().unwrap()
    }

    fn deliver(&mut self, target @ (id, boot): ProcessId, event: Event) -> Checked {
        let node = self.node(id);
        // Messages from peers may also reach a later process of the node.
        let from_peer = matches!(event, Event::Request { .. } | Event::Input(Input::Raft(_)));
        if node.process.is_none() || (node.boots != boot && !from_peer) {
            return Ok(());
        }
        if node.paused_until > self.now {
            self.schedule(node.paused_until - self.now, target, event);
            return Ok(());
        }
        let input = match event {
            Event::Step => return self.step(id),
            Event::Job(job) => Input::JobDone(job.run()),
            Event::Request { caller, call, request } => {
                let token = self.operation().sequence;
                self.process(id).callers.insert(token, (caller, call));
                Input::Request { token, from: caller.0, roles: self.node(caller.0).spec.roles, request }
            }
            Event::Input(input) => input,
        };
        match input {
            Input::Tick => self.schedule(self.node(id).clock.tick_ms, target, Event::Input(Input::Tick)),
            Input::Response { call, .. } if !self.process(id).open_calls.remove(&call) => return Ok(()),
            _ => {}
        }
        self.process(id).inbox.push(input);
        if self.process(id).inbox.len() == 1 {
            let busy_ms = self.rng.u64(..4);
            self.schedule(busy_ms, self.process_id(id), Event::Step);
        }
        Ok(())
    }

    fn step(&mut self, id: NodeId) -> Checked {
        let wall_ms = self.now as i64 + self.node(id).clock.wall_offset_ms;
        let Process { core, inbox, .. } = self.process(id);
        let outputs = core.step(inbox.drain(..), wall_ms);
        let state = core.state().clone();
        if self.node(id).failure_cuts_power && self.node(id).disk.has_failed() {
            self.note("power lost during a write", id);
            self.cut_power(id, 500);
            return Ok(());
        }
        self.trace.mix((self.now, id, outputs.len(), state.applied_index()));
        let before = std::mem::replace(&mut self.node_mut(id).shown_index, state.applied_index());
        if before != state.applied_index() {
            ensure!(before < state.applied_index(), Consistency, "the state of node {id} went back");
            self.history.shown(id, &state)?;
        }
        if !outputs.is_empty() {
            self.check_status(id)?;
        }
        outputs.into_iter().try_for_each(|output| self.perform(id, output, &state))
    }

    fn check_status(&mut self, id: NodeId) -> Checked {
        let (status, now) = (self.process(id).core.status(), self.now);
        if !status.recovering && status.error.is_none() {
            self.node_mut(id).intact_since.get_or_insert(now);
        }
        // A node repairs a diverged state by itself, which would hide it from the final comparison.
        ensure!(
            !status.recovering || self.node(id).intact_since.is_none(),
            Consistency,
            "node {id} lost entries or diverged"
        );
        if status.leader == Some(id) && self.history.leads(id, &status)? {
            self.note("elected", (id, status.term, status.voters));
        }
        Ok(())
    }

    fn perform(&mut self, id: NodeId, output: Output, state: &State) -> Checked {
        let own = self.process_id(id);
        match output {
            Output::Raft(message) => {
                let to = NodeId(message.to);
                self.trace.mix((to, message.msg_type, message.term, message.index, message.commit));
                if !self.send(id, self.process_id(to), || Event::Input(Input::Raft(message.clone()))) {
                    self.schedule(2_000, own, Event::Input(Input::Unreachable(to)));
                }
            }
            Output::Call { call, to, request } => {
                if matches!(request, Request::Snapshot(_)) && state.applied_index() > 0 {
                    self.note("catching up by snapshot", (id, to));
                }
                self.process(id).open_calls.insert(call);
                self.send(id, self.process_id(to), || Event::Request { caller: own, call, request: request.clone() });
                let timed_out = Event::Input(Input::Response { call, response: None });
                self.schedule(request.timeout().as_millis() as u64, own, timed_out);
            }
            Output::Reply { token, response } => {
                let (caller, call) = self.process(id).callers.remove(&token).expect("one reply per request");
                self.send(id, caller, || Event::Input(Input::Response { call, response: Some(response.clone()) }));
            }
            Output::Done { id: ticket, result } => {
                self.history.finished(ticket, &result, state, &self.nodes)?;
                match &result {
                    Ok(applied) => self.note("acknowledged", (id, applied.index)),
                    Err(Error::Rejected(rejection)) => self.note("rejected", (id, rejection.to_string())),
                    Err(error) => self.note("outcome unknown", (id, error.to_string())),
                }
                self.results.insert(ticket, result);
            }
            Output::Job(job) => {
                let duration = self.rng.u64(1..300);
                self.schedule(duration, own, Event::Job(job));
            }
        }
        Ok(())
    }
}
