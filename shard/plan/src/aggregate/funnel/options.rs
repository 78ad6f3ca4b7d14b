//! The arguments of the windowed funnels: `(time, window, n, step 1 .. step n[, m, field 1 .. field m], option...)`.

use super::MAX_STEPS;
use crate::aggregate::boxed::Call;
use crate::aggregate::rows::{integer_param, text_param};
use crate::cast::shown;
use crate::error::{Error, Result};
use crate::scalar::Scalar;
use crate::types::Type;

#[derive(Clone, Copy, PartialEq, Default)]
pub(super) enum Output {
    #[default]
    MaxStep,
    MatchStep,
    CompleteCount,
    Durations,
    Fields,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Statistic {
    Count,
    Average,
    Percentile(f64),
}

#[derive(Default)]
pub(super) struct Options {
    pub output: Output,
    pub window: u64,
    pub steps: usize,
    pub fields: usize,
    pub max_step_duration: Option<u64>,
    pub strict_deduplication: bool,
    pub strict_order: bool,
    pub strict_increase: bool,
    pub keep_all: bool,
    pub statistics: Vec<Statistic>,
}

pub(super) fn is_parameter(at: usize, literals: &[Option<Scalar>], has_fields: bool) -> bool {
    let count = |at: usize| match literals.get(at) {
        Some(Some(Scalar::Int(count))) => (*count).max(0) as usize,
        _ => 0,
    };
    let after_steps = 3 + count(2);
    let fields = if has_fields { count(after_steps) } else { 0 };
    at == 1 || at == 2 || at == after_steps || at > after_steps + fields
}

impl Options {
    pub fn of(call: &Call, output: Output) -> Result<Options> {
        let fields = if output == Output::Fields { ", m, m fields" } else { "" };
        let usage = || call.usage(&format!("time, window, n, n conditions{fields}[, option...]"));
        let mut params = call.params.iter();
        let mut integer = |range| integer_param(call.name, params.next().ok_or_else(usage)?, range);
        let (window, steps) = (integer(1..=i64::MAX)? as u64, integer(1..=MAX_STEPS as i64)? as usize);
        let fields = if output == Output::Fields { integer(0..=MAX_STEPS as i64)? as usize } else { 0 };
        if call.args.len() != 1 + steps + fields
            || !(call.args[0].is_integer() || call.args[0] == Type::TIMESTAMP)
            || call.args[1..=steps].iter().any(|step| *step != Type::BOOLEAN)
            || call.args.iter().any(|ty| ty.multi)
        {
            return Err(usage());
        }
        let mut options = Options { output, window, steps, fields, ..Options::default() };
        for param in params {
            let option = text_param(call.name, param)?;
            options.set(&option.to_ascii_lowercase()).ok_or_else(|| {
                Error::Signature(format!(
                    "{} has no option '{}'; use strict_deduplication, strict_order, strict_increase, keep_all, \
                     maxStepDuration=N or durationFunctions=count,avg,min,median,max,percentileN",
                    call.name,
                    shown(option)
                ))
            })?;
        }
        if options.statistics.is_empty() == (output == Output::Durations) {
            let message = "funnelstepdurationstats needs the option durationFunctions, and no other funnel takes it";
            return Err(Error::Signature(message.to_owned()));
        }
        Ok(options)
    }

    fn set(&mut self, option: &str) -> Option<()> {
        let (key, values) = option.split_once('=').unwrap_or(("mode", option));
        for value in values.split(',') {
            match (key.trim(), value.trim()) {
                ("mode", "strict_deduplication") => self.strict_deduplication = true,
                ("mode", "strict_order") => self.strict_order = true,
                ("mode", "strict_increase") => self.strict_increase = true,
                ("mode", "keep_all") => self.keep_all = true,
                ("maxstepduration", limit) => self.max_step_duration = Some(limit.parse().ok().filter(|n| *n > 0)?),
                ("durationfunctions", name) => self.statistics.push(statistic(name)?),
                _ => return None,
            }
        }
        Some(())
    }
}

fn statistic(name: &str) -> Option<Statistic> {
    Some(match name {
        "count" => Statistic::Count,
        "avg" => Statistic::Average,
        "min" => Statistic::Percentile(0.0),
        "median" => Statistic::Percentile(50.0),
        "max" => Statistic::Percentile(100.0),
        _ => {
            Statistic::Percentile(name.strip_prefix("percentile")?.parse().ok().filter(|p| (0.0..=100.0).contains(p))?)
        }
    })
}
