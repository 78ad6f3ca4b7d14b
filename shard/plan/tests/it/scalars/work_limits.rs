//! A step that cannot be interrupted must not start on a thread that others wait for.

use super::check::{call, column, registry, text};
use arrow_array::{ArrayRef, StringArray};
use shard_plan::limits::with_work_limit;
use shard_plan::{BoundExpr, Error, Expr, Result, Scalar, Type, scalar_at};
use std::sync::Arc;

const SHARD_STEP_BYTES: usize = 32 << 20;

fn matches(value: &str, pattern: &str, from_column: bool) -> Result<Scalar> {
    let argument = if from_column { column(1, Type::STRING) } else { Expr::Literal(text(pattern)) };
    let bound = BoundExpr::bind(&call("regexplike", vec![column(0, Type::STRING), argument])?, registry(), &[])?;
    let columns = [value, pattern].map(|value| Arc::new(StringArray::from(vec![value])) as ArrayRef);
    scalar_at(&bound.eval(&columns, 1)?, Type::BOOLEAN, 0)
}

#[test]
fn counted_repetitions_add_to_the_cost_of_a_pattern() {
    let long = "x".repeat(100_000);
    for from_column in [false, true] {
        let on_shard = |value, pattern| with_work_limit(SHARD_STEP_BYTES, || matches(value, pattern, from_column));
        assert_eq!(on_shard(&long, r"\w{3}").unwrap(), Scalar::Boolean(true));
        assert!(matches!(on_shard(&long, "x{200}"), Err(Error::WorkLimit)), "searching");
        assert!(matches!(on_shard("x", r"\w{150}"), Err(Error::WorkLimit)), "compiling");
        assert_eq!(matches(&long, "x{200}", from_column).unwrap(), Scalar::Boolean(true));
        assert!(matches!(matches(&long, "(?:x{200}){300}", from_column), Err(Error::Memory(_))));
    }
}
