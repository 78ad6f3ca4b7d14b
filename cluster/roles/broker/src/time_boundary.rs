//! The filters that divide a hybrid table between its halves, in the values of its time column.

use crate::flagged_times::FlaggedTimes;
use cluster_catalog::{State, Table};
use cluster_ingest::TimeColumn;
use cluster_routing::hybrid::{Hybrid, NullTimes, Split, TimeRanges, push_period_ms};
use cluster_sql::{Body, ColumnInfo, Plan};
use cluster_types::sync::lock;
use cluster_types::{FieldSpec, TableConfig, TableType, feature_level};
use shard::TableSnapshot;
use shard::source::SEGMENT_NAME;
use shard_plan::eval::compare_scalars;
use shard_plan::leaf::ColumnRef;
use shard_plan::{CompareOp, Expr, LeafPlan, Scalar, Type, wire};
use std::cmp::Ordering;
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::{Arc, Mutex};

const RESTRICTIONS_MAX: usize = 4;

#[derive(Debug, Clone)]
pub struct TimeBoundary {
    /// A null time counts as the current default value, so that its row is on exactly one side.
    column: ColumnRef,
    offline: ValueSet,
    /// `None` until the task has run. Then the stream also answers for offline times, unless the row was copied.
    moved: Option<Moved>,
    text: String,
    /// Shared by its clones, and by no other boundary.
    identity: Arc<()>,
    /// Not sent to servers.
    pub(crate) flagged: Vec<Arc<FlaggedTimes>>,
}

/// The most future times of pushed rows that queries see. Each adds a term to their filter.
pub const FUTURE_TIMES_MAX: usize = 32;

/// What connectors get as the boundary while the stream answers alone. Their requests then show that they read both
/// halves, and fail if a push has come in between.
pub const NO_BOUNDARY: &str = "-9223372036854775807";

/// Why both halves may count the same events, and what to do about it.
pub fn possible_overlap(hybrid: &Hybrid<'_>) -> Option<String> {
    Some(FlaggedTimes::overlap(hybrid)?.message)
}

/// The latest restrictions of a plan, which keep what shards and servers have prepared for them.
#[derive(Default)]
struct Restrictions(Mutex<VecDeque<Restricted>>);

/// The identity of a boundary, one of its sides, and the plan for that side.
type Restricted = (Arc<()>, Side, Arc<LeafPlan>);

#[derive(PartialEq)]
enum Side {
    Half(TableType),
    /// With the least and the greatest name of a real-time segment.
    Both(String, String),
}

#[derive(Debug, Clone)]
struct Moved {
    replaced: ValueSet,
    /// The names of the segments that the watermark lists. Naming the others would miss those that this node has not heard of.
    listed: Scalar,
}

/// A set of values of the time column.
#[derive(Debug, Clone)]
struct ValueSet {
    /// Ascending. A value is a member if an odd number of them is at least as large.
    bounds: Vec<Scalar>,
    /// The default value is a member if the bounds say that it is not, and the other way round.
    inverts_default: bool,
}

impl TimeBoundary {
    /// A function of one catalog version, so it moves in the same step that makes offline segments visible. `None` while
    /// the stream answers alone.
    pub fn of(state: &State, offline: &Table, realtime: &Table) -> Option<TimeBoundary> {
        let hybrid = Hybrid::new(state, offline, realtime);
        TimeBoundary::of_split(&hybrid, &hybrid.split)
    }

    /// The boundary that a table would have with this split.
    pub fn of_split(hybrid: &Hybrid<'_>, split: &Split<'_>) -> Option<TimeBoundary> {
        let field = time_field(hybrid)?;
        let format = TimeColumn::of(field)?;
        let ColumnInfo { name, ty, default, .. } = ColumnInfo::from(field);

        let has_moved = split.watermark.moved_ms().is_some();
        // Otherwise no hybrid table could be joined on the servers during an upgrade.
        let null_times =
            split.null_times().filter(|_| has_moved || hybrid.state.feature_level() >= feature_level::HYBRID_WATERMARK);
        let has_other_pushed_rows = hybrid.offline.segment_count() > 0
            && (null_times == Some(NullTimes::Pushed) || !split.offline_times().ranges().is_empty());
        let text = match split.boundary_ms() {
            Some(end_ms) => format.value(format.time_of_largest_value(end_ms.saturating_sub(1)))?.1,
            // Null and future times do not move the boundary, but their rows count.
            None if has_other_pushed_rows => NO_BOUNDARY.to_owned(),
            None => return None,
        };
        let set = |times: TimeRanges, has_default: Option<bool>| ValueSet::new(&times, &format, &default, has_default);
        let offline = set(split.offline_times(), null_times.map(|side| side != NullTimes::Stream));
        let moved = has_moved.then(|| {
            let listed = hybrid.realtime.segments().filter(|segment| split.watermark.lists(&segment.name));
            Moved {
                replaced: set(split.replaced_times(), null_times.map(|side| side == NullTimes::Pushed)),
                listed: Scalar::List(Type::STRING.data, listed.map(|of| Scalar::String(of.name.clone())).collect()),
            }
        });
        Some(TimeBoundary {
            column: ColumnRef { name, ty, nulls: false, default },
            offline,
            moved,
            text,
            identity: Arc::default(),
            flagged: FlaggedTimes::of(hybrid),
        })
    }

    /// The same boundary, but without the rows that the stream may get for [`Split::empty_unit_ms`].
    pub(crate) fn without_empty_unit(&self, hybrid: &Hybrid<'_>) -> Option<TimeBoundary> {
        let (unit, mut split) = (hybrid.split.empty_unit_ms()?, hybrid.split.clone());
        let survey = split.survey.as_mut()?;
        (survey.rounding_ms, survey.stream_start_ms) = (Some(unit.end - unit.start), Some(unit.end));
        Some(TimeBoundary { text: self.text.clone(), ..TimeBoundary::of_split(hybrid, &split)? })
    }

    /// The newest push period may be incomplete, so the stream answers for it if it can.
    pub fn margin_ms(config: &TableConfig) -> i64 {
        push_period_ms(config)
    }

    pub fn column(&self) -> &str {
        &self.column.name
    }

    /// In the column's format, or [`NO_BOUNDARY`] if the OFFLINE half has only null and future times.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Whether the OFFLINE half answers for this value of the time column.
    pub fn is_offline(&self, time: &Scalar) -> bool {
        self.offline.contains(time, &self.column.default)
    }

    /// Whether pushed rows replace the stream's at this value of the time column.
    pub fn is_replaced(&self, time: &Scalar) -> bool {
        self.moved.as_ref().map_or(&self.offline, |moved| &moved.replaced).contains(time, &self.column.default)
    }

    /// The one value that divides the table, if it is that simple. Servers below feature level 5 know no other boundary.
    pub(crate) fn single_value(&self) -> Option<&Scalar> {
        match &self.offline.bounds[..] {
            [value] if self.moved.is_none() && !self.offline.inverts_default => Some(value),
            _ => None,
        }
    }

    /// For a server that must divide the table where the broker does.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut values = vec![Scalar::String(self.column().into()), self.column.default.clone()];
        let set = |set: &ValueSet| {
            [Scalar::List(self.column.ty.data, set.bounds.clone().into()), Scalar::Boolean(set.inverts_default)]
        };
        match self.single_value() {
            Some(value) => values.push(value.clone()),
            None => values.extend(set(&self.offline)),
        }
        if let Some(moved) = &self.moved {
            values.extend(set(&moved.replaced));
            values.push(moved.listed.clone());
        }
        values.push(Scalar::String(self.text().into()));
        wire::encode_params(&values)
    }

    pub(crate) fn decode(bytes: &[u8]) -> shard_plan::Result<TimeBoundary> {
        let set = |values: &[Scalar]| match values {
            [value] => Some(ValueSet { bounds: vec![value.clone()], inverts_default: false }),
            [Scalar::List(_, bounds), Scalar::Boolean(inverts)] => {
                Some(ValueSet { bounds: bounds.to_vec(), inverts_default: *inverts })
            }
            _ => None,
        };
        let read = |values: &[Scalar]| {
            let [Scalar::String(name), default, sets @ .., Scalar::String(text)] = values else { return None };
            let (offline, moved) = match sets {
                [_, _, _, _, listed] => {
                    (set(&sets[..2])?, Some(Moved { replaced: set(&sets[2..4])?, listed: listed.clone() }))
                }
                _ => (set(sets)?, None),
            };
            let column = ColumnRef { name: name.to_string(), ty: default.ty(), nulls: false, default: default.clone() };
            Some(TimeBoundary {
                column,
                offline,
                moved,
                text: text.to_string(),
                identity: Arc::default(),
                flagged: Vec::new(),
            })
        };
        read(&wire::decode_params(bytes)?)
            .ok_or_else(|| shard_plan::Error::Plan("bytes are not an encoded time boundary".to_owned()))
    }

    /// The plan for one half.
    pub fn restrict(&self, plan: &LeafPlan, half: TableType) -> LeafPlan {
        let mut plan = plan.clone();
        let side = self.side(&mut plan, half);
        with_filter(plan, side)
    }

    /// The plan for one scan of both halves, which it tells apart by segment name. `None` if their names interleave.
    pub(crate) fn restrict_both(
        &self,
        plan: &LeafPlan,
        offline: &TableSnapshot,
        realtime: &[Arc<TableSnapshot>],
    ) -> Option<Arc<LeafPlan>> {
        let ranges = realtime.iter().filter_map(|part| part.name_range());
        let Some((first, last)) = ranges.reduce(|a, b| (a.0.min(b.0), a.1.max(b.1))) else {
            return Some(self.restricted(plan, TableType::Offline));
        };
        if offline.name_range().is_some_and(|(least, greatest)| least <= last && first <= greatest)
            && offline.segments.iter().any(|segment| (first..=last).contains(&segment.name()))
        {
            return None;
        }
        Some(
            self.cached(plan, Side::Both(first.to_owned(), last.to_owned()), || {
                self.restrict_by_name(plan, first, last)
            }),
        )
    }

    /// [`TimeBoundary::restrict`], kept with the plan.
    pub(crate) fn restricted(&self, plan: &LeafPlan, half: TableType) -> Arc<LeafPlan> {
        self.cached(plan, Side::Half(half), || self.restrict(plan, half))
    }

    fn cached(&self, plan: &LeafPlan, side: Side, restrict: impl FnOnce() -> LeafPlan) -> Arc<LeafPlan> {
        let restrictions = plan.made.get::<Restrictions>().unwrap_or_default();
        plan.made.keep(restrictions.clone());
        let mut known = lock(&restrictions.0);
        if let Some((.., plan)) = known.iter().find(|(of, known, _)| Arc::ptr_eq(of, &self.identity) && *known == side)
        {
            return plan.clone();
        }
        let restricted = Arc::new(restrict());
        known.truncate(RESTRICTIONS_MAX - 1);
        known.push_front((self.identity.clone(), side, restricted.clone()));
        restricted
    }

    /// The real-time segments are those with names from `first` to `last`.
    fn restrict_by_name(&self, plan: &LeafPlan, first: &str, last: &str) -> LeafPlan {
        let mut plan = plan.clone();
        let name = segment_name(&mut plan);
        let is_realtime = Expr::And(vec![
            compare(&name, CompareOp::GtEq, &Scalar::String(first.into())),
            compare(&name, CompareOp::LtEq, &Scalar::String(last.into())),
        ]);
        let sides = Expr::Or(vec![
            Expr::And(vec![Expr::Not(Box::new(is_realtime.clone())), self.side(&mut plan, TableType::Offline)]),
            Expr::And(vec![is_realtime, self.side(&mut plan, TableType::Realtime)]),
        ]);
        with_filter(plan, sides)
    }

    fn side(&self, plan: &mut LeafPlan, half: TableType) -> Expr {
        let with_nulls = ColumnRef { nulls: true, ..self.column.clone() };
        // Sharing the query's reference lets scans and star-trees combine both conditions on the time.
        let reads_nulls = plan.columns.contains(&with_nulls) && !plan.columns.contains(&self.column);
        let time = column(plan, if reads_nulls { &with_nulls } else { &self.column });
        let (nullable, default) = (column(plan, &with_nulls), &self.column.default);
        // A null may be stored as an earlier default. In a segment without nulls, the test is a constant.
        let filter = |set: &ValueSet, members: bool| {
            let excludes_nulls = set.contains(default, default) != members;
            let by_null = Expr::IsNull { expr: Box::new(nullable.clone()), negated: excludes_nulls };
            join(vec![set.filter(&time, default, members), by_null], excludes_nulls)
        };
        let by_time = filter(&self.offline, half == TableType::Offline);
        let Some(moved) = self.moved.as_ref().filter(|_| half == TableType::Realtime) else { return by_time };
        let mut is_late = vec![filter(&moved.replaced, false)];
        if matches!(&moved.listed, Scalar::List(_, names) if !names.is_empty()) {
            let list = Box::new(Expr::Literal(moved.listed.clone()));
            is_late.insert(0, Expr::In { expr: Box::new(segment_name(plan)), list, negated: true });
        }
        Expr::Or(vec![by_time, join(is_late, true)])
    }
}

/// The time column of a hybrid table.
pub fn time_field<'a>(hybrid: &Hybrid<'a>) -> Option<&'a FieldSpec> {
    let name = hybrid.offline.config().ok()?.segments_config.time_column_name.as_deref()?;
    hybrid.state.schema(&hybrid.offline.schema)?.schema().ok()?.column(name)
}

/// A single scan that sees null times as the boundary does. No query option shows the nulls of a `notNull` column.
pub(crate) fn with_null_times(plan: &Plan, time_column: &str) -> Option<Plan> {
    let (Body::Leaf { leaf, reduce }, []) = (&plan.body, &plan.first[..]) else { return None };
    let mut leaf = LeafPlan::clone(leaf);
    leaf.columns.iter_mut().for_each(|column| column.nulls |= column.name == time_column);
    Some(Plan {
        columns: plan.columns.clone(),
        tables: plan.tables.clone(),
        profile: plan.profile,
        body: Body::Leaf { leaf: Arc::new(leaf), reduce: reduce.clone() },
        params: plan.params.clone(),
        first: Vec::new(),
        joined: None,
    })
}

/// A value of a time column in SQL.
pub fn time_literal(value: &Scalar) -> Option<String> {
    Some(match value {
        Scalar::Int(number) => number.to_string(),
        Scalar::Long(number) => number.to_string(),
        Scalar::Timestamp(millis) => format!("CAST({millis} AS TIMESTAMP)"),
        Scalar::String(text) => format!("'{}'", text.replace('\'', "''")),
        _ => return None,
    })
}

/// A column's name in SQL.
pub fn identifier(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// A table's name in SQL, with its database.
pub fn table_identifier(table: &Table) -> String {
    identifier(&table.name).replace('.', "\".\"")
}

/// The largest value of a time column that is before `end_ms`. `None` if the column cannot hold it.
pub fn last_value_before(format: &TimeColumn, end_ms: i64) -> Option<Scalar> {
    let value = |millis| Some(format.value(millis)?.0);
    match (value(format.time_of_largest_value(end_ms.saturating_sub(1)))?, value(end_ms)) {
        (_, Some(last)) if end_ms == i64::MAX => Some(last),
        // A millisecond has many values in a finer unit.
        (Scalar::Long(before), Some(Scalar::Long(at))) if !format.has_pattern() && at > before => {
            Some(Scalar::Long(at - 1))
        }
        (before, _) => Some(before),
    }
}

impl ValueSet {
    fn new(times: &TimeRanges, format: &TimeColumn, default: &Scalar, has_default: Option<bool>) -> ValueSet {
        let bounds_of = |range: &Range<i64>| -> Option<Vec<Scalar>> {
            let ends = [range.start, range.end].into_iter().filter(|time| *time != i64::MIN);
            ends.map(|time| last_value_before(format, time)).collect()
        };
        let bounds = times.ranges().iter().filter_map(bounds_of).flatten().collect();
        let set = ValueSet { bounds, inverts_default: false };
        ValueSet { inverts_default: has_default.is_some_and(|has| has != set.contains(default, default)), ..set }
    }

    fn contains(&self, value: &Scalar, default: &Scalar) -> bool {
        let value = if value.is_null() { default } else { value };
        let above = self.bounds.iter().filter(|bound| compare_scalars(bound, value).is_some_and(Ordering::is_ge));
        (above.count() % 2 == 1) != (self.inverts_default && value == default)
    }

    /// Selects the members, or the other values. It avoids NOT, by which brokers cannot prune segments.
    fn filter(&self, time: &Expr, default: &Scalar, members: bool) -> Expr {
        let ops = if members { [CompareOp::LtEq, CompareOp::Gt] } else { [CompareOp::Gt, CompareOp::LtEq] };
        let range = |ends: &[Scalar]| {
            join(ends.iter().rev().zip(ops).map(|(end, op)| compare(time, op, end)).collect(), members)
        };
        let ranges = join(self.bounds.rchunks(2).map(range).collect(), !members);
        match (self.inverts_default, self.contains(default, default) == members) {
            (false, _) => ranges,
            (true, true) => Expr::Or(vec![ranges, compare(time, CompareOp::Eq, default)]),
            (true, false) => Expr::And(vec![ranges, compare(time, CompareOp::NotEq, default)]),
        }
    }
}

/// All of the terms, or any.
fn join(mut terms: Vec<Expr>, all: bool) -> Expr {
    match terms.len() {
        0 => Expr::Literal(Scalar::Boolean(all)),
        1 => terms.remove(0),
        _ if all => Expr::And(terms),
        _ => Expr::Or(terms),
    }
}

/// Adds the column to the plan if it is missing.
pub(crate) fn column(plan: &mut LeafPlan, column: &ColumnRef) -> Expr {
    let index = plan.columns.iter().position(|other| other == column).unwrap_or_else(|| {
        plan.columns.push(column.clone());
        plan.columns.len() - 1
    });
    Expr::Column { index: index as u32, ty: column.ty }
}

fn segment_name(plan: &mut LeafPlan) -> Expr {
    let default = Scalar::String("".into());
    column(plan, &ColumnRef { name: SEGMENT_NAME.to_owned(), ty: Type::STRING, nulls: false, default })
}

pub(crate) fn compare(column: &Expr, op: CompareOp, value: &Scalar) -> Expr {
    Expr::Compare { op, left: Box::new(column.clone()), right: Box::new(Expr::Literal(value.clone())) }
}

pub(crate) fn with_filter(mut plan: LeafPlan, term: Expr) -> LeafPlan {
    plan.filter = Some(match plan.filter.take() {
        None => term,
        Some(Expr::And(terms)) => Expr::And([term].into_iter().chain(terms).collect()),
        Some(filter) => Expr::And(vec![term, filter]),
    });
    plan
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use shard_plan::{BoundExpr, Registry, repeat};

    fn sets() -> impl Strategy<Value = ValueSet> {
        (vec(0..9_i64, 0..6), any::<bool>()).prop_map(|(mut bounds, inverts_default)| {
            bounds.sort_unstable();
            ValueSet { bounds: bounds.into_iter().map(Scalar::Long).collect(), inverts_default }
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 500, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        /// The task copies rows by `contains`, and queries hide them by `filter`, on brokers and servers.
        #[test]
        fn filters_select_the_members_also_after_encoding(
            offline in sets(),
            replaced in prop::option::of(sets()),
            (default, value, members) in (0..9_i64, 0..10_i64, any::<bool>()),
        ) {
            let (default, value) = (Scalar::Long(default), Scalar::Long(value));
            let column = ColumnRef { name: "ts".into(), ty: Type::LONG, nulls: false, default: default.clone() };
            let listed = Scalar::List(Type::STRING.data, [Scalar::String("a".into())].into());
            let moved = replaced.map(|replaced| Moved { replaced, listed });
            let (text, identity) = ("7".into(), Arc::default());
            let sent = TimeBoundary { column, offline, moved, text, identity, flagged: Vec::new() };
            let received = TimeBoundary::decode(&sent.encode()).unwrap();
            prop_assert_eq!(format!("{received:?}"), format!("{sent:?}"));

            let filter = received.offline.filter(&Expr::Column { index: 0, ty: Type::LONG }, &default, members);
            let filter = BoundExpr::bind_named(&filter, &Registry::empty(), &[], &[]).unwrap();
            let selected = filter.eval_filter(&[repeat(&value, 1).unwrap()], 1).unwrap().value(0);
            prop_assert_eq!(selected, sent.is_offline(&value) == members);
        }
    }
}
