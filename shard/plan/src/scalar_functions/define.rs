//! How a scalar function is written down: name, what it takes, what it returns, and a kernel.
//!
//! ```text
//! Function::new("substr", "STRING, INT[, INT]", Type::STRING, |_| kernel(|args, rows| ...))
//! ```
//!
//! The text of what it takes is both the check and the error message: `substr takes (STRING, INT[, INT]), got (INT)`.

use crate::datetime::{Resolution, Zone};
use crate::error::{Error, Result};
use crate::eval::value::into_array;
use crate::function::{Datum, FunctionFlags, Kernel, ScalarFn, Signature};
use crate::row::{self, Row};
use crate::scalar::Scalar;
use crate::types::Type;
use arrow_array::ArrayRef;
use segfmt::DataType;
use std::fmt;
use std::sync::Arc;

/// One call while it is resolved or bound: argument types and the constant arguments.
pub struct Site<'a> {
    pub name: &'static str,
    pub args: &'a [Type],
    pub constants: &'a [Option<Scalar>],
}

impl Site<'_> {
    /// Argument `i`, when it is a text literal.
    pub fn text(&self, i: usize) -> Option<&str> {
        match self.constants.get(i) {
            Some(Some(Scalar::String(text) | Scalar::Json(text))) => Some(text),
            _ => None,
        }
    }

    /// Argument `i`, which must be a text literal. `what` says what it is: `a unit`.
    pub fn literal(&self, i: usize, what: &str) -> Result<&str> {
        self.text(i).ok_or_else(|| {
            Error::Signature(format!("{} takes {what} as argument {}, which must be a text literal", self.name, i + 1))
        })
    }

    /// Argument `i`, when it is an integer literal.
    pub fn integer(&self, i: usize) -> Option<i64> {
        match self.constants.get(i) {
            Some(Some(Scalar::Int(v))) => Some(i64::from(*v)),
            Some(Some(Scalar::Long(v))) => Some(*v),
            _ => None,
        }
    }

    /// Argument `i` is a NULL literal: the strict function is never called.
    pub fn is_null(&self, i: usize) -> bool {
        matches!(self.constants.get(i), Some(Some(Scalar::Null(_))))
    }

    /// Argument `i` is a NULL that any type fits: one whose type nothing said is a STRING here. A typed one keeps its type, so
    /// that a call means the same before and after an argument was found to be NULL.
    pub fn is_untyped(&self, i: usize) -> bool {
        self.is_null(i) && self.args[i] == Type::STRING
    }

    /// Argument `i` without the digits that only its text has: a literal of many digits beside a DOUBLE is one too.
    pub fn beside_doubles(&self, i: usize) -> Type {
        let is_double = |ty: &Type| matches!(*ty, Type::DOUBLE | Type::FLOAT);
        let is_literal = matches!(self.constants.get(i), Some(Some(Scalar::BigDecimal(_))));
        if is_literal && self.args.iter().any(is_double) { Type::DOUBLE } else { self.args[i] }
    }

    /// The one type of all arguments. A text literal is read as what the others are.
    pub fn common_type(&self, takes: &str) -> Result<Type> {
        let is_text = |i: usize| self.text(i).is_some();
        let mut types =
            (0..self.args.len()).filter(|i| !self.is_untyped(*i) && !is_text(*i)).map(|i| self.beside_doubles(i));
        let first = types.next().or(self.args.first().copied()).ok_or_else(|| self.mismatch(takes))?;
        let common = types.try_fold(first, common_type).ok_or_else(|| self.mismatch(takes))?;
        // Not every text is JSON.
        Ok(if common == Type::JSON && (0..self.args.len()).any(is_text) { Type::STRING } else { common })
    }

    pub fn any_null(&self) -> bool {
        (0..self.args.len()).any(|i| self.is_null(i))
    }

    pub fn mismatch(&self, takes: &str) -> Error {
        Error::Signature(format!("{} takes ({takes}), got ({})", self.name, type_list(self.args)))
    }
}

fn type_list(types: &[Type]) -> String {
    types.iter().map(Type::to_string).collect::<Vec<_>>().join(", ")
}

type Bind = fn(&Site) -> Result<Arc<dyn Kernel>>;
type Resolve = fn(&Site) -> Result<Signature>;

type Applies = fn(&Site) -> bool;
pub(super) type RowFn = fn(&Row) -> Result<Scalar>;
type RowClosure = Box<dyn Fn(&Row) -> Result<Scalar> + Send + Sync>;

enum Body {
    Columns(Bind),
    Rows(RowFn),
}

enum Takes {
    Text(&'static str, Type),
    Custom(Resolve),
}

/// A scalar function by its parts.
pub struct Function {
    name: &'static str,
    aliases: &'static [&'static str],
    takes: Takes,
    body: Body,
    flags: FunctionFlags,
    overload: Option<(Applies, Box<Function>)>,
}

impl Function {
    /// `takes` lists kinds of arguments: a type's name, `NUMBER`, `INSTANT`, `EPOCH`, `ANY`, `ARRAY`; `[, X]` is optional, `X...`
    /// is one or more, `X|Y` is the first that fits.
    pub fn new(name: &'static str, takes: &'static str, result: Type, bind: Bind) -> Function {
        Function::with(name, Takes::Text(takes, result), Body::Columns(bind))
    }

    /// A function whose result depends on its arguments' types.
    pub fn typed(name: &'static str, resolve: Resolve, bind: Bind) -> Function {
        Function::with(name, Takes::Custom(resolve), Body::Columns(bind))
    }

    /// A function that is computed one row at a time.
    pub(super) fn per_row(name: &'static str, takes: &'static str, result: Type, f: RowFn) -> Function {
        Function::with(name, Takes::Text(takes, result), Body::Rows(f))
    }

    pub(super) fn typed_per_row(name: &'static str, resolve: Resolve, f: RowFn) -> Function {
        Function::with(name, Takes::Custom(resolve), Body::Rows(f))
    }

    /// Hands some calls to another function. `applies` must answer the same before and after coercion.
    pub(super) fn overload(mut self, applies: Applies, other: Function) -> Function {
        self.overload = Some((applies, Box::new(other)));
        self
    }

    fn form(&self, site: &Site) -> &Function {
        match &self.overload {
            Some((applies, other)) if applies(site) => other,
            _ => self,
        }
    }

    fn with(name: &'static str, takes: Takes, body: Body) -> Function {
        let flags = FunctionFlags { deterministic: true, strict: true, monotone: false };
        Function { name, aliases: &[], takes, body, flags, overload: None }
    }

    pub fn aliases(mut self, aliases: &'static [&'static str]) -> Function {
        self.aliases = aliases;
        self
    }

    /// NULL arguments reach the kernel.
    pub fn sees_nulls(mut self) -> Function {
        self.flags.strict = false;
        self
    }

    pub fn monotone(mut self) -> Function {
        self.flags.monotone = true;
        self
    }

    pub fn volatile(mut self) -> Function {
        self.flags.deterministic = false;
        self
    }
}

impl fmt::Debug for Function {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Function({})", self.name)
    }
}

impl ScalarFn for Function {
    fn name(&self) -> &'static str {
        self.name
    }
    fn aliases(&self) -> &'static [&'static str] {
        self.aliases
    }
    fn flags(&self) -> FunctionFlags {
        self.flags
    }
    fn resolve(&self, args: &[Type], constants: &[Option<Scalar>]) -> Result<Signature> {
        let site = Site { name: self.name, args, constants };
        match self.form(&site).takes {
            Takes::Text(takes, result) => Ok(Signature { args: coerce(&site, takes)?, result }),
            Takes::Custom(resolve) => resolve(&site),
        }
    }
    fn bind(&self, args: &[Type], constants: &[Option<Scalar>]) -> Result<Arc<dyn Kernel>> {
        let site = Site { name: self.name, args, constants };
        match self.form(&site).body {
            Body::Columns(bind) => bind(&site),
            Body::Rows(f) => row_kernel(&site, self.resolve(args, constants)?.result, self.flags.strict, Box::new(f)),
        }
    }
}

struct Closure<F> {
    call: F,
    resolution: Option<Resolution>,
}

impl<F> fmt::Debug for Closure<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("kernel")
    }
}

impl<F: Fn(&[Datum], usize) -> Result<ArrayRef> + Send + Sync> Kernel for Closure<F> {
    fn call(&self, args: &[Datum], rows: usize) -> Result<ArrayRef> {
        (self.call)(args, rows)
    }

    fn step(&self) -> Option<i64> {
        self.resolution?.step(None)
    }

    fn step_between(&self, min: i64, max: i64) -> Option<i64> {
        self.resolution?.step(Some((min, max)))
    }
}

/// A kernel from a closure over whole columns.
pub fn kernel(f: impl Fn(&[Datum], usize) -> Result<ArrayRef> + Send + Sync + 'static) -> Result<Arc<dyn Kernel>> {
    stepped(None, f)
}

/// A kernel from a function of one row. If `strict`, a row with a NULL argument gives NULL without a call.
pub(super) fn row_kernel(site: &Site, result: Type, strict: bool, f: RowClosure) -> Result<Arc<dyn Kernel>> {
    let types = site.args.to_vec();
    kernel(move |args, rows| {
        let columns = args.iter().map(|arg| into_array(arg.clone(), 1)).collect::<Result<Vec<_>>>()?;
        let has_nulls = strict && columns.iter().any(|column| column.null_count() > 0);
        row::column(result, rows, &mut |index| {
            let row = Row { columns: &columns, types: &types, index };
            if has_nulls && !(0..row.width()).all(|i| row.has(i)) { Ok(row::NULL) } else { f(&row) }
        })
    })
}

/// As [`kernel`], with what [`Kernel::step`] says.
pub fn stepped(
    step: Option<i64>,
    f: impl Fn(&[Datum], usize) -> Result<ArrayRef> + Send + Sync + 'static,
) -> Result<Arc<dyn Kernel>> {
    Ok(Arc::new(Closure { call: f, resolution: step.map(|step| Resolution::new(step, Zone::Utc)) }))
}

/// As [`kernel`], for a function of a time that changes only so often.
pub(super) fn of_time(
    resolution: Resolution,
    f: impl Fn(&[Datum], usize) -> Result<ArrayRef> + Send + Sync + 'static,
) -> Result<Arc<dyn Kernel>> {
    Ok(Arc::new(Closure { call: f, resolution: Some(resolution) }))
}

/// The types that the arguments are coerced to, by a text such as `STRING, INT[, INT]`.
pub fn coerce(site: &Site, takes: &str) -> Result<Vec<Type>> {
    let mut kinds: Vec<&str> = Vec::new();
    let mut required = 0;
    let mut optional = false;
    let mut variadic = false;
    for part in takes.split(',') {
        let mut part = part.trim().trim_end_matches(']');
        if let Some(rest) = part.strip_prefix('[') {
            optional = true;
            part = rest;
        }
        let (kind, opens) = match part.strip_suffix('[') {
            Some(kind) => (kind.trim(), true),
            None => (part, false),
        };
        if let Some(kind) = kind.strip_suffix("...") {
            variadic = true;
            kinds.push(kind);
        } else if !kind.is_empty() {
            kinds.push(kind);
        }
        required += usize::from(!optional && !kind.is_empty());
        optional |= opens;
    }
    let n = site.args.len();
    if n < required || (n > kinds.len() && !variadic) {
        return Err(site.mismatch(takes));
    }
    (0..n)
        .map(|i| {
            let kind = kinds[i.min(kinds.len() - 1)];
            let constant = site.constants.get(i).and_then(Option::as_ref);
            kind.split('|').find_map(|kind| fit(kind, site.args[i], constant)).ok_or_else(|| site.mismatch(takes))
        })
        .collect()
}

/// The type that an argument of type `ty` is coerced to so as to be of a kind.
fn fit(kind: &str, ty: Type, constant: Option<&Scalar>) -> Option<Type> {
    use DataType::{Json, Long, String, Timestamp};
    let null = constant.is_some_and(Scalar::is_null);
    let literal_text = matches!(constant, Some(Scalar::String(_)));
    let instant = |ty: Type| !ty.multi && (ty.is_integer() || ty.data == Timestamp);
    match kind {
        "ANY" => Some(ty),
        "SINGLE" => (!ty.multi).then_some(ty),
        "ARRAY" => ty.multi.then_some(ty),
        "TEXT" => (!ty.multi).then_some(Type::STRING),
        "NUMBER" if ty.is_numeric() => Some(ty),
        "NUMBER" => null.then_some(Type::DOUBLE),
        "INSTANT" if instant(ty) => Some(if ty.data == Timestamp { ty } else { Type::single(Long) }),
        // As in Pinot, a quotient such as `millis / 1000` is truncated.
        "INSTANT" | "EPOCH" if ty.is_numeric() => Some(Type::LONG),
        "EPOCH" => fit("LONG", ty, constant),
        "INSTANT" if null || literal_text => Some(Type::TIMESTAMP),
        "JSON" if null || ty == Type::STRING || ty == Type::JSON => Some(Type::STRING),
        _ if kind.ends_with("_ARRAY") => {
            let element = fit(kind.trim_end_matches("_ARRAY"), ty.element(), constant)?;
            (ty.multi || null).then_some(Type::multi(element.data))
        }
        _ => {
            let want = Type::single(DataType::from_pinot_name(kind)?);
            let fits = null
                || ty == want
                || match want.data {
                    String => ty == Type::single(Json) || ty.is_numeric(),
                    DataType::Int => ty.is_integer(),
                    Long => instant(ty),
                    DataType::Double | DataType::BigDecimal => ty.is_numeric(),
                    Timestamp => instant(ty) || literal_text,
                    _ => false,
                };
            fits.then_some(want)
        }
    }
}

/// The type that two numbers meet in: INT, LONG, then DOUBLE, then BIG_DECIMAL.
///
/// LONG with DOUBLE is DOUBLE; any number with BIG_DECIMAL is BIG_DECIMAL. `None` when one is no number.
pub fn promote(a: Type, b: Type) -> Option<Type> {
    if !a.is_numeric() || !b.is_numeric() {
        return None;
    }
    if a == b {
        return Some(a);
    }
    let either = |data| a.data == data || b.data == data;
    Some(if either(DataType::BigDecimal) {
        Type::BIG_DECIMAL
    } else if either(DataType::Double) || either(DataType::Float) {
        Type::DOUBLE
    } else {
        Type::LONG
    })
}

/// The type that values of two types meet in, for CASE, COALESCE, GREATEST, IN and comparisons. Beyond numbers: TIMESTAMP
/// with an integer is TIMESTAMP, JSON with STRING is STRING. `None` when they need an explicit conversion.
pub fn common_type(a: Type, b: Type) -> Option<Type> {
    if a == b {
        return Some(a);
    }
    if a.multi != b.multi {
        return None;
    }
    if a.multi {
        return common_type(a.element(), b.element()).map(|t| Type::multi(t.data));
    }
    let pair = |x: Type, y: Type| (a == x && b == y) || (a == y && b == x);
    if (a == Type::TIMESTAMP && b.is_integer()) || (b == Type::TIMESTAMP && a.is_integer()) {
        Some(Type::TIMESTAMP)
    } else if pair(Type::STRING, Type::JSON) {
        Some(Type::STRING)
    } else {
        promote(a, b)
    }
}
