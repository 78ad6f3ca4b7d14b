//! Values that stand behind the columns of FROM: aggregates, row numbers, and functions that return rows.

use crate::error::Result;
use crate::limits::{join, reserve_rows};
use crate::plan::{Aggregate, Direction, Extra, Node, Select};
use crate::run::{Key, Row, Run, Scope, ordered};
use crate::value::Value;
use std::collections::BTreeMap;

/// Of one group; what is no aggregate comes later and is NULL until then.
pub fn aggregate(run: &Run<'_>, extra: &Extra, rows: &[Row], outer: Option<&Scope<'_>>) -> Result<Value> {
    let Extra::Aggregate { kind, args, distinct, order, filter } = extra else { return Ok(Value::Null) };
    let mut taken: Vec<(Row, Row)> = Vec::new();
    for row in rows {
        let scope = Scope { row, outer };
        if let Some(filter) = filter
            && !run.eval(filter, &scope)?.holds()
        {
            continue;
        }
        let keys = order.iter().map(|(node, _)| run.eval(node, &scope)).collect::<Result<Row>>()?;
        taken.push((keys, run.all(args, &scope)?));
    }
    let directions: Vec<Direction> = order.iter().map(|(_, direction)| *direction).collect();
    reserve_rows(taken.iter().flat_map(|(keys, values)| [keys, values]))?;
    taken.sort_by(|(a, _), (b, _)| ordered(a, b, &directions));
    if *distinct {
        let mut seen = BTreeMap::new();
        taken.retain(|(_, values)| seen.insert(Key(values.clone()), ()).is_none());
    }
    if *kind == Aggregate::Count && args.is_empty() {
        return Ok(Value::Int(taken.len() as i64));
    }
    let separator = taken.first().and_then(|(_, values)| values.get(1)).map(Value::text).unwrap_or_default();
    let mut values: Vec<Value> = taken.into_iter().filter_map(|(_, values)| values.into_iter().next()).collect();
    if *kind == Aggregate::Array {
        return Ok(if values.is_empty() { Value::Null } else { Value::array(values) });
    }
    values.retain(|value| !value.is_null());
    if *kind == Aggregate::Count {
        return Ok(Value::Int(values.len() as i64));
    }
    if values.is_empty() {
        return Ok(Value::Null);
    }
    Ok(match kind {
        Aggregate::Min => values.into_iter().min_by(Value::order).into(),
        Aggregate::Max => values.into_iter().max_by(Value::order).into(),
        Aggregate::All => Value::Bool(values.iter().all(Value::holds)),
        Aggregate::Any => Value::Bool(values.iter().any(Value::holds)),
        Aggregate::Text => join(values.iter(), &separator)?,
        _ => {
            let mut sum = 0i64;
            for value in &values {
                sum = sum.saturating_add(value.int()?);
            }
            Value::Int(sum)
        }
    })
}

/// Fills in the row numbers.
pub fn row_numbers(run: &Run<'_>, mut rows: Vec<Row>, select: &Select, outer: Option<&Scope<'_>>) -> Result<Vec<Row>> {
    for (at, extra) in select.extras.iter().enumerate() {
        let Extra::RowNumber { partition, order } = extra else { continue };
        let directions: Vec<Direction> = order.iter().map(|(_, direction)| *direction).collect();
        let mut partitions: BTreeMap<Key, Vec<(Row, usize)>> = BTreeMap::new();
        for (n, row) in rows.iter().enumerate() {
            let scope = Scope { row, outer };
            let keys = order.iter().map(|(node, _)| run.eval(node, &scope)).collect::<Result<Row>>()?;
            partitions.entry(Key(run.all(partition, &scope)?)).or_default().push((keys, n));
        }
        for mut members in partitions.into_values() {
            reserve_rows(members.iter().map(|(keys, _)| keys))?;
            members.sort_by(|(a, _), (b, _)| ordered(a, b, &directions));
            for (number, (_, n)) in members.into_iter().enumerate() {
                rows[n][select.width + at] = Value::Int(number as i64 + 1);
            }
        }
    }
    Ok(rows)
}

/// The functions that return rows, with their places.
pub fn sets(select: &Select) -> Vec<(usize, &Node)> {
    let sets = select.extras.iter().enumerate();
    sets.filter_map(|(at, extra)| if let Extra::Set(node) = extra { Some((at, node)) } else { None }).collect()
}
