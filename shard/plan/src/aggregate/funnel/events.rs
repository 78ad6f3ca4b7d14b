//! Collects the events of a windowed funnel.
//!
//! State: for each event its time in 8 bytes, its step in one, and each field with its length.

use super::matching::{Event, evaluate};
use super::options::{Options, Output};
use crate::aggregate::boxed::{Call, Plan, State};
use crate::aggregate::reader::{Reader, write_sized};
use crate::error::Result;
use crate::limits;
use crate::row::{Row, bytes};
use crate::scalar::Scalar;
use crate::types::Type;
use segfmt::DataType;
use std::sync::Arc;

pub(super) fn plan(call: &Call, output: Output) -> Result<Plan> {
    let options = Arc::new(Options::of(call, output)?);
    let mut args = call.args.to_vec();
    args[1 + options.steps..].fill(Type::STRING);
    let result = match output {
        Output::MaxStep | Output::CompleteCount => Type::INT,
        Output::MatchStep => Type::multi(DataType::Int),
        Output::Durations => Type::multi(DataType::Double),
        Output::Fields => Type::multi(DataType::String),
    };
    Ok(Plan::new(
        args,
        result,
        Box::new(move || Ok(Box::new(Events { options: options.clone(), encoded: Vec::new() }))),
    ))
}

struct Events {
    options: Arc<Options>,
    encoded: Vec<u8>,
}

impl State for Events {
    fn add(&mut self, row: &Row) -> Result<()> {
        let step = (1..=self.options.steps).find(|step| row.is_true(*step));
        if let Some(step) = step.or(self.options.keep_all.then_some(0)) {
            self.encoded.extend(row.long(0).to_be_bytes());
            self.encoded.push(step as u8);
            for field in self.options.steps + 1..row.width() {
                let field = row.text_or(field, "null");
                limits::reserve(field.len())?;
                write_sized(&mut self.encoded, field.as_bytes());
            }
        }
        Ok(())
    }

    fn merge(&mut self, state: &Row) -> Result<()> {
        limits::reserve(state.bytes(0).len())?;
        self.encoded.extend_from_slice(state.bytes(0));
        Ok(())
    }

    fn save(&mut self, _column: usize) -> Result<Scalar> {
        Ok(bytes(&self.encoded))
    }

    fn finish(&mut self) -> Result<Scalar> {
        let (mut reader, mut events) = (Reader(&self.encoded), Vec::new());
        while !reader.0.is_empty() {
            if events.len() == events.capacity() {
                limits::reserve(2 * size_of_val(events.as_slice()))?;
            }
            let (time, [step], fields) = (reader.u64()? as i64, reader.take()?, reader.0);
            (0..self.options.fields).try_for_each(|_| reader.sized().map(drop))?;
            events.push(Event { time, step: step.into(), fields: &fields[..fields.len() - reader.0.len()] });
        }
        events.sort_unstable();
        evaluate(&self.options, &events)
    }

    fn size(&self) -> usize {
        self.encoded.capacity()
    }
}
