//! The sketches that are an array of 2^p registers: HyperLogLog, dense HyperLogLog++ and UltraLogLog.

use super::{Item, MAX_LG_SIZE, ultra_log_log};
use crate::aggregate::hll::{HyperLogLog, murmur_bytes, murmur_long};
use crate::aggregate::rows::integer_param;
use crate::cast::{double_text, float_text};
use crate::error::{Error, Result};
use crate::limits;
use crate::scalar::Scalar;

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Kind {
    Hll,
    HllPlus,
    Ultra,
}

impl Kind {
    pub fn precision(self, name: &str, p: &Scalar) -> Result<u8> {
        let least = if self == Kind::Ultra { 3 } else { 4 };
        Ok(integer_param(name, p, least..=MAX_LG_SIZE.into())? as u8)
    }

    pub fn hash(self, item: &Item) -> Result<u64> {
        let murmur64 = |bytes: &[u8]| murmur2::murmur64a(bytes, 0xe17a_1465);
        Ok(match (self, item) {
            (Kind::Hll, Item::Int(value)) => murmur_long((*value).into()).into(),
            (Kind::Hll, Item::Long(value)) => murmur_long(*value).into(),
            (Kind::Hll, Item::Float(value)) => murmur_long((value.to_bits() as i32).into()).into(),
            (Kind::Hll, Item::Double(value)) => murmur_long(value.to_bits() as i64).into(),
            (Kind::Hll, _) => murmur_bytes(item.wide_bytes(&mut [0; 8])).into(),
            (Kind::HllPlus, Item::Int(value)) => murmur64(value.to_string().as_bytes()),
            (Kind::HllPlus, Item::Long(value)) => murmur64(value.to_string().as_bytes()),
            (Kind::HllPlus, Item::Float(value)) => murmur64(float_text(*value).as_bytes()),
            (Kind::HllPlus, Item::Double(value)) => murmur64(double_text(*value).as_bytes()),
            (Kind::HllPlus, _) => murmur64(item.wide_bytes(&mut [0; 8])),
            (Kind::Ultra, _) => {
                let mut bytes = item.java_bytes()?;
                if let Item::String(_) = item {
                    bytes.extend((bytes.len() as u32 / 2).to_le_bytes());
                }
                ultra_log_log::wyhash(&bytes)
            }
        })
    }
}

pub(crate) enum Registers {
    Hll(HyperLogLog),
    HllPlus(HyperLogLog),
    Ultra(Vec<u8>),
}

impl Registers {
    pub fn new(kind: Kind, p: u8) -> Result<Registers> {
        limits::reserve(1 << p)?;
        Ok(match kind {
            Kind::Hll => Registers::Hll(HyperLogLog::new(p.into())),
            Kind::HllPlus => Registers::HllPlus(HyperLogLog::new(p.into())),
            Kind::Ultra => Registers::Ultra(vec![0; 1 << p]),
        })
    }

    pub fn read(kind: Kind, bytes: &[u8]) -> Result<Registers> {
        Registers::read_with(kind, bytes, HyperLogLog::from_stored)
    }

    pub fn from_state(kind: Kind, bytes: &[u8]) -> Result<Registers> {
        Registers::read_with(kind, bytes, HyperLogLog::from_state)
    }

    fn read_with(kind: Kind, bytes: &[u8], read_hll: fn(&[u8]) -> Result<HyperLogLog>) -> Result<Registers> {
        limits::reserve(bytes.len() * 3)?;
        match (kind, bytes) {
            (Kind::Hll, _) => read_hll(bytes).map(Registers::Hll),
            (Kind::HllPlus, _) => read_hll(bytes).map(Registers::HllPlus),
            (Kind::Ultra, [p @ 3..=MAX_LG_SIZE, registers @ ..]) if registers.len() == 1 << p => {
                Ok(Registers::Ultra(registers.into()))
            }
            (Kind::Ultra, _) => {
                Err(Error::evaluation(format!("bytes are not an UltraLogLog with p from 3 to {MAX_LG_SIZE}")))
            }
        }
    }

    pub fn values(&self) -> &[u8] {
        match self {
            Registers::Hll(sketch) | Registers::HllPlus(sketch) => &sketch.registers,
            Registers::Ultra(registers) => registers,
        }
    }

    pub fn offer(&mut self, hash: u64) {
        match self {
            Registers::Hll(sketch) => sketch.offer(hash as u32),
            Registers::HllPlus(sketch) => {
                let p = sketch.registers.len().ilog2();
                let register = &mut sketch.registers[(hash >> (64 - p)) as usize];
                // A serialized register has five bits.
                *register = (*register).max((hash << p).leading_zeros().min(30) as u8 + 1);
            }
            Registers::Ultra(registers) => ultra_log_log::offer(registers, hash),
        }
    }

    pub fn merge(&mut self, other: Registers) -> Result<()> {
        match (self, other) {
            (Registers::Hll(mine), Registers::Hll(other)) | (Registers::HllPlus(mine), Registers::HllPlus(other)) => {
                mine.merge(&other)
            }
            (Registers::Ultra(mine), Registers::Ultra(mut other)) => {
                if other.len() < mine.len() {
                    std::mem::swap(mine, &mut other);
                }
                ultra_log_log::merge(mine, &other);
                Ok(())
            }
            _ => Err(Error::Plan("sketches of different kinds do not merge".into())),
        }
    }

    pub fn estimate(&self) -> i64 {
        match self {
            Registers::Hll(sketch) | Registers::HllPlus(sketch) => sketch.cardinality(),
            Registers::Ultra(registers) => ultra_log_log::estimate(registers).round() as i64,
        }
    }

    pub fn to_state(&self) -> Vec<u8> {
        match self {
            Registers::Hll(sketch) => sketch.to_state(false),
            Registers::HllPlus(sketch) => sketch.to_state(true),
            Registers::Ultra(_) => self.serialize(0),
        }
    }

    /// Only HyperLogLog++ records a sparse precision.
    pub fn serialize(&self, sparse_precision: u8) -> Vec<u8> {
        let p = self.values().len().ilog2() as u8;
        match self {
            Registers::Hll(sketch) => sketch.to_result(None),
            Registers::HllPlus(sketch) => sketch.to_result(Some(sparse_precision)),
            Registers::Ultra(registers) => [&[p], registers.as_slice()].concat(),
        }
    }
}
