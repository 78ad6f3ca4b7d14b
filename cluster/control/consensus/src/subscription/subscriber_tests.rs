//! A running subscriber against scripted controllers.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use cluster_base::rpc::{self, LocalNetwork, Request};
use cluster_catalog::State;
use cluster_catalog::log::{Disk, FileDisk};
use cluster_types::{NodeId, Roles};
use futures_util::stream::{self, StreamExt};
use serde_json::{Value, json};
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};

use super::tests::{BROKERS, CLUSTER, CONTROLLER, Source, World};
use super::wire::{Header, Outcome, POLL, PROBE, Poll};
use super::{Heartbeats, Subscriber};
use crate::Status;
use crate::driver::Published;
use crate::protocol::{Config, Mode};

const BROKER: NodeId = NodeId(BROKERS[0]);
const OBSERVER: NodeId = NodeId(CONTROLLER);
const VOTER: NodeId = NodeId(20);

struct NoHeartbeats;

impl Heartbeats for NoHeartbeats {
    fn request(&self) -> Value {
        Value::Null
    }

    fn on_response(&self, _: NodeId, _: Instant, _: Value) {}

    fn on_request(&self, _: NodeId, _: Value) {}

    fn response(&self, _: NodeId) -> Value {
        Value::Null
    }

    fn reaches_leader(&self) -> bool {
        false
    }

    fn witnesses(&self, _: &State) -> BTreeSet<NodeId> {
        BTreeSet::new()
    }
}

struct Fixture {
    network: LocalNetwork,
    disk: Arc<dyn Disk>,
    /// Each poll, with its controller.
    polled: mpsc::UnboundedSender<(NodeId, Poll)>,
    polls: mpsc::UnboundedReceiver<(NodeId, Poll)>,
    _folder: tempfile::TempDir,
}

impl Fixture {
    fn new() -> Fixture {
        let (folder, (polled, polls)) = (tempfile::tempdir().unwrap(), mpsc::unbounded_channel());
        let disk = Arc::new(FileDisk::open(folder.path()).unwrap());
        Fixture { network: LocalNetwork::default(), disk, polled, polls, _folder: folder }
    }

    /// It stays at `state`, and answers long before a poll's hold ends, as it does for a tenant that keeps changing.
    fn add_controller(&self, id: NodeId, state: &State, leader: Option<NodeId>) {
        let (link, polled) = (self.network.attach(id, Roles::CONTROLLER), self.polled.clone());
        let (source, index) = (Mutex::new(Source::new(state)), state.applied_index());
        let respond = move |request: Request| {
            let (poll, mut source): (Poll, _) = (rpc::from_json(&request.body).unwrap(), source.lock().unwrap());
            let header = Header {
                outcome: Outcome::Served,
                leader: leader.map(|leader| (leader, 1)),
                had_leader: leader.is_some(),
                voters: vec![VOTER],
                learners: vec![OBSERVER],
                held_ms: 0,
                heartbeat: Value::Null,
                last_changes: Some(source.0.last_changes(None)),
            };
            let update = (poll.position.index < index).then(|| source.update(BROKER.0, &State::new(CLUSTER)));
            _ = polled.send((id, poll));
            let frames = [rpc::to_json(&header)].into_iter().chain(update.into_iter().flatten().map(Bytes::from));
            let delayed = stream::once(async {
                sleep(Duration::from_millis(20)).await;
                stream::iter(frames.map(Ok))
            });
            delayed.flatten().boxed()
        };
        link.serve(&POLL, Arc::new(respond));
        link.serve_json(&PROBE, move |_, (): ()| async move { Ok(leader.is_some()) });
    }

    fn open(&self) -> Arc<Subscriber> {
        let mode = Mode::Subscribe { cluster: CLUSTER, seeds: vec![OBSERVER, VOTER] };
        let config = Config { roles: Roles::BROKER, ..Config::new(BROKER, mode, 0) };
        let (state, _) = Subscriber::read(self.disk.clone(), &config).unwrap();
        let published = Published {
            status: watch::Sender::new(Status { learners: vec![OBSERVER], ..Status::without_contact(&state) }),
            state: watch::Sender::new(Arc::new(state)),
            stepped: Arc::new(Mutex::new(Instant::now())),
            must_subscribe: watch::Sender::new(false),
        };
        Subscriber::new(self.disk.clone(), self.network.attach(BROKER, Roles::BROKER), &config, published)
    }

    /// Waits for a poll that names this index, and returns its controller.
    async fn poll_at(&mut self, index: u64) -> NodeId {
        loop {
            if let Some((controller, _)) = self.polls.recv().await.filter(|(_, poll)| poll.position.index == index) {
                return controller;
            }
        }
    }
}

async fn while_running(subscriber: &Arc<Subscriber>, check: impl Future<Output = ()>) {
    tokio::select! {
        () = subscriber.run(&NoHeartbeats) => panic!("the subscriber stopped"),
        checked = timeout(Duration::from_secs(20), check) => checked.expect("the expected poll never came"),
    }
}

#[tokio::test]
async fn a_broker_leaves_a_lagging_controller_that_answers_quickly_and_stays_away() {
    let (mut world, mut fixture) = (World::new(0), Fixture::new());
    fixture.add_controller(OBSERVER, &world.state, Some(VOTER));
    assert!(world.apply(json!({"setConfig": {"key": "a", "value": "b"}})));
    fixture.add_controller(VOTER, &world.state, Some(VOTER));
    let (subscriber, index) = (fixture.open(), world.state.applied_index());
    while_running(&subscriber, async {
        assert_eq!(fixture.poll_at(index - 1).await, OBSERVER);
        subscriber.request_index(index);
        for _ in 0..5 {
            assert_eq!(fixture.poll_at(index).await, VOTER);
        }
    })
    .await;
}

#[tokio::test]
async fn a_broker_that_lacks_changes_does_not_wait_for_a_slow_response() {
    let (world, mut fixture) = (World::new(0), Fixture::new());
    let keep_alives =
        |_| stream::repeat(()).then(|()| sleep(Duration::from_millis(100))).map(|()| Ok(Bytes::new())).boxed();
    fixture.network.attach(OBSERVER, Roles::CONTROLLER).serve(&POLL, Arc::new(keep_alives));
    fixture.add_controller(VOTER, &world.state, Some(VOTER));
    let (subscriber, index) = (fixture.open(), world.state.applied_index());
    subscriber.request_index(index);
    while_running(&subscriber, async { assert_eq!(fixture.poll_at(index).await, VOTER) }).await;
}

#[tokio::test]
async fn an_index_that_the_log_never_reaches_is_forgotten() {
    let (world, mut fixture) = (World::new(0), Fixture::new());
    fixture.add_controller(OBSERVER, &world.state, Some(VOTER));
    let subscriber = fixture.open();
    subscriber.request_index(1_000);
    while_running(&subscriber, async {
        for wanted in [Some(1_000), None] {
            while fixture.polls.recv().await.unwrap().1.wanted != wanted {}
        }
    })
    .await;
}

#[tokio::test]
async fn polls_go_on_while_a_probe_hangs() {
    let (world, mut fixture, probes) = (World::new(0), Fixture::new(), Arc::new(AtomicUsize::new(0)));
    fixture.add_controller(OBSERVER, &world.state, None);
    let counted = probes.clone();
    fixture.network.attach(VOTER, Roles::CONTROLLER).serve_json(&PROBE, move |_, (): ()| {
        counted.fetch_add(1, Ordering::Relaxed);
        std::future::pending::<Result<bool, _>>()
    });
    while_running(&fixture.open(), async {
        let mut polls_by_probe = [0; 64];
        while polls_by_probe[1..].iter().all(|polls| *polls < 4) {
            fixture.poll_at(world.state.applied_index()).await;
            polls_by_probe[probes.load(Ordering::Relaxed)] += 1;
        }
    })
    .await;
}

#[tokio::test]
async fn a_restarted_witness_still_knows_when_a_brokers_tables_changed() {
    let (world, mut fixture) = (World::new(0), Fixture::new());
    fixture.add_controller(OBSERVER, &world.state, Some(VOTER));
    let (subscriber, other) = (fixture.open(), NodeId(BROKERS[1]));
    while_running(&subscriber, async { _ = fixture.poll_at(world.state.applied_index()).await }).await;
    subscriber.close();
    let expected = Source::new(&world.state).0.last_change_for(other);
    assert!(expected.is_some());
    assert_eq!(fixture.open().last_change_for(other), expected);
}
