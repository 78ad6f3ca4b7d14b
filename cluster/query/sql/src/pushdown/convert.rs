//! A DataFusion expression, after the analyzer, as one of ours for a leaf or a reduce.

use crate::analyzer::lower::compare_op;
use crate::analyzer::marks::{PARAM_KEY, mark_of};
use crate::checkpoint::checkpoint;
use crate::functions::calls::BoundCall;
use crate::pushdown::extract::{Extractor, Leaf};
use crate::pushdown::semi_join::as_list;
use crate::typing::{scalar_of, type_of};
use cluster_statement::ParamSlot;
use cluster_statement::params::SUBQUERY;
use datafusion::common::DFSchema;
use datafusion::logical_expr::expr::{Exists, InSubquery};
use datafusion::logical_expr::{BinaryExpr, Expr, LogicalPlan, Operator};
use datafusion::scalar::ScalarValue;
use shard_plan::{Expr as Ir, Scalar, Type};
use std::collections::{BTreeSet, HashMap};

/// What a leaf is given when it runs.
#[derive(Debug, Default)]
pub struct Params {
    pub slots: Vec<ParamSlot>,
    /// Subqueries whose values are parameters, in the order in which they run, and the parameter that each becomes.
    pub first: Vec<(usize, Leaf)>,
    /// Those behind an IN may run first too. There is another plan with the same parameters, for lists that get too long.
    pub lists: bool,
    /// Marked literals that stay in the plan.
    pub fixed: BTreeSet<u32>,
    /// Their plans, and what stands for each: the rewriter copies expressions, and what it copies has one value.
    known: Vec<(LogicalPlan, Ir)>,
    /// The literals that became parameters, by the index of these.
    literals: HashMap<u32, Scalar>,
}

impl Params {
    pub fn new(fixed: &BTreeSet<u32>, lists: bool) -> Params {
        Params { lists, fixed: fixed.clone(), ..Params::default() }
    }

    /// The parameter for a marked literal.
    pub fn value(&mut self, literal: &Expr) -> Option<Ir> {
        let value = scalar_of(literal.as_literal()?)?;
        let (ty, index) = (value.ty(), self.slot(literal, value.ty(), false)?);
        self.literals.insert(index, value);
        Some(Ir::Param { index, ty })
    }

    /// The index of the parameter for an IN list whose first literal is marked.
    pub fn list(&mut self, list: &[Expr], ty: Type) -> Option<u32> {
        let index = self.slot(list.first()?, ty, true)?;
        let values = list.iter().filter_map(|e| scalar_of(e.as_literal()?)).collect();
        self.literals.insert(index, Scalar::List(ty.data, values));
        Some(index)
    }

    /// The template of an IN on a multi-value column with its list as a parameter. It reads only the first argument.
    pub fn element_list(&mut self, template: &Ir, args: &[Expr]) -> Option<Ir> {
        let (Ir::Quantified { all, list: column, predicate }, [_, first]) = (template, args) else { return None };
        let Ir::In { expr, list, negated } = &**predicate else { return None };
        let Ir::Literal(values @ Scalar::List(data, _)) = &**list else { return None };
        let index = self.slot(first, Type::single(*data), true)?;
        self.literals.insert(index, values.clone());
        let list = Box::new(Ir::Param { index, ty: Type::multi(*data) });
        let predicate = Box::new(Ir::In { expr: expr.clone(), list, negated: *negated });
        Some(Ir::Quantified { all: *all, list: column.clone(), predicate })
    }

    fn slot(&mut self, literal: &Expr, ty: Type, list: bool) -> Option<u32> {
        let Expr::Literal(_, Some(metadata)) = literal else { return None };
        let mark = mark_of(metadata.inner().get(PARAM_KEY)?).filter(|mark| !self.fixed.contains(&mark.literal))?;
        let slot = ParamSlot { literal: mark.literal, away: mark.conversion.into(), negated: mark.negated, ty, list };
        let index = self.slots.iter().position(|known| *known == slot).unwrap_or_else(|| {
            self.slots.push(slot);
            self.slots.len() - 1
        });
        u32::try_from(index).ok()
    }

    /// The subqueries that run first to become lists.
    pub fn listed(&self) -> impl Iterator<Item = &LogicalPlan> {
        self.known.iter().filter(|(_, value)| value.ty().multi).map(|(plan, _)| plan)
    }

    /// The values that the statement has, for estimates.
    pub fn values(&self) -> Vec<Scalar> {
        let value = |(index, slot): (u32, &ParamSlot)| self.literals.get(&index).cloned().unwrap_or(Scalar::Null(slot.ty));
        (0..).zip(&self.slots).map(value).collect()
    }
}

/// Where the columns of an expression come from, and the parameters found.
pub struct Converter<'a> {
    pub schema: &'a DFSchema,
    /// The expression behind each column of `schema`.
    pub outputs: &'a [Ir],
    /// `None` keeps parameters as literals.
    pub params: Option<&'a mut Params>,
}

impl Converter<'_> {
    /// `None` when only DataFusion can evaluate it.
    pub fn convert(&mut self, expr: &Expr) -> Option<Ir> {
        checkpoint();
        match expr {
            Expr::Alias(alias) => self.convert(&alias.expr),
            Expr::Column(column) => self.outputs.get(self.schema.maybe_index_of_column(column)?).cloned(),
            Expr::Literal(value, _) => {
                let param = self.params.as_deref_mut().and_then(|params| params.value(expr));
                param.or_else(|| scalar_of(value).map(Ir::Literal))
            }
            Expr::ScalarFunction(call) => {
                let bound = call.func.inner().downcast_ref::<BoundCall>()?;
                if let Some(template) = self.params.as_mut().and_then(|params| params.element_list(&bound.template, &call.args)) {
                    return substitute(&template, &[self.convert(&call.args[0])?]);
                }
                let args = call.args.iter().map(|a| self.convert(a)).collect::<Option<Vec<_>>>()?;
                substitute(&bound.template, &args)
            }
            Expr::BinaryExpr(BinaryExpr { left, op, right }) => self.binary(left, *op, right),
            Expr::Exists(exists) => self.exists(exists, exists.negated),
            Expr::Not(inner) if let Expr::Exists(exists) = &**inner => self.exists(exists, !exists.negated),
            Expr::Not(inner) => Some(Ir::Not(Box::new(self.convert(inner)?))),
            Expr::IsNull(inner) | Expr::IsUnknown(inner) => self.is_null(inner, false),
            Expr::IsNotNull(inner) | Expr::IsNotUnknown(inner) => self.is_null(inner, true),
            Expr::IsTrue(inner) => self.is_boolean(inner, true, true),
            Expr::IsNotTrue(inner) => self.is_boolean(inner, true, false),
            Expr::IsFalse(inner) => self.is_boolean(inner, false, true),
            Expr::IsNotFalse(inner) => self.is_boolean(inner, false, false),
            Expr::InList(list) => self.in_list(&list.expr, &list.list, list.negated),
            Expr::Case(case) => {
                let branches = case
                    .when_then_expr
                    .iter()
                    .map(|(when, then)| {
                        let when = match &case.expr {
                            Some(operand) => {
                                let (left, right) = (self.convert(operand)?, self.convert(when)?);
                                equal(left, right)?
                            }
                            None => self.convert(when)?,
                        };
                        Some((when, self.convert(then)?))
                    })
                    .collect::<Option<Vec<_>>>()?;
                let otherwise = match &case.else_expr {
                    Some(e) => Some(Box::new(self.convert(e)?)),
                    None => None,
                };
                let ty = branches.first()?.1.ty();
                // A bare NULL takes the type of the others.
                let retype = |e: Ir| if e.ty() == ty { Some(e) } else { null_as(e, ty) };
                let branches = branches.into_iter().map(|(w, t)| Some((w, retype(t)?))).collect::<Option<Vec<_>>>()?;
                let otherwise = match otherwise {
                    Some(e) => Some(Box::new(retype(*e)?)),
                    None => None,
                };
                Some(Ir::Case { branches, otherwise, ty })
            }
            Expr::Cast(cast) => self.cast(&cast.expr, type_of(&cast.field).ok()??, false),
            Expr::ScalarSubquery(subquery) if subquery.outer_ref_columns.is_empty() => {
                self.run_first(&subquery.subquery, None)
            }
            Expr::InSubquery(InSubquery { expr, subquery, negated })
                if subquery.outer_ref_columns.is_empty() && self.takes_lists() =>
            {
                let expr = Box::new(self.convert(expr).filter(|expr| !expr.ty().multi)?);
                let list = Box::new(self.run_first(&subquery.subquery, Some(expr.ty()))?);
                Some(Ir::In { expr, list, negated: *negated })
            }
            Expr::TryCast(cast) => self.cast(&cast.expr, type_of(&cast.field).ok()??, true),
            _ => None,
        }
    }

    fn takes_lists(&self) -> bool {
        self.params.as_ref().is_some_and(|params| params.lists)
    }

    /// Whether a value is in a list, which is never NULL here.
    fn exists(&mut self, exists: &Exists, negated: bool) -> Option<Ir> {
        let (value, keys) = as_list(&exists.subquery).ok()?.filter(|_| self.takes_lists())?;
        let expr = Box::new(self.convert(&value).filter(|expr| !expr.ty().multi)?);
        let list = Box::new(self.run_first(&keys, Some(expr.ty()))?);
        let is_null = Ir::IsNull { expr: expr.clone(), negated: !negated };
        let parts = vec![is_null, Ir::In { expr, list, negated }];
        Some(if negated { Ir::Or(parts) } else { Ir::And(parts) })
    }

    /// A subquery that one table answers runs first, and is a parameter then: its only value, or the list of its values, which are
    /// compared with one of type `listed`.
    fn run_first(&mut self, plan: &LogicalPlan, listed: Option<Type>) -> Option<Ir> {
        let params = self.params.as_deref_mut()?;
        let is_wanted = |ty: Type| listed.map_or(!ty.multi, |listed| ty == Type::multi(listed.data));
        let known = params.known.iter().find(|(known, value)| is_wanted(value.ty()) && known == plan);
        if let Some((_, value)) = known {
            return Some(value.clone());
        }
        let leaf = Extractor { params: Some(params) }.leaf(plan)?;
        let (leaf, ty) = match listed {
            None => (leaf.clone(), leaf.only_value()?),
            Some(ty) => (leaf.into_list().filter(|leaf| same_form(leaf.types()[0], ty))?, ty),
        };
        let at = params.slots.len();
        params.slots.push(ParamSlot { literal: SUBQUERY, away: 0, negated: false, ty, list: listed.is_some() });
        params.first.push((at, leaf));
        let ty = if listed.is_some() { Type::multi(ty.data) } else { ty };
        let value = Ir::Param { index: u32::try_from(at).ok()?, ty };
        params.known.push((plan.clone(), value.clone()));
        Some(value)
    }

    fn cast(&mut self, inner: &Expr, to: Type, lenient: bool) -> Option<Ir> {
        let inner = self.convert(inner)?;
        Some(if inner.ty() == to { inner } else { Ir::Cast { expr: Box::new(inner), to, lenient } })
    }

    fn is_null(&mut self, inner: &Expr, negated: bool) -> Option<Ir> {
        Some(Ir::IsNull { expr: Box::new(self.convert(inner)?), negated })
    }

    fn is_boolean(&mut self, inner: &Expr, value: bool, same: bool) -> Option<Ir> {
        let left = Box::new(self.convert(inner)?);
        if left.ty() != Type::BOOLEAN {
            return None;
        }
        Some(Ir::IsDistinct { left, right: Box::new(Ir::Literal(Scalar::Boolean(value))), negated: same })
    }

    fn binary(&mut self, left: &Expr, op: Operator, right: &Expr) -> Option<Ir> {
        if matches!(op, Operator::And | Operator::Or) {
            let mut parts = Vec::new();
            for side in [left, right] {
                match (self.convert(side)?, op) {
                    (Ir::And(inner), Operator::And) | (Ir::Or(inner), Operator::Or) => parts.extend(inner),
                    (other, _) => parts.push(other),
                }
            }
            return Some(if op == Operator::And { Ir::And(parts) } else { Ir::Or(parts) });
        }
        let (mut left, mut right) = (self.convert(left)?, self.convert(right)?);
        if left.ty() != right.ty() {
            // Only an untyped NULL may differ.
            let (l, r) = (left.ty(), right.ty());
            (left, right) = match (&left, &right) {
                (Ir::Literal(v), _) if v.is_null() => (null_as(left, r)?, right),
                (_, Ir::Literal(v)) if v.is_null() => (left, null_as(right, l)?),
                _ if same_form(l, r) => (left, right),
                _ => return None,
            };
        }
        let (left, right) = (Box::new(left), Box::new(right));
        match op {
            Operator::IsDistinctFrom => Some(Ir::IsDistinct { left, right, negated: false }),
            Operator::IsNotDistinctFrom => Some(Ir::IsDistinct { left, right, negated: true }),
            other => Some(Ir::Compare { op: compare_op(other)?, left, right }),
        }
    }

    fn in_list(&mut self, value: &Expr, list: &[Expr], negated: bool) -> Option<Ir> {
        let value = Box::new(self.convert(value)?);
        let ty = value.ty();
        if let Some(index) = self.params.as_deref_mut().and_then(|params| params.list(list, ty)) {
            let list = Box::new(Ir::Param { index, ty: Type::multi(ty.data) });
            return Some(Ir::In { expr: value, list, negated });
        }
        let literals: Option<Vec<Scalar>> = list
            .iter()
            .map(|e| match e {
                Expr::Literal(ScalarValue::Null, _) => Some(Scalar::Null(ty)),
                Expr::Literal(value, _) => scalar_of(value).and_then(|s| {
                    if s.is_null() {
                        Some(Scalar::Null(ty))
                    } else if same_form(s.ty(), ty) {
                        Some(s)
                    } else {
                        None
                    }
                }),
                _ => None,
            })
            .collect();
        if let Some(literals) = literals {
            let list = Box::new(Ir::Literal(Scalar::List(ty.data, literals.into())));
            return Some(Ir::In { expr: value, list, negated });
        }
        let any = list.iter().map(|e| equal(value.as_ref().clone(), self.convert(e)?)).collect::<Option<Vec<_>>>()?;
        let any = if any.len() == 1 { any.into_iter().next()? } else { Ir::Or(any) };
        Some(if negated { Ir::Not(Box::new(any)) } else { any })
    }
}

/// STRING and JSON compare as texts.
fn same_form(a: Type, b: Type) -> bool {
    a == b || a.arrow() == b.arrow()
}

fn equal(left: Ir, right: Ir) -> Option<Ir> {
    let (l, r) = (left.ty(), right.ty());
    let (left, right) = if same_form(l, r) {
        (left, right)
    } else if matches!(&right, Ir::Literal(v) if v.is_null()) {
        let right = null_as(right, l)?;
        (left, right)
    } else {
        return None;
    };
    Some(Ir::Compare { op: shard_plan::CompareOp::Eq, left: Box::new(left), right: Box::new(right) })
}

fn null_as(expr: Ir, ty: Type) -> Option<Ir> {
    match expr {
        Ir::Literal(value) if value.is_null() => Some(Ir::Literal(Scalar::Null(ty))),
        other if same_form(other.ty(), ty) => Some(other),
        _ => None,
    }
}

/// The template with its columns replaced by `args`.
pub fn substitute(template: &Ir, args: &[Ir]) -> Option<Ir> {
    map_columns(template, &mut |index, _| args.get(index as usize).cloned())
}

/// The expression with every column replaced by what `replace` makes of it.
pub fn map_columns(expr: &Ir, replace: &mut dyn FnMut(u32, Type) -> Option<Ir>) -> Option<Ir> {
    map_leaves(expr, &mut |leaf| match leaf {
        Ir::Column { index, ty } => replace(*index, *ty),
        other => Some(other.clone()),
    })
}

/// The same for every part without operands.
pub fn map_leaves(expr: &Ir, replace: &mut dyn FnMut(&Ir) -> Option<Ir>) -> Option<Ir> {
    checkpoint();
    let mut each = |e: &Ir| map_leaves(e, replace);
    let mut boxed = |e: &Ir| each(e).map(Box::new);
    Some(match expr {
        Ir::Column { .. } | Ir::Literal(_) | Ir::Param { .. } | Ir::Element { .. } => return replace(expr),
        Ir::Compare { op, left, right } => Ir::Compare { op: *op, left: boxed(left)?, right: boxed(right)? },
        Ir::In { expr, list, negated } => Ir::In { expr: boxed(expr)?, list: boxed(list)?, negated: *negated },
        Ir::Like { expr, pattern, escape, insensitive, negated } => Ir::Like {
            expr: boxed(expr)?,
            pattern: pattern.clone(),
            escape: *escape,
            insensitive: *insensitive,
            negated: *negated,
        },
        Ir::And(parts) => Ir::And(parts.iter().map(each).collect::<Option<_>>()?),
        Ir::Or(parts) => Ir::Or(parts.iter().map(each).collect::<Option<_>>()?),
        Ir::Not(inner) => Ir::Not(boxed(inner)?),
        Ir::IsNull { expr, negated } => Ir::IsNull { expr: boxed(expr)?, negated: *negated },
        Ir::IsDistinct { left, right, negated } => {
            Ir::IsDistinct { left: boxed(left)?, right: boxed(right)?, negated: *negated }
        }
        Ir::Quantified { all, list, predicate } => {
            Ir::Quantified { all: *all, list: boxed(list)?, predicate: boxed(predicate)? }
        }
        Ir::Case { branches, otherwise, ty } => {
            let branches = branches.iter().map(|(w, t)| Some((each(w)?, each(t)?))).collect::<Option<Vec<_>>>()?;
            let otherwise = match otherwise {
                Some(e) => Some(Box::new(each(e)?)),
                None => None,
            };
            Ir::Case { branches, otherwise, ty: *ty }
        }
        Ir::Cast { expr, to, lenient } => Ir::Cast { expr: boxed(expr)?, to: *to, lenient: *lenient },
        Ir::Call { function, version, args, ty } => Ir::Call {
            function: function.clone(),
            version: *version,
            args: args.iter().map(each).collect::<Option<_>>()?,
            ty: *ty,
        },
    })
}
