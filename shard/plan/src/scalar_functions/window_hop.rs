//! `dateTimeConvertWindowHop(time, input format, output format, hop, window)`: the starts of the hopping windows that
//! contain a time, latest first.

use super::date_formats::{convert_type, unreadable};
use super::define::{Function, Site, row_kernel};
use crate::datetime::{Granularity, TimeFormat};
use crate::error::{Error, Result};
use crate::function::{Kernel, Registry, Signature};
use crate::row::{array, string};
use crate::scalar::Scalar;
use crate::types::Type;
use std::sync::Arc;

pub(super) fn register(registry: &mut Registry) {
    registry.add_scalar(Arc::new(Function::typed("datetimeconvertwindowhop", resolve, bind)));
}

fn resolve(site: &Site) -> Result<Signature> {
    site.literal(4, "a window size")?;
    let Signature { args, result } = convert_type(site)?;
    Ok(Signature { args, result: Type::multi(result.data) })
}

fn millis(site: &Site, at: usize) -> Result<i64> {
    let length = Granularity::parse(site.literal(at, "a granularity")?)?;
    let millis = Some(length.unit.to_millis(length.size)).filter(|millis| *millis > 0);
    millis.ok_or_else(|| Error::Signature(format!("{} needs a hop and a window of at least 1 ms", site.name)))
}

fn bind(site: &Site) -> Result<Arc<dyn Kernel>> {
    let format = site.literal(1, "a time format")?.to_owned();
    let (input, output) = (TimeFormat::parse(&format)?, TimeFormat::parse(site.literal(2, "a time format")?)?);
    let (hop, window, result) = (millis(site, 3)?, millis(site, 4)?, resolve(site)?.result);
    row_kernel(
        site,
        result,
        true,
        Box::new(move |row| {
            let time = match &input {
                TimeFormat::Timestamp => row.long(0),
                TimeFormat::Epoch { size, unit } => unit.to_millis(row.long(0).saturating_mul(*size)),
                TimeFormat::Text { pattern, zone } => {
                    pattern.parse(row.text(0), zone).ok_or_else(|| unreadable(row.text(0), &format))?
                }
            };
            let written = |start| match &output {
                TimeFormat::Timestamp => Scalar::Timestamp(start),
                TimeFormat::Epoch { size, unit } => Scalar::Long(unit.from_millis(start).div_euclid(*size)),
                TimeFormat::Text { pattern, zone } => string(&pattern.format(start, zone)),
            };
            let starts = std::iter::successors(time.checked_sub(time.rem_euclid(hop)), |start| start.checked_sub(hop));
            array(result.data, &mut starts.take_while(|start| *start > time.saturating_sub(window)).map(written))
        }),
    )
}
