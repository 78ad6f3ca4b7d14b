//! Vectorised evaluation of [`Expr`]: bind once, evaluate over columns many times.
//!
//! Binding puts the request's parameters in, flattens AND and OR, compiles patterns and IN lists, prepares functions and
//! folds what is constant. Evaluation works on whole Arrow columns and follows SQL's three-valued logic.

mod bind;
pub(crate) mod call;
pub mod compare;
pub mod in_set;
pub mod key_set;
pub mod like;
pub mod logic;
mod node;
mod shared;
pub mod text;
pub mod value;

pub use compare::compare_scalars;
pub use shared::{SharedExprs, SharedValues};
pub use text::{expr_text, scalar_text};
pub use value::{repeat, scalar_at};

use crate::error::{Error, Result};
use crate::expr::Expr;
use crate::function::Registry;
use crate::scalar::Scalar;
use crate::types::Type;
use arrow_array::{ArrayRef, BooleanArray};
use node::{Context, Kind, Node};

/// An expression that is ready to run.
#[derive(Debug)]
pub struct BoundExpr {
    root: Node,
}

impl BoundExpr {
    /// Prepares `expr`. Errors call columns `#index`; [`BoundExpr::bind_named`] calls them by name.
    pub fn bind(expr: &Expr, registry: &Registry, params: &[Scalar]) -> Result<BoundExpr> {
        BoundExpr::bind_named(expr, registry, params, &[])
    }

    /// Prepares `expr`; `column_names[i]` is column `i` in error messages.
    ///
    /// # Errors
    /// When a function or parameter is missing or of the wrong type, or the expression is nested too deeply.
    pub fn bind_named(
        expr: &Expr,
        registry: &Registry,
        params: &[Scalar],
        column_names: &[String],
    ) -> Result<BoundExpr> {
        BoundExpr::bind_shared(expr, registry, params, column_names, &SharedExprs::default())
    }

    /// As [`BoundExpr::bind_named`], for one of the expressions that `shared` was found in.
    pub fn bind_shared(
        expr: &Expr,
        registry: &Registry,
        params: &[Scalar],
        column_names: &[String],
        shared: &SharedExprs<'_>,
    ) -> Result<BoundExpr> {
        bind::check_depth(expr)?;
        Ok(BoundExpr { root: bind::Binder { registry, params, names: column_names, shared }.bind(expr)? })
    }

    /// As [`BoundExpr::eval`]. Expressions that were bound with the same [`SharedExprs`] reuse each other's results in `shared`.
    pub fn eval_shared(&self, columns: &[ArrayRef], rows: usize, shared: &SharedValues) -> Result<ArrayRef> {
        let cx = Context { columns, element: None, rows, shared: Some(shared) };
        value::into_array(self.root.eval(&cx)?, rows)
    }

    /// As [`BoundExpr::eval_filter`] and [`BoundExpr::eval_shared`].
    pub fn eval_filter_shared(&self, columns: &[ArrayRef], rows: usize, shared: &SharedValues) -> Result<BooleanArray> {
        self.filter(&Context { columns, element: None, rows, shared: Some(shared) })
    }

    /// The values of the expression for `rows` rows. `columns[i]` is column `i`; those it does not read may be anything.
    pub fn eval(&self, columns: &[ArrayRef], rows: usize) -> Result<ArrayRef> {
        let cx = Context { columns, element: None, rows, shared: None };
        value::into_array(self.root.eval(&cx)?, rows)
    }

    /// The rows where the condition is true; false and NULL are both false here.
    ///
    /// # Errors
    /// When the expression is not a condition, or fails on a row that the result depends on.
    pub fn eval_filter(&self, columns: &[ArrayRef], rows: usize) -> Result<BooleanArray> {
        self.filter(&Context { columns, element: None, rows, shared: None })
    }

    fn filter(&self, cx: &Context) -> Result<BooleanArray> {
        if self.root.ty != Type::BOOLEAN {
            return Err(Error::Plan(format!("a filter is a {}, it must be BOOLEAN", self.root.ty)));
        }
        Ok(BooleanArray::new(self.root.eval_filter(cx)?, None))
    }

    pub fn ty(&self) -> Type {
        self.root.ty
    }

    /// The value, when it is the same for every row.
    pub fn constant(&self) -> Option<&Scalar> {
        match &self.root.kind {
            Kind::Const(scalar) => Some(scalar),
            _ => None,
        }
    }

    /// The input columns that are read, ascending.
    pub fn columns(&self) -> &[u32] {
        &self.root.columns
    }

    /// The only column read: such an expression, when deterministic, may run once per dictionary entry (E-1).
    pub fn single_column(&self) -> Option<u32> {
        match self.root.columns.as_slice() {
            [one] => Some(*one),
            _ => None,
        }
    }

    /// The value is the same for all integers of the only column from one multiple of this number to the next.
    pub fn step(&self) -> i64 {
        self.root.step(&|kernel| kernel.step())
    }

    /// As [`BoundExpr::step`], for the integers from `min` to `max` only.
    pub fn step_between(&self, min: i64, max: i64) -> i64 {
        self.root.step(&|kernel| kernel.step_between(min, max))
    }

    /// Same input, same output.
    pub fn is_deterministic(&self) -> bool {
        self.root.deterministic
    }

    /// May fail for some input. What cannot may be evaluated for rows that are not asked for.
    pub fn is_fallible(&self) -> bool {
        self.root.fallible
    }
}
