//! Segment pruning by time range and partition, and the keys that a filter looks up.

use super::table::{ClusterView, RoutedTable, set_of, subset};
use crate::flagged_times::FlaggedTimes;
use crate::view::View;
use cluster_catalog::Segment;
use cluster_catalog::realtime::ordinal_partition;
use cluster_routing::observed::SegmentSet;
use cluster_sql::Planned;
use segfmt::Value;
use segfmt::partitioner::Partitioner;
use shard_plan::{ColumnRef, CompareOp, Expr, LeafPlan, Scalar, Type};
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

/// Longer IN lists match nearly every segment and are not worth testing.
const LIST_MAX: usize = 1024;

/// The segments that may have matching rows; `None` is all of them.
pub(super) async fn prune(table: &RoutedTable, plan: &LeafPlan, params: &[Scalar]) -> Option<SegmentSet> {
    let settings = table.settings;
    if !settings.has_pruners() {
        return None;
    }
    let condition = |name: &str| {
        let column = plan.columns.iter().position(|column| column.name == name)?;
        Some((Condition::of(plan.filter.as_ref()?, column as u32, params)?, &plan.columns[column]))
    };
    let mut left: Vec<&Arc<Segment>> = table.table.segments().collect();
    if settings.prune_empty {
        left.retain(|segment| segment.rows > 0);
    }
    if settings.prune_partitions {
        // Segments keep the scheme that they were built with when the table config changes.
        let mut by_scheme = HashMap::new();
        left.retain(|segment| {
            let Some(of) = &segment.partition else { return true };
            let wanted = by_scheme.entry((&of.column, &of.function, of.partitions)).or_insert_with(|| {
                let configured = table.table.config().ok().and_then(|config| config.partitioner(&of.column));
                let configured = configured.filter(|by| by.id() == of.function && by.partitions() == of.partitions);
                let by =
                    configured.or_else(|| Partitioner::new(&of.function, of.partitions, &Default::default()).ok())?;
                condition(&of.column)?.0.partitions(&by)
            });
            wanted.as_ref().is_none_or(|wanted| of.ids.iter().any(|id| wanted.contains(id)))
        });
    }
    let time_column = table.table.config().ok().and_then(|config| config.segments_config.time_column_name.as_deref());
    if let Some(name) = time_column.filter(|_| settings.prune_time)
        && let Some((without_nulls, column)) = time_condition(plan, name, params)
    {
        let with_nulls = condition(name).map(|(condition, _)| condition);
        // The catalog's time ranges would not do: they omit null rows and may be of an earlier time column.
        let statistics = table.column_statistics(&column.name).await;
        // After a change of type, a null reads as the new type's default and not as the stored one.
        let nulls_match =
            !column.nulls && matches!(column.default, Scalar::Long(null) if without_nulls.overlaps(null, null));
        left.retain(|segment| {
            let known = statistics.get(&(segment.ordinal, segment.generation)).copied().flatten();
            let has_nulls = known.is_some_and(|known| known.stored_range != known.non_null_range);
            let condition = match &with_nulls {
                _ if !has_nulls => &without_nulls,
                Some(condition) if !nulls_match => condition,
                _ => return true,
            };
            let range = known.and_then(|known| if column.nulls { known.non_null_range } else { known.stored_range });
            range.is_none_or(|(min, max)| condition.overlaps(min, max))
        });
    }
    let left = (left.len() < table.table.segment_count()).then(|| set_of(left))?;
    let Some(tails) = &table.tails else { return Some(left) };
    // The broker knows nothing of a tail's rows.
    Some(subset(&tails.units, |ordinal, at| ordinal_partition(ordinal).is_some() || left.contains(ordinal, at)))
}

/// The condition for segments without null times. A time boundary tests for nulls through a second reference to the column.
fn time_condition<'a>(plan: &'a LeafPlan, name: &str, params: &'a [Scalar]) -> Option<(Condition<'a>, &'a ColumnRef)> {
    let mut references = (0..).zip(&plan.columns).filter(|(_, column)| column.name == name);
    let (index, column) = references.next()?;
    let not_null = references.next().map(|(index, _)| index);
    Some((Condition::assuming(plan.filter.as_ref()?, index, not_null, params)?, column))
}

impl ClusterView {
    /// The pushed rows that may count twice or be missing, and that the query's filter does not rule out.
    pub(crate) fn flagged_times(&self, view: &View, planned: &Planned) -> Vec<Arc<FlaggedTimes>> {
        let by_table = planned.plan.tables.iter().filter_map(|table| {
            let mut halves = view.halves(&table.name).map(|served| served.table());
            let mut flagged = self.boundary(view.state(), halves.next()?, halves.next()?)?.flagged;
            // The values of subqueries are not among the parameters yet.
            let params = if planned.plan.first.is_empty() { &planned.params[..] } else { &[] };
            flagged.retain(|rows| {
                let mut leaves = planned.plan.leaves().into_iter().filter(|leaf| leaf.table == table.name);
                leaves.any(|leaf| may_match(leaf, params, &rows.column, &rows.times))
            });
            Some(flagged)
        });
        by_table.flatten().collect()
    }
}

/// Whether the plan's filter may accept a row whose column is within these inclusive bounds.
fn may_match(plan: &LeafPlan, params: &[Scalar], column: &str, bounds: &[Scalar; 2]) -> bool {
    let (min, max) = match bounds {
        [Scalar::Int(min), Scalar::Int(max)] => (i64::from(*min), i64::from(*max)),
        [Scalar::Long(min), Scalar::Long(max)] | [Scalar::Timestamp(min), Scalar::Timestamp(max)] => (*min, *max),
        _ => return true,
    };
    let index = plan.columns.iter().position(|of| of.name == column);
    let condition = index.and_then(|index| Condition::of(plan.filter.as_ref()?, index as u32, params));
    condition.is_none_or(|condition| condition.overlaps(min, max))
}

/// The columns that must equal one of a few keys, with what `key` makes of those.
pub(super) fn lookups<'a>(
    plan: &'a LeafPlan,
    params: &'a [Scalar],
    key: fn(&Scalar) -> Option<u32>,
) -> impl Iterator<Item = (&'a ColumnRef, Vec<u32>)> {
    // A virtual column such as `$hostName` may differ between the replicas of a segment.
    let is_key = |column: &ColumnRef| {
        !column.name.starts_with('$')
            && matches!(column.ty, Type::INT | Type::LONG | Type::TIMESTAMP | Type::STRING | Type::BYTES)
    };
    (0..).zip(&plan.columns).filter(move |(_, column)| is_key(column)).filter_map(move |(index, column)| {
        Some((column, Condition::of(plan.filter.as_ref()?, index, params)?.keys(key)?))
    })
}

/// What a filter implies about one column.
enum Condition<'a> {
    Compare(CompareOp, &'a Scalar),
    All(Vec<Condition<'a>>),
    Any(Vec<Condition<'a>>),
}

impl<'a> Condition<'a> {
    /// `None` if it implies nothing.
    fn of(filter: &'a Expr, column: u32, params: &'a [Scalar]) -> Option<Condition<'a>> {
        Condition::assuming(filter, column, None, params)
    }

    /// For rows that have a value in the column `not_null`.
    fn assuming(filter: &'a Expr, column: u32, not_null: Option<u32>, params: &'a [Scalar]) -> Option<Condition<'a>> {
        let is_not_null = |expr: &Expr| matches!(expr, Expr::Column { index, .. } if Some(*index) == not_null);
        let is_column = |expr: &Expr| matches!(expr, Expr::Column { index, .. } if *index == column);
        let constant = |expr: &'a Expr| match expr {
            Expr::Literal(value) => Some(value),
            Expr::Param { index, .. } => params.get(*index as usize),
            _ => None,
        };
        let of = |part| Condition::assuming(part, column, not_null, params);
        Some(match filter {
            Expr::And(parts) => {
                let parts: Vec<_> = parts.iter().filter_map(of).collect();
                (!parts.is_empty()).then_some(Condition::All(parts))?
            }
            Expr::Or(parts) => Condition::Any(parts.iter().map(of).collect::<Option<_>>()?),
            Expr::Compare { op, left, right } if is_column(left) => Condition::Compare(*op, constant(right)?),
            Expr::Compare { op, left, right } if is_column(right) => Condition::Compare(mirror(*op), constant(left)?),
            Expr::IsNull { expr, negated: false } if is_not_null(expr) => Condition::Any(Vec::new()),
            Expr::In { expr, list, negated: false } if is_column(expr) => match constant(list)? {
                Scalar::List(_, values) if values.len() <= LIST_MAX => {
                    Condition::Any(values.iter().map(|value| Condition::Compare(CompareOp::Eq, value)).collect())
                }
                _ => return None,
            },
            _ => return None,
        })
    }

    fn overlaps(&self, min: i64, max: i64) -> bool {
        let (op, value) = match self {
            Condition::All(parts) => return parts.iter().all(|part| part.overlaps(min, max)),
            Condition::Any(parts) => return parts.iter().any(|part| part.overlaps(min, max)),
            Condition::Compare(op, Scalar::Int(value)) => (op, i64::from(*value)),
            Condition::Compare(op, Scalar::Long(value) | Scalar::Timestamp(value)) => (op, *value),
            Condition::Compare(..) => return true,
        };
        match op {
            CompareOp::Eq => (min..=max).contains(&value),
            CompareOp::NotEq => (min, max) != (value, value),
            CompareOp::Lt => min < value,
            CompareOp::LtEq => min <= value,
            CompareOp::Gt => max > value,
            CompareOp::GtEq => max >= value,
        }
    }

    /// The values that matching rows can have; `None` is any.
    fn keys(&self, key: fn(&Scalar) -> Option<u32>) -> Option<Vec<u32>> {
        match self {
            Condition::All(parts) => parts.iter().filter_map(|part| part.keys(key)).min_by_key(Vec::len),
            Condition::Any(parts) => {
                Some(parts.iter().map(|part| part.keys(key)).collect::<Option<Vec<_>>>()?.concat())
            }
            Condition::Compare(CompareOp::Eq, value) => Some(vec![key(value)?]),
            Condition::Compare(..) => None,
        }
    }

    /// The partitions that matching rows can be in; `None` is all of them.
    fn partitions(&self, by: &Partitioner) -> Option<BTreeSet<u32>> {
        let of = |part: &Condition<'_>| part.partitions(by);
        let value = match self {
            Condition::All(parts) => return parts.iter().filter_map(of).reduce(|a, b| &a & &b),
            Condition::Any(parts) => {
                return Some(parts.iter().map(of).collect::<Option<Vec<_>>>()?.into_iter().flatten().collect());
            }
            Condition::Compare(CompareOp::Eq, Scalar::Int(value)) => Value::Int(*value),
            Condition::Compare(CompareOp::Eq, Scalar::Long(value)) => Value::Long(*value),
            Condition::Compare(CompareOp::Eq, Scalar::Timestamp(value)) => Value::Timestamp(*value),
            Condition::Compare(CompareOp::Eq, Scalar::String(value)) => Value::String(value.to_string()),
            Condition::Compare(CompareOp::Eq, Scalar::Bytes(value)) => Value::Bytes(value.to_vec()),
            Condition::Compare(..) => return None,
        };
        Some([by.partition(&value)?].into())
    }
}

fn mirror(op: CompareOp) -> CompareOp {
    match op {
        CompareOp::Lt => CompareOp::Gt,
        CompareOp::LtEq => CompareOp::GtEq,
        CompareOp::Gt => CompareOp::Lt,
        CompareOp::GtEq => CompareOp::LtEq,
        symmetric => symmetric,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use CompareOp::{Eq, Gt, GtEq, Lt, LtEq, NotEq};
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use shard_plan::{BoundExpr, Registry, repeat};

    fn filters() -> impl Strategy<Value = Expr> {
        let operand = || {
            let column = (0..2_u32).prop_map(|index| Expr::Column { index, ty: Type::LONG });
            prop_oneof![column, (0..5_i64).prop_map(|value| Expr::Literal(Scalar::Long(value)))].prop_map(Box::new)
        };
        let compare = (prop::sample::select(vec![Eq, NotEq, Lt, LtEq, Gt, GtEq]), operand(), operand())
            .prop_map(|(op, left, right)| Expr::Compare { op, left, right });
        let list = vec((0..5_i64).prop_map(Scalar::Long), 1..3)
            .prop_map(|values| Box::new(Expr::Literal(Scalar::List(Type::LONG.data, values.into()))));
        let listed =
            (operand(), list, any::<bool>()).prop_map(|(expr, list, negated)| Expr::In { expr, list, negated });
        prop_oneof![compare, listed].prop_recursive(2, 6, 2, |inner| {
            let not = inner.clone().prop_map(|expr| Expr::Not(Box::new(expr)));
            prop_oneof![vec(inner.clone(), 2).prop_map(Expr::And), vec(inner, 2).prop_map(Expr::Or), not]
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 2000, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn a_matching_row_is_never_pruned(filter in filters(), other in 0..5_i64, below in 0..2_i64, above in 0..2_i64) {
            let Some(condition) = Condition::of(&filter, 0, &[]) else { return Ok(()) };
            let bound = BoundExpr::bind_named(&filter, &Registry::empty(), &[], &[]).unwrap();
            for value in 0..5 {
                let row = [value, other].map(|value| repeat(&Scalar::Long(value), 1).unwrap());
                if bound.eval_filter(&row, 1).unwrap().true_count() == 1 {
                    prop_assert!(condition.overlaps(value - below, value + above));
                    let keys = condition.keys(|key| if let Scalar::Long(key) = key { Some(*key as u32) } else { None });
                    prop_assert!(keys.is_none_or(|keys| keys.contains(&(value as u32))));
                    let partitions = condition.partitions(&Partitioner::new("Modulo", 3, &Default::default()).unwrap());
                    prop_assert!(partitions.is_none_or(|ids| ids.contains(&(value as u32 % 3))));
                }
            }
        }
    }
}
