//! Groups and the states of their aggregates: what a shard fills with rows and a merge with states.

use crate::error::{Error, Result};
use crate::function::{Accumulator, Aggregate, Registry, States};
use crate::group::{GroupTable, hash_rows};
use crate::leaf::AggregateCall;
use crate::sort::take;
use crate::types::Type;
use arrow_array::cast::AsArray;
use arrow_array::{Array, ArrayRef, BooleanArray, UInt32Array};
use arrow_schema::{DataType as ArrowType, Field};
use std::fmt;
use std::ops::Range;
use std::sync::Arc;

/// One aggregate call, resolved against the registry.
#[derive(Debug, Clone)]
pub struct BoundAggregate {
    aggregate: Arc<dyn Aggregate>,
    call: AggregateCall,
    args: Vec<Type>,
    pub(crate) state: Vec<Field>,
    /// What the arguments' columns are called in errors.
    names: Arc<[String]>,
}

impl BoundAggregate {
    pub fn bind(call: &AggregateCall, registry: &Registry) -> Result<BoundAggregate> {
        BoundAggregate::bind_named(call, registry, &Arc::default())
    }

    /// `names`: what the arguments' columns are called in errors.
    pub fn bind_named(call: &AggregateCall, registry: &Registry, names: &Arc<[String]>) -> Result<BoundAggregate> {
        let aggregate = registry.aggregate_at(&call.function, call.version)?.clone();
        let args: Vec<Type> = call.args.iter().map(|a| a.ty()).collect();
        let signature = aggregate.resolve(&args, &call.params)?;
        if signature.args != args {
            let text = |types: &[Type]| types.iter().map(Type::to_string).collect::<Vec<_>>().join(", ");
            return Err(Error::Plan(format!(
                "{} takes ({}) here, the plan gives it ({})",
                call.function,
                text(&signature.args),
                text(&args)
            )));
        }
        if call.ty != signature.result && call.ty != signature.result_sse {
            return Err(Error::Plan(format!("{} does not finish as {}", call.function, call.ty)));
        }
        Ok(BoundAggregate { aggregate, call: call.clone(), args, state: signature.state, names: names.clone() })
    }

    pub fn accumulator(&self) -> Result<Box<dyn Accumulator>> {
        self.aggregate.accumulator(&self.args, &self.call.params, self.call.ty)
    }

    /// The finished values of an accumulator of this call; errors name the call.
    pub fn finish(&self, accumulator: &mut dyn Accumulator) -> Result<ArrayRef> {
        accumulator.finish().map_err(|e| e.in_expression(|| call_text(&self.call, &self.names)))
    }

    pub fn state_fields(&self) -> &[Field] {
        &self.state
    }

    pub fn call(&self) -> &AggregateCall {
        &self.call
    }

    /// What the arguments' columns are called in errors.
    pub(crate) fn name_columns(&mut self, names: &Arc<[String]>) {
        self.names = names.clone();
    }
}

/// Groups and their accumulators: what a shard fills with rows and a merge with states.
pub struct Groups {
    table: GroupTable,
    accumulators: Vec<Box<dyn Accumulator>>,
    states: Vec<usize>,
    ids: Vec<u32>,
    limit: Option<Limit>,
    /// Groups that [`Groups::next_states`] has given.
    given: usize,
    /// What each accumulator gives them.
    handed: Vec<States>,
}

/// `numGroupsLimit`: the groups whose keys have the smallest hashes stay.
///
/// Which they are depends on the data alone, not on who saw it first, and a group that stays never lost a row: it would have
/// had to make room for as many groups before it as may stay.
struct Limit {
    groups: usize,
    /// What fresh accumulators are made of.
    aggregates: Vec<BoundAggregate>,
    /// Groups above this hash have gone.
    bar: Option<u64>,
}

/// Groups that a limited table holds above twice its limit before it is cut.
const SLACK: usize = 1024;

impl fmt::Debug for Groups {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Groups").field("groups", &self.table.len()).finish_non_exhaustive()
    }
}

impl Groups {
    pub fn new(keys: &[ArrowType], aggregates: &[BoundAggregate]) -> Result<Groups> {
        let table = GroupTable::new(keys)?;
        let mut accumulators = aggregates.iter().map(BoundAggregate::accumulator).collect::<Result<Vec<_>>>()?;
        for accumulator in &mut accumulators {
            accumulator.resize(table.len());
        }
        let states = aggregates.iter().map(|a| a.state.len()).collect();
        Ok(Groups { table, accumulators, states, ids: Vec::new(), limit: None, given: 0, handed: Vec::new() })
    }

    pub fn len(&self) -> usize {
        self.table.len()
    }

    pub fn is_empty(&self) -> bool {
        self.table.is_empty()
    }

    /// Avoids repeated growth up to about `groups` groups.
    pub fn reserve(&mut self, groups: usize) -> Result<()> {
        self.table.reserve(groups)
    }

    /// At most this many groups come out (`numGroupsLimit`); `aggregates` are those that the groups were made of.
    pub fn limit(&mut self, groups: u64, aggregates: &[BoundAggregate]) {
        if self.table.has_keys() {
            let groups = usize::try_from(groups).unwrap_or(usize::MAX);
            self.limit = Some(Limit { groups, aggregates: aggregates.to_vec(), bar: None });
        }
    }

    /// Whether there were more groups than the limit.
    pub fn limit_reached(&self) -> bool {
        self.limit.as_ref().is_some_and(|limit| limit.bar.is_some() || self.table.len() > limit.groups)
    }

    /// Finds the groups of the rows. `Some`: only these rows have one.
    fn assign(&mut self, keys: &[ArrayRef], rows: usize) -> Result<Option<UInt32Array>> {
        let kept = match self.limit.as_ref().and_then(|limit| limit.bar) {
            Some(bar) => below(keys, rows, bar)?,
            None => None,
        };
        match &kept {
            None => self.table.assign(keys, rows, &mut self.ids)?,
            Some(kept) => self.table.assign(&take(keys, kept)?, kept.len(), &mut self.ids)?,
        }
        for accumulator in &mut self.accumulators {
            accumulator.resize(self.table.len());
        }
        Ok(kept)
    }

    /// Cuts back to the limit once there are `most` more groups than that.
    fn cut(&mut self, most: usize) -> Result<()> {
        let groups = self.table.len();
        let Some(limit) = self.limit.as_mut().filter(|limit| groups > limit.groups.saturating_add(most)) else {
            return Ok(());
        };
        let keys = self.table.keys()?;
        let mut hashes = Vec::new();
        hash_rows(&keys, groups, &mut hashes)?;
        let mut kept: Vec<u32> = (0..groups as u32).collect();
        kept.select_nth_unstable_by_key(limit.groups, |group| (hashes[*group as usize], *group));
        kept.truncate(limit.groups);
        kept.sort_unstable();
        limit.bar = Some(kept.iter().map(|group| hashes[*group as usize]).max().unwrap_or(0));
        let kept = UInt32Array::from(kept);
        let mut columns = take(&keys, &kept)?;
        for accumulator in &mut self.accumulators {
            columns.extend(take(&accumulator.state()?, &kept)?);
        }
        let types: Vec<ArrowType> = keys.iter().map(|key| key.data_type().clone()).collect();
        let fresh = Groups::new(&types, &limit.aggregates)?;
        (self.table, self.accumulators) = (fresh.table, fresh.accumulators);
        self.add_states(&columns, kept.len())
    }

    /// Adds rows: `args[i]` are the arguments of aggregate `i`, `filters[i]` its FILTER.
    pub fn update(
        &mut self,
        keys: &[ArrayRef],
        args: &[Vec<ArrayRef>],
        filters: &[Option<BooleanArray>],
        rows: usize,
    ) -> Result<()> {
        let kept = self.assign(keys, rows)?;
        for ((accumulator, args), filter) in self.accumulators.iter_mut().zip(args).zip(filters) {
            match &kept {
                None => accumulator.update(args, &self.ids, filter.as_ref())?,
                Some(kept) => {
                    let filter = match filter {
                        Some(filter) => Some(take(&[Arc::new(filter.clone()) as ArrayRef], kept)?.remove(0)),
                        None => None,
                    };
                    accumulator.update(&take(args, kept)?, &self.ids, filter.as_ref().map(|f| f.as_boolean()))?;
                }
            }
        }
        self.cut_if_long()
    }

    fn cut_if_long(&mut self) -> Result<()> {
        let slack = self.limit.as_ref().map_or(0, |limit| limit.groups.saturating_add(SLACK));
        self.cut(slack)
    }

    /// Adds states: key columns, then every aggregate's state columns.
    pub fn merge(&mut self, columns: &[ArrayRef], rows: usize) -> Result<()> {
        self.add_states(columns, rows)?;
        self.cut_if_long()
    }

    fn add_states(&mut self, columns: &[ArrayRef], rows: usize) -> Result<()> {
        let keys = columns.len() - self.states.iter().sum::<usize>();
        let taken;
        let columns = match self.assign(&columns[..keys], rows)? {
            None => columns,
            Some(kept) => {
                taken = take(columns, &kept)?;
                &taken
            }
        };
        let mut next = keys;
        for (accumulator, states) in self.accumulators.iter_mut().zip(&self.states) {
            accumulator.merge(&columns[next..next + states], &self.ids)?;
            next += states;
        }
        Ok(())
    }

    /// Keys, then states, of the next `rows` groups or of those that are left: a batch that [`Groups::merge`] takes, and
    /// the number of its groups. `None` when every group has been given. Nothing is added from the first call on.
    pub fn next_states(&mut self, rows: usize) -> Result<Option<(Vec<ArrayRef>, usize)>> {
        let Some(groups) = self.next_range(rows)? else { return Ok(None) };
        let ids: Vec<u32> = groups.clone().map(|g| g as u32).collect();
        let rows = groups.len();
        let mut columns = self.table.keys_of(groups.clone())?;
        self.handed.resize_with(self.accumulators.len(), States::default);
        for (accumulator, states) in self.accumulators.iter_mut().zip(&mut self.handed) {
            columns.extend(states.of(accumulator.as_mut(), &ids)?);
        }
        Ok(Some((columns, rows)))
    }

    /// The ids of the next `rows` groups or of those that are left. Nothing is added from the first call on.
    pub fn next_range(&mut self, rows: usize) -> Result<Option<Range<usize>>> {
        if self.given == 0 {
            self.cut(0)?;
        }
        let groups = self.given..self.table.len().min(self.given + rows);
        self.given = groups.end;
        Ok((!groups.is_empty()).then_some(groups))
    }

    /// The keys of some groups.
    pub fn keys_of(&self, groups: Range<usize>) -> Result<Vec<ArrayRef>> {
        self.table.keys_of(groups)
    }

    /// The finished values of some groups for aggregate `index`, which is `aggregate`. Nothing is added from the first call on.
    pub fn values_of(&mut self, index: usize, aggregate: &BoundAggregate, groups: &[u32]) -> Result<ArrayRef> {
        self.handed.resize_with(self.accumulators.len(), States::default);
        let (accumulator, states) = (self.accumulators[index].as_mut(), &mut self.handed[index]);
        if let Some(values) = states.finished(accumulator, |all| aggregate.finish(all), groups)? {
            return Ok(values);
        }
        let mut chosen = aggregate.accumulator()?;
        chosen.resize(groups.len());
        chosen.merge(&states.of(accumulator, groups)?, &(0..groups.len() as u32).collect::<Vec<_>>())?;
        aggregate.finish(chosen.as_mut())
    }

    /// Keys, then states: a batch that [`Groups::merge`] takes.
    pub fn states(&mut self) -> Result<Vec<ArrayRef>> {
        self.cut(0)?;
        let mut columns = self.table.keys()?;
        for accumulator in &mut self.accumulators {
            columns.extend(accumulator.state()?);
        }
        Ok(columns)
    }

    /// Keys, then finished values of `aggregates`, which the groups were made of.
    pub(crate) fn finish(&mut self, aggregates: &[BoundAggregate]) -> Result<Vec<ArrayRef>> {
        self.cut(0)?;
        let mut columns = self.table.keys()?;
        for (accumulator, aggregate) in self.accumulators.iter_mut().zip(aggregates) {
            columns.push(aggregate.finish(accumulator.as_mut())?);
        }
        Ok(columns)
    }

    /// The accumulators, for a scan that feeds them through its own kernels.
    pub fn accumulators_mut(&mut self) -> &mut [Box<dyn Accumulator>] {
        &mut self.accumulators
    }

    /// Bytes held.
    pub fn size(&self) -> usize {
        self.table.size() + self.accumulators.iter().map(|a| a.size()).sum::<usize>() + self.ids.capacity() * 4
    }
}

/// The rows whose keys hash to at most `bar`; `None` when all do.
fn below(keys: &[ArrayRef], rows: usize, bar: u64) -> Result<Option<UInt32Array>> {
    let mut hashes = Vec::new();
    hash_rows(keys, rows, &mut hashes)?;
    let kept: Vec<u32> = (0..rows as u32).filter(|row| hashes[*row as usize] <= bar).collect();
    Ok((kept.len() < rows).then(|| kept.into()))
}

/// An aggregate call as SQL-like text.
fn call_text(call: &AggregateCall, column_names: &[String]) -> String {
    let args: Vec<String> = call.args.iter().map(|a| crate::eval::expr_text(a, column_names)).collect();
    format!("{}({})", call.function, args.join(", "))
}
