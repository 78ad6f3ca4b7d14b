//! A model of a hybrid table, in which every event must count once whatever tasks, pushes and retention do.

use super::*;
use cluster_catalog::command::{CreateTable, Finalize, PushSegments, PutSchema};
use cluster_catalog::{Command, PushMode};
use cluster_types::{ClusterId, Generation, OperationId, SegmentOrdinal};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

const DAY: i64 = 24;
const PARTITIONS: usize = 3;
/// When all segments are pushed and committed.
const NOW: i64 = 1000 * DAY;
const FAR_FUTURE: i64 = NOW + 2 * FUTURE_MS;

/// A time, and the event that it counts for.
type Row = (Option<i64>, usize);

#[derive(Debug, Clone)]
enum Step {
    Append {
        partition: usize,
        time: Option<i64>,
    },
    Commit {
        partition: usize,
    },
    Move {
        bucket: i64,
        round: i64,
    },
    /// A batch job pushes the events of some days after those that the OFFLINE half has.
    Push {
        skipped_days: i64,
        days: i64,
    },
    MergeOffline {
        round: i64,
    },
    MergeRealtime,
    Retention,
}

#[derive(Default)]
struct Model {
    events: Vec<Option<i64>>,
    consuming: [Vec<Row>; PARTITIONS],
    sequences: [u64; PARTITIONS],
    realtime: Vec<(Segment, Vec<Row>)>,
    offline: Vec<(Segment, Vec<Row>)>,
    watermark: Watermark,
    /// A batch job has these times, so no more events arrive for them.
    pushed: TimeRanges,
    merges: usize,
}

fn segment(name: String, rows: Vec<Row>) -> (Segment, Vec<Row>) {
    let times = || rows.iter().filter_map(|row| row.0);
    let segment = Segment {
        name: name.into(),
        ordinal: SegmentOrdinal(0),
        generation: Generation(0),
        key: "".into(),
        rows: rows.len() as u64,
        bytes: 0,
        digest: String::new(),
        min_time_ms: times().min(),
        max_time_ms: times().max(),
        partition: None,
        schema_version: 1,
        index_version: 1,
        inputs: Vec::new(),
        created_ms: NOW,
        pushed_ms: NOW,
        visible_since: TableVersion(0),
    };
    (segment, rows)
}

fn rounded((time, event): Row, round: i64) -> Row {
    (time.map(|time| time - time.rem_euclid(round)), event)
}

fn offline_answers(split: &Split<'_>, time: Option<i64>) -> bool {
    time.map_or(split.null_times() != Some(NullTimes::Stream), |time| split.offline_times().covers(time, time))
}

fn stream_answers(split: &Split<'_>, segment: &str, time: Option<i64>) -> bool {
    let is_replaced = time.is_some_and(|time| split.replaced_times().covers(time, time));
    !offline_answers(split, time) || !(is_replaced || split.watermark.lists(segment))
}

impl Model {
    fn split(&self) -> Split<'_> {
        Split {
            watermark: self.watermark.clone(),
            survey: Some(PushSurvey::default()),
            offline: self.offline.iter().map(|of| &of.0).collect(),
            realtime: self.realtime.iter().map(|of| &of.0).collect(),
            push_period_ms: DAY,
            fixed_ms: None,
        }
    }

    fn consuming_name(&self, partition: usize) -> String {
        format!("t__{partition}__{}__20260101T0000Z", self.sequences[partition])
    }

    /// The events that a query sees.
    fn query(&self) -> Vec<usize> {
        let split = self.split();
        let committed = self.realtime.iter().map(|(segment, rows)| (segment.name.to_string(), rows));
        let consuming = self.consuming.iter().enumerate().map(|(at, rows)| (self.consuming_name(at), rows));
        let offline = self.offline.iter().flat_map(|of| &of.1).filter(|row| offline_answers(&split, row.0));
        let mut events: Vec<_> = offline.map(|row| row.1).collect();
        for (name, rows) in committed.chain(consuming) {
            events.extend(rows.iter().filter(|row| stream_answers(&split, &name, row.0)).map(|row| row.1));
        }
        events.sort_unstable();
        events
    }

    fn commit(&mut self, partition: usize) {
        let rows = std::mem::take(&mut self.consuming[partition]);
        if !rows.is_empty() {
            self.realtime.push(segment(self.consuming_name(partition), rows));
            self.sequences[partition] += 1;
        }
    }

    /// Returns whether there was anything to do.
    fn move_bucket(&mut self, bucket: i64, round: i64) -> bool {
        let before = self.split();
        let due = before.next_to_move_ms().map(|first| first - first.rem_euclid(bucket) + bucket);
        let late = before.watermark.moved_ms().filter(|_| before.has_late_rows());
        let Some(end) = due.filter(|end| *end <= NOW).or(late) else { return false };
        let after = before.moved_until(end, (0..).zip(self.sequences).collect());
        let (mut copied, mut watermark) = (Vec::new(), after.watermark.clone());
        for (segment, rows) in &self.realtime {
            let has_new_nulls = !before.watermark.lists(&segment.name) && rows.iter().any(|row| row.0.is_none());
            if !before.needs_copy(&after)(segment) && !has_new_nulls {
                continue;
            }
            for row in rows {
                if stream_answers(&after, &segment.name, row.0) {
                    watermark.note_remaining(row.0);
                } else if stream_answers(&before, &segment.name, row.0)
                    && !row.0.is_some_and(|time| after.replaced_times().covers(time, time))
                {
                    copied.push(rounded(*row, round));
                }
            }
        }
        self.watermark = watermark;
        self.offline.extend((!copied.is_empty()).then(|| segment(String::new(), copied)));
        true
    }

    fn push(&mut self, skipped_days: i64, days: i64) {
        let split = self.split();
        let (start, first) = match (split.pushed(), split.watermark.moved_ms()) {
            (Some(_), _) => (self.pushed.ranges().last().unwrap().end, None),
            (None, Some(moved)) => {
                (moved.max(self.pushed.ranges().last().map_or(0, |of| of.end)) + skipped_days * DAY, None)
            }
            (None, None) => (0, Some(i64::MIN)),
        };
        let times = first.unwrap_or(start)..start + days * DAY;
        let is_pushed = |row: &Row| row.0.is_some_and(|time| times.contains(&time));
        let rows: Vec<Row> = self.events.iter().copied().zip(0..).filter(is_pushed).collect();
        if !rows.is_empty() {
            self.offline.push(segment(String::new(), rows));
            self.pushed = self.pushed.with([times]);
        }
    }

    fn apply(&mut self, step: &Step) {
        match *step {
            Step::Append { time: Some(time), .. } if self.pushed.covers(time, time) => {}
            Step::Append { partition, time } => {
                self.consuming[partition].push((time, self.events.len()));
                self.events.push(time);
            }
            Step::Commit { partition } => self.commit(partition),
            Step::Move { bucket, round } => drop(self.move_bucket(bucket, round)),
            Step::Push { skipped_days, days } => self.push(skipped_days, days),
            Step::MergeOffline { round } => {
                let (split, times) = (self.split(), self.split().offline_times());
                let span =
                    |of: &Segment| Some((of.min_time_ms? / round * round, of.max_time_ms? / round * round + round));
                let inside = |of: &(Segment, _)| span(&of.0).filter(|(start, end)| times.covers(*start, end - 1));
                let Some((at, (_, end))) =
                    self.offline.iter().map(inside).enumerate().rev().find_map(|of| Some((of.0, of.1?)))
                else {
                    return;
                };
                self.watermark = split.rolled_up_until(end);
                let rows = self.offline[at].1.iter().map(|row| rounded(*row, round)).collect();
                self.offline[at] = segment(String::new(), rows);
            }
            Step::MergeRealtime => {
                for is_listed in [true, false] {
                    let watermark = &self.watermark;
                    let inputs = self.realtime.extract_if(.., |of| watermark.lists(&of.0.name) == is_listed);
                    let rows: Vec<_> = inputs.flat_map(|of| of.1).collect();
                    self.merges += 1;
                    let name = format!("merged_{}", self.merges);
                    self.realtime.extend((!rows.is_empty()).then(|| segment(name.clone(), rows)));
                    if is_listed {
                        self.watermark.list([name]);
                    }
                }
            }
            Step::Retention => {
                let uncopied: BTreeSet<_> = self.split().uncopied().map(|segment| segment.name.clone()).collect();
                // Rows without a time expire with a segment whose other rows were replaced.
                let has_nulls = |of: &(Segment, Vec<Row>)| of.1.iter().any(|row| row.0.is_none());
                let watermark = &self.watermark;
                self.realtime
                    .retain(|of| uncopied.contains(&of.0.name) || (has_nulls(of) && !watermark.lists(&of.0.name)));
            }
        }
    }
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let time = prop_oneof![20 => (0..12 * DAY).prop_map(Some), 1 => Just(None), 1 => Just(Some(FAR_FUTURE)), 1 => Just(Some(-NOW))];
    let period = || prop::sample::select(vec![1, 5, DAY, 2 * DAY]);
    let step = prop_oneof![
        12 => (0..PARTITIONS, time).prop_map(|(partition, time)| Step::Append { partition, time }),
        4 => (0..PARTITIONS).prop_map(|partition| Step::Commit { partition }),
        3 => (period(), period()).prop_map(|(bucket, round)| Step::Move { bucket, round }),
        1 => (0..3_i64, 1..4_i64).prop_map(|(skipped_days, days)| Step::Push { skipped_days, days }),
        1 => period().prop_map(|round| Step::MergeOffline { round }),
        1 => Just(Step::MergeRealtime),
        2 => Just(Step::Retention),
    ];
    vec(step, 0..120)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn every_event_counts_once_and_is_moved_in_the_end(steps in steps()) {
        let mut model = Model::default();
        for step in &steps {
            model.apply(step);
            prop_assert_eq!(model.query(), Vec::from_iter(0..model.events.len()), "after {:?}", step);
        }

        // An event after all pushed ones, so that the task passes them.
        model.apply(&Step::Append { partition: 0, time: Some(NOW - DAY) });
        (0..PARTITIONS).for_each(|partition| model.commit(partition));
        let runs = (0..100).take_while(|_| model.move_bucket(DAY, 1)).count();
        prop_assert!(runs <= 20, "{} runs for 14 days with rows", runs);
        prop_assert_eq!(model.query(), Vec::from_iter(0..model.events.len()));
        prop_assert!(model.split().uncopied().all(|segment| segment.max_time_ms.is_none_or(|max| max == FAR_FUTURE)));
    }
}

/// The catalog of a cluster at feature level 4, with the tables 1 (OFFLINE) and 2 (REALTIME).
struct Catalog(State);

impl Catalog {
    fn new() -> Catalog {
        let mut catalog = Catalog(State::new(ClusterId([7; 16])));
        catalog.apply(Body::Finalize(Finalize { level: 4 }));
        let document = r#"{"schemaName": "t", "dimensionFieldSpecs": [{"name": "ts", "dataType": "LONG"}]}"#.into();
        catalog.apply(Body::PutSchema(PutSchema { name: "t".into(), document, if_version: None }));
        for half in ["OFFLINE", "REALTIME"] {
            let document = format!(r#"{{"tableName": "t", "tableType": "{half}"}}"#);
            catalog.apply(Body::CreateTable(CreateTable { name: format!("t_{half}"), schema: "t".into(), document }));
        }
        catalog
    }

    fn apply(&mut self, body: Body) {
        let index = self.0.applied_index() + 1;
        let command = Command::new(OperationId { session: 1, sequence: index }, body);
        self.0.apply(index, 100 * FUTURE_MS + index as i64, &command).unwrap();
    }

    fn add(&mut self, table: u64, name: &str, min: i64, max: i64) {
        let segment = serde_json::json!({"name": name, "key": name, "rows": 1, "bytes": 1, "digest": "00",
            "min_time_ms": min, "max_time_ms": max, "schema_version": 1, "index_version": 1});
        let (table, push) = (TableIncarnation(table), OperationId { session: 2, sequence: self.0.applied_index() });
        let (mode, segments) = (PushMode::Append, vec![serde_json::from_value(segment).unwrap()]);
        self.apply(Body::PushSegments(PushSegments { table, push, part: 0, last: true, mode, segments, window_ms: 0 }));
    }

    /// Writes what the task of release 26a625b does.
    fn move_on_older_node(&mut self, end_ms: i64) {
        let namespace = "task.table.2.RealtimeToOfflineSegmentsTask".into();
        let value = Some(end_ms.to_string());
        self.apply(Body::PutRecord(PutRecord { namespace, key: "watermarkMs".into(), value, if_version: None }));
    }

    fn hybrid(&self) -> Hybrid<'_> {
        Hybrid::of(&self.0, self.0.table(TableIncarnation(1)).unwrap()).unwrap()
    }

    fn uncopied(&self) -> Vec<&str> {
        self.hybrid().split.uncopied().map(|segment| &*segment.name).collect()
    }
}

#[test]
fn old_and_new_nodes_take_turns_at_the_watermark() {
    const DAY_MS: i64 = 24 * HOUR_MS;
    let [first, second, late] = [0, 1, 2].map(|sequence| format!("t__0__{sequence}__20260101T0000Z"));
    let mut catalog = Catalog::new();
    catalog.add(2, &first, 0, 2 * DAY_MS - 1);
    catalog.add(2, &second, 2 * DAY_MS, 4 * DAY_MS - 1);
    catalog.add(1, "rolled_up", 0, 2 * DAY_MS - HOUR_MS);
    catalog.move_on_older_node(2 * DAY_MS);
    catalog.add(2, &late, DAY_MS + 5, DAY_MS + 9);
    let split = catalog.hybrid().split;
    assert_eq!((split.boundary_ms(), split.next_to_move_ms()), (Some(2 * DAY_MS), Some(2 * DAY_MS)));
    assert!(split.has_late_rows());
    assert_eq!(catalog.uncopied(), [&second, &late]);

    let changes = catalog.hybrid().put_watermark(&catalog.hybrid().moved_until(3 * DAY_MS).watermark);
    catalog.apply(Body::Transaction(changes));
    assert_eq!(catalog.uncopied(), [&second]);
    let time = catalog.0.record("task.table.2.RealtimeToOfflineSegmentsTask", "watermarkMs").unwrap();
    assert_eq!(time.value, (3 * DAY_MS).to_string());

    catalog.move_on_older_node(4 * DAY_MS);
    assert_eq!((catalog.hybrid().split.boundary_ms(), catalog.uncopied()), (Some(4 * DAY_MS), vec![]));
}

#[test]
fn an_older_node_moves_neither_deleted_segments_nor_null_times() {
    let [deleted, kept, last] = [0, 1, 2].map(|sequence| format!("t__0__{sequence}__20260101T0000Z"));
    let mut catalog = Catalog::new();
    catalog.add(2, &kept, 0, 9);
    catalog.add(1, "moved", 0, 9);
    catalog.move_on_older_node(10);
    let moved_at_ms = catalog.0.log_time_ms();
    for has_new_node_moved in [false, true] {
        let hybrid = catalog.hybrid();
        assert_eq!(hybrid.split.watermark.decides_null_times(), has_new_node_moved);
        assert_eq!(hybrid.first_untracked_ms(&deleted, moved_at_ms - 1, 3..6), Some(3));
        assert_eq!(hybrid.first_untracked_ms(&deleted, moved_at_ms - 1, 10..12), None);
        assert_eq!(hybrid.first_untracked_ms(&last, moved_at_ms + 1, 3..6), Some(3));
        assert_eq!(hybrid.first_untracked_ms(&kept, moved_at_ms + 1, 0..10), None);
        let changes = hybrid.put_watermark(&hybrid.moved_until(20).watermark);
        catalog.apply(Body::Transaction(changes));
    }
}
