//! Aggregates that keep one object for each group, such as a sketch or a list of events. They implement [`State`] and
//! share one accumulator. A group without rows has no object, and NULL in every state column.

use super::rows::{each_row, field, try_each_row};
use crate::error::{Error, Result};
use crate::eval::value::check_type;
use crate::function::{Accumulator, Aggregate, AggregateSignature, StateKind};
use crate::limits;
use crate::row::{self, NULL, Row};
use crate::scalar::Scalar;
use crate::types::Type;
use arrow_array::{ArrayRef, BooleanArray};
use std::any::Any;
use std::iter::repeat;
use std::ops::RangeInclusive;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// With this many rows for each group, a vector's rows are sorted by group, and a state gets them in batches.
const ROWS_PER_GROUP: usize = 16;
/// A state's growth is checked after each batch.
const BATCH_ROWS: usize = 256;

pub(crate) trait State: Send {
    fn add(&mut self, row: &Row) -> Result<()>;
    /// Adds several rows of the columns of `row`.
    fn add_rows(&mut self, row: &Row, rows: &[u32]) -> Result<()> {
        rows.iter().try_for_each(|index| self.add(&Row { index: *index as usize, ..*row }))
    }
    /// Adds a row of state columns.
    fn merge(&mut self, state: &Row) -> Result<()>;
    /// The value of one state column.
    fn save(&mut self, column: usize) -> Result<Scalar>;
    fn finish(&mut self) -> Result<Scalar>;
    /// Bytes on the heap. It may be called for every row, so it must be cheap.
    fn size(&self) -> usize;
}

pub(crate) struct Call<'a> {
    pub name: &'static str,
    pub args: &'a [Type],
    pub params: &'a [Scalar],
}

impl Call<'_> {
    pub fn usage(&self, arguments: &str) -> Error {
        Error::Signature(format!("{} takes ({arguments})", self.name))
    }
}

type Factory = Box<dyn Fn() -> Result<Box<dyn State>> + Send>;

/// A resolved call.
pub(crate) struct Plan {
    pub args: Vec<Type>,
    pub result: Type,
    pub state: Vec<Type>,
    /// A row is skipped if this argument or state column is NULL.
    pub required: usize,
    pub storage: Storage,
}

pub(crate) enum Storage {
    /// One object for each group.
    Objects(Factory),
    /// For an aggregate that usually has many small groups.
    Columns(Box<dyn Accumulator>),
}

impl Plan {
    /// For a state that is one BYTES column.
    pub fn new(args: Vec<Type>, result: Type, factory: Factory) -> Plan {
        Plan { args, result, state: vec![Type::BYTES], required: 0, storage: Storage::Objects(factory) }
    }

    /// As [`Plan::new`], with an accumulator of its own.
    pub fn columnar(args: Vec<Type>, result: Type, accumulator: impl Accumulator + 'static) -> Plan {
        Plan { args, result, state: vec![Type::BYTES], required: 0, storage: Storage::Columns(Box::new(accumulator)) }
    }
}

type StarTreeKind = fn(&[Scalar]) -> Result<StateKind>;

#[derive(Debug)]
pub(crate) struct Boxed {
    pub name: &'static str,
    pub aliases: &'static [&'static str],
    pub arguments: RangeInclusive<usize>,
    pub is_parameter: fn(usize, &[Option<Scalar>]) -> bool,
    /// `None` keeps the aggregate out of star-trees.
    pub kind: Option<StarTreeKind>,
    pub plan: fn(&Call) -> Result<Plan>,
}

impl Boxed {
    /// An aggregate of one argument, followed by parameters.
    pub fn new(name: &'static str, plan: fn(&Call) -> Result<Plan>) -> Boxed {
        Boxed { name, aliases: &[], arguments: 1..=1, is_parameter: |at, _| at > 0, kind: None, plan }
    }

    fn planned(&self, args: &[Type], params: &[Scalar]) -> Result<Plan> {
        if !self.arguments.contains(&args.len()) {
            let (name, least, most) = (self.name, self.arguments.start(), self.arguments.end());
            return Err(Error::Signature(format!("{name} takes {least} to {most} expressions, got {}", args.len())));
        }
        (self.plan)(&Call { name: self.name, args, params })
    }
}

impl Aggregate for Boxed {
    fn name(&self) -> &'static str {
        self.name
    }

    fn aliases(&self) -> &'static [&'static str] {
        self.aliases
    }

    fn arguments(&self) -> RangeInclusive<usize> {
        self.arguments.clone()
    }

    fn is_parameter(&self, at: usize, literals: &[Option<Scalar>]) -> bool {
        (self.is_parameter)(at, literals)
    }

    fn state_kind(&self, params: &[Scalar]) -> Result<StateKind> {
        self.kind.ok_or_else(|| Error::Signature(format!("{} cannot be kept in a star-tree", self.name)))?(params)
    }

    fn resolve(&self, args: &[Type], params: &[Scalar]) -> Result<AggregateSignature> {
        let Plan { args, result, state, .. } = self.planned(args, params)?;
        let state = state.iter().enumerate().map(|(i, ty)| field(&format!("state{i}"), ty.arrow())).collect();
        Ok(AggregateSignature { args, result, result_sse: result, state })
    }

    fn accumulator(&self, args: &[Type], params: &[Scalar], _result: Type) -> Result<Box<dyn Accumulator>> {
        let Plan { args, result, state, required, storage } = self.planned(args, params)?;
        Ok(match storage {
            Storage::Objects(factory) => {
                Box::new(Groups { args, result, state, required, factory, states: Vec::new(), held: 0 })
            }
            Storage::Columns(accumulator) => accumulator,
        })
    }
}

struct Groups {
    args: Vec<Type>,
    result: Type,
    state: Vec<Type>,
    required: usize,
    factory: Factory,
    states: Vec<Option<Box<dyn State>>>,
    held: usize,
}

/// Sketch libraries panic on some damaged input, which must fail the query and not its shard.
fn guarded<T>(work: &mut dyn FnMut() -> Result<T>) -> Result<T> {
    catch_unwind(AssertUnwindSafe(work))
        .unwrap_or_else(|_| Err(Error::evaluation("an aggregate panicked (the node's log has the cause)")))
}

impl Groups {
    fn feed(
        &mut self,
        columns: &[ArrayRef],
        groups: &[u32],
        filter: Option<&BooleanArray>,
        merging: bool,
    ) -> Result<()> {
        let types = if merging { &self.state } else { &self.args };
        let columns = columns.get(..types.len()).ok_or_else(|| Error::Plan("an aggregate lacks a column".into()))?;
        columns.iter().zip(types).try_for_each(|(column, ty)| check_type(column, *ty))?;
        let required = std::slice::from_ref(&columns[self.required]);
        let count = self.states.len();
        let mut visit = |rows: &[u32], group: usize| {
            let before = self.states[group].as_ref().map_or(0, |state| size_of_val(&**state) + state.size());
            let state = match &mut self.states[group] {
                Some(state) => state,
                empty => empty.insert((self.factory)()?),
            };
            let row = Row { columns, types, index: rows[0] as usize };
            if merging { state.merge(&row) } else { state.add_rows(&row, rows) }?;
            let after = size_of_val(&**state) + state.size();
            self.held = (self.held + after).saturating_sub(before);
            // A state that has just doubled will double again.
            limits::reserve(after.saturating_sub(before) * 2)
        };
        if merging || count * ROWS_PER_GROUP > groups.len() {
            return guarded(&mut || try_each_row(groups, filter, required, |row, group| visit(&[row as u32], group)));
        }
        let mut by_group = vec![Vec::new(); count];
        each_row(groups, filter, required, |row, group| by_group[group].push(row as u32));
        let mut batches =
            by_group.iter().enumerate().flat_map(|(group, rows)| rows.chunks(BATCH_ROWS).zip(repeat(group)));
        guarded(&mut || batches.try_for_each(|(rows, group)| visit(rows, group)))
    }

    fn saved(&mut self, groups: &[u32]) -> Result<Vec<ArrayRef>> {
        let mut columns = Vec::new();
        for (column, ty) in self.state.iter().enumerate() {
            let mut save = |at: usize| match &mut self.states[groups[at] as usize] {
                Some(state) => limits::reserve(state.size() * 2).and_then(|()| state.save(column)),
                None => Ok(NULL),
            };
            columns.push(guarded(&mut || row::column(*ty, groups.len(), &mut save))?);
        }
        Ok(columns)
    }
}

impl Accumulator for Groups {
    fn resize(&mut self, groups: usize) {
        self.states.resize_with(groups, || None);
    }

    fn update(&mut self, args: &[ArrayRef], groups: &[u32], filter: Option<&BooleanArray>) -> Result<()> {
        self.feed(args, groups, filter, false)
    }

    fn merge(&mut self, state: &[ArrayRef], groups: &[u32]) -> Result<()> {
        self.feed(state, groups, None, true)
    }

    fn state(&mut self) -> Result<Vec<ArrayRef>> {
        self.saved(&(0..self.states.len() as u32).collect::<Vec<_>>())
    }

    fn state_of(&mut self, groups: &[u32]) -> Result<Option<Vec<ArrayRef>>> {
        self.saved(groups).map(Some)
    }

    fn finish(&mut self) -> Result<ArrayRef> {
        let groups = self.states.len();
        let mut finish = |group: usize| match &mut self.states[group] {
            Some(state) => limits::reserve(state.size() * 2).and_then(|()| state.finish()),
            None => (self.factory)()?.finish(),
        };
        guarded(&mut || row::column(self.result, groups, &mut finish))
    }

    fn size(&self) -> usize {
        size_of_val(self.states.as_slice()) + self.held
    }

    fn as_any_mut(&mut self) -> &mut dyn Any {
        self
    }
}
