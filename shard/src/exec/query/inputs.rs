//! The distinct arguments and filters of a query's aggregates, as the columns that follow the keys in a batch of rows.

use crate::error::Result;
use arrow_array::ArrayRef;
use arrow_array::cast::AsArray;
use shard_plan::eval::SharedValues;
use shard_plan::merge::Groups;
use shard_plan::{AggregateCall, BoundExpr, Expr};
use std::sync::Arc;

/// Where an input's expression occurs first.
#[derive(Debug, Clone, Copy)]
enum Source {
    Argument { aggregate: usize, position: usize },
    Filter { aggregate: usize },
}

#[derive(Debug, Default)]
pub(crate) struct Inputs {
    sources: Vec<Source>,
    /// By aggregate, as positions in `sources`.
    args: Vec<Vec<usize>>,
    filters: Vec<Option<usize>>,
}

impl Inputs {
    /// `args` and `filters` are those of `calls`, bound.
    pub fn new(calls: &[AggregateCall], args: &[Vec<BoundExpr>], filters: &[Option<BoundExpr>]) -> Inputs {
        let (mut inputs, mut known) = (Inputs::default(), Vec::new());
        for (aggregate, call) in calls.iter().enumerate() {
            let argument = |(position, (expr, bound)): (usize, (_, &BoundExpr))| {
                let guard = call.filter.as_ref().filter(|_| bound.is_fallible());
                inputs.add(&mut known, (expr, guard), bound, Source::Argument { aggregate, position })
            };
            let positions = call.args.iter().zip(&args[aggregate]).enumerate().map(argument).collect();
            inputs.args.push(positions);
            let filter = call.filter.as_ref().zip(filters[aggregate].as_ref());
            let position =
                filter.map(|(expr, bound)| inputs.add(&mut known, (expr, None), bound, Source::Filter { aggregate }));
            inputs.filters.push(position);
        }
        inputs
    }

    fn add<'e>(
        &mut self,
        known: &mut Vec<(bool, &'e Expr, Option<&'e Expr>)>,
        (expr, guard): (&'e Expr, Option<&'e Expr>),
        bound: &BoundExpr,
        source: Source,
    ) -> usize {
        // A filter turns NULL into false, so it differs from an equal argument.
        let input = (matches!(source, Source::Filter { .. }), expr, guard);
        known.iter().position(|known| *known == input).filter(|_| bound.is_deterministic()).unwrap_or_else(|| {
            known.push(input);
            self.sources.push(source);
            self.sources.len() - 1
        })
    }

    /// Appends the inputs for `rows` rows of the plan's `columns` to `out`.
    pub fn evaluate(
        &self,
        argument: impl Fn(usize, usize) -> Result<ArrayRef>,
        filters: &[Option<BoundExpr>],
        columns: &[ArrayRef],
        rows: usize,
        shared: &SharedValues,
        out: &mut Vec<ArrayRef>,
    ) -> Result<()> {
        for source in &self.sources {
            match *source {
                Source::Argument { aggregate, position } => out.push(argument(aggregate, position)?),
                Source::Filter { aggregate } => {
                    if let Some(filter) = &filters[aggregate] {
                        out.push(Arc::new(filter.eval_filter_shared(columns, rows, shared)?));
                    }
                }
            }
        }
        Ok(())
    }

    /// Aggregates a batch of keys and inputs.
    pub fn update(&self, table: &mut Groups, columns: &[ArrayRef], rows: usize) -> Result<()> {
        let (keys, inputs) = columns.split_at(columns.len() - self.sources.len());
        let args = self.args.iter().map(|positions| positions.iter().map(|at| inputs[*at].clone()).collect());
        let filters = self.filters.iter().map(|position| position.map(|at| inputs[at].as_boolean().clone()));
        Ok(table.update(keys, &args.collect::<Vec<_>>(), &filters.collect::<Vec<_>>(), rows)?)
    }
}
