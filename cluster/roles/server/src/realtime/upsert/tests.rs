//! Random streams, batches, seals, sorted commits, compactions, merges, retention and restarts against a model that
//! handles one row at a time.

use super::*;
use arrow_array::{ArrayRef, Float64Array};
use arrow_select::concat::concat_batches;
use cluster_ingest::stream_segment::WATERMARK_COLUMN;
use cluster_types::feature_level::{LATEST, UPSERT_HISTORY};
use cluster_types::{Schema, TableConfig};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::{Value, json};
use shard_plan::eval::value::from_scalars;
use shard_plan::{Scalar, scalar_at};
use std::ops::Range;

const NOW: i64 = 1_700_000_000_000;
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
        has_watermarks: bool,
    },
    Expire {
        choice: usize,
        keeps_first: bool,
        is_announced: bool,
    },
    Rewrite {
        choice: usize,
        compact: bool,
    },
    Merge {
        choice: usize,
        count: usize,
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
    fn rules(self, level: u32) -> KeyRules {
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
        KeyRules::of(&config, &Schema::from_json(&schema.to_string()).unwrap(), level).unwrap().unwrap()
    }

    /// The visible rows after `stream`, from which retention has removed some offsets on the way.
    fn model(self, stream: &[Row], removals: &[Removal]) -> Vec<Row> {
        let mut model =
            Model { settings: self, latest: BTreeMap::new(), forgotten: Vec::new(), watermark: None, last: None };
        for offset in 0..=stream.len() {
            for removal in removals.iter().filter(|removal| removal.at == offset) {
                model.remove(&removal.offsets);
            }
            if let Some(row) = stream.get(offset) {
                model.add(offset, *row);
            }
        }
        let rows = model.forgotten.into_iter().chain(model.latest.into_values()).map(|accepted| accepted.row);
        rows.filter(|row| self.dedup || !row.deleted).collect()
    }
}

/// Retention took the rows with `offsets` before the message `at` was applied.
struct Removal {
    offsets: Range<usize>,
    at: usize,
}

#[derive(Clone, Copy)]
struct Accepted {
    row: Row,
    offset: usize,
    ttl_start: i64,
}

struct Model {
    settings: Settings,
    latest: BTreeMap<i64, Accepted>,
    forgotten: Vec<Accepted>,
    watermark: Option<i64>,
    last: Option<Accepted>,
}

impl Model {
    fn add(&mut self, offset: usize, mut row: Row) {
        let Settings { dedup, partial, expires, .. } = self.settings;
        let other = self.last.filter(|last| last.row.key != row.key);
        let reached = other.and_then(|other| other.row.times[0].min(row.times[0]));
        let is_wrong_unit = |time: &i64| self.watermark.is_some_and(|now| now >= 1_000_000_000 && *time / 100 >= now);
        let watermark = self.watermark.max(reached.filter(|time| !is_wrong_unit(time)));
        let is_expired = |old: &Accepted| {
            let ttl = if old.row.deleted && !dedup { DELETED_TTL } else { TTL };
            expires && Some(old.ttl_start + ttl) < watermark
        };
        if let Some(Accepted { row: old, .. }) = self.latest.get(&row.key).filter(|old| !is_expired(old)) {
            if dedup || (0..2).any(|at| row.times[at].is_some() && row.times[at] < old.times[at]) {
                return;
            }
            row.times = [0, 1].map(|at| row.times[at].or(old.times[at]));
            if partial && !old.deleted && !row.deleted {
                row.amount = [old.amount, row.amount].into_iter().flatten().reduce(|a, b| a + b);
            }
        }
        self.forgotten.extend(self.latest.extract_if(.., |_, old| is_expired(old)).map(|(_, old)| old));
        let accepted = Accepted { row, offset, ttl_start: watermark.max(row.times[0]).unwrap_or(0) };
        self.latest.insert(row.key, accepted);
        (self.watermark, self.last) = (watermark, Some(accepted));
    }

    fn remove(&mut self, offsets: &Range<usize>) {
        self.latest.retain(|_, old| !offsets.contains(&old.offset));
        self.forgotten.retain(|old| !offsets.contains(&old.offset));
        if self.last.is_some_and(|last| offsets.contains(&last.offset)) {
            (self.watermark, self.last) = (None, None);
        }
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
    hidden: HiddenColumns,
    /// Set by the commit.
    file: Option<File>,
}

struct File {
    /// In arrival order.
    positions: Vec<u32>,
    out_of_order: RoaringBitmap,
    watermarks: Option<Vec<f64>>,
}

impl Stored {
    fn new(rows: RecordBatch, start: usize, offsets: Vec<usize>) -> Stored {
        Stored { rows, start, offsets, hidden: HiddenColumns::default(), file: None }
    }

    fn as_file<'a>(&'a self, sequence: u64, rules: &KeyRules, read: ReadRows<'a>) -> StoredRows<'a> {
        let file = self.file.as_ref().unwrap();
        let is_missing = rules.stores_watermarks() && file.watermarks.is_none();
        let watermarks = if is_missing { Watermarks::Derived } else { Watermarks::Stored };
        StoredRows { sequence, positions: &file.positions, skipped: &file.out_of_order, watermarks, read }
    }
}

struct Replica {
    keys: PrimaryKeys,
    /// By sequence.
    segments: BTreeMap<u64, Stored>,
    stream: Vec<Row>,
    removals: Vec<Removal>,
    snapshot: Vec<u8>,
}

fn reader(segments: &BTreeMap<u64, Stored>) -> impl Fn(u64, &[ColumnSpec], &[u32]) -> Result<RecordBatch> {
    move |sequence, _, rows| {
        let segment = &segments[&sequence];
        let taken = take_record_batch(&segment.rows, &UInt32Array::from(rows.to_vec()))?;
        let stored = segment.file.as_ref().and_then(|file| file.watermarks.as_ref());
        let watermarks: Float64Array = rows.iter().map(|row| Some(stored?[*row as usize])).collect();
        let schema = taken.schema();
        let columns = schema.fields().iter().map(|field| field.name().as_str()).zip(taken.columns().iter().cloned());
        Ok(RecordBatch::try_from_iter(columns.chain([(WATERMARK_COLUMN, Arc::new(watermarks) as ArrayRef)]))?)
    }
}

impl Replica {
    fn new(rules: KeyRules) -> Replica {
        let segments = BTreeMap::from([(0, Stored::new(batch(&[]), 0, Vec::new()))]);
        let keys = PrimaryKeys::new(rules, 0);
        Replica { keys, segments, stream: Vec::new(), removals: Vec::new(), snapshot: Vec::new() }
    }

    fn send(&mut self, rows: impl IntoIterator<Item = Row>) {
        let from = self.stream.len();
        self.stream.extend(rows);
        self.consume(from);
    }

    fn consume(&mut self, from: usize) {
        let last_offset = self.stream.len().saturating_sub(1) as u64;
        let applied = self.keys.apply(&batch(&self.stream[from..]), last_offset, &reader(&self.segments)).unwrap();
        let open = self.segments.values_mut().next_back().unwrap();
        open.rows = concat_batches(&open.rows.schema(), [&open.rows, &applied.batch]).unwrap();
        open.offsets.extend(applied.kept.iter().map(|row| from + *row as usize));
    }

    fn seal(&mut self, overshoot: usize) {
        let (sequence, open) = self.segments.iter_mut().next_back().unwrap();
        let next_sequence = sequence + 1;
        let rows = open.offsets.len().saturating_sub(overshoot);
        let offsets = open.offsets.split_off(rows);
        let start = offsets.first().copied().unwrap_or(self.stream.len());
        let next = Stored::new(open.rows.slice(rows, offsets.len()), start, offsets);
        open.rows = open.rows.slice(0, rows);
        self.keys.carry_over(start as u64, next_sequence);
        open.hidden = self.keys.seal(rows as u32, next_sequence);
        self.segments.insert(next_sequence, next);
    }

    fn committed(&self) -> Vec<u64> {
        self.segments.iter().filter(|(_, segment)| segment.file.is_some()).map(|(sequence, _)| *sequence).collect()
    }

    fn uncommitted(&self) -> u64 {
        *self.segments.iter().find(|(_, segment)| segment.file.is_none()).unwrap().0
    }

    /// Without `has_watermarks` the file is like one from before the table had a TTL.
    fn commit(&mut self, sorted: bool, has_watermarks: bool) {
        let sequence = self.uncommitted();
        if !self.segments.contains_key(&(sequence + 1)) {
            return;
        }
        let segment = self.segments.get_mut(&sequence).unwrap();
        let mut order: Vec<u32> = (0..segment.offsets.len() as u32).collect();
        order.sort_by_key(|row| sorted.then_some(row * 5 % 7));
        let mut positions = order.clone();
        (0..).zip(&order).for_each(|(position, row)| positions[*row as usize] = position);
        self.keys.commit(sequence, sorted.then_some(&positions[..]));
        let watermarks = segment.hidden.watermarks.as_ref().filter(|_| has_watermarks);
        segment.file = Some(File {
            out_of_order: segment.hidden.out_of_order.iter().map(|row| positions[*row as usize]).collect(),
            watermarks: watermarks.map(|values| order.iter().map(|row| values[*row as usize]).collect()),
            positions,
        });
        segment.rows = take_record_batch(&segment.rows, &UInt32Array::from(order)).unwrap();
        // Some restarts find a snapshot that lacks the last commit.
        if sequence % 3 != 2 {
            self.snapshot = self.keys.snapshot(|_| 0).unwrap_or_default();
        }
    }

    fn commit_all(&mut self) {
        self.seal(0);
        while self.segments.contains_key(&(self.uncommitted() + 1)) {
            self.commit(false, true);
        }
    }

    /// Does what the compaction task does if it has chosen a segment.
    fn compact(&mut self, chosen: u64) {
        let expires = self.keys.rules.keys_expire();
        self.store_watermarks(u64::MAX);
        for sequence in self.committed().into_iter().filter(|at| *at == chosen || (expires && *at < chosen)) {
            match self.keys.current_rows()[&sequence].is_empty() {
                true => assert!(self.delete(&[sequence])),
                false => self.rewrite(sequence, true),
            }
        }
    }

    /// Does what the merge task does with consecutive segments. The new file has their current rows in reverse.
    fn merge(&mut self, inputs: &[u64]) {
        self.store_watermarks(u64::MAX);
        if let Some(before) = self.committed().into_iter().rfind(|at| *at < inputs[0] && self.keys.rules.keys_expire())
        {
            self.compact(before);
        }
        let (current, last) = (self.keys.current_rows(), inputs[inputs.len() - 1]);
        let count = inputs.iter().map(|sequence| current[sequence].len() as u32).sum::<u32>();
        if count == 0 {
            return assert!(self.delete(inputs));
        }
        let start = self.segments[&inputs[0]].start;
        let empty: Vec<u64> = inputs.iter().copied().filter(|at| *at != last && current[at].is_empty()).collect();
        assert!(self.delete(&empty));

        let (mut batches, mut watermarks, mut all_moves, mut unplaced) = (Vec::new(), Vec::new(), Vec::new(), count);
        for sequence in inputs.iter().filter(|sequence| !empty.contains(sequence)) {
            let old = self.segments.remove(sequence).unwrap();
            let file = old.file.unwrap();
            let kept: Vec<u32> = file.positions.into_iter().filter(|row| current[sequence].contains(*row)).collect();
            let mut moves = vec![None; old.offsets.len()];
            for row in &kept {
                unplaced -= 1;
                moves[*row as usize] = Some(unplaced);
                watermarks.extend(file.watermarks.as_ref().map(|values| values[*row as usize]));
            }
            batches.push(take_record_batch(&old.rows, &UInt32Array::from(kept)).unwrap());
            all_moves.push(moves);
        }
        let positions: Vec<u32> = (0..count).rev().collect();
        let rows = concat_batches(&batches[0].schema(), &batches).unwrap();
        let rows = take_record_batch(&rows, &UInt32Array::from(positions.clone())).unwrap();
        watermarks.reverse();
        let watermarks = Some(watermarks).filter(|values| !values.is_empty());
        let file = Some(File { positions, out_of_order: RoaringBitmap::new(), watermarks });
        self.segments.insert(last, Stored { file, ..Stored::new(rows, start, vec![start; count as usize]) });
        self.keys.replace(last, &all_moves);
        self.snapshot = self.keys.snapshot(|_| 0).unwrap_or_default();
    }

    /// Adds the missing watermarks to the files up to `last`.
    fn store_watermarks(&mut self, last: u64) {
        let (rules, mut scan) = (self.keys.rules.clone(), WatermarkScan::START);
        for sequence in self.committed().into_iter().filter(|at| *at <= last && rules.stores_watermarks()) {
            let values = {
                let read = reader(&self.segments);
                scan.next(&rules, &self.segments[&sequence].as_file(sequence, &rules, &read)).unwrap()
            };
            self.segments.get_mut(&sequence).unwrap().file.as_mut().unwrap().watermarks.get_or_insert(values);
        }
    }

    /// Reverses a committed segment and, if `compact`, drops its replaced rows.
    fn rewrite(&mut self, sequence: u64, compact: bool) {
        let current = self.keys.current_rows()[&sequence].clone();
        let segment = self.segments.get_mut(&sequence).unwrap();
        let rows = 0..segment.offsets.len() as u32;
        let kept: Vec<u32> = rows.clone().rev().filter(|row| !compact || current.contains(*row)).collect();
        let moves: Vec<_> = rows.map(|row| kept.iter().position(|kept| *kept == row).map(|at| at as u32)).collect();
        let old = segment.file.take().unwrap();
        segment.file = Some(File {
            positions: old.positions.iter().filter_map(|row| moves[*row as usize]).collect(),
            out_of_order: old.out_of_order.iter().filter_map(|row| moves[row as usize]).collect(),
            watermarks: old.watermarks.map(|values| kept.iter().map(|row| values[*row as usize]).collect()),
        });
        segment.offsets.truncate(kept.len());
        segment.rows = take_record_batch(&segment.rows, &UInt32Array::from(kept)).unwrap();
        self.keys.replace(sequence, &[moves]);
        self.snapshot = self.keys.snapshot(|_| 0).unwrap_or_default();
    }

    /// Returns whether the index could follow. If not, it must be built again.
    fn delete(&mut self, sequences: &[u64]) -> bool {
        self.segments.retain(|sequence, _| !sequences.contains(sequence));
        self.keys.retain_segments(self.uncommitted(), |sequence| !sequences.contains(&sequence)).is_ok()
    }

    /// Retention of the committed segments up to `last`.
    fn expire(&mut self, last: u64, keeps_first: bool, is_announced: bool) {
        let (mut going, current) = (self.committed(), self.keys.current_rows());
        going.retain(|sequence| *sequence <= last);
        let next_with_rows = current.range(last + 1..).find(|(_, rows)| !rows.is_empty()).map(|(at, _)| *at);
        let is_clean = current[&going[0]].len() == self.segments[&going[0]].offsets.len() as u64;
        // Without a later row the watermark would be that of the first segment again, which a test below covers.
        if keeps_first && is_clean && next_with_rows.is_some() && going.len() > 1 {
            going.remove(0);
        }
        self.store_watermarks(next_with_rows.unwrap_or(u64::MAX));
        if is_announced && self.keys.last_dependent(last, self.uncommitted()).is_some() {
            self.commit_all();
        }
        let offsets = self.segments[&going[0]].start..self.segments.range(last + 1..).next().unwrap().1.start;
        // A replica that was not told applies its uncommitted messages again, if that makes a difference.
        let at = if is_announced { self.stream.len() } else { self.segments[&self.uncommitted()].start };
        self.removals.push(Removal { offsets, at });
        if !self.delete(&going) {
            assert!(!is_announced);
            self.restart(true);
        }
    }

    fn restart(&mut self, with_snapshot: bool) {
        let rules = self.keys.rules.clone();
        let mut snapshot =
            snapshot::decode(rules.fingerprint(), &self.snapshot).filter(|_| with_snapshot).unwrap_or_default();
        let open = self.uncommitted();
        let start = self.segments.split_off(&open)[&open].start;
        self.segments.insert(open, Stored::new(batch(&[]), start, Vec::new()));
        let sequences: Vec<u64> = self.segments.keys().copied().collect();
        self.keys = PrimaryKeys::new(rules.clone(), sequences[0]);
        for pair in sequences.windows(2) {
            let read = reader(&self.segments);
            let file = self.segments[&pair[0]].as_file(pair[0], &rules, &read);
            let current = snapshot.remove(&pair[0]);
            let is_restored = current.is_some();
            match current {
                Some(current) => self.keys.restore(&file, current).unwrap(),
                None => self.keys.replay(&file).unwrap(),
            }
            self.keys.seal(file.positions.len() as u32, pair[1]);
            if !is_restored {
                self.keys.commit(pair[0], Some(file.positions));
            }
        }
        self.consume(start);
    }

    fn visible(&self) -> Vec<String> {
        let (validity, mut visible) = (self.keys.validity(), Vec::new());
        for (sequence, segment) in &self.segments {
            let is_valid = |row: &usize| validity.as_ref().is_none_or(|all| all[sequence].is_valid(*row as u32));
            visible.extend((0..segment.offsets.len()).filter(is_valid).map(|row| describe(&segment.rows, row)));
        }
        visible.sort();
        visible
    }
}

fn action() -> impl Strategy<Value = Action> {
    // On time, late, ahead, in a smaller unit and in a larger one.
    let time = prop_oneof![
        60 => NOW..NOW + 6,
        8 => NOW - 30..NOW,
        3 => NOW..NOW + 30,
        3 => NOW * 1000..NOW * 1000 + 20,
        2 => Just(NOW / 1000),
    ];
    let row = (-4..4i64, time, any::<bool>(), prop::option::weighted(0.8, 1..1000i64), prop::bool::weighted(0.15))
        .prop_map(|(key, time, second, amount, deleted)| Row {
            key,
            times: [Some(time), second.then_some(time)],
            amount,
            deleted,
        });
    prop_oneof![
        5 => prop::collection::vec(row, 1..12).prop_map(Action::Consume),
        3 => (0..8usize).prop_map(Action::Seal),
        3 => any::<[bool; 2]>().prop_map(|[sorted, has_watermarks]| Action::Commit { sorted, has_watermarks }),
        2 => (0..50usize, any::<bool>()).prop_map(|(choice, compact)| Action::Rewrite { choice, compact }),
        1 => (0..50usize, any::<[bool; 2]>())
            .prop_map(|(choice, [keeps_first, is_announced])| Action::Expire { choice, keeps_first, is_announced }),
        1 => (0..50usize, 2..5usize).prop_map(|(choice, count)| Action::Merge { choice, count }),
        2 => any::<bool>().prop_map(|with_snapshot| Action::Restart { with_snapshot }),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1000, rng_seed: RngSeed::Fixed(33), ..ProptestConfig::default() })]

    #[test]
    fn visible_rows_equal_the_model(
        dedup in prop::bool::weighted(0.15),
        expires in prop::bool::weighted(0.7),
        flags in any::<[bool; 4]>(),
        actions in prop::collection::vec(action(), 1..50),
    ) {
        let [partial, drops, two_times, hashed_key] = flags;
        let settings = Settings { dedup, partial, drops, expires, two_times: two_times && !expires, hashed_key };
        let mut replica = Replica::new(settings.rules(LATEST));
        for action in actions {
            let committed = replica.committed();
            let choose = |choice: usize| choice.checked_rem(committed.len()).map(|at| committed[at]);
            match action {
                Action::Consume(rows) => {
                    let elapsed = replica.stream.len() as i64 / 3;
                    replica.send(rows.into_iter().map(|row| {
                        let time = row.times[0].map(|time| time + elapsed);
                        let second = settings.two_times && row.times[1].is_some();
                        // A key with a wrong time takes no more updates, so new keys keep coming.
                        let key = row.key + elapsed / 4;
                        Row { key, times: if second { [None, time] } else { [time, None] }, ..row }
                    }));
                }
                Action::Seal(overshoot) => replica.seal(overshoot),
                Action::Commit { sorted, has_watermarks } => replica.commit(sorted, has_watermarks),
                Action::Rewrite { choice, compact } => match choose(choice) {
                    Some(sequence) if compact => replica.compact(sequence),
                    Some(sequence) => replica.rewrite(sequence, false),
                    None => {}
                },
                Action::Expire { choice, keeps_first, is_announced } => {
                    if let Some(last) = choose(choice) {
                        replica.expire(last, keeps_first, is_announced);
                    }
                }
                Action::Merge { choice, count } => {
                    let first = choose(choice).filter(|_| !dedup).unwrap_or(u64::MAX);
                    let inputs: Vec<u64> = committed.iter().copied().filter(|at| *at >= first).take(count).collect();
                    if inputs.len() > 1 {
                        replica.merge(&inputs);
                    }
                }
                Action::Restart { with_snapshot } => replica.restart(with_snapshot),
            }
            let model = batch(&settings.model(&replica.stream, &replica.removals));
            let mut expected: Vec<_> = (0..model.num_rows()).map(|row| describe(&model, row)).collect();
            expected.sort();
            prop_assert_eq!(replica.visible(), expected);
        }
    }
}

const EXPIRING: Settings =
    Settings { dedup: false, partial: false, drops: false, expires: true, two_times: false, hashed_key: false };

fn row(key: i64, time: i64) -> Row {
    Row { key, times: [Some(time), None], amount: None, deleted: false }
}

#[test]
fn wrong_times_neither_expire_keys_nor_stop_their_expiry() {
    let wrong: [&[Row]; 4] = [
        &[row(100, NOW + 1000)],
        &[row(100, i64::MAX), row(101, i64::MIN)],
        &[row(100, NOW + 1000), row(100, NOW + 1001)],
        &[row(100, NOW * 1000), row(101, NOW * 1000), row(102, NOW * 1_000_000)],
    ];
    for (rows, dedup) in wrong.into_iter().flat_map(|rows| [(rows, false), (rows, true)]) {
        let mut replica = Replica::new(Settings { dedup, ..EXPIRING }.rules(LATEST));
        let count = |replica: &Replica| replica.visible().len() - rows.chunk_by(|a, b| a.key == b.key).count();
        replica.send((0..10).map(|key| row(key, NOW)));
        replica.send(rows.iter().copied());
        replica.send((0..100).map(|number| row(number % 10, NOW + 1)));
        assert_eq!(count(&replica), 10, "{rows:?}");
        replica.send([row(10, NOW + 100), row(0, NOW + 100)]);
        assert_eq!(count(&replica), 12, "{rows:?}");
    }
}

#[test]
fn upserts_go_on_after_wrong_times_have_moved_the_watermark() {
    let mut replica = Replica::new(EXPIRING.rules(LATEST));
    replica.send([row(100, NOW * 2), row(101, NOW * 2)]);
    replica.send((0..100).map(|number| row(number % 10, NOW + number)));
    assert_eq!(replica.visible().len(), 12);
}

#[test]
fn the_index_is_built_again_if_the_watermark_goes_and_an_older_segment_stays() {
    let mut replica = Replica::new(EXPIRING.rules(LATEST));
    for rows in [[row(1, NOW), row(2, NOW)], [row(3, NOW + 100), row(4, NOW + 100)]] {
        replica.send(rows);
        replica.commit_all();
    }
    assert!(!replica.delete(&[1]));
}

#[test]
fn beside_older_servers_their_rules_and_snapshots_apply() {
    let rules = EXPIRING.rules(UPSERT_HISTORY - 1);
    assert_eq!(rules.fingerprint(), xxhash_rust::xxh3::xxh3_64(b"key\nt0\ndeleted\ntrue 6 2"));
    assert_ne!(rules.fingerprint(), EXPIRING.rules(UPSERT_HISTORY).fingerprint());
    let mut replica = Replica::new(rules);
    replica.send([row(1, 0), row(2, 100), row(2, 101), row(1, 1), row(1, 2)]);
    replica.commit_all();
    assert!(replica.segments[&0].hidden.watermarks.is_none());
    for with_snapshot in [true, false] {
        replica.restart(with_snapshot);
        assert_eq!(replica.visible().len(), 4);
    }
}

#[test]
fn a_row_that_an_earlier_ttl_accepted_does_not_depend_on_the_row_before_it() {
    let mut replica = Replica::new(EXPIRING.rules(UPSERT_HISTORY - 1));
    replica.send([row(1, NOW + 1000), row(2, NOW + 500)]);
    replica.commit_all();
    replica.send([row(2, NOW + 400)]);
    replica.commit_all();
    replica.keys.rules = EXPIRING.rules(LATEST);
    replica.restart(false);
    replica.expire(0, false, true);
    let running = replica.visible();
    replica.restart(false);
    assert_eq!((running.len(), &running), (1, &replica.visible()));
}

#[test]
fn a_snapshot_gives_the_watermark_of_replaced_rows_to_a_file_that_lacks_its_own() {
    let mut replica = Replica::new(EXPIRING.rules(LATEST));
    replica.send([row(1, NOW), row(2, NOW + 1000), row(3, NOW + 1000)]);
    replica.commit_all();
    replica.send([row(2, NOW + 1000), row(4, NOW), row(3, NOW + 1000)]);
    replica.seal(0);
    replica.commit(false, false);
    replica.restart(true);
    replica.send([row(2, NOW + 1001), row(4, NOW + 1001)]);
    assert_eq!(replica.visible().len(), 4);
}
