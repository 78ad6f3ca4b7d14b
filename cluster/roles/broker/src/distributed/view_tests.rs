//! A view that follows changes equals one that is built from nothing, and keeps what they do not affect.

use super::ClusterLeaves;
use super::table::RoutedTable;
use crate::LeafService;
use crate::view::View;
use cluster_base::rpc::LocalNetwork;
use cluster_catalog::command::{CreateTable, DropTable, PushSegments, PutSchema};
use cluster_catalog::topology::{Assign, NodeSpec, SlotId, Target, TopologyChange};
use cluster_catalog::{Body, Command, PushMode, State};
use cluster_routing::observed::{Observed, ServerReport};
use cluster_sql::TableCatalog;
use cluster_types::{ClusterId, NodeAddress, NodeId, OperationId, Roles, SegmentOrdinal, TableIncarnation};
use proptest::prelude::*;
use shard::{ShardOptions, Shards};
use std::sync::{Arc, LazyLock};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::watch;

const TABLES: u64 = 3;
const SERVERS: u64 = 6;
const NAMES: [&str; 3] = ["events", "Events", "users"];

static SHARDS: LazyLock<Shards> =
    LazyLock::new(|| Shards::start(ShardOptions::default(), Arc::new(shard_plan::Registry::empty())).unwrap());
static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| Builder::new_current_thread().build().unwrap());

/// Each table starts with two segments, which two servers of its own have loaded.
struct Fleet {
    catalog: watch::Sender<Arc<State>>,
    observed: watch::Sender<Arc<Observed>>,
}

impl Fleet {
    fn new() -> Fleet {
        let catalog = watch::Sender::new(Arc::new(State::new(ClusterId([1; 16]))));
        let fleet = Fleet { catalog, observed: watch::Sender::default() };
        for id in 1..=SERVERS {
            let address = NodeAddress { ip: [127, 0, 0, 1].into(), query: id as u16, control: 0, bulk: 0 };
            let spec = NodeSpec::new(NodeId(id), Roles::SERVER, "a", address);
            assert!(fleet.apply(Body::Topology(TopologyChange::RegisterNode(spec))));
        }
        for id in 1..=TABLES {
            let (name, table) = (format!("t{id}"), TableIncarnation(id));
            let document =
                format!(r#"{{"schemaName":"{name}","dimensionFieldSpecs":[{{"name":"a","dataType":"INT"}}]}}"#);
            assert!(fleet.apply(Body::PutSchema(PutSchema { name: name.clone(), document, if_version: None })));
            let document = format!(r#"{{"tableName":"{name}"}}"#);
            assert!(fleet.apply(Body::CreateTable(CreateTable {
                name: format!("{name}_OFFLINE"),
                schema: name,
                document
            })));
            let servers = [NodeId(2 * id - 1), NodeId(2 * id)];
            for number in 0..2 {
                fleet.push(table);
                assert!(fleet.assign(table, number, &servers));
                for server in servers {
                    fleet.load(server, table, number, true);
                }
            }
        }
        fleet
    }

    fn broker(&self) -> Arc<ClusterLeaves> {
        let link = LocalNetwork::default().attach(NodeId(99), Roles::BROKER);
        let (catalog, observed) = (self.catalog.subscribe(), self.observed.subscribe());
        ClusterLeaves::new(link, catalog, observed, SHARDS.clone(), None, RUNTIME.handle().clone())
    }

    fn state(&self) -> Arc<State> {
        self.catalog.borrow().clone()
    }

    /// Whether the catalog accepted the command.
    fn apply(&self, body: Body) -> bool {
        let mut state = State::clone(&self.state());
        let index = state.applied_index() + 1;
        let accepted = state.apply(index, 0, &Command::new(OperationId { session: 1, sequence: index }, body)).is_ok();
        self.catalog.send_replace(Arc::new(state));
        accepted
    }

    fn push(&self, table: TableIncarnation) {
        let number = self.state().applied_index();
        let (push, segments) =
            (OperationId { session: 2, sequence: number }, vec![super::scatter_tests::segment(number)]);
        let mode = PushMode::Append;
        assert!(self.apply(Body::PushSegments(PushSegments {
            table,
            push,
            part: 0,
            last: true,
            mode,
            segments,
            window_ms: 1
        })));
    }

    fn ordinal(&self, table: TableIncarnation, number: usize) -> SegmentOrdinal {
        self.state().table(table).unwrap().segments().map(|segment| segment.ordinal).take(number + 1).last().unwrap()
    }

    fn assign(&self, table: TableIncarnation, number: usize, servers: &[NodeId]) -> bool {
        self.place(table, number, Target::Servers(servers.to_vec()), Vec::new())
    }

    fn assign_to_slot(&self, table: TableIncarnation, number: usize, servers: &[NodeId]) -> bool {
        let slot = SlotId { partition: 0, index: 0 };
        self.place(table, number, Target::Slot(slot), vec![(slot, servers.to_vec())])
    }

    fn place(&self, table: TableIncarnation, number: usize, target: Target, slots: Vec<(SlotId, Vec<NodeId>)>) -> bool {
        let if_version = self.state().topology().assignment(table).map_or(0, |assignment| assignment.version());
        let segments = vec![(self.ordinal(table, number), target)];
        self.apply(Body::Topology(TopologyChange::Assign(Assign { table, if_version, slots, segments })))
    }

    /// Changes a server's report, which also makes it live.
    fn report(&self, server: NodeId, change: impl FnOnce(&mut ServerReport)) {
        let observed = self.observed.borrow().clone();
        let mut report = observed.servers.get(&server).or(observed.silent.get(&server)).cloned().unwrap_or_default();
        change(Arc::make_mut(&mut report));
        cluster_routing::reports::record(&self.observed, server, report);
    }

    fn load(&self, server: NodeId, table: TableIncarnation, number: usize, is_loaded: bool) {
        let (state, ordinal) = (self.state(), self.ordinal(table, number));
        let generation = state.table(table).unwrap().segment_by_ordinal(ordinal).unwrap().generation;
        self.report(server, |report| {
            let loaded = &mut report.tables.entry(table).or_default().loaded;
            if is_loaded { loaded.insert(ordinal, generation) } else { loaded.remove(ordinal, generation) }
        });
    }

    /// Changes a schema, or creates or drops one half of a table. Two of the names differ only in case.
    fn define(&self, (kind, name, half): (u8, usize, usize)) {
        let (raw, half) = (NAMES[name], ["OFFLINE", "REALTIME"][half]);
        let name = format!("{raw}_{half}");
        let column = format!(r#"{{"name":"c{}","dataType":"INT"}}"#, self.state().applied_index());
        let document = format!(r#"{{"schemaName":"{raw}","dimensionFieldSpecs":[{column}]}}"#);
        if kind == 0 || self.state().schema(raw).is_none() {
            assert!(self.apply(Body::PutSchema(PutSchema { name: raw.to_owned(), document, if_version: None })));
        }
        let document = format!(r#"{{"tableName":"{raw}","tableType":"{half}"}}"#);
        match self.state().table_by_name(&name) {
            _ if kind == 0 => {}
            Some(table) => assert!(self.apply(Body::DropTable(DropTable { table: table.incarnation, window_ms: 1 }))),
            None => _ = self.apply(Body::CreateTable(CreateTable { name, schema: raw.to_owned(), document })),
        }
    }

    fn silence(&self, server: NodeId, keeps_report: bool) {
        self.observed.send_modify(|observed| {
            let Observed { servers, silent } = Arc::make_mut(observed);
            silent.extend(servers.remove_entry(&server));
            silent.retain(|node, _| keeps_report || *node != server);
        });
    }

    fn change(&self, (kind, server, table, number): (u8, u64, u64, usize)) {
        let (node, table) = (NodeId(server), TableIncarnation(table));
        let pair = [node, NodeId(server % SERVERS + 1)];
        match kind {
            0 | 1 => self.load(node, table, number, kind == 0),
            2 => self.report(node, |report| report.draining = !report.draining),
            3 => self.report(node, |report| drop(report.tables.remove(&table))),
            4 | 5 => self.silence(node, kind == 4),
            6 => self.push(table),
            // The catalog refuses some of these for a removed node.
            7 => _ = self.assign(table, number, &pair),
            8 => _ = self.assign_to_slot(table, number, &pair),
            9 | 10 => _ = self.apply(Body::Topology(TopologyChange::SetEnabled { node, enabled: number == 0 })),
            _ => _ = self.apply(Body::Topology(TopologyChange::RemoveNode(node))),
        }
    }
}

fn routed(view: &View, table: u64) -> &Arc<RoutedTable> {
    &view.cluster().unwrap().tables[&TableIncarnation(table)]
}

fn describe(view: &View, table: u64) -> String {
    let (served, routed) = (view.table(TableIncarnation(table)).unwrap(), routed(view, table));
    let routes = [routed.route(None, 0), routed.route(None, 1)];
    format!("{:?} {:?} {} {routes:?}", served.unavailable(), routed.offline, routed.is_local)
}

/// What each spelling of each name means.
fn names(view: &View) -> Vec<String> {
    let spellings = ["events", "Events", "EVENTS", "users"].into_iter();
    let spellings = spellings.flat_map(|raw| ["", "_OFFLINE", "_REALTIME"].map(|suffix| format!("{raw}{suffix}")));
    let meaning = |name: String| {
        let info = TableCatalog::table(view, &name).unwrap().map(|info| (info.name.clone(), info.version));
        let halves: Vec<_> = view.halves(&name).map(|half| (half.table().incarnation, half.table().version)).collect();
        format!("{name} {info:?} {halves:?}")
    };
    let mut names: Vec<_> = spellings.map(meaning).chain(view.table_names()).collect();
    names.sort();
    names
}

proptest! {
    #[test]
    fn updated_names_equal_new_ones(
        steps in prop::collection::vec(prop::collection::vec((0..3u8, 0..3usize, 0..2usize), 1..4), 1..12),
    ) {
        let fleet = Fleet::new();
        let broker = fleet.broker();
        for changes in steps {
            for change in changes {
                fleet.define(change);
            }
            let updated = broker.view();
            prop_assert_eq!(names(&updated), names(&fleet.broker().view()));
            let state = fleet.state();
            prop_assert!(updated.cluster().unwrap().tables.keys().copied().eq(state.tables().map(|of| of.incarnation)));
            for table in state.tables() {
                let halves: Vec<_> = updated.halves(&table.raw_name()).map(|half| half.table().incarnation).collect();
                let expected: Vec<_> = state.resolve(&table.raw_name()).iter().map(|half| half.incarnation).collect();
                prop_assert_eq!(halves, expected);
            }
        }
    }

    #[test]
    fn an_updated_view_equals_a_new_one(
        steps in prop::collection::vec(
            (prop::collection::vec((0..12u8, 1..=SERVERS, 1..=TABLES, 0..3usize), 1..3), any::<bool>()),
            1..20,
        ),
    ) {
        let fleet = Fleet::new();
        let broker = fleet.broker();
        for (changes, is_queried) in steps {
            for change in changes {
                fleet.change(change);
            }
            let (updated, new) = (broker.view(), fleet.broker().view());
            // Routes are built by the first query, which may come many views later.
            for table in (1..=TABLES).filter(|_| is_queried) {
                prop_assert_eq!(describe(&updated, table), describe(&new, table));
            }
        }
    }
}

#[test]
fn a_change_to_a_server_leaves_the_tables_of_other_servers_alone() {
    for kind in 0..12 {
        let fleet = Fleet::new();
        let broker = fleet.broker();
        let before = broker.view();
        fleet.change((kind, 1, 1, 1));
        let after = broker.view();
        assert!((2..=TABLES).all(|table| Arc::ptr_eq(routed(&before, table), routed(&after, table))), "change {kind}");
    }
}

#[test]
fn a_silence_between_two_views_leaves_no_trace() {
    let fleet = Fleet::new();
    let broker = fleet.broker();
    let view = broker.view();
    fleet.silence(NodeId(1), true);
    routed(&view, 1).route(None, 0);
    fleet.report(NodeId(1), |_| ());
    assert_eq!(describe(&broker.view(), 1), describe(&fleet.broker().view(), 1));
}
