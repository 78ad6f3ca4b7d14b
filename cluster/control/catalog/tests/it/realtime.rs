//! The rules of seal and commit, and the stored form of stream state.

use cluster_catalog::realtime::{EventKind, Partition, ReadOffset, SEALED_MAX, file_key};
use cluster_catalog::topology::NodeSpec;
use cluster_catalog::{Command, Rejection, State};
use cluster_types::{NodeAddress, NodeId, Roles, TableIncarnation};
use serde_json::{Value, json};

use crate::support::{CLUSTER, operation, put_schema};

const TABLE: TableIncarnation = TableIncarnation(1);

/// Partition 0 starts at offset 10 on servers 1 and 2. Commands are written in their stored form.
struct Fixture(State);

impl Fixture {
    fn new() -> Fixture {
        let mut this = Fixture(State::new(CLUSTER));
        for id in 1..=3 {
            let address = NodeAddress { ip: [127, 0, 0, 1].into(), query: id, control: 0, bulk: 0 };
            let spec = NodeSpec::new(NodeId(id.into()), Roles::SERVER, "a", address);
            this.apply(json!({"topology": {"registerNode": spec}})).unwrap();
        }
        this.apply(json!(put_schema("t"))).unwrap();
        this.apply(json!({"createTable": {"name": "t_REALTIME", "schema": "t", "document": "{}"}})).unwrap();
        let add = json!({"partitions": [{"id": 0, "sequence": 0, "start": {"offset": 10, "topicId": "x"}}]});
        assert!(this.change("addPartitions", add.clone()).unwrap_err().to_string().contains("needs level 2"));
        this.apply(json!({"finalize": {"level": 2}})).unwrap();
        this.change("addPartitions", add).unwrap();
        let slots = json!([[{"partition": 0, "index": 0}, [NodeId(1), NodeId(2)]]]);
        this.apply(json!({"topology": {"assign": {"table": TABLE, "if_version": 0, "slots": slots, "segments": []}}}))
            .unwrap();
        this
    }

    /// Continues from a snapshot each time, which must therefore lose nothing.
    fn apply(&mut self, body: Value) -> Result<(), Rejection> {
        let index = self.0.applied_index() + 1;
        let applied = self.0.apply(index, 0, &Command::new(operation(index), serde_json::from_value(body).unwrap()));
        let chunks: Vec<_> = self.0.encode().collect();
        self.0 = State::decode(chunks.iter().map(Vec::as_slice)).unwrap();
        applied.map(drop)
    }

    fn change(&mut self, kind: &str, mut fields: Value) -> Result<(), Rejection> {
        fields["table"] = json!(TABLE);
        self.apply(json!({"realtime": {kind: fields}}))
    }

    fn seal(&mut self, node: u64, sequence: u64, start: u64, end: u64) -> Result<(), Rejection> {
        self.change(
            "seal",
            json!({"partition": 0, "sequence": sequence, "node": NodeId(node), "start": start, "end": end, "rows": 1}),
        )
    }

    fn commit(&mut self, node: u64, sequence: u64, digest: &str, uploaded: bool) -> Result<(), Rejection> {
        let open = self.partition().first_open();
        let file = json!({"name": open.name, "ordinal": open.ordinal, "generation": 0, "rows": 1, "bytes": 1, "digest": digest,
            "key": file_key(CLUSTER, TABLE, open.ordinal, digest), "schema_version": 1, "index_version": 1});
        self.change(
            "commit",
            json!({"partition": 0, "sequence": sequence, "node": NodeId(node), "file": file, "uploaded": uploaded}),
        )
    }

    fn partition(&self) -> &Partition {
        self.0.table(TABLE).unwrap().stream().partition(0).unwrap()
    }

    fn committed(&self) -> Vec<(u64, u64)> {
        self.0.table(TABLE).unwrap().stream().committed(0).map(|(_, of)| (of.start, of.end)).collect()
    }
}

#[test]
fn the_partitions_of_further_streams_need_feature_level_5() {
    let add = |id: u32| json!({"partitions": [{"id": id, "sequence": 0, "start": {"offset": 0}}]});
    let mut catalog = Fixture::new();
    assert!(matches!(catalog.change("addPartitions", add(10_000)), Err(Rejection::Limit { .. })));
    catalog.apply(json!({"finalize": {"level": 5}})).unwrap();
    catalog.change("addPartitions", add(999_999)).unwrap();
    assert!(matches!(catalog.change("addPartitions", add(1_000_000)), Err(Rejection::Limit { .. })));
}

#[test]
fn only_the_first_fitting_seal_of_a_consumer_counts() {
    let mut catalog = Fixture::new();
    for (node, sequence, start, end) in [(3, 0, 10, 20), (1, 1, 10, 20), (1, 0, 11, 20), (1, 0, 10, 9)] {
        catalog.seal(node, sequence, start, end).unwrap_err();
    }
    catalog.commit(1, 0, "aa", true).unwrap_err();
    for sequence in 0..SEALED_MAX as u64 {
        catalog.seal(1, sequence, 10 + sequence, 11 + sequence).unwrap();
        assert!(matches!(catalog.seal(2, sequence, 10 + sequence, 99), Err(Rejection::Conflict { .. })));
    }
    assert!(matches!(catalog.seal(1, 8, 18, 19), Err(Rejection::Limit { .. })));
    catalog.commit(1, 1, "aa", true).unwrap_err();
    assert_eq!(catalog.partition().consuming.name, "t__0__8__19700101T0000Z");
}

#[test]
fn a_commit_needs_the_deep_store_or_two_equal_copies_while_two_servers_are_up() {
    let mut catalog = Fixture::new();
    (0..3).for_each(|sequence| catalog.seal(1, sequence, 10 + sequence, 11 + sequence).unwrap());
    catalog.commit(1, 0, "aa", false).unwrap();
    catalog.commit(1, 0, "aa", false).unwrap_err();
    catalog.commit(2, 0, "bb", false).unwrap();
    assert_eq!(catalog.committed(), []);
    catalog.commit(2, 0, "aa", false).unwrap();
    let buried: Vec<_> = catalog.0.tombstones().flat_map(|tombstone| tombstone.keys()).collect();
    assert!(buried.len() == 1 && buried[0].ends_with("-bb"), "{buried:?}");
    catalog.commit(2, 1, "cc", true).unwrap();
    catalog.apply(json!({"topology": {"setUp": [[NodeId(2), false]]}})).unwrap();
    catalog.commit(1, 2, "dd", false).unwrap();
    assert_eq!(catalog.committed(), [(10, 11), (11, 12), (12, 13)]);
    assert_eq!(catalog.0.table(TABLE).unwrap().stream().local_only().count(), 2);

    catalog.apply(json!({"dropSegments": {"table": TABLE, "window_ms": 0}})).unwrap();
    assert_eq!((catalog.committed(), catalog.partition().consuming.start.offset), (vec![], 13));
}

#[test]
fn every_break_in_the_offsets_is_recorded_and_the_snapshot_keeps_its_format() {
    let mut catalog = Fixture::new();
    let reset = |offset: u64, discard: bool| json!({"positions": [[0, {"offset": offset, "topicId": "y"}]], "discard": discard});
    catalog.change("reset", reset(3, false)).unwrap();
    catalog.seal(1, 0, 10, 20).unwrap();
    [1, 2].into_iter().for_each(|node| catalog.commit(node, 0, "aa", false).unwrap());
    let skip = json!({"partition": 0, "sequence": 1, "node": NodeId(2), "start": 3, "end": 5, "rows": 2, "skip_to": 8});
    catalog.change("seal", skip).unwrap();
    catalog.change("reset", reset(9, true)).unwrap();
    catalog.commit(2, 1, "bb", true).unwrap_err();
    let events = catalog.0.table(TABLE).unwrap().stream().events().map(|e| (e.kind, e.from_offset, e.to_offset));
    let expected =
        [(EventKind::OffsetReset, 20, 3), (EventKind::OffsetsLost, 5, 8), (EventKind::SegmentsDiscarded, 3, 9)];
    assert_eq!(events.collect::<Vec<_>>(), expected);

    catalog.seal(1, 3, 9, 12).unwrap();
    catalog.commit(1, 3, "cc", false).unwrap();
    catalog.change("pause", json!({"comment": "c"})).unwrap();
    catalog.change("setTimeBoundary", json!({"time_ms": 5})).unwrap();
    catalog.change("moveStreamLog", json!({"expected_epoch": 0, "host": NodeId(1)})).unwrap();
    let chunks = catalog.0.encode().map(|chunk| String::from_utf8(chunk).unwrap() + "\n");
    let stored: String = chunks.filter(|chunk| chunk.starts_with(r#"{"Stream""#)).collect();
    let golden = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/stream-level-2.jsonl");
    if std::env::var_os("GAMAY_BLESS").is_some() {
        std::fs::write(golden, &stored).unwrap();
    }
    assert_eq!(stored, std::fs::read_to_string(golden).unwrap());
}

#[test]
fn only_an_in_sync_follower_takes_over_a_log_and_the_old_host_can_then_change_nothing() {
    let mut this = Fixture::new();
    let take_over = |this: &mut Fixture, node: u64, epoch: u64| {
        this.change("takeOverLog", json!({"node": NodeId(node), "expected_epoch": epoch, "keep_host": false}))
    };
    let set = |this: &mut Fixture, node: u64, version: u64, followers: &[NodeId]| {
        this.change(
            "setLogFollowers",
            json!({"node": NodeId(node), "expected_version": version, "followers": followers}),
        )
    };
    assert!(take_over(&mut this, 2, 0).unwrap_err().to_string().contains("needs level 5"));
    this.apply(json!({"finalize": {"level": 5}})).unwrap();
    this.change("moveStreamLog", json!({"expected_epoch": 0, "host": NodeId(1)})).unwrap();
    let first = this.0.log_followers(TABLE);
    assert_eq!(first.nodes, [NodeId(2)]);

    assert!(take_over(&mut this, 3, 1).is_err());
    assert!(set(&mut this, 2, first.version, &[NodeId(2), NodeId(3)]).is_err());
    set(&mut this, 1, first.version, &[NodeId(2), NodeId(3)]).unwrap();
    assert!(matches!(set(&mut this, 1, first.version, &[]), Err(Rejection::Conflict { .. })));

    let second = this.0.log_followers(TABLE);
    take_over(&mut this, 3, 1).unwrap();
    assert!(matches!(take_over(&mut this, 2, 1), Err(Rejection::Conflict { .. })));
    assert!(set(&mut this, 1, second.version, &[]).is_err());
    let third = this.0.log_followers(TABLE);
    assert_eq!(third.nodes, [NodeId(2)]);
    set(&mut this, 2, third.version, &[]).unwrap();
    assert!(take_over(&mut this, 2, 2).is_err());
}

#[test]
fn offsets_compare_across_a_seal_and_start_again_after_a_reset() {
    let mut this = Fixture::new();
    let at = |this: &Fixture, offset| {
        let open = &this.partition().consuming;
        ReadOffset::new(open.sequence, open.start.offset, open.created_ms, offset)
    };
    let has_reached = |this: &Fixture, own, target| this.0.table(TABLE).unwrap().stream().has_reached(0, &own, &target);
    let past_the_seal = at(&this, 100);
    this.seal(2, 0, 10, 90).unwrap();
    assert!(!has_reached(&this, at(&this, 99), past_the_seal));
    assert!(has_reached(&this, at(&this, 100), past_the_seal));
    assert!(!has_reached(&this, past_the_seal, at(&this, 95)));

    // Every command here has the same log time, as after a clock has stepped back.
    this.change("reset", json!({"positions": [[0, {"offset": 20, "topicId": "x"}]], "discard": false})).unwrap();
    this.seal(1, 1, 90, 100).unwrap();
    assert!(has_reached(&this, at(&this, 20), past_the_seal));
    let after_the_reset = at(&this, 50);
    this.seal(1, 2, 20, 40).unwrap();
    assert!(!has_reached(&this, at(&this, 49), after_the_reset));
}
