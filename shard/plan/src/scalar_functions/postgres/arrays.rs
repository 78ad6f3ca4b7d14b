//! Array functions.

use super::Add;
use crate::error::{Error, Result};
use crate::row::{self, NULL, Row, string};
use crate::scalar::Scalar;
use crate::scalar_functions::define::{Function, Site};
use crate::scalar_functions::shapes::reserve_text;
use crate::types::Type;

pub(super) fn register(add: Add) {
    add(Function::typed_per_row("pgany", any_type, equals_any).sees_nulls());
    add(Function::per_row("pgarraylength", "ARRAY, INT", Type::INT, |r| {
        Ok(if r.long(1) != 1 || r.array(0).is_empty() { NULL } else { Scalar::Int(r.array(0).len() as i32) })
    }));
    add(Function::per_row("pgarraytostring", "STRING_ARRAY, STRING", Type::STRING, |r| {
        let elements = r.elements(0)?;
        let texts = elements.iter().filter_map(|e| if let Scalar::String(text) = e { Some(&**text) } else { None });
        reserve_text(elements.len() * r.text(1).len())?;
        Ok(string(&texts.collect::<Vec<_>>().join(r.text(1))))
    }));
    let strings = Type::multi(Type::STRING.data);
    add(Function::per_row("pgstringtoarray", "STRING, STRING", strings, string_to_array).sees_nulls());
    add(Function::per_row("pgseries", "LONG, LONG, LONG", Type::multi(Type::LONG.data), |r| {
        let (last, step) = (r.long(1), r.long(2));
        if step == 0 {
            return Err(Error::evaluation("step size cannot equal zero"));
        }
        let values = std::iter::successors(Some(r.long(0)), |value| value.checked_add(step));
        row::array(Type::LONG.data, &mut values.take_while(|value| value.cmp(&last) != step.cmp(&0)).map(Scalar::Long))
    }));
}

fn any_type(site: &Site) -> Result<crate::function::Signature> {
    match *site.args {
        [_, array] if array.multi => {
            Ok(crate::function::Signature { args: vec![array.element(), array], result: Type::BOOLEAN })
        }
        _ => Err(site.mismatch("ANY, ARRAY")),
    }
}

/// `value = ANY(array)`, in three-valued logic.
fn equals_any(row: &Row) -> Result<Scalar> {
    let (value, elements) = (row.scalar(0)?, row.elements(1)?);
    let is_nan = |value: &Scalar| {
        matches!(value, Scalar::Double(v) if v.is_nan()) || matches!(value, Scalar::Float(v) if v.is_nan())
    };
    if row.has(0) && elements.iter().any(|element| *element == value || is_nan(element) && is_nan(&value)) {
        return Ok(Scalar::Boolean(true));
    }
    let is_unknown = !row.has(1) || elements.iter().any(|element| element.is_null() || value.is_null());
    Ok(if is_unknown { NULL } else { Scalar::Boolean(false) })
}

fn string_to_array(row: &Row) -> Result<Scalar> {
    if !row.has(0) {
        return Ok(NULL);
    }
    match (row.text(0), row.has(1).then(|| row.text(1))) {
        ("", _) => row::strings(&mut std::iter::empty()),
        (text, None) => row::strings(&mut text.split_inclusive(|_| true)),
        (text, Some("")) => row::strings(&mut std::iter::once(text)),
        (text, Some(separator)) => row::strings(&mut text.split(separator)),
    }
}
