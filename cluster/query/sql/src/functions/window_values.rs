//! Reserves the results of window functions that repeat one row's value in other rows, such as `first_value`.

use crate::functions::batch_memory::{grow_window, result_bytes};
use datafusion::arrow::array::ArrayRef;
use datafusion::arrow::datatypes::{DataType, FieldRef};
use datafusion::common::Result as DfResult;
use datafusion::logical_expr::function::{ExpressionArgs, PartitionEvaluatorArgs, WindowUDFFieldArgs};
use datafusion::logical_expr::window_state::WindowAggState;
use datafusion::logical_expr::{LimitEffect, PartitionEvaluator, ReversedUDWF, Signature, WindowUDF, WindowUDFImpl};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::scalar::ScalarValue;
use shard_plan::gather::{array_bytes, widest};
use std::ops::Range;
use std::sync::Arc;

pub fn reserving(function: Arc<WindowUDF>) -> Arc<WindowUDF> {
    Arc::new(WindowUDF::new_from_impl(Reserving(function)))
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Reserving(Arc<WindowUDF>);

impl WindowUDFImpl for Reserving {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn signature(&self) -> &Signature {
        self.0.signature()
    }

    fn expressions(&self, args: ExpressionArgs) -> Vec<Arc<dyn PhysicalExpr>> {
        self.0.inner().expressions(args)
    }

    fn partition_evaluator(&self, args: PartitionEvaluatorArgs) -> DfResult<Box<dyn PartitionEvaluator>> {
        let ignores_nulls = args.ignore_nulls();
        Ok(Box::new(Evaluator { inner: self.0.inner().partition_evaluator(args)?, ignores_nulls }))
    }

    fn field(&self, args: WindowUDFFieldArgs) -> DfResult<FieldRef> {
        self.0.inner().field(args)
    }

    fn coerce_types(&self, types: &[DataType]) -> DfResult<Vec<DataType>> {
        self.0.inner().coerce_types(types)
    }

    fn reverse_expr(&self) -> ReversedUDWF {
        match self.0.inner().reverse_expr() {
            ReversedUDWF::Reversed(function) => ReversedUDWF::Reversed(reserving(function)),
            other => other,
        }
    }

    fn limit_effect(&self, args: &[Arc<dyn PhysicalExpr>]) -> LimitEffect {
        self.0.inner().limit_effect(args)
    }
}

#[derive(Debug)]
struct Evaluator {
    inner: Box<dyn PartitionEvaluator>,
    ignores_nulls: bool,
}

impl PartitionEvaluator for Evaluator {
    fn evaluate(&mut self, values: &[ArrayRef], range: &Range<usize>) -> DfResult<ScalarValue> {
        let value = self.inner.evaluate(values, range)?;
        grow_window(result_bytes(&value))?;
        Ok(value)
    }

    fn evaluate_all(&mut self, values: &[ArrayRef], rows: usize) -> DfResult<ArrayRef> {
        if let Some(column) = values.first() {
            let filled = if self.ignores_nulls { column.null_count() * widest(column.as_ref()) * 2 } else { 0 };
            grow_window(array_bytes(column.as_ref()) + filled)?;
        }
        self.inner.evaluate_all(values, rows)
    }

    fn memoize(&mut self, state: &mut WindowAggState) -> DfResult<()> {
        self.inner.memoize(state)
    }

    fn get_range(&self, row: usize, rows: usize) -> DfResult<Range<usize>> {
        self.inner.get_range(row, rows)
    }

    fn is_causal(&self) -> bool {
        self.inner.is_causal()
    }

    fn supports_bounded_execution(&self) -> bool {
        // Row by row, `lead` and `lag` lose track of the values that they have skipped.
        self.inner.supports_bounded_execution() && (!self.ignores_nulls || self.inner.uses_window_frame())
    }

    fn uses_window_frame(&self) -> bool {
        self.inner.uses_window_frame()
    }
}
