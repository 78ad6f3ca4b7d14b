//! Validates MAP and UUID values and brings them into their stored form.

use cluster_types::LogicalType;
use segfmt::DataType;
use uuid::Uuid;

use super::{Misfit, Misfits, Target, scalar};
use crate::batch::CellKind;
use crate::column::{Column, Data};
use crate::error::Shown;
use crate::json;

pub(crate) fn apply(column: &mut Column, target: &Target, misfits: &mut Misfits) {
    let (Some(logical), Data::Bytes { offsets, data }) = (target.logical, &column.data) else { return };
    let mut stored = Data::with_capacity(target.data_type, column.data.len(), data.len());
    for (index, bounds) in offsets.windows(2).enumerate() {
        let value = &data[bounds[0] as usize..bounds[1] as usize];
        let row = column.lists.as_ref().map_or(index, |ends| ends.partition_point(|end| *end as usize <= index) - 1);
        let converted = match logical {
            _ if column.nulls.as_ref().is_some_and(|nulls| nulls.get(row)) => Ok(value.to_vec()),
            LogicalType::Map(values) => map(value, values),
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

fn map(text: &[u8], values: DataType) -> Result<Vec<u8>, String> {
    if !text.trim_ascii_start().starts_with(b"{") || json::check_document(text).is_err() {
        return Err(format!("{} is not a MAP (a JSON object)", Shown(text)));
    }
    let object = json::compact(text);
    let mut checked = Data::with_capacity(values, 0, 0);
    for (key, (kind, bytes)) in json::members(&object)? {
        if kind != CellKind::Null {
            scalar::push(kind, &bytes, values, &mut checked, &mut Vec::new())
                .map_err(|reason| format!("key {} of the MAP: {reason}", Shown(key.as_bytes())))?;
        }
    }
    Ok(object)
}
