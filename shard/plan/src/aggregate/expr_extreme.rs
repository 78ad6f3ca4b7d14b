//! EXPRMIN and EXPRMAX: a value from the row with the lowest or highest measures. A tie goes to the lowest value.
//!
//! State: the arguments of the best row.

use super::boxed::{Boxed, Call, Plan, State};
use crate::error::Result;
use crate::eval::compare::compare_scalars;
use crate::gather::scalar_bytes;
use crate::row::{NULL, Row};
use crate::scalar::Scalar;
use std::cmp::Ordering;

pub(super) fn aggregates() -> [Boxed; 2] {
    [
        Boxed::new("exprmin", |call| plan(call, Ordering::Less)),
        Boxed::new("exprmax", |call| plan(call, Ordering::Greater)),
    ]
    .map(|aggregate| Boxed { arguments: 2..=64, is_parameter: |_, _| false, ..aggregate })
}

fn plan(call: &Call, wanted: Ordering) -> Result<Plan> {
    if call.args[1..].iter().any(|measure| measure.multi) {
        return Err(call.usage("value, single-value measure..."));
    }
    let plan = Plan::new(
        call.args.to_vec(),
        call.args[0],
        Box::new(move || Ok(Box::new(Best { wanted, row: Vec::new(), size: 0 }))),
    );
    Ok(Plan { state: call.args.to_vec(), required: 1, ..plan })
}

struct Best {
    wanted: Ordering,
    row: Vec<Scalar>,
    size: usize,
}

impl Best {
    fn loses_to(&self, row: &Row) -> Result<bool> {
        for at in (1..row.width()).chain([0]) {
            let Some(best) = self.row.get(at) else { return Ok(true) };
            let value = row.scalar(at)?;
            match compare_scalars(&value, best) {
                None if value.is_null() != best.is_null() => return Ok(best.is_null()),
                None | Some(Ordering::Equal) => {}
                Some(order) => return Ok(order == if at == 0 { Ordering::Less } else { self.wanted }),
            }
        }
        Ok(false)
    }
}

impl State for Best {
    fn add(&mut self, row: &Row) -> Result<()> {
        if self.loses_to(row)? {
            self.row = (0..row.width()).map(|at| row.scalar(at)).collect::<Result<_>>()?;
            self.size = self.row.iter().map(|value| size_of::<Scalar>() + scalar_bytes(value)).sum();
        }
        Ok(())
    }

    fn merge(&mut self, state: &Row) -> Result<()> {
        self.add(state)
    }

    fn save(&mut self, column: usize) -> Result<Scalar> {
        Ok(self.row.get(column).cloned().unwrap_or(NULL))
    }

    fn finish(&mut self) -> Result<Scalar> {
        self.save(0)
    }

    fn size(&self) -> usize {
        self.size
    }
}
