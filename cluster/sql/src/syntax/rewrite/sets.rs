//! GROUP BY's sets of keys: ROLLUP, CUBE, GROUPING SETS.

use super::ties::selected;
use crate::checkpoint::{copy, too_large};
use crate::error::{Result, SqlError};
use datafusion::sql::sqlparser::ast::{Expr, GroupByWithModifier, SelectItem};

/// `GROUP BY a, b WITH ROLLUP` as `GROUP BY ROLLUP(a, b)`.
pub fn with_modifiers(keys: &mut Vec<Expr>, modifiers: Vec<GroupByWithModifier>) -> Result<()> {
    for modifier in modifiers {
        let each = |keys: &mut Vec<Expr>| std::mem::take(keys).into_iter().map(|key| vec![key]).collect();
        let sets = match modifier {
            GroupByWithModifier::Rollup => Expr::Rollup(each(keys)),
            GroupByWithModifier::Cube => Expr::Cube(each(keys)),
            // `GROUP BY a, b GROUPING SETS (...)`: the sets say it all.
            GroupByWithModifier::GroupingSets(sets) => sets,
            other => return Err(SqlError::validation(format!("GROUP BY ... {other} is not supported"))),
        };
        *keys = vec![sets];
    }
    Ok(())
}

/// Replaces ordinals inside of sets, which the planner does not know; `items` are rewritten already.
pub fn ordinals(key: &mut Expr, items: &[SelectItem]) {
    let (Expr::Rollup(sets) | Expr::Cube(sets) | Expr::GroupingSets(sets)) = key else { return };
    for key in sets.iter_mut().flatten() {
        if matches!(key, Expr::Value(_))
            && let Some(expr) = selected(key, items)
        {
            *key = copy(expr);
        }
    }
}

/// The most keys of a CUBE that has one of them twice: each doubles the sets.
const CUBE_KEYS_MAX: usize = 10;

/// `ROLLUP(x, x)` as `GROUPING SETS ((x), (x), ())`: the planner has one column for a key, and looks for two.
pub fn each_key_once(key: &mut Expr) -> Result<()> {
    let (Expr::Rollup(parts) | Expr::Cube(parts) | Expr::GroupingSets(parts)) = &*key else { return Ok(()) };
    let (what, limit) = match &*key {
        Expr::Cube(_) => ("keys in a CUBE", 16),
        Expr::Rollup(_) => ("keys in a ROLLUP", 64),
        _ => ("grouping sets", 4096),
    };
    if parts.len() > limit {
        return Err(too_large(format_args!("{limit} {what}")));
    }
    if parts.iter().flatten().enumerate().all(|(n, key)| !parts.iter().flatten().take(n).any(|other| other == key)) {
        return Ok(());
    }
    let mut sets: Vec<Vec<Expr>> = match &*key {
        Expr::Rollup(parts) => {
            (0..=parts.len()).rev().map(|n| parts[..n].iter().flatten().map(copy).collect()).collect()
        }
        Expr::Cube(parts) if parts.len() > CUBE_KEYS_MAX => {
            let message = format!("a CUBE of more than {CUBE_KEYS_MAX} keys has one of them twice; leave that out");
            return Err(SqlError::validation(message));
        }
        Expr::Cube(parts) => {
            let chosen = |set: usize| parts.iter().enumerate().filter(move |(n, _)| set >> n & 1 == 1);
            (0..1 << parts.len()).rev().map(|set| chosen(set).flat_map(|(_, keys)| copy(keys)).collect()).collect()
        }
        _ => parts.clone(),
    };
    for set in &mut sets {
        let mut once: Vec<Expr> = Vec::with_capacity(set.len());
        for key in set.drain(..) {
            if !once.contains(&key) {
                once.push(key);
            }
        }
        *set = once;
    }
    *key = Expr::GroupingSets(sets);
    Ok(())
}
