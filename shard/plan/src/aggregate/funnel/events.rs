//! Collects the events of a windowed funnel, those of all groups in one list.
//!
//! State: for each event its time in 8 bytes, its step in one, and each field with its length.

use super::chains::Chains;
use super::matching::{Event, evaluate};
use super::options::{Options, Output};
use super::step_masks;
use crate::aggregate::boxed::{Call, Plan};
use crate::aggregate::reader::{Reader, write_sized};
use crate::aggregate::rows::{column, try_each_row};
use crate::error::Result;
use crate::eval::value::check_type;
use crate::function::Accumulator;
use crate::group::bit_keys;
use crate::limits;
use crate::row::{self, Row};
use crate::types::Type;
use arrow_array::{ArrayRef, BinaryArray, BooleanArray};
use segfmt::DataType;
use std::any::Any;

pub(super) fn plan(call: &Call, output: Output) -> Result<Plan> {
    let options = Options::of(call, output)?;
    let mut args = call.args.to_vec();
    args[1 + options.steps..].fill(Type::STRING);
    let result = match output {
        Output::MaxStep | Output::CompleteCount => Type::INT,
        Output::MatchStep => Type::multi(DataType::Int),
        Output::Durations => Type::multi(DataType::Double),
        Output::Fields => Type::multi(DataType::String),
    };
    let (events, fields, field_ends) = Default::default();
    Ok(Plan::columnar(args.clone(), result, Events { options, args, result, events, fields, field_ends }))
}

struct Events {
    options: Options,
    args: Vec<Type>,
    result: Type,
    /// Times and steps.
    events: Chains<(i64, u8)>,
    fields: Vec<u8>,
    /// By event, if there are fields.
    field_ends: Vec<usize>,
}

impl Events {
    /// In no order.
    fn of(&self, group: u32) -> impl Iterator<Item = Event<'_>> {
        self.events.of(group).map(|(at, (time, step))| {
            let start = || at.checked_sub(1).map_or(0, |before| self.field_ends[before]);
            let fields = self.field_ends.get(at).map_or(&[][..], |end| &self.fields[start()..*end]);
            Event { time: *time, step: usize::from(*step), fields }
        })
    }

    fn states(&self, groups: &[u32]) -> Result<Vec<ArrayRef>> {
        super::states(groups, |group, out| {
            for event in self.of(group) {
                limits::reserve(2 * (size_of::<Event>() + event.fields.len()))?;
                out.extend(event.time.to_be_bytes());
                out.push(event.step as u8);
                out.extend_from_slice(event.fields);
            }
            Ok(())
        })
    }

    fn values(&self, groups: &[u32]) -> Result<ArrayRef> {
        let mut events = Vec::new();
        row::column(self.result, groups.len(), &mut |at| {
            events.clear();
            for event in self.of(groups[at]) {
                if events.len() == events.capacity() {
                    limits::reserve(2 * size_of_val(events.as_slice()))?;
                }
                events.push(event);
            }
            events.sort_unstable();
            evaluate(&self.options, &events)
        })
    }
}

impl Accumulator for Events {
    fn resize(&mut self, groups: usize) {
        self.events.resize(groups);
    }

    fn update(&mut self, args: &[ArrayRef], groups: &[u32], filter: Option<&BooleanArray>) -> Result<()> {
        let Events { options, args: types, events, fields, field_ends, .. } = self;
        let (masks, mut times) = (step_masks(args, options.steps, groups.len())?, Vec::new());
        args.iter().zip(&*types).try_for_each(|(column, ty)| check_type(column, *ty))?;
        bit_keys(&args[0], &mut times)?;
        events.reserve(groups.len())?;
        try_each_row(groups, filter, &args[..1], |index, group| {
            let step = match masks[index] {
                0 if options.keep_all => 0,
                0 => return Ok(()),
                mask => mask.trailing_zeros() as u8 + 1,
            };
            events.push(group, (times[index] as i64, step));
            if options.fields > 0 {
                let row = Row { columns: args, types, index };
                for field in (options.steps + 1..types.len()).map(|at| row.text_or(at, "null")) {
                    limits::reserve(2 * field.len())?;
                    write_sized(fields, field.as_bytes());
                }
                field_ends.push(fields.len());
            }
            Ok(())
        })
    }

    fn merge(&mut self, state: &[ArrayRef], groups: &[u32]) -> Result<()> {
        let states = column::<BinaryArray>(state, 0)?;
        try_each_row(groups, None, &state[..1], |row, group| {
            let mut reader = Reader(states.value(row));
            self.events.reserve(reader.0.len() / size_of::<i64>())?;
            while !reader.0.is_empty() {
                let (time, [step], fields) = (reader.u64()? as i64, reader.take()?, reader.0);
                (0..self.options.fields).try_for_each(|_| reader.sized().map(drop))?;
                self.events.push(group, (time, step));
                if self.options.fields > 0 {
                    limits::reserve(2 * (fields.len() - reader.0.len()))?;
                    self.fields.extend_from_slice(&fields[..fields.len() - reader.0.len()]);
                    self.field_ends.push(self.fields.len());
                }
            }
            Ok(())
        })
    }

    fn state(&mut self) -> Result<Vec<ArrayRef>> {
        self.states(&self.events.groups())
    }

    fn state_of(&mut self, groups: &[u32]) -> Result<Option<Vec<ArrayRef>>> {
        self.states(groups).map(Some)
    }

    fn finish(&mut self) -> Result<ArrayRef> {
        self.values(&self.events.groups())
    }

    fn finish_of(&mut self, groups: &[u32]) -> Result<Option<ArrayRef>> {
        self.values(groups).map(Some)
    }

    fn size(&self) -> usize {
        self.events.size() + self.fields.capacity() + self.field_ends.capacity() * size_of::<usize>()
    }

    fn as_any_mut(&mut self) -> &mut dyn Any {
        self
    }
}
