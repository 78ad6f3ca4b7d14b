//! FUNNELCOUNT: for each step, the number of keys that have it and all steps before it, at any time. The planner passes
//! `(key, step...)`.
//!
//! State: for each key, a 64-bit mask of its steps and the key with its length.

use super::chains::Chains;
use super::step_masks;
use crate::aggregate::boxed::{Call, Plan};
use crate::aggregate::reader::{Reader, write_sized};
use crate::aggregate::rows::{column, each_row, try_each_row};
use crate::aggregate::sketch::Item;
use crate::error::Result;
use crate::eval::value::check_type;
use crate::function::Accumulator;
use crate::group::{ByteTable, bit_keys, is_bits};
use crate::hash_index::{HashIndex, PROBE_BATCH};
use crate::limits;
use crate::pair_set::pair_hash;
use crate::row::{self, Row, array};
use crate::scalar::Scalar;
use crate::types::Type;
use arrow_array::{ArrayRef, BinaryArray, BooleanArray};
use segfmt::DataType;
use std::any::Any;

pub(super) fn plan(call: &Call) -> Result<Plan> {
    if call.args[0].multi || call.args[1..].iter().any(|step| *step != Type::BOOLEAN) {
        return Err(call.usage("STEPS(condition...), CORRELATE_BY(single-value key)"));
    }
    let (ty, steps) = (call.args[0], call.args.len() - 1);
    let strings = (!is_bits(&ty.arrow())).then(ByteTable::new);
    let keys = Keys { ty, steps, strings, index: HashIndex::default(), entries: Chains::default() };
    Ok(Plan::columnar(call.args.to_vec(), Type::multi(DataType::Long), keys))
}

#[derive(Clone, Copy)]
struct Entry {
    group: u32,
    /// The bits of a number, or the id of a string.
    key: u64,
    mask: u64,
}

struct Keys {
    ty: Type,
    steps: usize,
    strings: Option<ByteTable>,
    index: HashIndex,
    entries: Chains<Entry>,
}

impl Keys {
    fn key_of(&mut self, bytes: &[u8]) -> Result<u64> {
        match &mut self.strings {
            Some(strings) => limits::reserve(2 * bytes.len()).and_then(|()| strings.intern(bytes)).map(u64::from),
            None => Reader(bytes).take().map(u64::from_le_bytes),
        }
    }

    fn insert(&mut self, added: &[Entry]) -> Result<()> {
        self.entries.reserve(added.len())?;
        let (mut hashes, mut likely) = ([0; PROBE_BATCH], [0; PROBE_BATCH]);
        for batch in added.chunks(PROBE_BATCH) {
            hashes.iter_mut().zip(batch).for_each(|(hash, entry)| *hash = pair_hash(entry.group, entry.key));
            self.index.prefetch(&hashes[..batch.len()], &mut likely);
            for (entry, hash) in batch.iter().zip(hashes) {
                let known = self.entries.items();
                let is_same = |id: u32| (known[id as usize].group, known[id as usize].key) == (entry.group, entry.key);
                let id = self.index.find_or_insert(hash, is_same)?;
                match known.get_mut(id as usize) {
                    Some(known) => known.mask |= entry.mask,
                    None => self.entries.push(entry.group as usize, *entry),
                }
            }
        }
        Ok(())
    }

    fn states(&self, groups: &[u32]) -> Result<Vec<ArrayRef>> {
        super::states(groups, |group, out| {
            for (_, entry) in self.entries.of(group) {
                let number = entry.key.to_le_bytes();
                let key = self.strings.as_ref().map_or(&number[..], |strings| strings.get(entry.key as u32));
                limits::reserve(2 * (size_of::<Entry>() + key.len()))?;
                out.extend(entry.mask.to_be_bytes());
                write_sized(out, key);
            }
            Ok(())
        })
    }

    fn values(&self, groups: &[u32]) -> Result<ArrayRef> {
        row::column(Type::multi(DataType::Long), groups.len(), &mut |at| {
            let mut ending = [0; super::MAX_STEPS + 1];
            self.entries.of(groups[at]).for_each(|(_, entry)| ending[entry.mask.trailing_ones() as usize] += 1);
            array(DataType::Long, &mut (1..=self.steps).map(|step| Scalar::Long(ending[step..].iter().sum())))
        })
    }
}

impl Accumulator for Keys {
    fn resize(&mut self, groups: usize) {
        self.entries.resize(groups);
    }

    fn update(&mut self, args: &[ArrayRef], groups: &[u32], filter: Option<&BooleanArray>) -> Result<()> {
        let (masks, mut added) = (step_masks(args, self.steps, groups.len())?, Vec::with_capacity(groups.len()));
        check_type(&args[0], self.ty)?;
        // `key` holds the row number until its value is looked up below.
        each_row(groups, filter, &args[..1], |row, group| {
            added.extend((masks[row] != 0).then_some(Entry { group: group as u32, key: row as u64, mask: masks[row] }));
        });
        if matches!(self.ty, Type::INT | Type::LONG | Type::TIMESTAMP) {
            let mut keys = Vec::new();
            bit_keys(&args[0], &mut keys)?;
            added.iter_mut().for_each(|entry| entry.key = keys[entry.key as usize]);
        } else {
            let types = [self.ty];
            for entry in &mut added {
                let row = Row { columns: &args[..1], types: &types, index: entry.key as usize };
                entry.key = self.key_of(Item::of(&row, 0)?.wide_bytes(&mut [0; 8]))?;
            }
        }
        self.insert(&added)
    }

    fn merge(&mut self, state: &[ArrayRef], groups: &[u32]) -> Result<()> {
        let (states, mut added) = (column::<BinaryArray>(state, 0)?, Vec::new());
        try_each_row(groups, None, &state[..1], |row, group| {
            let mut reader = Reader(states.value(row));
            limits::reserve(4 * reader.0.len())?;
            while !reader.0.is_empty() {
                let mask = reader.u64()?;
                added.push(Entry { group: group as u32, key: self.key_of(reader.sized()?)?, mask });
            }
            Ok(())
        })?;
        self.insert(&added)
    }

    fn state(&mut self) -> Result<Vec<ArrayRef>> {
        self.states(&self.entries.groups())
    }

    fn state_of(&mut self, groups: &[u32]) -> Result<Option<Vec<ArrayRef>>> {
        self.states(groups).map(Some)
    }

    fn finish(&mut self) -> Result<ArrayRef> {
        self.values(&self.entries.groups())
    }

    fn finish_of(&mut self, groups: &[u32]) -> Result<Option<ArrayRef>> {
        self.values(groups).map(Some)
    }

    fn size(&self) -> usize {
        self.entries.size() + self.index.size() + self.strings.as_ref().map_or(0, ByteTable::size)
    }

    fn as_any_mut(&mut self) -> &mut dyn Any {
        self
    }
}
