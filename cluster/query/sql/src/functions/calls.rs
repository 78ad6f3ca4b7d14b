//! Scalar functions in DataFusion's plans: by name while SQL is planned, bound after the analyzer.
//!
//! ```text
//!   SQL ──▶ NamedCall (a function of the registry, an operator, a cast) ──analyzer──▶ BoundCall (an `Expr` template)
//! ```
//! A [`BoundCall`] runs our own evaluator, so that a function means the same above and below the leaves.

use crate::checkpoint::{checkpoint, is_planning};
use crate::error::{Position, Result, SqlError, external};
use crate::functions::batch_memory::{admit_width, grow_window, value_bytes};
use crate::functions::watch;
use crate::plan::Profile;
use crate::typing::{field, scalar_of, type_of};
use cluster_types::sync::lock;
use datafusion::arrow::array::ArrayRef;
use datafusion::arrow::datatypes::{DataType as ArrowType, FieldRef};
use datafusion::common::Result as DfResult;
use datafusion::logical_expr::expr::ScalarFunction;
use datafusion::logical_expr::interval_arithmetic::Interval;
use datafusion::logical_expr::{
    ColumnarValue, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility,
};
use shard_plan::eval::{BoundExpr, scalar_text};
use shard_plan::limits::{self, WorkLimit};
use shard_plan::{Expr, Registry, Scalar, ScalarFn, Type};
use std::hash::{Hash, Hasher};
use std::sync::{Arc, Mutex};

/// Prefix of the calls that stand for syntax between the rewriter and the analyzer.
pub const CAST: &str = "gamay_cast";
pub const TRY_CAST: &str = "gamay_try_cast";
pub const DECIMAL: &str = "gamay_decimal";
pub const PARAM: &str = "gamay_param";
pub const DAY: &str = "gamay_day";
pub const DISTINCT: &str = "gamay_distinct";
pub const NOT_DISTINCT: &str = "gamay_not_distinct";

/// An error shows a larger value by its expression.
const SHOWN_VALUE_BYTES: usize = 4096;

/// What a call by name stands for.
#[derive(Debug, Clone)]
pub enum Named {
    Function(Arc<dyn ScalarFn>),
    Arithmetic(Arithmetic),
    Compare(shard_plan::CompareOp),
    /// IS [NOT] DISTINCT FROM, whose operands DataFusion would check by its own rules.
    Distinct {
        negated: bool,
    },
    /// `gamay_cast(x, 'LONG')`.
    Cast {
        lenient: bool,
    },
    /// `gamay_decimal('1.5')`.
    Decimal,
    /// `gamay_day(x)`: midnight of the day in the session's zone.
    Day,
    /// `gamay_param(ordinal, '+', literal)`.
    Param,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Arithmetic {
    Plus,
    Minus,
    Times,
    Divide,
    Modulo,
    Concat,
    BitAnd,
    BitOr,
}

/// A call before the analyzer has seen it.
#[derive(Debug)]
pub struct NamedCall {
    name: String,
    pub named: Named,
    registry: Arc<Registry>,
    profile: Profile,
    /// Where the call stands in the text.
    pub place: Option<Position>,
    signature: Signature,
}

impl NamedCall {
    pub fn udf(
        name: &str,
        named: Named,
        registry: &Arc<Registry>,
        profile: Profile,
        place: Option<Position>,
    ) -> Arc<ScalarUDF> {
        Arc::new(ScalarUDF::new_from_impl(NamedCall {
            name: name.to_owned(),
            named,
            registry: registry.clone(),
            profile,
            place,
            signature: Signature::user_defined(Volatility::Immutable),
        }))
    }

    /// The call that `name` means, if it means one.
    pub fn find(
        name: &str,
        registry: &Arc<Registry>,
        profile: Profile,
        place: Option<Position>,
    ) -> Option<Arc<ScalarUDF>> {
        let named = match name {
            CAST => Named::Cast { lenient: false },
            TRY_CAST => Named::Cast { lenient: true },
            DECIMAL => Named::Decimal,
            DAY => Named::Day,
            DISTINCT | NOT_DISTINCT => Named::Distinct { negated: name == NOT_DISTINCT },
            PARAM => Named::Param,
            _ => Named::Function(registry.scalar(name)?.clone()),
        };
        Some(NamedCall::udf(name, named, registry, profile, place))
    }

    fn result(&self, args: &[Option<Type>], constants: &[Option<Scalar>]) -> Result<Type> {
        match &self.named {
            Named::Compare(_) | Named::Distinct { .. } => Ok(Type::BOOLEAN),
            Named::Decimal => Ok(Type::BIG_DECIMAL),
            Named::Day => Ok(Type::TIMESTAMP),
            Named::Param => Ok(args.get(2).copied().flatten().unwrap_or(Type::STRING)),
            Named::Cast { .. } => cast_target(constants.get(1).and_then(Option::as_ref)),
            Named::Function(function) => {
                let args = argument_types(args.iter().copied(), Type::STRING);
                Ok(function.resolve(&args, constants)?.result)
            }
            Named::Arithmetic(op) => {
                let args = args.iter().map(|ty| ty.map(|ty| operand(*op, ty)));
                let args = argument_types(args, op.of_nulls());
                let function = op.function(&self.registry, &args, self.profile)?;
                Ok(function.resolve(&args, constants)?.result)
            }
        }
    }
}

/// The types of a call's arguments: an untyped NULL takes that of the first one that has any.
pub fn argument_types(types: impl Iterator<Item = Option<Type>> + Clone, of_nulls: Type) -> Vec<Type> {
    let known = types.clone().flatten().next().unwrap_or(of_nulls);
    types.map(|ty| ty.unwrap_or(known)).collect()
}

/// TIMESTAMP counts as its milliseconds in arithmetic.
pub fn operand(op: Arithmetic, ty: Type) -> Type {
    if op != Arithmetic::Concat && ty == Type::TIMESTAMP { Type::LONG } else { ty }
}

/// The type that a cast's second argument names.
pub fn cast_target(constant: Option<&Scalar>) -> Result<Type> {
    match constant {
        Some(Scalar::String(name)) => segfmt::DataType::from_pinot_name(name.trim_end_matches("_ARRAY"))
            .map(|data| Type { data, multi: name.ends_with("_ARRAY") })
            .ok_or_else(|| SqlError::validation(format!("{name} is not a type"))),
        _ => Err(SqlError::planning("a cast without a type")),
    }
}

impl Arithmetic {
    /// The type of NULLs where no operand has one.
    pub fn of_nulls(self) -> Type {
        if self == Arithmetic::Concat { Type::STRING } else { Type::INT }
    }

    /// Integers divide to an integer in `mse`, to a DOUBLE in `sse` (E-2).
    pub fn function<'r>(
        self,
        registry: &'r Registry,
        args: &[Type],
        profile: Profile,
    ) -> Result<&'r Arc<dyn ScalarFn>> {
        let name = match self {
            Arithmetic::Plus => "plus",
            Arithmetic::Minus => "minus",
            Arithmetic::Times => "times",
            Arithmetic::Divide if profile == Profile::Mse && args.iter().all(|a| a.is_integer()) => "intdiv",
            Arithmetic::Divide => "divide",
            Arithmetic::Modulo => "mod",
            Arithmetic::Concat => "concat",
            Arithmetic::BitAnd => "bitand",
            Arithmetic::BitOr => "bitor",
        };
        registry.scalar(name).ok_or_else(|| SqlError::planning(format!("function {name} is missing")))
    }
}

impl PartialEq for NamedCall {
    fn eq(&self, other: &Self) -> bool {
        checkpoint();
        self.name == other.name
    }
}

impl Eq for NamedCall {}

impl Hash for NamedCall {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.name.hash(state);
    }
}

impl ScalarUDFImpl for NamedCall {
    fn name(&self) -> &str {
        checkpoint();
        &self.name
    }

    fn signature(&self) -> &Signature {
        checkpoint();
        &self.signature
    }

    fn return_type(&self, _args: &[ArrowType]) -> DfResult<ArrowType> {
        Err(external(SqlError::planning(format!("{} was asked for its type without its arguments", self.name))))
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs) -> DfResult<FieldRef> {
        let types = args.arg_fields.iter().map(|f| type_of(f)).collect::<Result<Vec<_>>>().map_err(external)?;
        let constants: Vec<Option<Scalar>> =
            args.scalar_arguments.iter().map(|v| v.and_then(|v| scalar_of(v).map(narrow))).collect();
        // An integer literal counts as INT when it fits.
        let types: Vec<Option<Type>> = types
            .into_iter()
            .zip(&constants)
            .map(|(ty, constant)| match constant {
                Some(Scalar::Int(_)) => Some(Type::INT),
                _ => ty,
            })
            .collect();
        let ty = self.result(&types, &constants).map_err(|e| external(e.at_place(self.place)))?;
        Ok(Arc::new(field(&self.name, ty)))
    }

    fn coerce_types(&self, args: &[ArrowType]) -> DfResult<Vec<ArrowType>> {
        Ok(args.to_vec())
    }

    fn invoke_with_args(&self, _args: ScalarFunctionArgs) -> DfResult<ColumnarValue> {
        Err(external(SqlError::planning(format!("{} was not bound by the analyzer", self.name))))
    }
}

pub fn is_coalesce(call: &ScalarFunction) -> bool {
    call.name() == "coalesce" && call.func.inner().is::<BoundCall>()
}

impl BoundCall {
    /// The error again, with columns called what the query calls them, and values as they are.
    fn named(
        &self,
        error: shard_plan::Error,
        args: &ScalarFunctionArgs,
        columns: &[ArrayRef],
        rows: usize,
    ) -> shard_plan::Error {
        let name = |(value, field): (&ColumnarValue, &FieldRef)| {
            match value {
                ColumnarValue::Scalar(value) if value_bytes(value) <= SHOWN_VALUE_BYTES => {
                    scalar_of(value).map(|value| scalar_text(&narrow(value)))
                }
                _ => None,
            }
            .unwrap_or_else(|| field.name().clone())
        };
        let names: Vec<String> = args.args.iter().zip(&args.arg_fields).map(name).collect();
        match BoundExpr::bind_named(&self.template, &self.registry, &[], &names) {
            Ok(bound) => bound.eval(columns, rows).err().unwrap_or(error),
            Err(_) => error,
        }
    }
}

/// The literal `1` is an INT.
pub fn narrow(scalar: Scalar) -> Scalar {
    match scalar {
        Scalar::Long(v) => i32::try_from(v).map_or(Scalar::Long(v), Scalar::Int),
        other => other,
    }
}

/// A call after the analyzer: an expression of ours over the arguments.
pub struct BoundCall {
    name: String,
    /// `Column { index }` is argument `index`.
    pub template: Expr,
    pub ty: Type,
    registry: Arc<Registry>,
    signature: Signature,
    /// Equal templates, equal keys.
    key: String,
    pub has_parameters: bool,
    /// With the values that it was bound to, if it has parameters.
    bound: Mutex<Option<(Option<Arc<[Scalar]>>, Arc<BoundExpr>)>>,
}

impl std::fmt::Debug for BoundCall {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("BoundCall").field("template", &self.template).finish_non_exhaustive()
    }
}

impl BoundCall {
    pub fn udf(name: &str, template: Expr, deterministic: bool, registry: &Arc<Registry>) -> Arc<ScalarUDF> {
        let mut has_parameters = false;
        template.walk(&mut |part| has_parameters |= matches!(part, Expr::Param { .. }));
        let volatility = if deterministic { Volatility::Immutable } else { Volatility::Volatile };
        Arc::new(ScalarUDF::new_from_impl(BoundCall {
            name: name.to_owned(),
            ty: template.ty(),
            key: format!("{template:?}"),
            template,
            registry: registry.clone(),
            signature: Signature::user_defined(volatility),
            has_parameters,
            bound: Mutex::default(),
        }))
    }

    fn bound(&self) -> Result<Arc<BoundExpr>> {
        // The optimizer leaves a constant unfolded if it fails, so no plan gets one query's values.
        let params = self.has_parameters.then(|| watch::params().filter(|_| !is_planning()));
        let params = params
            .map(|params| params.ok_or_else(|| SqlError::planning("a parameter has no value yet")))
            .transpose()?;
        let address = |params: &Option<Arc<[Scalar]>>| params.as_ref().map(|params| params.as_ptr());
        if let Some((_, bound)) = lock(&self.bound).as_ref().filter(|(known, _)| address(known) == address(&params)) {
            return Ok(bound.clone());
        }
        // A failure is not cached: it may be this query's limit.
        let bound = Arc::new(BoundExpr::bind(&self.template, &self.registry, params.as_deref().unwrap_or_default())?);
        *lock(&self.bound) = Some((params, bound.clone()));
        Ok(bound)
    }
}

impl PartialEq for BoundCall {
    fn eq(&self, other: &Self) -> bool {
        checkpoint();
        self.key == other.key
    }
}

impl Eq for BoundCall {}

impl Hash for BoundCall {
    fn hash<H: Hasher>(&self, state: &mut H) {
        checkpoint();
        self.key.hash(state);
    }
}

impl ScalarUDFImpl for BoundCall {
    fn name(&self) -> &str {
        checkpoint();
        &self.name
    }

    fn signature(&self) -> &Signature {
        checkpoint();
        &self.signature
    }

    fn return_type(&self, _args: &[ArrowType]) -> DfResult<ArrowType> {
        Ok(self.ty.arrow())
    }

    fn return_field_from_args(&self, _args: ReturnFieldArgs) -> DfResult<FieldRef> {
        Ok(Arc::new(field(&self.name, self.ty)))
    }

    fn coerce_types(&self, args: &[ArrowType]) -> DfResult<Vec<ArrowType>> {
        Ok(args.to_vec())
    }

    fn evaluate_bounds(&self, _inputs: &[&Interval]) -> DfResult<Interval> {
        Interval::make_unbounded(&self.ty.arrow())
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> DfResult<ColumnarValue> {
        let bound = self.bound().map_err(external)?;
        let constant = self.signature.volatility == Volatility::Immutable
            && args.args.iter().all(|a| matches!(a, ColumnarValue::Scalar(_)));
        let rows = if constant { 1 } else { args.number_rows };
        // The optimizer leaves a constant unfolded if it fails.
        let _limit = is_planning().then(|| WorkLimit::new(limits::FOLDING_WORK));
        let repeated =
            |arg: &ColumnarValue| if let ColumnarValue::Scalar(value) = arg { value_bytes(value) * rows } else { 0 };
        limits::reserve_column(args.args.iter().map(repeated).sum()).map_err(external)?;
        let columns = args.args.iter().map(|a| a.to_array(rows)).collect::<DfResult<Vec<ArrayRef>>>()?;
        let values = bound
            .eval(&columns, rows)
            .map_err(|e| external(if e.is_limit() { e } else { self.named(e, &args, &columns, rows) }))?;
        Ok(if constant {
            if !is_planning() {
                let bytes = shard_plan::gather::array_bytes(values.as_ref());
                admit_width(bytes)?;
                grow_window(bytes * args.number_rows)?;
            }
            ColumnarValue::Scalar(datafusion::scalar::ScalarValue::try_from_array(&values, 0)?)
        } else {
            ColumnarValue::Array(values)
        })
    }
}

/// A group key that is taken apart into the elements of a multi-value expression. Leaves do it; above them it is written as
/// other nodes.
#[derive(Debug, PartialEq, Eq, Hash)]
pub struct Expand {
    element: Type,
    signature: Signature,
}

impl Expand {
    pub fn of(list: datafusion::logical_expr::Expr, element: Type) -> datafusion::logical_expr::Expr {
        let expand = Expand { element, signature: Signature::user_defined(Volatility::Immutable) };
        let udf = Arc::new(ScalarUDF::new_from_impl(expand));
        datafusion::logical_expr::Expr::ScalarFunction(datafusion::logical_expr::expr::ScalarFunction::new_udf(
            udf,
            vec![list],
        ))
    }
}

impl ScalarUDFImpl for Expand {
    fn name(&self) -> &str {
        "expand"
    }

    fn signature(&self) -> &Signature {
        checkpoint();
        &self.signature
    }

    fn return_type(&self, _args: &[ArrowType]) -> DfResult<ArrowType> {
        Ok(self.element.arrow())
    }

    fn return_field_from_args(&self, _args: ReturnFieldArgs) -> DfResult<FieldRef> {
        Ok(Arc::new(field("expand", self.element)))
    }

    fn coerce_types(&self, args: &[ArrowType]) -> DfResult<Vec<ArrowType>> {
        Ok(args.to_vec())
    }

    fn invoke_with_args(&self, _args: ScalarFunctionArgs) -> DfResult<ColumnarValue> {
        Err(external(SqlError::planning("a group key was not taken apart into its elements")))
    }
}
