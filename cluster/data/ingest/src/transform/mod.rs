//! What a table's `ingestionConfig` makes of rows: columns that functions derive, and rows that a filter leaves out.
//!
//! The functions are those of queries, planned by the caller, who knows SQL. They see a row as it is typed: a column of the
//! schema has the schema's type, any other field of the files the type that was found by looking at them, and an INT is a LONG. As in Pinot, a
//! derived column keeps a value that the file itself has for it, a column may be derived from derived ones, and the filter
//! comes last and sees them all.

pub(crate) mod arrow;
mod labeled;
pub(crate) mod lenient;
mod time;

pub(crate) use time::VALID_TIMES;

use std::collections::HashMap;
use std::sync::Arc;

use arrow_array::types::Int64Type;
use arrow_array::{Array, ArrayRef, Int32Array};
use cluster_types::{DateTimeFormat, FieldSpec};
use segfmt::Bitmap;
use shard_plan::{BoundExpr, Expr, Registry, Scalar, Type};

use crate::batch::{Batch, OnBadRow};
use crate::column::{Chunk, Column, append};
use crate::convert::{Misfit, Misfits, Target, bad_row, binary, length, pick, take_misfits};
use crate::error::{Error, Result};

/// A function over the columns of a row.
#[derive(Debug, Clone)]
pub struct RowFunction {
    /// As the table config writes it.
    pub text: String,
    pub expr: Expr,
    /// Values of its `Expr::Param`s.
    pub params: Vec<Scalar>,
    /// The column or field that each `Expr::Column` reads.
    pub inputs: Vec<String>,
}

#[derive(Debug, Clone, Default)]
pub struct Transforms {
    /// Fields of the files that functions read and the schema lacks.
    pub fields: Vec<FieldSpec>,
    /// Derived columns, each behind those that it reads.
    pub columns: Vec<(String, RowFunction)>,
    /// Rows for which this is true are left out.
    pub filter: Option<RowFunction>,
    /// Those of `fields` that no file was seen to have: they are null.
    pub absent: Vec<String>,
}

/// [`Transforms`], ready to run.
pub(crate) struct Running<'a> {
    targets: &'a [Target],
    derived: Vec<Derived>,
    filter: Option<Bound>,
    time: Option<time::TimeCheck>,
    /// The chunk's columns beyond this many are fields that the schema lacks.
    keep: usize,
    /// Derived columns that store their function's result even in a row that has its own value.
    pub(crate) overwritten: &'a [usize],
}

struct Derived {
    /// Its place in the chunk.
    column: usize,
    /// The function, cast to the column's type. `None` in a lenient column if there is no such cast.
    cast: Option<Bound>,
    /// The function alone, for a lenient column.
    uncast: Option<Bound>,
}

struct Bound {
    text: String,
    expr: BoundExpr,
    inputs: Vec<usize>,
    /// The inputs from this one on are labeled copies.
    first_labeled: usize,
}

/// The inputs of the functions, each made when it is first read.
struct Inputs<'a> {
    batch: &'a Batch,
    rows: Option<&'a [usize]>,
    plain: Vec<Option<ArrayRef>>,
    labeled: HashMap<usize, ArrayRef>,
}

impl<'a> Running<'a> {
    /// `targets` are the schema's columns and then the transforms' fields; `time` is the column whose times are checked.
    pub(crate) fn new(
        transforms: &Transforms,
        targets: &'a [Target],
        time: Option<&(usize, DateTimeFormat)>,
    ) -> Result<Self> {
        let mut registry = Registry::empty();
        shard_plan::scalar_functions::register_all(&mut registry);
        let places: HashMap<&str, usize> = targets.iter().enumerate().map(|(i, t)| (t.name.as_str(), i)).collect();
        let place = |name: &str| {
            places
                .get(name)
                .copied()
                .ok_or_else(|| Error::Schema(format!("ingestionConfig: there is no column '{name}'")))
        };
        let bind = |function: &RowFunction, to: Option<Type>, to_number: bool| -> Result<Bound> {
            let first_labeled = function.inputs.len();
            let function = labeled::rewrite(function, to_number);
            let expr = match to {
                Some(to) if function.expr.ty() != to => {
                    Expr::Cast { expr: Box::new(function.expr.clone()), to, lenient: false }
                }
                _ => function.expr.clone(),
            };
            let bound = BoundExpr::bind_named(&expr, &registry, &function.params, &function.inputs);
            Ok(Bound {
                text: function.text.clone(),
                expr: bound.map_err(|e| Error::Schema(format!("ingestionConfig: `{}`: {e}", function.text)))?,
                inputs: function.inputs.iter().map(|name| place(name)).collect::<Result<_>>()?,
                first_labeled,
            })
        };
        let derived = transforms.columns.iter().map(|(name, function)| {
            let column = place(name)?;
            let target = &targets[column];
            let to = Type { data: target.data_type, multi: target.multi_value };
            let is_cast = !target.lenient || shard_plan::cast::can_cast(function.expr.ty(), to);
            let to_number = binary::needs_label(target);
            Ok(Derived {
                column,
                cast: is_cast.then(|| bind(function, Some(to), to_number)).transpose()?,
                uncast: target.lenient.then(|| bind(function, None, to_number)).transpose()?,
            })
        });
        Ok(Self {
            targets,
            derived: derived.collect::<Result<_>>()?,
            filter: transforms.filter.as_ref().map(|filter| bind(filter, Some(Type::BOOLEAN), false)).transpose()?,
            time: time.map(|(column, format)| time::TimeCheck::new(*column, format)).transpose()?,
            keep: targets.len() - transforms.fields.len(),
            overwritten: &[],
        })
    }

    /// Whether rows come out as they go in.
    pub(crate) fn is_idle(&self) -> bool {
        self.derived.is_empty() && self.filter.is_none() && self.time.is_none()
    }

    /// Derives columns and drops rows. Rows that a function fails on go to `on_bad_row`; where errors may be passed over,
    /// such a value is null instead. Row `i` of the chunk is row `rows[i]` of the batch, or `i` where that is not said.
    pub(crate) fn run(
        &self,
        mut chunk: Chunk,
        rows: Option<&[usize]>,
        batch: &Batch,
        file: &str,
        continue_on_error: bool,
        on_bad_row: &mut OnBadRow<'_>,
    ) -> Result<Chunk> {
        let mut arrays = Inputs { batch, rows, plain: vec![None; chunk.columns.len()], labeled: HashMap::new() };
        let mut bad: HashMap<usize, (Option<usize>, String)> = HashMap::new();
        let mut results = Vec::new();
        for derived @ Derived { column, .. } in &self.derived {
            let target = &self.targets[*column];
            let mut misfits = Misfits::new();
            let mut made = self.derive(derived, &chunk, &mut arrays, &mut misfits);
            length::apply(&mut made, target, &mut misfits);
            crate::convert::logical::apply(&mut made, target, &mut misfits);
            let overwrites = self.overwritten.contains(column);
            // A row with its own value does not use the function's result.
            misfits.retain(|misfit| overwrites || chunk.columns[*column].is_null(misfit.row));
            made = take_misfits(made, target, continue_on_error, &mut misfits);
            for misfit in misfits {
                bad.entry(misfit.row).or_insert((Some(*column), misfit.reason));
            }
            results.extend(overwrites.then(|| (*column, made.clone())));
            chunk.columns[*column] = unless_there(&chunk.columns[*column], made, target);
            arrays.plain[*column] = None;
        }
        let mut keep = vec![true; chunk.rows];
        if let Some(filter) = &self.filter {
            let mut misfits = Misfits::new();
            let out = self.evaluate(filter, &chunk, &mut arrays, &mut misfits);
            let out = arrow_array::cast::AsArray::as_boolean(&out);
            out.iter().enumerate().for_each(|(row, out)| keep[row] = out != Some(true));
            // A row that the filter fails on stays where errors are passed over.
            for misfit in misfits.into_iter().filter(|_| !continue_on_error) {
                bad.entry(misfit.row).or_insert((None, misfit.reason));
            }
        }
        for (column, result) in results {
            chunk.columns[column] = result;
        }
        if let Some(time) = &self.time {
            let mut misfits = Misfits::new();
            time.run(&chunk, &mut misfits);
            let target = &self.targets[time.column];
            let column = chunk.columns[time.column].clone();
            chunk.columns[time.column] = take_misfits(column, target, continue_on_error, &mut misfits);
            for misfit in misfits {
                bad.entry(misfit.row).or_insert((Some(time.column), misfit.reason));
            }
        }
        let mut bad: Vec<_> = bad.into_iter().filter(|(row, _)| keep[*row]).collect();
        bad.sort_unstable_by_key(|(row, _)| *row);
        for (row, (column, reason)) in bad {
            keep[row] = false;
            let of_batch = rows.map_or(row, |rows| rows[row]);
            on_bad_row(bad_row(batch, of_batch, file, self.targets, column, reason.replace(binary::LABEL_END, "")))?;
        }
        chunk.columns.truncate(self.keep);
        if keep.iter().all(|keep| *keep) {
            return Ok(chunk);
        }
        let kept: Vec<usize> = (0..chunk.rows).filter(|row| keep[*row]).collect();
        Ok(pick(&chunk.columns, self.targets, &kept))
    }

    fn derive(&self, derived: &Derived, chunk: &Chunk, arrays: &mut Inputs<'_>, misfits: &mut Misfits) -> Column {
        let target = &self.targets[derived.column];
        let made = match &derived.cast {
            Some(function) => {
                let values = self.evaluate(function, chunk, arrays, misfits);
                misfits.extend(arrow::lists_with_nulls(&values));
                arrow::column(&values, target)
            }
            None => {
                let reason = "the function's result does not fit the column";
                misfits.extend((0..chunk.rows).map(|row| Misfit { row, reason: reason.to_owned() }));
                Column::all_null(target.data_type, target.multi_value, &target.default_null, chunk.rows)
            }
        };
        let Some(function) = derived.uncast.as_ref().filter(|_| !misfits.is_empty()) else { return made };
        let mut failures = Misfits::new();
        let results = self.evaluate(function, chunk, arrays, &mut failures);
        lenient::retry(made, (results, function.expr.ty()), failures, target, misfits)
    }

    /// The function's value for each row; null where it fails, which `misfits` tells.
    fn evaluate(&self, function: &Bound, chunk: &Chunk, arrays: &mut Inputs<'_>, misfits: &mut Misfits) -> ArrayRef {
        let inputs: Vec<ArrayRef> = function
            .inputs
            .iter()
            .enumerate()
            .map(|(position, &i)| {
                let target = &self.targets[i];
                let array = arrays.plain[i].get_or_insert_with(|| wide(arrow::array(&chunk.columns[i], target)));
                if position < function.first_labeled {
                    return ArrayRef::clone(array);
                }
                let copy = || labeled::copy(array, &arrays.batch.columns[i], arrays.rows);
                arrays.labeled.entry(i).or_insert_with(copy).clone()
            })
            .collect();
        let mut parts = Vec::new();
        evaluate_part(function, &inputs, 0, chunk.rows, &mut parts, misfits);
        arrow::joined(parts, function.expr.ty())
    }
}

pub(crate) fn operands_mut(expr: &mut Expr) -> Vec<&mut Expr> {
    match expr {
        Expr::Column { .. } | Expr::Literal(_) | Expr::Param { .. } | Expr::Element { .. } => Vec::new(),
        Expr::Cast { expr, .. } => vec![expr],
        Expr::Call { args, .. } => args.iter_mut().collect(),
        Expr::Like { expr, .. } | Expr::Not(expr) | Expr::IsNull { expr, .. } => vec![expr],
        Expr::Compare { left, right, .. }
        | Expr::IsDistinct { left, right, .. }
        | Expr::In { expr: left, list: right, .. }
        | Expr::Quantified { list: left, predicate: right, .. } => vec![left, right],
        Expr::And(operands) | Expr::Or(operands) => operands.iter_mut().collect(),
        Expr::Case { branches, otherwise, .. } => {
            branches.iter_mut().flat_map(|(when, then)| [when, then]).chain(otherwise.as_deref_mut()).collect()
        }
    }
}

/// Functions read an INT as a LONG.
fn wide(array: ArrayRef) -> ArrayRef {
    match array.as_any().downcast_ref::<Int32Array>() {
        Some(ints) => Arc::new(ints.unary::<_, Int64Type>(i64::from)),
        None => array,
    }
}

/// Evaluates rows; where that fails, each half alone, down to the rows that are to blame.
fn evaluate_part(
    function: &Bound,
    inputs: &[ArrayRef],
    start: usize,
    rows: usize,
    parts: &mut Vec<ArrayRef>,
    misfits: &mut Misfits,
) {
    let slices: Vec<ArrayRef> = inputs.iter().map(|input| input.slice(start, rows)).collect();
    match function.expr.eval(&slices, rows) {
        Ok(values) => parts.push(values),
        Err(e) if rows <= 1 => {
            misfits.push(Misfit { row: start, reason: format!("`{}`: {e}", function.text) });
            parts.push(arrow_array::new_null_array(&function.expr.ty().arrow(), rows));
        }
        Err(_) => {
            let half = rows / 2;
            evaluate_part(function, inputs, start, half, parts, misfits);
            evaluate_part(function, inputs, start + half, rows - half, parts, misfits);
        }
    }
}

/// The values that the file has for a derived column, and the derived ones where it has none.
fn unless_there(file: &Column, made: Column, target: &Target) -> Column {
    let rows = file.rows();
    let nulls = file.nulls.as_ref().map_or(0, Bitmap::count_ones);
    if nulls == rows {
        return made;
    }
    let mut all = Column::empty(target.data_type, target.multi_value);
    for row in 0..rows {
        append(&mut all, if file.is_null(row) { &made } else { file }, row, row + 1);
    }
    all
}
