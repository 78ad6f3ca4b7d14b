//! Validates DATE, MAP and UUID values and brings them into their stored form.

use cluster_types::LogicalType;
use segfmt::DataType;
use shard_plan::datetime::calendar::DAY;
use shard_plan::datetime::format_timestamp;
use uuid::Uuid;

use super::{Misfit, Misfits, Target, lenient, scalar};
use crate::batch::CellKind;
use crate::column::{Column, Data};
use crate::error::Shown;
use crate::json;

fn row_of(column: &Column, index: usize) -> usize {
    column.lists.as_ref().map_or(index, |ends| ends.partition_point(|end| *end as usize <= index) - 1)
}

fn check_dates(column: &Column, misfits: &mut Misfits) {
    let Data::I64(values) = &column.data else { return };
    for (index, millis) in values.iter().enumerate().filter(|(_, millis)| *millis % DAY != 0) {
        let row = row_of(column, index);
        if !column.nulls.as_ref().is_some_and(|nulls| nulls.get(row)) {
            let reason = format!(
                "{} has a time of day, and the column is a DATE; to store times, remove logicalType from it in the schema",
                format_timestamp(*millis)
            );
            misfits.push(Misfit { row, reason });
        }
    }
}

pub(crate) fn apply(column: &mut Column, target: &Target, misfits: &mut Misfits) {
    if target.is_date {
        return check_dates(column, misfits);
    }
    let (Some(logical), Data::Bytes { offsets, data }) = (target.logical, &column.data) else { return };
    let mut stored = Data::with_capacity(target.data_type, column.data.len(), data.len());
    for (index, bounds) in offsets.windows(2).enumerate() {
        let value = &data[bounds[0] as usize..bounds[1] as usize];
        let row = row_of(column, index);
        let converted = match logical {
            _ if column.nulls.as_ref().is_some_and(|nulls| nulls.get(row)) => Ok(value.to_vec()),
            LogicalType::Map(values) => map(value, values, target.lenient),
            LogicalType::Uuid => Uuid::try_parse_ascii(value)
                .map(|uuid| uuid.to_string().into_bytes())
                .map_err(|_| format!("{} is not a UUID (32 hexadecimal digits)", Shown(value))),
        };
        match converted {
            Ok(bytes) => stored.push_bytes(&bytes),
            Err(reason) => {
                misfits.push(Misfit { row, reason });
                stored.push_value(&target.default_null);
            }
        }
    }
    column.data = stored;
}

fn map(text: &[u8], values: DataType, is_lenient: bool) -> Result<Vec<u8>, String> {
    if !text.trim_ascii_start().starts_with(b"{") || json::check_document(text).is_err() {
        return Err(format!("{} is not a MAP (a JSON object)", Shown(text)));
    }
    let object = json::compact(text);
    let mut members = json::members(&object)?;
    let mut checked = Data::with_capacity(values, 0, 0);
    let mut is_converted = false;
    for (key, value) in members.iter_mut().filter(|(_, (kind, _))| *kind != CellKind::Null) {
        if let Err(reason) = scalar::push(value.0, &value.1, values, &mut checked, &mut Vec::new()) {
            let converted = is_lenient.then(|| convert_value(value, values)).flatten();
            *value = converted.ok_or_else(|| format!("key {} of the MAP: {reason}", Shown(key.as_bytes())))?;
            is_converted = true;
        }
    }
    Ok(if is_converted { write_object(&members) } else { object })
}

/// Pinot's conversion of a scalar, if it gives a finite number or a boolean.
fn convert_value((kind, bytes): &json::Value, data_type: DataType) -> Option<json::Value> {
    let mut data = Data::with_capacity(data_type, 1, 0);
    lenient::push(*kind, bytes, data_type, &mut data)?;
    let text = match data {
        Data::I32(values) => values[0].to_string(),
        Data::I64(values) => values[0].to_string(),
        Data::F32(values) => values[0].to_string(),
        Data::F64(values) => values[0].to_string(),
        Data::Bool(values) => (values[0] != 0).to_string(),
        _ => return None,
    };
    json::value(text.as_bytes()).ok()
}

fn write_object(members: &[(String, json::Value)]) -> Vec<u8> {
    let mut object = vec![b'{'];
    for (key, (kind, bytes)) in members {
        if object.len() > 1 {
            object.push(b',');
        }
        json::write_string(key, &mut object);
        object.push(b':');
        match kind {
            CellKind::Text => json::write_string(&String::from_utf8_lossy(bytes), &mut object),
            _ => object.extend_from_slice(bytes),
        }
    }
    object.push(b'}');
    object
}
