//! The operations that the planner writes for INTERVAL values, which are BYTES in a plan.

use super::define::{Function, RowFn, Site, coerce, row_kernel};
use crate::datetime::{Interval, Zone};
use crate::error::{Error, Result};
use crate::function::{Kernel, Registry, Signature};
use crate::row::{Row, bytes, string};
use crate::scalar::Scalar;
use crate::types::Type;
use bigdecimal::BigDecimal;
use std::sync::Arc;

pub(super) fn register(registry: &mut Registry) {
    let mut add = |function: Function| registry.add_scalar(Arc::new(function));
    let interval = |name, takes, f: RowFn| Function::per_row(name, takes, Type::BYTES, f);
    add(interval("intervalof", "LONG, LONG, LONG", |r| value(Interval::new(r.long(0), r.long(1), r.long(2)))));
    add(interval("intervaloftext", "STRING", |r| value(Interval::parse(r.text(0)))));
    add(interval("intervalofmillis", "LONG", |r| value(Interval::of_millis(r.long(0)))));
    add(interval("intervalage", "LONG, LONG", |r| value(Interval::age(r.long(0), r.long(1)))));
    add(interval("intervalplus", "BYTES, BYTES", |r| value(at(r, 0)?.plus(at(r, 1)?))));
    add(interval("intervalnegate", "BYTES", |r| value(at(r, 0)?.negated())));
    add(interval("intervaltimes", "BYTES, DOUBLE", |r| value(at(r, 0)?.scaled(|field| field * r.double(1)))));
    add(interval("intervaldivide", "BYTES, DOUBLE", |r| match r.double(1) {
        0.0 => Err(Error::evaluation("division by zero")),
        divisor => value(at(r, 0)?.scaled(|field| field / divisor)),
    }));
    add(interval("intervalspan", "BYTES", |r| Ok(bytes(&at(r, 0)?.span()))));
    add(Function::per_row("intervaltext", "BYTES", Type::STRING, |r| Ok(string(&at(r, 0)?.to_string()))));
    let field = |name, f: RowFn| Function::per_row(name, "BYTES", Type::LONG, f);
    add(field("intervalmonths", |r| Ok(Scalar::Long(at(r, 0)?.months.into()))));
    add(field("intervaldays", |r| Ok(Scalar::Long(at(r, 0)?.days.into()))));
    add(field("intervalmicros", |r| Ok(Scalar::Long(at(r, 0)?.micros))));
    add(Function::per_row("intervalextract", "STRING, BYTES", Type::BIG_DECIMAL, |r| {
        let unknown = || Error::evaluation(format!("an interval has no field {:.32}", r.text(0)));
        let millionths = at(r, 1)?.field(r.text(0)).ok_or_else(unknown)?;
        Ok(Scalar::BigDecimal(crate::decimal_ops::encode(&BigDecimal::new(millionths.into(), 6))?.into()))
    }));
    add(Function::typed("intervaladd", sum_type, add_to_time));
}

fn at(row: &Row, index: usize) -> Result<Interval> {
    Interval::from_bytes(row.bytes(index))
}

fn value(interval: Result<Interval>) -> Result<Scalar> {
    Ok(bytes(&interval?.to_bytes()))
}

fn sum_type(site: &Site) -> Result<Signature> {
    let args = coerce(site, "INSTANT, BYTES, STRING")?;
    Ok(Signature { result: args[0], args })
}

/// `intervaladd(time, interval, zone)`.
fn add_to_time(site: &Site) -> Result<Arc<dyn Kernel>> {
    let (zone, ty) = (Zone::parse(site.literal(2, "a time zone")?)?, site.args[0]);
    let scalar = if ty == Type::TIMESTAMP { Scalar::Timestamp } else { Scalar::Long };
    row_kernel(site, ty, true, Box::new(move |r| at(r, 1)?.add_to(r.long(0), &zone).map(scalar)))
}
