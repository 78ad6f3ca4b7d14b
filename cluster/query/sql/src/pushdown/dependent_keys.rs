//! Removes group keys that are functions of other keys. `GROUP BY x, x - 1` groups by `x`, and the reduce computes `x - 1`.

use crate::pushdown::convert::map_columns;
use shard_plan::reduce::ReduceInput;
use shard_plan::{Expr, LeafPlan, Output, ReducePlan, Registry, SortKey};

pub(crate) fn remove_dependent_keys(leaf: &mut LeafPlan, reduce: &mut ReducePlan, registry: &Registry) {
    let Output::Groups { keys, aggregates, .. } = &mut leaf.output else { return };
    // That limit chooses groups by the hash of all keys.
    if leaf.options.num_groups_limit.is_some() {
        return;
    }
    let is_dependent: Vec<bool> = (0..keys.len()).map(|key| is_dependent(keys, key, reduce, registry)).collect();
    if !is_dependent.contains(&true) {
        return;
    }
    let kept: Vec<Expr> = keys.iter().zip(&is_dependent).filter(|(_, gone)| !**gone).map(|(k, _)| k.clone()).collect();
    let input = |index: usize, ty| Some(Expr::Column { index: u32::try_from(index).ok()?, ty });
    let kept_key = |key: &Expr| input(kept.iter().position(|kept| kept == key)?, key.ty().element());
    let rewrite = |expr: &Expr| {
        map_columns(expr, &mut |index, ty| match keys.get(index as usize) {
            Some(key) if is_dependent[index as usize] => {
                map_columns(key, &mut |index, ty| kept_key(&Expr::Column { index, ty }))
            }
            Some(_) => input(is_dependent[..index as usize].iter().filter(|gone| !**gone).count(), ty),
            None => input(index as usize - (keys.len() - kept.len()), ty),
        })
    };
    let Some(output) = reduce.output.iter().map(rewrite).collect::<Option<Vec<Expr>>>() else { return };
    let Some(having) = reduce.having.iter().map(rewrite).collect::<Option<Vec<Expr>>>() else { return };
    let before = std::mem::replace(&mut reduce.output, output);
    reduce.order.retain(|sort| input_of(&before, sort).is_none_or(|key| is_dependent.get(key) != Some(&true)));
    reduce.having = having.into_iter().next();
    let types = kept.iter().map(|key| key.ty().element()).collect();
    reduce.input = ReduceInput::Groups { keys: types, aggregates: aggregates.clone() };
    *keys = kept;
    leaf.options.top = reduce.top_groups();
}

/// The key or aggregate that a sort key is.
fn input_of(output: &[Expr], sort: &SortKey) -> Option<usize> {
    match output.get(sort.index as usize)? {
        Expr::Column { index, .. } => Some(*index as usize),
        _ => None,
    }
}

/// Whether a key follows from plain keys and adds nothing to the order, because it is sorted after them or not at all.
fn is_dependent(keys: &[Expr], key: usize, reduce: &ReducePlan, registry: &Registry) -> bool {
    let position = |key: usize| {
        let found = reduce.order.iter().position(|sort| input_of(&reduce.output, sort) == Some(key));
        found.unwrap_or(usize::MAX)
    };
    if matches!(keys[key], Expr::Column { .. }) || keys[key].columns().is_empty() {
        return false;
    }
    let mut follows = true;
    keys[key].walk(&mut |expr| {
        follows &= match expr {
            _ if expr.ty().multi => matches!(expr, Expr::Literal(_) | Expr::Param { .. }),
            Expr::Column { .. } => keys.iter().position(|k| k == expr).is_some_and(|k| position(k) <= position(key)),
            Expr::Call { function, .. } => registry.scalar(function).is_some_and(|f| f.flags().deterministic),
            _ => true,
        };
    });
    follows && !keys[key].ty().multi
}
