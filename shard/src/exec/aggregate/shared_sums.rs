//! Chooses the aggregates that are derived from one sum of a column, where statistics rule out an overflow.

use crate::error::Result;
use crate::exec::column::bound_column::BoundColumn;
use crate::exec::query::linear::Linear;
use segfmt::ScalarRef;

/// For each derived aggregate, the one that holds the column's sum, which is the first of them.
pub(crate) fn holders(forms: &[Option<Linear>], columns: &[BoundColumn]) -> Result<Vec<Option<usize>>> {
    let mut first = vec![None; if forms.is_empty() { 0 } else { columns.len() }];
    let holder = |(index, form): (usize, &Option<Linear>)| match form {
        Some(form) if is_derivable(form, columns)? => Ok(Some(*first[form.column].get_or_insert(index))),
        _ => Ok(None),
    };
    forms.iter().enumerate().map(holder).collect()
}

/// Whether a segment's column can be summed as it is stored, and has no value outside the form's domain.
pub(crate) fn is_derivable(form: &Linear, columns: &[BoundColumn]) -> Result<bool> {
    let column = &columns[form.column];
    let Some(stored) = column.stored().filter(|_| !column.nullable || column.nulls.is_some()) else { return Ok(false) };
    if form.domain == (i128::MIN..=i128::MAX) {
        return Ok(true);
    }
    for end in [stored.column().min(column.row_set()), stored.column().max(column.row_set())] {
        match end.map_err(|e| column.broken(e))?.as_ref().map(segfmt::Value::as_scalar) {
            Some(ScalarRef::Int(value)) if form.domain.contains(&value.into()) => {}
            _ => return Ok(false),
        }
    }
    Ok(true)
}
