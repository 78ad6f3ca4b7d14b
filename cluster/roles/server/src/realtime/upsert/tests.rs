//! Random streams, batches, seals, sorted commits and restarts against a model that handles one row at a time.

use super::*;
use arrow_select::concat::concat_batches;
use cluster_types::{Schema, TableConfig};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::{Value, json};
use shard_plan::eval::value::from_scalars;
use shard_plan::{Scalar, scalar_at};

const TTL: i64 = 6;
const DELETED_TTL: i64 = 2;

#[derive(Debug, Clone, Copy)]
struct Row {
    key: i64,
    times: [Option<i64>; 2],
    amount: Option<i64>,
    deleted: bool,
}

#[derive(Debug, Clone)]
enum Action {
    Consume(Vec<Row>),
    /// Leaves up to this many rows to the next segment.
    Seal(usize),
    Commit {
        sorted: bool,
    },
    Rewrite {
        choice: usize,
        compact: bool,
    },
    Restart {
        with_snapshot: bool,
    },
}

#[derive(Debug, Clone, Copy)]
struct Settings {
    dedup: bool,
    partial: bool,
    drops: bool,
    expires: bool,
    two_times: bool,
    hashed_key: bool,
}

impl Settings {
    fn rules(self) -> KeyRules {
        let types = [
            ("key", "LONG"),
            ("t0", "LONG"),
            ("t1", "LONG"),
            ("amount", "LONG"),
            ("deleted", "BOOLEAN"),
            ("name", "STRING"),
        ];
        let fields: Vec<Value> = types.iter().map(|(name, ty)| json!({"name": name, "dataType": ty})).collect();
        let key = if self.hashed_key { json!(["name", "key"]) } else { json!(["key"]) };
        let schema = json!({"schemaName": "t", "dimensionFieldSpecs": fields, "primaryKeyColumns": key});
        let mut config = json!({"tableName": "t", "tableType": "REALTIME", "tableIndexConfig": {"streamConfigs": {"streamType": "http"}}});
        let expires = i64::from(self.expires);
        config[if self.dedup { "dedupConfig" } else { "upsertConfig" }] = json!({
            "mode": if self.partial { "PARTIAL" } else { "FULL" },
            "partialUpsertStrategies": {"amount": "INCREMENT"},
            "comparisonColumns": if self.two_times { json!(["t0", "t1"]) } else { json!(["t0"]) },
            "dedupTimeColumn": "t0",
            "deleteRecordColumn": "deleted",
            "dropOutOfOrderRecord": self.drops,
            "metadataTTL": TTL * expires,
            "deletedKeysTTL": DELETED_TTL * expires,
        });
        let config = TableConfig::from_json(&config.to_string()).unwrap();
        KeyRules::of(&config, &Schema::from_json(&schema.to_string()).unwrap()).unwrap().unwrap()
    }

    /// The visible rows after `stream`.
    fn model(self, stream: &[Row]) -> Vec<Row> {
        let (mut latest, mut forgotten, mut watermark) = (BTreeMap::<i64, Row>::new(), Vec::new(), 0);
        for mut row in stream.iter().copied() {
            let ttl = |old: &Row| if old.deleted && !self.dedup { DELETED_TTL } else { TTL };
            let expired = latest.extract_if(.., |_, old| self.expires && old.times[0] < Some(watermark - ttl(old)));
            forgotten.extend(expired.map(|(_, old)| old));
            if let Some(old) = latest.get(&row.key) {
                if self.dedup || (0..2).any(|at| row.times[at].is_some() && row.times[at] < old.times[at]) {
                    continue;
                }
                row.times = [0, 1].map(|at| row.times[at].or(old.times[at]));
                if self.partial && !old.deleted && !row.deleted {
                    row.amount = [old.amount, row.amount].into_iter().flatten().reduce(|a, b| a + b);
                }
            }
            watermark = watermark.max(row.times[0].unwrap_or(0));
            latest.insert(row.key, row);
        }
        forgotten.into_iter().chain(latest.into_values()).filter(|row| self.dedup || !row.deleted).collect()
    }
}

fn batch(rows: &[Row]) -> RecordBatch {
    let column = |ty, value: &dyn Fn(&Row) -> Option<Scalar>| {
        from_scalars(ty, &rows.iter().map(|row| value(row).unwrap_or(Scalar::Null(ty))).collect::<Vec<_>>()).unwrap()
    };
    let columns = [
        ("key", column(Type::LONG, &|row| Some(Scalar::Long(row.key)))),
        ("t0", column(Type::LONG, &|row| row.times[0].map(Scalar::Long))),
        ("t1", column(Type::LONG, &|row| row.times[1].map(Scalar::Long))),
        ("amount", column(Type::LONG, &|row| row.amount.map(Scalar::Long))),
        ("deleted", column(Type::BOOLEAN, &|row| row.deleted.then_some(Scalar::Boolean(true)))),
        ("name", column(Type::STRING, &|row| Some(Scalar::String((row.key % 2).to_string().into())))),
    ];
    RecordBatch::try_from_iter_with_nullable(columns.map(|(name, values)| (name, values, true))).unwrap()
}

fn describe(batch: &RecordBatch, row: usize) -> String {
    format!("{:?}", [0, 1, 2, 3].map(|column| scalar_at(&**batch.column(column), Type::LONG, row).unwrap()))
}

struct Stored {
    rows: RecordBatch,
    start: usize,
    offsets: Vec<usize>,
    out_of_order: Vec<u32>,
    /// Set by the commit.
    positions: Option<Vec<u32>>,
}

/// A segment's sequence is its position in `segments`.
struct Replica {
    keys: PrimaryKeys,
    segments: Vec<Stored>,
    stream: Vec<Row>,
    snapshot: Vec<u8>,
}

fn reader(segments: &[Stored]) -> impl Fn(u64, &[ColumnSpec], &[u32]) -> Result<RecordBatch> {
    move |sequence, _, rows| {
        Ok(take_record_batch(&segments[sequence as usize].rows, &UInt32Array::from(rows.to_vec()))?)
    }
}

impl Replica {
    fn open(&mut self, start: usize) {
        self.segments.push(Stored {
            rows: batch(&[]),
            start,
            offsets: Vec::new(),
            out_of_order: Vec::new(),
            positions: None,
        });
        self.consume(start);
    }

    fn consume(&mut self, from: usize) {
        let applied = self.keys.apply(&batch(&self.stream[from..]), &reader(&self.segments)).unwrap();
        let open = self.segments.last_mut().unwrap();
        open.rows = concat_batches(&open.rows.schema(), [&open.rows, &applied.batch]).unwrap();
        open.offsets.extend(applied.kept.iter().map(|row| from + *row as usize));
    }

    fn seal(&mut self, overshoot: usize) {
        let next_sequence = self.segments.len() as u64;
        let open = self.segments.last_mut().unwrap();
        let rows = open.offsets.len().saturating_sub(overshoot);
        let offsets = open.offsets.split_off(rows);
        let start = offsets.first().copied().unwrap_or(self.stream.len());
        let next = Stored {
            rows: open.rows.slice(rows, offsets.len()),
            start,
            offsets,
            out_of_order: Vec::new(),
            positions: None,
        };
        open.rows = open.rows.slice(0, rows);
        open.out_of_order = self.keys.seal(rows as u32, next_sequence);
        self.segments.push(next);
    }

    fn committed(&self) -> usize {
        self.segments.partition_point(|segment| segment.positions.is_some())
    }

    fn commit(&mut self, sorted: bool) {
        let sequence = self.committed();
        let [segment, _, ..] = &mut self.segments[sequence..] else { return };
        let mut order: Vec<u32> = (0..segment.offsets.len() as u32).collect();
        order.sort_by_key(|row| sorted.then_some(row * 5 % 7));
        let mut positions = order.clone();
        (0..).zip(&order).for_each(|(position, row)| positions[*row as usize] = position);
        segment.rows = take_record_batch(&segment.rows, &UInt32Array::from(order)).unwrap();
        self.keys.commit(sequence as u64, sorted.then_some(&positions[..]));
        segment.positions = Some(positions);
        // Some restarts find a snapshot that lacks the last commit.
        if sequence % 3 != 2 {
            self.snapshot = self.keys.snapshot(|_| 0).unwrap_or_default();
        }
    }

    /// Reverses a committed segment and, if `compact`, drops its replaced rows.
    fn rewrite(&mut self, choice: usize, compact: bool) {
        let Some(sequence) = choice.checked_rem(self.committed()) else { return };
        let (current, segment) = (self.keys.current_rows()[&(sequence as u64)].clone(), &mut self.segments[sequence]);
        let rows = 0..segment.offsets.len() as u32;
        let kept: Vec<u32> = rows.clone().rev().filter(|row| !compact || current.contains(*row)).collect();
        let moves: Vec<_> = rows.map(|row| kept.iter().position(|kept| *kept == row).map(|at| at as u32)).collect();
        segment.offsets.truncate(kept.len());
        segment.out_of_order.retain(|_| !compact);
        segment.positions = Some(segment.positions.iter().flatten().filter_map(|row| moves[*row as usize]).collect());
        segment.rows = take_record_batch(&segment.rows, &UInt32Array::from(kept)).unwrap();
        self.keys.replace(sequence as u64, &moves);
        self.snapshot = self.keys.snapshot(|_| 0).unwrap_or_default();
    }

    fn restart(&mut self, with_snapshot: bool) {
        let rules = self.keys.rules.clone();
        let mut snapshot =
            snapshot::decode(rules.fingerprint(), &self.snapshot).filter(|_| with_snapshot).unwrap_or_default();
        let start = self.segments.split_off(self.committed())[0].start;
        self.keys = PrimaryKeys::new(rules, 0);
        for (sequence, segment) in (0..).zip(&self.segments) {
            let (positions, read) = (segment.positions.as_deref().unwrap(), reader(&self.segments));
            if let Some(current) = snapshot.remove(&sequence) {
                self.keys.restore(positions, current, &read).unwrap();
            } else {
                let late = segment.out_of_order.iter().map(|row| positions[*row as usize]).collect();
                self.keys.replay(positions, &late, &read).unwrap();
                self.keys.commit(sequence, Some(positions));
            }
            self.keys.seal(positions.len() as u32, sequence + 1);
        }
        self.open(start);
    }

    fn visible(&self) -> Vec<String> {
        let (validity, mut visible) = (self.keys.validity(), Vec::new());
        for (sequence, segment) in (0..).zip(&self.segments) {
            let is_valid = |row: &usize| validity.as_ref().is_none_or(|all| all[&sequence].is_valid(*row as u32));
            visible.extend((0..segment.offsets.len()).filter(is_valid).map(|row| describe(&segment.rows, row)));
        }
        visible.sort();
        visible
    }
}

fn action() -> impl Strategy<Value = Action> {
    let row = (-4..4i64, 0..6i64, any::<bool>(), prop::option::weighted(0.8, 1..1000i64), prop::bool::weighted(0.15))
        .prop_map(|(key, time, second, amount, deleted)| Row {
            key,
            times: [Some(time), second.then_some(time)],
            amount,
            deleted,
        });
    prop_oneof![
        4 => prop::collection::vec(row, 1..12).prop_map(Action::Consume),
        2 => (0..8usize).prop_map(Action::Seal),
        2 => any::<bool>().prop_map(|sorted| Action::Commit { sorted }),
        2 => (0..50usize, any::<bool>()).prop_map(|(choice, compact)| Action::Rewrite { choice, compact }),
        1 => any::<bool>().prop_map(|with_snapshot| Action::Restart { with_snapshot }),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, rng_seed: RngSeed::Fixed(33), ..ProptestConfig::default() })]

    #[test]
    fn visible_rows_equal_the_model(
        dedup in prop::bool::weighted(0.15),
        flags in any::<[bool; 5]>(),
        actions in prop::collection::vec(action(), 1..50),
    ) {
        let [partial, drops, expires, two_times, hashed_key] = flags;
        let settings = Settings { dedup, partial, drops, expires, two_times: two_times && !expires, hashed_key };
        let keys = PrimaryKeys::new(settings.rules(), 0);
        let mut replica = Replica { keys, segments: Vec::new(), stream: Vec::new(), snapshot: Vec::new() };
        replica.open(0);
        let mut needs_snapshot = false;
        for action in actions {
            match action {
                Action::Consume(rows) => {
                    let from = replica.stream.len();
                    replica.stream.extend(rows.into_iter().map(|row| {
                        let time = row.times[0].map(|time| time + from as i64 / 4);
                        let second = settings.two_times && row.times[1].is_some();
                        Row { times: if second { [None, time] } else { [time, None] }, ..row }
                    }));
                    replica.consume(from);
                }
                Action::Seal(overshoot) => replica.seal(overshoot),
                Action::Commit { sorted } => replica.commit(sorted),
                Action::Rewrite { choice, compact } => {
                    replica.rewrite(choice, compact);
                    // Removed rows may have advanced the watermark, so a replay without them expires keys later.
                    needs_snapshot |= compact && expires;
                }
                Action::Restart { with_snapshot } => replica.restart(with_snapshot || needs_snapshot),
            }
            let model = batch(&settings.model(&replica.stream));
            let mut expected: Vec<_> = (0..model.num_rows()).map(|row| describe(&model, row)).collect();
            expected.sort();
            prop_assert_eq!(replica.visible(), expected);
        }
    }
}
