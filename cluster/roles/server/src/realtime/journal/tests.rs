use super::*;
use arrow_array::cast::AsArray;
use arrow_array::types::Int64Type;
use arrow_array::{ArrayRef, Int64Array, RecordBatch, StringArray};
use cluster_catalog::topology::NodeSpec;
use cluster_catalog::{Command, State as Catalog};
use cluster_types::{ClusterId, NodeAddress, OperationId, Roles, TableIncarnation};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::{Value, json};
use std::sync::Arc;

const TABLE: TableIncarnation = TableIncarnation(1);
const TOPIC: Option<&str> = Some("x");
const REPLICAS: [NodeId; 1] = [NodeId(1)];

/// One replica of a partition that starts at offset 0.
struct Fixture {
    dir: tempfile::TempDir,
    journal: Journal,
    catalog: Catalog,
    offset: u64,
    /// Counts resets. Rows hold it, so that a replay of those from before a reset shows.
    run: i64,
}

/// Some messages give no row, and some give two.
fn row_offsets(start: u64, end: u64) -> Vec<u64> {
    (start..end).flat_map(|offset| std::iter::repeat_n(offset, [1, 1, 0, 1, 2][offset as usize % 5])).collect()
}

fn secret(run: i64, offset: u64) -> String {
    format!("<{run}:{offset}>")
}

impl Fixture {
    fn new() -> Fixture {
        let dir = tempfile::tempdir().unwrap();
        let journal = Journal::new(dir.path(), 0);
        let mut this = Fixture { dir, journal, catalog: Catalog::new(ClusterId([7; 16])), offset: 0, run: 0 };
        let address = NodeAddress { ip: [127, 0, 0, 1].into(), query: 1, control: 0, bulk: 0 };
        this.apply(json!({"topology": {"registerNode": NodeSpec::new(NodeId(1), Roles::SERVER, "a", address)}}));
        this.apply(json!({"finalize": {"level": 2}}));
        this.apply(json!({"putSchema": {"name": "t", "document": r#"{"schemaName":"t","dimensionFieldSpecs":[{"name":"a","dataType":"INT"}]}"#}}));
        this.apply(json!({"createTable": {"name": "t_REALTIME", "schema": "t", "document": "{}"}}));
        this.change(
            "addPartitions",
            json!({"partitions": [{"id": 0, "sequence": 0, "start": {"offset": 0, "topicId": TOPIC}}]}),
        );
        let slots = json!([[{"partition": 0, "index": 0}, REPLICAS]]);
        this.apply(json!({"topology": {"assign": {"table": TABLE, "if_version": 0, "slots": slots, "segments": []}}}));
        this
    }

    fn apply(&mut self, body: Value) {
        let index = self.catalog.applied_index() + 1;
        let command = Command::new(OperationId { session: 1, sequence: index }, serde_json::from_value(body).unwrap());
        self.catalog.apply(index, index as i64, &command).unwrap();
    }

    fn change(&mut self, kind: &str, mut fields: Value) {
        fields["table"] = json!(TABLE);
        self.apply(json!({"realtime": {kind: fields}}));
    }

    fn stream(&self) -> &Stream {
        self.catalog.table(TABLE).unwrap().stream()
    }

    fn open(&self) -> ReadOffset {
        start_of(&self.stream().partition(0).unwrap().consuming)
    }

    fn consume(&mut self, messages: u64) {
        let (start, end) = (self.offset, self.offset + messages);
        let offsets = row_offsets(start, end);
        let runs: ArrayRef = Arc::new(Int64Array::from(vec![self.run; offsets.len()]));
        let secrets: ArrayRef = Arc::new(StringArray::from_iter_values(offsets.iter().map(|at| secret(self.run, *at))));
        let rows =
            RecordBatch::try_from_iter([("run", runs), ("secret", secrets)]).ok().filter(|_| !offsets.is_empty());
        let entry = Entry { start, end, last_message_ms: Some(end as i64), leader_epoch: Some(3), offsets, rows };
        let header = Header {
            start: self.open().at(start),
            topic_id: TOPIC.map(str::to_owned),
            versions: (1, 1),
            recovery_epoch: 0,
        };
        self.journal.append(header, &entry).unwrap();
        self.offset = end;
    }

    /// Seals and commits the open segment.
    fn commit(&mut self, end: u64) {
        let ReadOffset { sequence, segment_start: start, .. } = self.open();
        self.change(
            "seal",
            json!({"partition": 0, "sequence": sequence, "node": NodeId(1), "start": start, "end": end, "rows": 0}),
        );
        if end > start {
            self.change("commit", json!({"partition": 0, "sequence": sequence, "node": NodeId(1), "uploaded": false}));
        }
    }

    fn restart(&mut self) {
        self.journal = Journal::new(self.dir.path(), 0);
    }

    /// The offset that a replay reaches, and the offsets of its rows.
    fn replay(&self) -> (u64, Vec<u64>) {
        let (mut at, mut offsets) = (self.open(), Vec::new());
        while let Some((_, entry)) = self.journal.read(self.stream(), &at, TOPIC).unwrap() {
            if let Some(rows) = &entry.rows {
                assert!(rows.column(0).as_primitive::<Int64Type>().values().iter().all(|run| *run == self.run));
                let secrets = rows.column(1).as_string::<i32>().iter().flatten().map(str::to_owned);
                assert!(secrets.eq(entry.offsets.iter().map(|offset| secret(self.run, *offset))));
            }
            let exported = self.journal.export(self.stream(), &at, TOPIC).unwrap();
            assert_eq!(
                Contents::parse(&exported).unwrap().unwrap().merge_from(at.offset).unwrap().as_ref(),
                Some(&entry)
            );
            offsets.extend(entry.offsets);
            at = at.at(entry.end);
        }
        (at.offset, offsets)
    }

    fn stored(&self) -> String {
        let files = fs::read_dir(&self.journal.dir).into_iter().flatten();
        files.map(|file| String::from_utf8_lossy(&fs::read(file.unwrap().path()).unwrap()).into_owned()).collect()
    }

    fn is_trusted(&self) -> bool {
        self.journal.history().unwrap().replicas.is_some()
    }
}

#[derive(Debug, Clone)]
enum Step {
    Consume(u64),
    /// Leaves this many messages for the next segment.
    Commit(u64),
    Reset(u64),
    Maintain,
    Restart,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        12 => (1..30u64).prop_map(Step::Consume),
        2 => (0..40u64).prop_map(Step::Commit),
        1 => (0..100u64).prop_map(Step::Reset),
        2 => Just(Step::Maintain),
        1 => Just(Step::Restart),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn a_replay_gives_the_uncommitted_rows_and_maintenance_erases_the_others(steps in prop::collection::vec(step(), 1..60)) {
        let mut this = Fixture::new();
        for step in steps {
            match step {
                Step::Consume(messages) => this.consume(messages),
                Step::Commit(left) => this.commit(this.offset.saturating_sub(left).max(this.open().offset)),
                Step::Reset(offset) => {
                    this.change("reset", json!({"positions": [[0, {"offset": offset, "topicId": TOPIC}]], "discard": false}));
                    this.commit(this.open().offset.midpoint(this.offset));
                    (this.offset, this.run) = (offset, this.run + 1);
                }
                Step::Maintain => {
                    this.journal.maintain(this.stream(), 0).unwrap();
                    let stored = this.stored();
                    prop_assert!((0..this.open().offset).all(|offset| !stored.contains(&secret(this.run, offset))));
                    prop_assert!(this.run == 0 || (0..2000).step_by(5).all(|offset| !stored.contains(&secret(this.run - 1, offset))));
                }
                Step::Restart => this.restart(),
            }
            prop_assert_eq!(this.replay(), (this.offset, row_offsets(this.open().offset, this.offset)));
        }
    }
}

#[test]
fn an_interrupted_write_keeps_the_marker_and_any_damage_withdraws_it() {
    let mut this = Fixture::new();
    this.consume(5);
    let path = this.journal.path(0);
    let first = fs::read(&path).unwrap().len();
    this.consume(5);
    this.journal.mark_complete(&REPLICAS).unwrap();
    let marker_path = this.journal.dir.join(marker::FILE);
    let (whole, marker) = (fs::read(&path).unwrap(), fs::read(&marker_path).unwrap());

    for length in (first..whole.len()).step_by(37) {
        fs::write(&path, &whole[..length]).unwrap();
        this.restart();
        assert!(this.is_trusted() && this.replay().0 == 5, "length {length}");
    }
    for at in (0..40).chain(first..first + 16).chain((40..whole.len()).step_by(53)) {
        let mut damaged = whole.clone();
        damaged[at] ^= 4;
        fs::write(&path, &damaged).unwrap();
        fs::write(&marker_path, &marker).unwrap();
        this.restart();
        assert!(!this.is_trusted() && this.replay().0 == if at < first { 0 } else { 5 }, "byte {at}");
    }
}

#[test]
fn after_a_reboot_only_a_closed_journal_is_trusted() {
    let mut this = Fixture::new();
    let reboot = |this: &mut Fixture| {
        let path = this.journal.dir.join(marker::FILE);
        let mut marker: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
        marker["bootId"] = json!("an earlier boot");
        fs::write(path, marker.to_string()).unwrap();
        this.restart();
    };
    this.consume(5);
    this.journal.mark_complete(&REPLICAS).unwrap();
    this.journal.close().unwrap();
    reboot(&mut this);
    assert!(this.is_trusted());
    this.consume(5);
    reboot(&mut this);
    assert!(!this.is_trusted());
    assert_eq!(this.replay().0, 10);
}

#[test]
fn a_failed_write_is_reported_and_leaves_a_gap_that_a_restart_notices() {
    let mut this = Fixture::new();
    this.consume(5);
    this.journal.mark_complete(&REPLICAS).unwrap();
    this.restart();
    assert!(this.is_trusted());
    fs::create_dir(this.journal.path(1)).unwrap();
    this.consume(5);
    this.journal.mark_complete(&REPLICAS).unwrap();
    assert!(this.journal.write_error().is_some() && !this.journal.dir.join(marker::FILE).exists());

    fs::remove_dir(this.journal.path(1)).unwrap();
    this.consume(5);
    this.journal.mark_complete(&REPLICAS).unwrap();
    assert_eq!(this.journal.write_error(), None);
    this.restart();
    assert_eq!((this.replay().0, this.journal.history().unwrap().end), (5, Some(this.open().at(15))));
}

#[test]
fn a_file_of_format_version_1_is_read() {
    let mut this = Fixture::new();
    fs::create_dir_all(&this.journal.dir).unwrap();
    fs::write(this.journal.path(0), include_bytes!("version-1.bin")).unwrap();
    this.restart();
    assert_eq!(this.replay(), (12, row_offsets(0, 12)));
}

#[test]
fn a_catalog_recovery_drops_the_rows_of_segments_that_it_lost() {
    let mut this = Fixture::new();
    this.consume(10);
    let backup = this.stream().clone();
    this.commit(10);
    this.consume(10);

    // The same epoch means that this server's catalog is only behind.
    this.journal.maintain(&backup, 0).unwrap();
    assert!(this.stored().contains(&secret(0, 15)));
    this.journal.maintain(&backup, 1).unwrap();
    assert!(this.stored().contains(&secret(0, 5)));
    assert!(!this.stored().contains(&secret(0, 15)));
}
