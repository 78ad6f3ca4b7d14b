//! FUNNELCOUNT: for each step, the number of keys that have it and all steps before it, at any time. The planner passes
//! `(key, step...)`.
//!
//! State: for each key, a 64-bit mask of its steps and the key with its length.

use crate::aggregate::boxed::{Call, Plan, State};
use crate::aggregate::reader::{Reader, write_sized};
use crate::aggregate::sketch::Item;
use crate::error::Result;
use crate::group::ByteTable;
use crate::limits;
use crate::row::{Row, array, bytes};
use crate::scalar::Scalar;
use crate::types::Type;
use segfmt::DataType;

pub(super) fn plan(call: &Call) -> Result<Plan> {
    if call.args[0].multi || call.args[1..].iter().any(|step| *step != Type::BOOLEAN) {
        return Err(call.usage("STEPS(condition...), CORRELATE_BY(single-value key)"));
    }
    let steps = call.args.len() as u32 - 1;
    Ok(Plan::new(
        call.args.to_vec(),
        Type::multi(DataType::Long),
        Box::new(move || Ok(Box::new(Keys { steps, keys: ByteTable::new(), masks: Vec::new() }))),
    ))
}

struct Keys {
    steps: u32,
    keys: ByteTable,
    masks: Vec<u64>,
}

impl Keys {
    fn insert(&mut self, key: &[u8], mask: u64) -> Result<()> {
        limits::reserve(key.len() + size_of::<u64>())?;
        let id = self.keys.intern(key)? as usize;
        self.masks.resize(self.keys.len(), 0);
        self.masks[id] |= mask;
        Ok(())
    }
}

impl State for Keys {
    fn add(&mut self, row: &Row) -> Result<()> {
        match (1..row.width()).fold(0, |mask, at| mask | (u64::from(row.is_true(at)) << (at - 1))) {
            0 => Ok(()),
            mask => self.insert(Item::of(row, 0)?.wide_bytes(&mut [0; 8]), mask),
        }
    }

    fn merge(&mut self, state: &Row) -> Result<()> {
        let mut reader = Reader(state.bytes(0));
        while !reader.0.is_empty() {
            let mask = reader.u64()?;
            self.insert(reader.sized()?, mask)?;
        }
        Ok(())
    }

    fn save(&mut self, _column: usize) -> Result<Scalar> {
        let mut out = Vec::new();
        for (mask, id) in self.masks.iter().zip(0..) {
            out.extend(mask.to_be_bytes());
            write_sized(&mut out, self.keys.get(id));
        }
        Ok(bytes(&out))
    }

    fn finish(&mut self) -> Result<Scalar> {
        let reached = |step| Scalar::Long(self.masks.iter().filter(|mask| mask.trailing_ones() > step).count() as i64);
        array(DataType::Long, &mut (0..self.steps).map(reached))
    }

    fn size(&self) -> usize {
        self.keys.size() + self.masks.capacity() * size_of::<u64>()
    }
}
