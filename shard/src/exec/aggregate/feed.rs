//! Where an aggregate's values come from in a segment: the cheapest way that its argument allows.

use crate::exec::aggregate::unseen::Unseen;
use crate::exec::column::bound_column::BoundColumn;
use crate::exec::column::computed::Computed;
use crate::exec::column::entry_values::EntryValues;
use arrow_array::types::{Float32Type, Float64Type, Int32Type, Int64Type, TimestampMillisecondType};
use segfmt::{DataType, Physical};
use shard_plan::aggregate::avg::{AvgDouble, AvgLong};
use shard_plan::aggregate::count::Count;
use shard_plan::aggregate::minmax::MinMax;
use shard_plan::aggregate::sum::{SumDouble, SumLong};
use shard_plan::{AggregateCall, BoundExpr, Expr, Type};

const THETA: &str = "distinctcountthetasketch";

/// Aggregates whose state depends on the set of their values only.
const OF_DISTINCT: [&str; 8] = [
    "distinctcount",
    "distinctcounthll",
    "distinctcounthllplus",
    "distinctcountbitmap",
    "distinctsum",
    "distinctavg",
    "distinctcountrawhll",
    THETA,
];

/// Aggregates that need to know how often each number occurs.
const OF_COUNTS: [&str; 6] =
    ["percentile", "percentileest", "percentiletdigest", "percentilecont", "percentiledisc", "median"];

/// The column that an aggregate is about, if it is fed with ids alone where that has a dictionary.
pub(crate) fn id_column(call: &AggregateCall) -> Option<usize> {
    let [argument] = call.args.as_slice() else { return None };
    if OF_COUNTS.contains(&call.function.as_str()) {
        return column_of(argument).filter(|_| !argument.ty().multi).map(|(column, _)| column);
    }
    let wants_ids = matches!(call.function.as_str(), "min" | "max" | "anyvalue")
        || (OF_DISTINCT.contains(&call.function.as_str()) && call.params.is_empty());
    match argument {
        Expr::Column { index, ty } if wants_ids && !ty.multi => Some(*index as usize),
        _ => None,
    }
}

pub(crate) fn ignores_repeats(call: &AggregateCall) -> bool {
    OF_DISTINCT.contains(&call.function.as_str())
}

/// Whether an aggregate that is fed with ids takes a column of integers without a dictionary as their distances from the least one.
/// Extremes have a kernel of their own, and sketches are smaller than a set of what they have seen.
pub(crate) fn takes_steps(call: &AggregateCall) -> bool {
    let function = call.function.as_str();
    matches!(function, "distinctcount" | "distinctcountbitmap" | "distinctsum" | "distinctavg")
        || OF_COUNTS.contains(&function)
}

/// Whether a sketch costs so much for each value that a small bitmap should remove the repeats first.
pub(crate) fn takes_few_steps(call: &AggregateCall) -> bool {
    call.function == THETA
}

/// Where the values come from in the segment at hand.
#[derive(Debug)]
pub(crate) enum Feed {
    /// No value is read.
    Rows,
    Column(usize),
    /// Integer arithmetic over columns; `doubles`: summed as doubles.
    Computed {
        computed: Computed,
        doubles: bool,
    },
    /// The first value for rows that fulfil the aggregate's condition, else the second.
    Either(i64, i64),
    /// A function of a dictionary column.
    Entries(Box<EntryValues>),
    /// Values of a dictionary column, without most repeats.
    Unseen(Box<Unseen>),
    /// Evaluated on Arrow arrays.
    Arrays,
}

/// The column under an argument, below conversions that cannot change what is summed.
fn column_of(expr: &Expr) -> Option<(usize, Type)> {
    match expr {
        Expr::Column { index, ty } => Some((*index as usize, *ty)),
        Expr::Cast { expr, to, lenient: false } => match (&**expr, to.data) {
            (Expr::Column { index, ty }, DataType::Double) if ty.is_numeric() && ty.data != DataType::BigDecimal => {
                Some((*index as usize, Type::DOUBLE))
            }
            (Expr::Column { index, ty }, DataType::Long)
                if matches!(ty.data, DataType::Int | DataType::Timestamp) && !ty.multi =>
            {
                Some((*index as usize, Type::LONG))
            }
            _ => None,
        },
        _ => None,
    }
}

/// The cheapest way to feed an aggregate. `steps`: its argument's integers are numbers without a dictionary.
pub(crate) fn feed(columns: &[BoundColumn], call: &AggregateCall, steps: bool, any: &mut dyn std::any::Any) -> Feed {
    if any.is::<Count>() {
        return match call.args.as_slice() {
            [] => Feed::Rows,
            [Expr::Column { index, ty }] if !ty.multi || call.function == "count" => {
                let bound = &columns[*index as usize];
                match (bound.nullable, bound.nulls.is_some()) {
                    (false, _) => Feed::Rows,
                    (true, true) => Feed::Column(*index as usize),
                    (true, false) => Feed::Arrays,
                }
            }
            _ => Feed::Arrays,
        };
    }
    let [argument] = call.args.as_slice() else { return Feed::Arrays };
    let Some((column, ty)) = column_of(argument) else { return computed_feed(columns, argument, any) };
    let bound = &columns[column];
    if bound.stored().is_none() || bound.ty.multi || (bound.nullable && bound.nulls.is_none()) {
        return Feed::Arrays;
    }
    if id_column(call) == Some(column) && (steps || bound.single_dict().is_some()) {
        return Feed::Column(column);
    }
    let integers = any.is::<SumLong>()
        || any.is::<AvgLong>()
        || any.is::<MinMax<Int32Type>>()
        || any.is::<MinMax<Int64Type>>()
        || any.is::<MinMax<TimestampMillisecondType>>();
    let doubles = any.is::<SumDouble>()
        || any.is::<AvgDouble>()
        || any.is::<MinMax<Float64Type>>()
        || any.is::<MinMax<Float32Type>>();
    match (bound.ty.data.physical(), ty.data.physical()) {
        _ if bound.ty.data == DataType::Boolean => Feed::Arrays,
        (Physical::Int, Physical::Int) if integers => Feed::Column(column),
        (Physical::Int | Physical::Float, Physical::Float) if doubles => Feed::Column(column),
        _ => Feed::Arrays,
    }
}

/// A number for each entry of a dictionary. `conditional`: for some rows only, which takes an aggregate that sums or compares numbers.
pub(crate) fn entries_feed(
    columns: &[BoundColumn],
    argument: &BoundExpr,
    expr: &Expr,
    any: &mut dyn std::any::Any,
    conditional: bool,
) -> Option<Feed> {
    let longs =
        any.is::<SumLong>() || any.is::<AvgLong>() || any.is::<MinMax<Int32Type>>() || any.is::<MinMax<Int64Type>>();
    let doubles = any.is::<SumDouble>() || any.is::<AvgDouble>() || any.is::<MinMax<Float64Type>>();
    let of_other_numbers =
        any.is::<Count>() || any.is::<MinMax<Float32Type>>() || any.is::<MinMax<TimestampMillisecondType>>();
    let mut entries = EntryValues::new(columns, argument, expr)?;
    let fits = if entries.is_of_doubles() { doubles } else { longs };
    // What is stored as it is needs no list of values.
    let is_function = !matches!(expr, Expr::Column { .. })
        && !matches!(expr, Expr::Cast { expr, .. } if matches!(**expr, Expr::Column { .. }));
    entries.as_arrays = is_function && !longs && !doubles && !of_other_numbers && !conditional;
    (fits || entries.as_arrays).then(|| Feed::Entries(Box::new(entries)))
}

/// Arithmetic that needs no arrays.
fn computed_feed(columns: &[BoundColumn], argument: &Expr, any: &mut dyn std::any::Any) -> Feed {
    let (argument, doubles) = match argument {
        Expr::Cast { expr, to: Type::DOUBLE, .. } if any.is::<SumDouble>() || any.is::<AvgDouble>() => (&**expr, true),
        argument if any.is::<SumLong>() || any.is::<AvgLong>() => (argument, false),
        _ => return Feed::Arrays,
    };
    match Computed::of(argument, columns) {
        Some(computed) => Feed::Computed { computed, doubles },
        None => Feed::Arrays,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn casts_to_wider_numbers_are_looked_through() {
        let column = Expr::Column { index: 3, ty: Type::INT };
        assert_eq!(column_of(&column), Some((3, Type::INT)));
        let cast = |ty, to| Expr::Cast { expr: Box::new(Expr::Column { index: 3, ty }), to, lenient: false };
        assert_eq!(column_of(&cast(Type::INT, Type::LONG)), Some((3, Type::LONG)));
        assert_eq!(column_of(&cast(Type::FLOAT, Type::DOUBLE)), Some((3, Type::DOUBLE)));
        assert_eq!(column_of(&cast(Type::LONG, Type::INT)), None);
        assert_eq!(column_of(&cast(Type::STRING, Type::DOUBLE)), None);
    }
}
