//! Distinct counts on [`Registers`]. The "smart" ones are exact up to a threshold.
//!
//! State: 0 and 16 bytes for each distinct value, or 1 and the sketch.

use super::registers::{Kind, Registers};
use super::{Item, base64};
use crate::aggregate::boxed::{Boxed, Call, Plan, State};
use crate::aggregate::reader::Reader;
use crate::aggregate::rows::integer_param;
use crate::cast::hex_text;
use crate::error::Result;
use crate::function::StateKind;
use crate::limits;
use crate::row::{Row, bytes, string};
use crate::scalar::Scalar;
use crate::settings::Settings;
use crate::types::Type;
use hashbrown::HashTable;
use xxhash_rust::xxh3::xxh3_64;

const ULTRA: &str = "distinctcountull";
const RAW_PLUS: &str = "distinctcountrawhllplus";

pub(super) fn aggregates() -> Vec<Boxed> {
    let ultra =
        |name, plan| Boxed { kind: Some(|params| state_kind(ULTRA, Kind::Ultra, params)), ..Boxed::new(name, plan) };
    vec![
        ultra(ULTRA, |call| approximate(call, Kind::Ultra, Type::LONG)),
        ultra("distinctcountrawull", |call| approximate(call, Kind::Ultra, Type::STRING)),
        Boxed {
            aliases: &["distinctcountrawhllplusmv"],
            kind: Some(|params| state_kind(RAW_PLUS, Kind::HllPlus, params)),
            ..Boxed::new(RAW_PLUS, |call| approximate(call, Kind::HllPlus, Type::STRING))
        },
        Boxed::new("distinctcountsmarthll", |call| {
            smart(call, Kind::Hll, &["threshold", "log2m", "hllConversionThreshold", "hllLog2m", "dictThreshold"])
        }),
        Boxed::new("distinctcountsmarthllplus", |call| smart(call, Kind::HllPlus, &["threshold", "p", "sp"])),
        Boxed::new("distinctcountsmartull", |call| smart(call, Kind::Ultra, &["threshold", "p"])),
    ]
}

fn precision(name: &str, kind: Kind, given: Option<&Scalar>) -> Result<u8> {
    given.map_or(Ok(if kind == Kind::HllPlus { 14 } else { 12 }), |p| kind.precision(name, p))
}

fn state_kind(family: &'static str, kind: Kind, params: &[Scalar]) -> Result<StateKind> {
    Ok(StateKind { family, parameters: vec![precision(family, kind, params.first())?.into()] })
}

fn approximate(call: &Call, kind: Kind, result: Type) -> Result<Plan> {
    let sparse_precision = match (kind, call.params) {
        (_, [] | [_]) => 0,
        (Kind::HllPlus, [_, sp]) => integer_param(call.name, sp, 0..=32)? as u8,
        _ => return Err(call.usage(if kind == Kind::HllPlus { "value[, p[, sp]]" } else { "value[, p]" })),
    };
    let p = precision(call.name, kind, call.params.first())?;
    Ok(plan(call, Options { kind, p, sparse_precision, threshold: 0, result }))
}

fn smart(call: &Call, kind: Kind, keys: &[&str]) -> Result<Plan> {
    let settings = match call.params {
        [] => Settings::parse(call.name, "", keys)?,
        [Scalar::String(text)] => Settings::parse(call.name, text, keys)?,
        _ => return Err(call.usage("value[, 'settings']")),
    };
    let integer = |keys: &[&str]| {
        let key = keys.iter().find(|key| settings.get(key).is_some());
        key.map(|key| settings.integer(key, 0, i32::MIN.into()..=i32::MAX.into())).transpose()
    };
    // These only choose among Pinot's in-memory forms.
    integer(&["sp", "dictThreshold"])?;
    let p = precision(call.name, kind, integer(&["p", "log2m", "hllLog2m"])?.map(Scalar::Long).as_ref())?;
    let threshold = integer(&["threshold", "hllConversionThreshold"])?.unwrap_or(100_000);
    let threshold = if threshold > 0 { threshold as usize } else { usize::MAX };
    Ok(plan(call, Options { kind, p, sparse_precision: 0, threshold, result: Type::INT }))
}

fn plan(call: &Call, options: Options) -> Plan {
    Plan::new(
        call.args.to_vec(),
        options.result,
        Box::new(move || Ok(Box::new(Count { options, exact: HashTable::new(), sketch: None }))),
    )
}

#[derive(Clone, Copy)]
struct Options {
    kind: Kind,
    p: u8,
    sparse_precision: u8,
    /// The most values that are counted exactly. With 0, BYTES are sketches and not values.
    threshold: usize,
    result: Type,
}

struct Count {
    options: Options,
    /// A value is identified by its xxh3 and the sketch's hash, together at least 96 bits.
    exact: HashTable<[u64; 2]>,
    sketch: Option<Registers>,
}

impl Count {
    fn insert(&mut self, hashes: [u64; 2]) -> Result<()> {
        if let Some(sketch) = &mut self.sketch {
            sketch.offer(hashes[1]);
            return Ok(());
        }
        if self.exact.len() == self.exact.capacity() {
            limits::reserve(self.size() * 2)?;
        }
        self.exact.entry(hashes[0], |known| *known == hashes, |known| known[0]).or_insert(hashes);
        if self.exact.len() > self.options.threshold {
            self.absorb(Registers::new(self.options.kind, self.options.p)?)?;
        }
        Ok(())
    }

    fn absorb(&mut self, mut other: Registers) -> Result<()> {
        if let Some(sketch) = &mut self.sketch {
            return sketch.merge(other);
        }
        std::mem::take(&mut self.exact).iter().for_each(|hashes| other.offer(hashes[1]));
        self.sketch = Some(other);
        Ok(())
    }
}

impl State for Count {
    fn add(&mut self, row: &Row) -> Result<()> {
        match (Item::of(row, 0)?, self.options.threshold) {
            (Item::Bytes([]), 0) => Ok(()),
            (Item::Bytes(sketch), 0) => self.absorb(Registers::read(self.options.kind, sketch)?),
            (item, _) => self.insert([xxh3_64(item.wide_bytes(&mut [0; 8])), self.options.kind.hash(&item)?]),
        }
    }

    fn merge(&mut self, state: &Row) -> Result<()> {
        let mut reader = Reader(state.bytes(0));
        if reader.take::<1>()? == [1] {
            return self.absorb(Registers::from_state(self.options.kind, reader.0)?);
        }
        while !reader.0.is_empty() {
            self.insert([reader.u64()?, reader.u64()?])?;
        }
        Ok(())
    }

    fn save(&mut self, _column: usize) -> Result<Scalar> {
        let mut out = vec![u8::from(self.sketch.is_some())];
        match &self.sketch {
            Some(sketch) => out.extend(sketch.to_state()),
            None => {
                let mut sorted: Vec<[u64; 2]> = self.exact.iter().copied().collect();
                sorted.sort_unstable();
                out.extend(sorted.into_iter().flatten().flat_map(u64::to_be_bytes));
            }
        }
        Ok(bytes(&out))
    }

    fn finish(&mut self) -> Result<Scalar> {
        let Options { kind, p, sparse_precision, result, .. } = self.options;
        if let Some(Registers::Hll(sketch) | Registers::HllPlus(sketch)) = &self.sketch {
            sketch.check_kinds()?;
        }
        if result != Type::STRING {
            let count = self.sketch.as_ref().map_or(self.exact.len() as i64, Registers::estimate);
            return Ok(if result == Type::INT {
                Scalar::Int(count.try_into().unwrap_or(i32::MAX))
            } else {
                Scalar::Long(count)
            });
        }
        let empty = Registers::new(kind, p)?;
        match self.sketch.as_ref().unwrap_or(&empty) {
            Registers::Ultra(registers) => base64(registers),
            sketch => Ok(string(&hex_text(&sketch.serialize(sparse_precision)))),
        }
    }

    fn size(&self) -> usize {
        self.exact.allocation_size() + self.sketch.as_ref().map_or(0, |sketch| sketch.values().len())
    }
}
