//! Common subexpressions: found once per plan, and evaluated once per vector.

use super::bind::check_depth;
use crate::error::Result;
use crate::expr::Expr;
use crate::function::Datum;
use std::cell::RefCell;
use std::collections::HashMap;

/// Bounds the pairwise comparison. Further subexpressions are evaluated wherever they occur.
const CANDIDATES_MAX: usize = 1024;

/// The subexpressions that occur more than once among some expressions.
#[derive(Debug, Default)]
pub struct SharedExprs<'e> {
    /// By the address of an occurrence.
    slots: HashMap<*const Expr, u32>,
    /// The distinct subexpressions with their node counts, which tell most of them apart.
    candidates: Vec<(usize, &'e Expr)>,
}

impl<'e> SharedExprs<'e> {
    /// # Errors
    /// When an expression is nested too deeply.
    pub fn find(exprs: impl IntoIterator<Item = &'e Expr>) -> Result<SharedExprs<'e>> {
        let mut shared = SharedExprs::default();
        for expr in exprs.into_iter().filter(|expr| !matches!(expr, Expr::Column { .. })) {
            check_depth(expr)?;
            shared.visit(expr);
        }
        Ok(shared)
    }

    /// Returns the number of nodes.
    fn visit(&mut self, expr: &'e Expr) -> usize {
        let mut nodes = 1;
        for operand in super::bind::operands(expr) {
            nodes += self.visit(operand);
        }
        if nodes > 1 && self.candidates.len() < CANDIDATES_MAX {
            match self.candidates.iter().position(|known| *known == (nodes, expr)) {
                Some(slot) => {
                    self.slots.insert(self.candidates[slot].1, slot as u32);
                    self.slots.insert(expr, slot as u32);
                }
                None => self.candidates.push((nodes, expr)),
            }
        }
        nodes
    }

    pub(super) fn slot(&self, expr: &Expr) -> Option<u32> {
        self.slots.get(&std::ptr::from_ref(expr)).copied()
    }
}

/// The values of [`SharedExprs`] for one vector of rows.
#[derive(Debug, Default)]
pub struct SharedValues(RefCell<Vec<(u32, Datum)>>);

impl SharedValues {
    /// Call before evaluating other rows.
    pub fn clear(&mut self) {
        self.0.get_mut().clear();
    }

    pub(super) fn get(&self, slot: u32) -> Option<Datum> {
        self.0.borrow().iter().find(|(known, _)| *known == slot).map(|(_, value)| value.clone())
    }

    pub(super) fn insert(&self, slot: u32, value: &Datum) {
        self.0.borrow_mut().push((slot, value.clone()));
    }
}
