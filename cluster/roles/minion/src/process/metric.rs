//! How a rollup combines the values of one metric.

use crate::config::TaskConfig;
use anyhow::{Context, Result, bail};
use arrow_array::ArrayRef;
use arrow_array::cast::AsArray;
use base64::prelude::{BASE64_STANDARD, Engine};
use shard_plan::cast::{cast_array, parse_hex};
use shard_plan::eval::value::from_scalars;
use shard_plan::{Accumulator, AggregateSignature, Registry, Scalar, Type};

#[derive(Debug)]
pub(super) struct Metric {
    pub column: usize,
    pub ty: Type,
    function: &'static str,
    params: Vec<Scalar>,
}

impl Metric {
    pub fn new(column: usize, ty: Type, name: &str, settings: &TaskConfig) -> Result<Metric> {
        let entries = |default| {
            let setting = format!("nominalEntries={}", settings.positive("nominalEntries", default)?);
            anyhow::Ok(vec![Scalar::String(setting.into())])
        };
        let (function, params) =
            match (name.to_ascii_lowercase().replace('_', "").replace("raw", "").as_str(), ty == Type::BYTES) {
                ("sum", _) if ty.is_numeric() => ("sum", Vec::new()),
                ("min", _) if ty.is_numeric() => ("min", Vec::new()),
                ("max", _) if ty.is_numeric() => ("max", Vec::new()),
                ("distinctcounthll", true) => ("distinctcountrawhll", Vec::new()),
                ("distinctcounthllplus", true) => ("distinctcountrawhllplus", Vec::new()),
                ("distinctcountull", true) => ("distinctcountrawull", Vec::new()),
                ("distinctcountthetasketch", true) => ("distinctcountrawthetasketch", entries(16_384)?),
                ("distinctcountcpcsketch", true) => ("distinctcountrawcpcsketch", entries(4096)?),
                ("percentilekll", true) => {
                    ("percentilerawkll", vec![Scalar::Int(50), Scalar::Int(settings.number("K", 200)?)])
                }
                (name, true) if name.ends_with("tuplesketch") => {
                    ("distinctcountrawintegersumtuplesketch", entries(16_384)?)
                }
                _ => bail!("`{name}` cannot roll up a column of type {ty}"),
            };
        Ok(Metric { column, ty, function, params })
    }

    pub fn start(&self, registry: &Registry) -> Result<(AggregateSignature, Box<dyn Accumulator>)> {
        let function = registry.aggregate(self.function).with_context(|| format!("{} is unknown", self.function))?;
        let signature = function.resolve(&[self.ty], &self.params)?;
        let accumulator = function.accumulator(&signature.args, &self.params, signature.result)?;
        Ok((signature, accumulator))
    }

    /// The results in the column's type.
    pub fn finish(&self, accumulator: &mut dyn Accumulator, result: Type) -> Result<ArrayRef> {
        let values = accumulator.finish()?;
        if self.ty != Type::BYTES {
            return Ok(cast_array(&values, result, self.ty, false)?);
        }
        // Queries return HyperLogLogs in hexadecimal and the other sketches in Base64.
        let sketches = values.as_string::<i32>().iter().map(|text| {
            let Some(text) = text else { return Some(Scalar::Null(Type::BYTES)) };
            let bytes = if self.function.contains("hll") { parse_hex(text) } else { BASE64_STANDARD.decode(text).ok() };
            let mut bytes = bytes?;
            if self.function == "distinctcountrawull" {
                // Only the stored form starts with its precision.
                bytes.insert(0, bytes.len().checked_ilog2()? as u8);
            }
            Some(Scalar::Bytes(bytes.into()))
        });
        Ok(from_scalars(Type::BYTES, &sketches.collect::<Option<Vec<_>>>().context("a sketch does not decode")?)?)
    }
}
