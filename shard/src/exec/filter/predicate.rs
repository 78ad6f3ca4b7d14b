//! From a condition of the plan to a filter over ids, packed integers and bitmaps.
//!
//! SQL's three values are dealt with once, here: a node is built for "rows where the condition *is* true" or for "rows
//! where it *is* false", so that NOT swaps the two, AND of falses becomes OR, and no kernel knows about NULL.

use crate::error::Result;
use crate::exec::column::answers::Question;
use crate::exec::column::bound_column::{BoundColumn, substitute};
use crate::exec::column::dictionary::Dict;
use crate::exec::column::id_test::IdTest;
use crate::exec::expr::{EVALUATED, computed, in_order_of, ordered_column, rewrite, stored_form};
use crate::exec::filter::bytes::{BytesTerm, Matches};
use crate::exec::filter::compared::Compared;
use crate::exec::filter::dict_eval::DictEval;
use crate::exec::filter::filter::Node;
use crate::exec::filter::integers::{self, InSets};
use crate::exec::filter::lookups::Found;
use crate::exec::filter::row_range::RowRange;
use crate::kernels::set::IdSet;
use crate::source::ColumnKind;
use segfmt::ScalarRef;
use segfmt::value::ordered_f64;
use shard_plan::eval::like::Like;
use shard_plan::{BoundExpr, CompareOp, Expr, Registry, Scalar};
use std::borrow::Cow;

/// More than this many entries are evaluated row by row when the segment has fewer rows than entries.
const EAGER_ENTRIES: u32 = 65_536;

pub(crate) struct Builder<'a> {
    pub columns: &'a [BoundColumn],
    pub registry: &'a Registry,
    pub params: &'a [Scalar],
    pub evals: Vec<DictEval>,
    pub found: &'a [Found],
    pub in_sets: &'a InSets,
    pub skip_indexes: &'a [(String, String)],
}

/// A comparison of a column with a value, which cannot fail.
pub(crate) fn is_plain(expr: &Expr) -> bool {
    let column = |e: &Expr| matches!(e, Expr::Column { .. });
    let value = |e: &Expr| matches!(e, Expr::Param { .. } | Expr::Literal(_));
    match expr {
        Expr::Compare { left, right, .. } => column(left) && value(right) || value(left) && column(right),
        Expr::In { expr, list, .. } => column(expr) && value(list),
        _ => false,
    }
}

fn flipped(op: CompareOp) -> CompareOp {
    match op {
        CompareOp::Lt => CompareOp::Gt,
        CompareOp::LtEq => CompareOp::GtEq,
        CompareOp::Gt => CompareOp::Lt,
        CompareOp::GtEq => CompareOp::LtEq,
        same => same,
    }
}

fn inverse(op: CompareOp) -> CompareOp {
    match op {
        CompareOp::Eq => CompareOp::NotEq,
        CompareOp::NotEq => CompareOp::Eq,
        CompareOp::Lt => CompareOp::GtEq,
        CompareOp::LtEq => CompareOp::Gt,
        CompareOp::Gt => CompareOp::LtEq,
        CompareOp::GtEq => CompareOp::Lt,
    }
}

impl Builder<'_> {
    /// Rows where `expr` is `want`.
    pub fn build(&mut self, expr: &Expr, want: bool) -> Result<Node> {
        match expr {
            Expr::And(parts) | Expr::Or(parts) => {
                let all = matches!(expr, Expr::And(_)) == want;
                let mut nodes = Vec::with_capacity(parts.len());
                let mut nothing = false;
                for part in parts {
                    // Most segments hold no value of the first term. What may be an error is still looked at.
                    if nothing && is_plain(part) {
                        continue;
                    }
                    let node = self.build(part, want)?;
                    nothing |= all && matches!(node, Node::Const(false));
                    nodes.push(node);
                }
                Ok(if all { Node::and(nodes) } else { Node::or(nodes) })
            }
            Expr::Not(inner) => self.build(inner, !want),
            _ => self.leaf(expr, want),
        }
    }

    fn leaf(&mut self, original: &Expr, want: bool) -> Result<Node> {
        if let Some(node) = self.looked_up(original, want)? {
            return Ok(node);
        }
        let constant = |column: &BoundColumn| matches!(column.kind, ColumnKind::Constant(_));
        let expr = match self.columns.iter().any(constant) {
            true => Cow::Owned(substitute(original, self.columns)),
            false => Cow::Borrowed(original),
        };
        if let Some(node) = self.native(&expr, want)? {
            return Ok(node);
        }
        if let Some(node) = self.time_ranges(&expr, want)? {
            return Ok(node);
        }
        let expr = expr.into_owned();
        let wanted = if want { expr.clone() } else { Expr::Not(Box::new(expr.clone())) };
        let names: Vec<String> = self.columns.iter().map(|column| column.reference.name.clone()).collect();
        let bound = BoundExpr::bind_named(&wanted, self.registry, self.params, &names)?;
        match bound.constant() {
            Some(Scalar::Boolean(value)) => return Ok(Node::Const(*value)),
            Some(Scalar::Null(_)) => return Ok(Node::Const(false)),
            _ => {}
        }
        if let Some(node) = self.per_entry(&expr, want, &names)? {
            return Ok(node);
        }
        if let Some(node) = integers::by_bucket(self.columns, &bound) {
            return Ok(node);
        }
        Ok(Node::expr(bound, self.compared(&expr, want), self.columns))
    }

    /// A comparison of columns with each other.
    fn compared(&self, expr: &Expr, want: bool) -> Option<Compared> {
        let Expr::Compare { op, left, right } = expr else { return None };
        Compared::bind(if want { *op } else { inverse(*op) }, [left, right], self.columns, self.registry, self.params)
    }

    /// The value of a constant operand.
    pub fn value(&self, expr: &Expr) -> Result<Option<Scalar>> {
        match expr {
            Expr::Literal(value) => Ok(Some(value.clone())),
            Expr::Param { index, ty } if self.params.get(*index as usize).is_some_and(|value| value.ty() == *ty) => {
                Ok(Some(self.params[*index as usize].clone()))
            }
            // A NULL of another type, or an error.
            Expr::Param { .. } => Ok(BoundExpr::bind(expr, self.registry, self.params)?.constant().cloned()),
            _ => Ok(computed(expr, self.registry, self.params)),
        }
    }

    /// Comparisons that have a kernel.
    fn native(&mut self, expr: &Expr, want: bool) -> Result<Option<Node>> {
        match expr {
            Expr::Compare { op, left, right } => {
                let ((column, ty), op, value) = match (ordered_column(left), ordered_column(right)) {
                    (Some(column), _) => (column, *op, self.value(right)?),
                    (_, Some(column)) => (column, flipped(*op), self.value(left)?),
                    _ => return Ok(None),
                };
                let Some((op, value)) = value.and_then(|value| in_order_of(op, value, ty)) else { return Ok(None) };
                self.compare(column as usize, if want { op } else { inverse(op) }, &value)
            }
            Expr::In { expr, list, negated } => {
                let Some(Scalar::List(data, values)) = self.value(list)? else { return Ok(None) };
                if let Expr::Literal(text @ Scalar::String(_)) = &**expr {
                    let found = self.in_sets.test_text(text, (data, &values), *negated)?;
                    return Ok(found.map(|found| Node::Const(found == want)));
                }
                let Expr::Column { index, .. } = &**expr else { return Ok(None) };
                let (column, outside) = (*index as usize, *negated == want);
                if let Some(test) = integers::ids_in_list(&self.columns[column], (data, &values), outside, self.in_sets)? {
                    return Ok(Some(ids(&self.columns[column], column, test)));
                }
                match self.in_list(column, &values, outside)? {
                    None => integers::in_list(self.columns, column, (data, &values), outside, self.in_sets),
                    node => Ok(node),
                }
            }
            Expr::IsNull { expr, negated } => {
                let Expr::Column { index, .. } = &**expr else { return Ok(None) };
                let column = &self.columns[*index as usize];
                let null_wanted = *negated != want;
                if !column.nullable {
                    return Ok(Some(Node::Const(!null_wanted)));
                }
                Ok(column.nulls.is_some().then_some(Node::Null { column: *index as usize, negated: !null_wanted }))
            }
            Expr::Like { expr, pattern, escape, insensitive, negated } => {
                let Expr::Column { index, .. } = &**expr else { return Ok(None) };
                // One that starts with text can leave out blocks. Others look for their text in a whole vector at once, and a
                // pattern that cannot be compiled is told about, where expressions are bound.
                let like = Like::new(pattern, *escape, *insensitive).ok().filter(|like| !like.prefix().is_empty());
                let like = like.filter(|_| self.columns[*index as usize].has_raw_bytes());
                let term = |like| BytesTerm::new(*index as usize, Matches::Like(like), *negated == want);
                Ok(like.map(|like| Node::Term(Box::new(term(like)))))
            }
            // A BOOLEAN column by itself.
            Expr::Column { index, .. } => self.compare(*index as usize, CompareOp::Eq, &Scalar::Boolean(want)),
            _ => Ok(None),
        }
    }

    fn compare(&self, index: usize, op: CompareOp, value: &Scalar) -> Result<Option<Node>> {
        if matches!(self.columns[index].kind, ColumnKind::Sequence) {
            return Ok(RowRange::of(op, value));
        }
        compare(self.columns, index, op, value)
    }

    /// `column IN (values)` when `outside` is false, else NOT IN.
    fn in_list(&self, index: usize, values: &[Scalar], outside: bool) -> Result<Option<Node>> {
        if values.is_empty() {
            return Ok(Some(Node::Const(outside)));
        }
        let column = &self.columns[index];
        let Some(dict) = column.single_dict() else {
            return Ok(column.has_raw_bytes().then(|| raw_in_list(index, values, outside)));
        };
        let mut set = IdSet::new(dict.len());
        if let Some(pages) = &dict.pages {
            let bytes = values.iter().filter_map(|value| match stored_form(value) {
                Some(ScalarRef::Bytes(bytes)) => Some(bytes),
                _ => None,
            });
            pages.expect(bytes)?;
        }
        let stored: Vec<ScalarRef<'_>> = values.iter().filter_map(stored_form).collect();
        if outside && stored.len() < values.len() {
            return Ok(Some(Node::Const(false)));
        }
        dict.find_all(&stored, |id| set.insert(id))?;
        let test = IdTest::from_set(set);
        Ok(Some(ids(column, index, if outside { test.inverse(dict.len()) } else { test })))
    }

    /// A deterministic condition on one dictionary column: evaluated once per entry.
    fn per_entry(&mut self, expr: &Expr, want: bool, names: &[String]) -> Result<Option<Node>> {
        if let Expr::Quantified { all, list, predicate } = expr {
            let Expr::Column { index, .. } = &**list else { return Ok(None) };
            let column = *index as usize;
            let Some(dict) = self.columns[column].has_dict() else { return Ok(None) };
            if !predicate.columns().is_empty() || !self.worth(dict) {
                return Ok(None);
            }
            let element = rewrite(predicate, &|e| match e {
                Expr::Element { ty } => Some(Expr::Column { index: *index, ty: *ty }),
                _ => None,
            });
            let wanted = if want { element } else { Expr::Not(Box::new(element)) };
            let bound = BoundExpr::bind_named(&wanted, self.registry, self.params, names)?;
            if !bound.is_deterministic() {
                return Ok(None);
            }
            let fallback = self.by_row(expr, want, names)?;
            // "any is false" is "all are false".
            let every = *all == want;
            let cardinality = dict.len();
            return Ok(Some(self.pending(column, cardinality, bound, fallback, Some(every))));
        }
        let wanted = if want { expr.clone() } else { Expr::Not(Box::new(expr.clone())) };
        let bound = BoundExpr::bind_named(&wanted, self.registry, self.params, names)?;
        let Some(column) = bound.single_column().map(|c| c as usize).filter(|_| bound.is_deterministic()) else {
            return Ok(None);
        };
        let Some(dict) = self.columns[column].single_dict() else { return Ok(None) };
        if !self.worth(dict) {
            return Ok(None);
        }
        let cardinality = dict.len();
        let question = (cardinality > EVALUATED).then(|| self.question(column, dict, &wanted));
        if let Some(answer) = question.as_ref().and_then(Question::answer) {
            return Ok(Some(Node::ids(column, answer.test, answer.null)));
        }
        let fallback = self.by_row(expr, want, names)?;
        let node = self.pending(column, cardinality, bound, fallback, None);
        if let Some(eval) = self.evals.last_mut() {
            eval.question = question;
        }
        Ok(Some(node))
    }

    /// A condition on one column as others ask it too: with the values of its parameters, and its column under one number.
    fn question(&self, column: usize, dict: &Dict, condition: &Expr) -> Question {
        let closed = rewrite(condition, &|e| match e {
            Expr::Column { ty, .. } => Some(Expr::Column { index: 0, ty: *ty }),
            Expr::Param { index, ty } => {
                let value = Box::new(Expr::Literal(self.params.get(*index as usize)?.clone()));
                Some(Expr::Cast { expr: value, to: *ty, lenient: false })
            }
            _ => None,
        });
        // Whether null rows are NULL or the default value is up to the query.
        let nulls = Expr::Literal(Scalar::Boolean(self.columns[column].nullable));
        Question::new(dict.column.id(), &Expr::And(vec![closed, nulls]))
    }

    fn worth(&self, dict: &Dict) -> bool {
        let rows: u64 = (0..dict.column.column().blocks()).map(|b| u64::from(dict.column.column().block_rows(b))).sum();
        dict.len() <= EAGER_ENTRIES || u64::from(dict.len()) <= rows
    }

    pub(super) fn by_row(&self, expr: &Expr, want: bool, names: &[String]) -> Result<Node> {
        let wanted = if want { expr.clone() } else { Expr::Not(Box::new(expr.clone())) };
        let bound = BoundExpr::bind_named(&wanted, self.registry, self.params, names)?;
        Ok(Node::expr(bound, self.compared(expr, want), self.columns))
    }

    fn pending(
        &mut self,
        column: usize,
        cardinality: u32,
        expr: BoundExpr,
        fallback: Node,
        list: Option<bool>,
    ) -> Node {
        self.evals.push(DictEval::new(column, cardinality, expr, fallback));
        Node::Pending { eval: self.evals.len() - 1, list }
    }
}

/// Rows that are not NULL and whose id passes.
fn ids(column: &BoundColumn, index: usize, test: IdTest) -> Node {
    if test == IdTest::All && !column.nullable { Node::Const(true) } else { Node::ids(index, test, false) }
}

/// Rows whose value compares so with a constant; `None` when there is no kernel for it.
pub(crate) fn compare(columns: &[BoundColumn], index: usize, op: CompareOp, value: &Scalar) -> Result<Option<Node>> {
    let column = &columns[index];
    if column.ty.multi || value.ty() != column.ty {
        return Ok(None);
    }
    let Some(stored) = stored_form(value) else { return Ok(None) };
    if let Some(dict) = column.single_dict() {
        return Ok(Some(ids(column, index, id_range(dict, op, stored)?)));
    }
    if !matches!(column.kind, ColumnKind::Stored(_)) {
        return Ok(None);
    }
    Ok(match stored {
        ScalarRef::Int(v) => {
            let (lo, hi, negated) = match op {
                CompareOp::Eq => (v, v, false),
                CompareOp::NotEq => (v, v, true),
                CompareOp::Lt if v == i64::MIN => return Ok(Some(Node::Const(false))),
                CompareOp::Lt => (i64::MIN, v - 1, false),
                CompareOp::LtEq => (i64::MIN, v, false),
                CompareOp::Gt if v == i64::MAX => return Ok(Some(Node::Const(false))),
                CompareOp::Gt => (v + 1, i64::MAX, false),
                CompareOp::GtEq => (v, i64::MAX, false),
            };
            Some(Node::Ints { column: index, lo, hi, negated })
        }
        ScalarRef::Float(v) => {
            let key = ordered_f64(v);
            let (lo, hi, negated) = match op {
                CompareOp::Eq => (key, key, false),
                CompareOp::NotEq => (key, key, true),
                CompareOp::Lt if key == 0 => return Ok(Some(Node::Const(false))),
                CompareOp::Lt => (0, key - 1, false),
                CompareOp::LtEq => (0, key, false),
                CompareOp::Gt if key == u64::MAX => return Ok(Some(Node::Const(false))),
                CompareOp::Gt => (key + 1, u64::MAX, false),
                CompareOp::GtEq => (key, u64::MAX, false),
            };
            Some(Node::Floats { column: index, lo, hi, negated })
        }
        ScalarRef::Bytes(v) => Some(Node::Term(Box::new(BytesTerm::compare(index, op, v)))),
    })
}

/// As [`Builder::in_list`], for a column of raw byte strings.
fn raw_in_list(column: usize, values: &[Scalar], outside: bool) -> Node {
    if outside && values.iter().any(Scalar::is_null) {
        return Node::Const(false);
    }
    let found = values.iter().filter_map(|value| match stored_form(value) {
        Some(ScalarRef::Bytes(value)) => Some(value.to_vec()),
        _ => None,
    });
    let mut found: Vec<Vec<u8>> = found.collect();
    found.sort_unstable();
    Node::Term(Box::new(BytesTerm::new(column, Matches::Set(found), outside)))
}

/// The ids whose entries compare so with a value.
fn id_range(dict: &Dict, op: CompareOp, value: ScalarRef<'_>) -> Result<IdTest> {
    let n = dict.len();
    let range = |from: u32, to: u32| IdTest::range(from, to, n);
    Ok(match op {
        CompareOp::Eq | CompareOp::NotEq => {
            let equal = dict.find(value)?.map_or(IdTest::None, |id| range(id, id + 1));
            if op == CompareOp::Eq { equal } else { equal.inverse(n) }
        }
        CompareOp::Lt => range(0, dict.lower_bound(value)?),
        CompareOp::LtEq => range(0, dict.upper_bound(value)?),
        CompareOp::Gt => range(dict.upper_bound(value)?, n),
        CompareOp::GtEq => range(dict.lower_bound(value)?, n),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use shard_plan::Type;

    #[test]
    fn whole_numbers_are_compared_with_doubles_as_long_as_both_are_exact() {
        let of = |op, value: f64, ty| in_order_of(op, Scalar::Double(value), ty);
        assert_eq!(of(CompareOp::Gt, 9.5, Type::INT), Some((CompareOp::GtEq, Scalar::Int(10))));
        assert_eq!(of(CompareOp::LtEq, -9.5, Type::LONG), Some((CompareOp::LtEq, Scalar::Long(-10))));
        assert_eq!(of(CompareOp::Lt, 9.0, Type::INT), Some((CompareOp::Lt, Scalar::Int(9))));
        assert_eq!(of(CompareOp::Eq, 9.5, Type::INT), None);
        // 2^53 + 1 is 2^53 as a double: the column itself would not be equal to it.
        let limit = (1u64 << 53) as f64;
        assert_eq!(of(CompareOp::Eq, limit, Type::LONG), Some((CompareOp::Eq, Scalar::Double(limit))));
    }
}
