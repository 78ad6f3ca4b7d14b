//! The one interface of every scalar function and aggregate, native or adapted (E-1).

use crate::error::{Error, Result};
use crate::pair_set::Help;
use crate::scalar::Scalar;
use crate::sort::take;
use crate::types::Type;
use arrow_array::{ArrayRef, BooleanArray, UInt32Array};
use arrow_schema::Field;
use std::collections::HashMap;
use std::fmt::Debug;
use std::sync::Arc;

/// An argument of a kernel: a column of values or one value for all rows.
#[derive(Debug, Clone)]
pub enum Datum {
    Array(ArrayRef),
    Scalar(Scalar),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FunctionFlags {
    /// Same arguments, same result: may be folded, cached, evaluated once per dictionary entry.
    pub deterministic: bool,
    /// NULL in any argument gives NULL.
    pub strict: bool,
    /// Non-decreasing in its first argument when the others are constant: keeps sort order and zone maps usable.
    pub monotone: bool,
}

/// What a function makes of its argument types.
#[derive(Debug, Clone, PartialEq)]
pub struct Signature {
    /// The types that the arguments are coerced to before the call.
    pub args: Vec<Type>,
    pub result: Type,
}

/// A scalar function.
pub trait ScalarFn: Send + Sync + Debug {
    /// Canonical name: lower case, no underscores (Pinot ignores both).
    fn name(&self) -> &'static str;
    /// Other names, canonical form.
    fn aliases(&self) -> &'static [&'static str] {
        &[]
    }
    /// Changes only when results change.
    fn version(&self) -> u32 {
        1
    }
    fn flags(&self) -> FunctionFlags {
        FunctionFlags { deterministic: true, strict: true, monotone: false }
    }
    /// `constants[i]` is the value of argument `i` where it is a literal (a format, a zone, a unit).
    fn resolve(&self, args: &[Type], constants: &[Option<Scalar>]) -> Result<Signature>;
    /// Prepares one call site: compiles patterns, loads zones. `args` are the coerced types.
    fn bind(&self, args: &[Type], constants: &[Option<Scalar>]) -> Result<Arc<dyn Kernel>>;
}

/// One prepared call site.
pub trait Kernel: Send + Sync + Debug {
    /// Evaluates `rows` rows. Array arguments have that length and the coerced Arrow types.
    fn call(&self, args: &[Datum], rows: usize) -> Result<ArrayRef>;
    /// With one argument that is no constant, an integer or TIMESTAMP: the result is the same from one multiple of this number to
    /// the next, so that rows may be grouped by these steps. `None`: nothing is known.
    fn step(&self) -> Option<i64> {
        None
    }
    /// As [`Kernel::step`], for arguments from `min` to `max` only. A time zone has steps only within such a range.
    fn step_between(&self, _min: i64, _max: i64) -> Option<i64> {
        self.step()
    }
}

/// What an aggregate makes of its argument types and constant parameters.
#[derive(Debug, Clone, PartialEq)]
pub struct AggregateSignature {
    /// The types that the arguments are coerced to.
    pub args: Vec<Type>,
    /// Type of the finished value in the mse profile.
    pub result: Type,
    /// Type of the finished value in the sse profile (E-2).
    pub result_sse: Type,
    /// The state as Arrow columns: this is what travels, spills and merges (E-1).
    pub state: Vec<Field>,
}

/// What states depend on beside the types of the arguments. Calls that agree in it can use each other's states, which is how
/// a star-tree that was built for one function serves its kin.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct StateKind {
    pub family: &'static str,
    /// The size of a sketch, for example; not the percentage that is asked of it at the end.
    pub parameters: Vec<i64>,
}

pub trait Aggregate: Send + Sync + Debug {
    /// Canonical name: lower case, no underscores.
    fn name(&self) -> &'static str;
    fn aliases(&self) -> &'static [&'static str] {
        &[]
    }
    /// Version of the state encoding: its bytes never change under one version.
    fn state_version(&self) -> u32 {
        1
    }
    /// How many of the call's arguments are values of the row; those after them are constants and become `params`.
    fn arguments(&self) -> std::ops::RangeInclusive<usize> {
        1..=1
    }
    /// Whether argument `at` of a call becomes one of `params`. `literals` has the value of each literal argument.
    fn is_parameter(&self, at: usize, _literals: &[Option<Scalar>]) -> bool {
        at >= *self.arguments().end()
    }
    /// If not, the planner refuses a call that has any.
    fn takes_parameters(&self) -> bool {
        true
    }
    fn state_kind(&self, _params: &[Scalar]) -> Result<StateKind> {
        Ok(StateKind { family: self.name(), parameters: Vec::new() })
    }
    /// Parameters of a call that gathers states with these [`StateKind::parameters`]; none at all stands for the defaults.
    fn gathering_params(&self, parameters: &[i64]) -> Vec<Scalar> {
        parameters.iter().map(|p| Scalar::Long(*p)).collect()
    }
    /// NULL arguments are skipped (all but COUNT(*)).
    fn resolve(&self, args: &[Type], params: &[Scalar]) -> Result<AggregateSignature>;
    /// What Pinot answers over no rows where nulls are off. `None`: the aggregate is never NULL, or NULL is all there is.
    fn of_no_rows(&self, _result: Type) -> Option<Scalar> {
        None
    }
    /// `result` is the type that `finish` returns: one of the signature's two results.
    fn accumulator(&self, args: &[Type], params: &[Scalar], result: Type) -> Result<Box<dyn Accumulator>>;
}

/// The states of one aggregate for many groups at once.
pub trait Accumulator: Send {
    /// Grows to `groups` groups; new ones hold the empty state.
    fn resize(&mut self, groups: usize);
    /// Adds rows: row `i` of the arguments goes to group `groups[i]`, if `filter` is absent or true at `i`.
    /// NULL arguments are skipped as the aggregate defines.
    fn update(&mut self, args: &[ArrayRef], groups: &[u32], filter: Option<&BooleanArray>) -> Result<()>;
    /// Adds states: row `i` of the state columns goes into group `groups[i]`.
    fn merge(&mut self, state: &[ArrayRef], groups: &[u32]) -> Result<()>;
    /// Takes groups `from ..` of another accumulator of the same call over, which are the groups `to` here, where that is less work
    /// than merging their states. Called with ascending `from`; groups between two calls hold nothing. False: nothing was taken.
    fn take_over(&mut self, _other: &mut dyn Accumulator, _from: usize, _to: &[u32]) -> Result<bool> {
        Ok(false)
    }
    /// Part of what has to be done once all rows are there, so that no step is long (E-16); true when that is all. Whoever asks for states
    /// or values without it waits for all of it at once.
    fn settle_step(&mut self) -> bool {
        true
    }
    /// What other threads can do of it, while it is much.
    fn help(&self) -> Option<Arc<dyn Help>> {
        None
    }
    /// Whether that may be much once another's groups are there too.
    fn may_need_help(&self) -> bool {
        false
    }
    /// The state columns, one row a group, in group order. Called once, at the end.
    fn state(&mut self) -> Result<Vec<ArrayRef>>;
    /// The state columns of some groups, in the order asked, where that is no more work than asking for all at once:
    /// a million groups are then handed over in small steps. `None`: only [`Accumulator::state`] is there.
    fn state_of(&mut self, _groups: &[u32]) -> Result<Option<Vec<ArrayRef>>> {
        Ok(None)
    }
    /// The finished values, one a group, in group order.
    fn finish(&mut self) -> Result<ArrayRef>;
    /// The finished values of some groups, in the order asked. `None`: they must be made of states, or all at once.
    fn finish_of(&mut self, _groups: &[u32]) -> Result<Option<ArrayRef>> {
        Ok(None)
    }
    /// Bytes held, for the query's budget (E-17).
    fn size(&self) -> usize;
    /// Lets the scan use a native kernel for the states it knows.
    fn as_any_mut(&mut self) -> &mut dyn std::any::Any;
}

/// The states of a finished accumulator, some groups at a time, whether or not it can give them so.
#[derive(Debug, Default)]
pub struct States {
    /// All states, of an accumulator that gives them all at once.
    whole: Option<Vec<ArrayRef>>,
    /// Or all finished values; `None` inside where they are made of states.
    finished: Option<Option<ArrayRef>>,
}

impl States {
    /// The state columns of `groups`, in that order. Nothing is added to the accumulator from the first call on.
    pub fn of(&mut self, accumulator: &mut dyn Accumulator, groups: &[u32]) -> Result<Vec<ArrayRef>> {
        if self.whole.is_none()
            && let Some(columns) = accumulator.state_of(groups)?
        {
            return Ok(columns);
        }
        let whole = match &mut self.whole {
            Some(whole) => whole,
            whole => whole.insert(accumulator.state()?),
        };
        take(whole, &UInt32Array::from(groups.to_vec()))
    }

    /// The values of `groups`, in that order, where the accumulator gives its states all at once: `finish` is then no more work.
    /// `None`: its states of some groups cost less, or finishing failed, maybe for a group that nobody asks for.
    pub fn finished(
        &mut self,
        accumulator: &mut dyn Accumulator,
        finish: impl FnOnce(&mut dyn Accumulator) -> Result<ArrayRef>,
        groups: &[u32],
    ) -> Result<Option<ArrayRef>> {
        // An error is left to the caller's other way, which names the call.
        if let Ok(Some(values)) = accumulator.finish_of(groups) {
            return Ok(Some(values));
        }
        if self.finished.is_none() {
            let by_states = accumulator.state_of(&[])?.is_some();
            self.finished = Some(if by_states { None } else { finish(accumulator).ok() });
        }
        match &self.finished {
            Some(Some(all)) => Ok(take(std::slice::from_ref(all), &UInt32Array::from(groups.to_vec()))?.pop()),
            _ => Ok(None),
        }
    }
}

/// All functions of a process, by canonical name.
#[derive(Debug, Default)]
pub struct Registry {
    scalars: HashMap<String, Arc<dyn ScalarFn>>,
    aggregates: HashMap<String, Arc<dyn Aggregate>>,
}

/// Lower case without underscores: `DISTINCT_COUNT` and `distinctCount` are one function.
pub fn canonical_name(name: &str) -> String {
    name.chars().filter(|c| *c != '_').flat_map(char::to_lowercase).collect()
}

impl Registry {
    pub fn empty() -> Registry {
        Registry::default()
    }

    pub fn add_scalar(&mut self, function: Arc<dyn ScalarFn>) {
        for name in std::iter::once(&function.name()).chain(function.aliases()) {
            let before = self.scalars.insert((*name).to_owned(), function.clone());
            assert!(before.is_none(), "two scalar functions are named {name}");
        }
    }

    /// Gives a function a name, which another may have had.
    pub(crate) fn set_scalar(&mut self, name: String, function: Arc<dyn ScalarFn>) {
        self.scalars.insert(name, function);
    }

    pub fn add_aggregate(&mut self, function: Arc<dyn Aggregate>) {
        for name in std::iter::once(&function.name()).chain(function.aliases()) {
            let before = self.aggregates.insert((*name).to_owned(), function.clone());
            assert!(before.is_none(), "two aggregates are named {name}");
        }
    }

    /// Looks a scalar function up by any spelling of its name.
    pub fn scalar(&self, name: &str) -> Option<&Arc<dyn ScalarFn>> {
        self.scalars.get(name).or_else(|| self.scalars.get(&canonical_name(name)))
    }

    pub fn aggregate(&self, name: &str) -> Option<&Arc<dyn Aggregate>> {
        self.aggregates.get(name).or_else(|| self.aggregates.get(&canonical_name(name)))
    }

    /// A function by name and version, for a plan that came over the wire.
    pub fn scalar_at(&self, name: &str, version: u32) -> Result<&Arc<dyn ScalarFn>> {
        match self.scalar(name) {
            Some(function) if function.version() == version => Ok(function),
            Some(function) => Err(Error::Plan(format!(
                "function {name} is at version {}, the plan asks for {version}",
                function.version()
            ))),
            None => Err(Error::Plan(format!("function {name} is not known here"))),
        }
    }

    pub fn aggregate_at(&self, name: &str, version: u32) -> Result<&Arc<dyn Aggregate>> {
        match self.aggregate(name) {
            Some(function) if function.state_version() == version => Ok(function),
            Some(function) => Err(Error::Plan(format!(
                "aggregate {name} has state version {}, the plan asks for {version}",
                function.state_version()
            ))),
            None => Err(Error::Plan(format!("aggregate {name} is not known here"))),
        }
    }

    pub fn scalar_names(&self) -> impl Iterator<Item = &str> {
        self.scalars.keys().map(String::as_str)
    }

    pub fn aggregate_names(&self) -> impl Iterator<Item = &str> {
        self.aggregates.keys().map(String::as_str)
    }
}
