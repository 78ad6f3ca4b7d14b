//! The window function behind ASOF JOIN.

use crate::functions::batch_memory::{grow_window, result_bytes};
use datafusion::arrow::array::{ArrayRef, AsArray};
use datafusion::arrow::datatypes::FieldRef;
use datafusion::common::Result as DfResult;
use datafusion::logical_expr::function::{PartitionEvaluatorArgs, WindowUDFFieldArgs};
use datafusion::logical_expr::{PartitionEvaluator, Signature, Volatility, WindowUDFImpl};
use datafusion::scalar::ScalarValue;
use std::ops::Range;
use std::sync::{Arc, LazyLock};

static SIGNATURE: LazyLock<Signature> = LazyLock::new(|| Signature::any(2, Volatility::Immutable));

/// `carry_forward(value, flag)`: the value of the latest row whose flag is true, even if that value is NULL.
#[derive(Debug, PartialEq, Eq, Hash)]
pub struct CarryForward;

impl WindowUDFImpl for CarryForward {
    fn name(&self) -> &str {
        "carry_forward"
    }

    fn signature(&self) -> &Signature {
        &SIGNATURE
    }

    fn partition_evaluator(&self, args: PartitionEvaluatorArgs) -> DfResult<Box<dyn PartitionEvaluator>> {
        Ok(Box::new(Latest(ScalarValue::try_from(args.input_fields()[0].data_type())?)))
    }

    fn field(&self, args: WindowUDFFieldArgs) -> DfResult<FieldRef> {
        Ok(Arc::new(args.input_fields()[0].as_ref().clone().with_name(args.name()).with_nullable(true)))
    }
}

#[derive(Debug)]
struct Latest(ScalarValue);

impl PartitionEvaluator for Latest {
    fn evaluate(&mut self, values: &[ArrayRef], row: &Range<usize>) -> DfResult<ScalarValue> {
        if values[1].as_boolean().value(row.start) {
            self.0 = ScalarValue::try_from_array(&values[0], row.start)?;
        }
        grow_window(result_bytes(&self.0))?;
        Ok(self.0.clone())
    }

    fn is_causal(&self) -> bool {
        true
    }

    fn supports_bounded_execution(&self) -> bool {
        true
    }
}
