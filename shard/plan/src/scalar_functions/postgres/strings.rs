//! String functions.

use super::Add;
use crate::error::{Error, Result};
use crate::limits;
use crate::row::{Row, string};
use crate::scalar::Scalar;
use crate::scalar_functions::define::{Function, RowFn};
use crate::scalar_functions::shapes::{reserve_text, texts};
use crate::types::Type;

pub(super) fn register(add: Add) {
    let case = |name, bind| Function::new(name, "STRING", Type::STRING, bind);
    add(case("pgupper", |_| texts(|s| s.chars().map(upper).collect())));
    add(case("pglower", |_| texts(|s| s.chars().map(lower).collect())));
    add(case("pginitcap", |_| {
        texts(|s| {
            let previous = std::iter::once(' ').chain(s.chars());
            s.chars()
                .zip(previous)
                .map(|(c, before)| if before.is_alphanumeric() { lower(c) } else { upper(c) })
                .collect()
        })
    }));
    let text = |name, takes, f: RowFn| Function::per_row(name, takes, Type::STRING, f);
    add(text("pgleft", "STRING, INT", |r| Ok(string(split(r.text(0), kept(r)).0))));
    add(text("pgright", "STRING, INT", |r| Ok(string(split(r.text(0), length(r.text(0)) - kept(r)).1))));
    add(text("pglpad", "STRING, INT, STRING", |r| padded(r).map(|(text, fill)| string(&(fill + text)))));
    add(text("pgrpad", "STRING, INT, STRING", |r| padded(r).map(|(text, fill)| string(&[text, &fill].concat()))));
    add(text("pgsplitpart", "STRING, STRING, INT", split_part));
    add(text("pgoverlay", "STRING, STRING, INT[, INT]", overlay));
    add(text("pgchr", "INT", |r| match u32::try_from(r.long(0)).ok().and_then(char::from_u32) {
        Some(character) if character != '\0' => Ok(string(&character.to_string())),
        _ => Err(Error::evaluation(format!("{} is not the code of a character", r.long(0)))),
    }));
    add(text("pgtohex", "INT", |r| Ok(string(&format!("{:x}", r.long(0) as i32)))));
}

/// One character maps to one, so `ß` stays.
fn upper(c: char) -> char {
    let mut mapped = c.to_uppercase();
    mapped.next().filter(|_| mapped.next().is_none()).unwrap_or(c)
}

fn lower(c: char) -> char {
    c.to_lowercase().next().unwrap_or(c)
}

fn length(text: &str) -> i64 {
    text.chars().count() as i64
}

fn split(text: &str, characters: i64) -> (&str, &str) {
    let at = text.char_indices().nth(usize::try_from(characters).unwrap_or(0));
    text.split_at(at.map_or(text.len(), |(at, _)| at))
}

/// A negative count is the number of characters to drop.
fn kept(row: &Row) -> i64 {
    if row.long(1) < 0 { length(row.text(0)) + row.long(1) } else { row.long(1) }
}

/// The string, cut to the length, and the filling that it lacks.
fn padded<'a>(row: &Row<'a>) -> Result<(&'a str, String)> {
    let text = split(row.text(0), row.long(1)).0;
    let missing = usize::try_from(row.long(1) - length(text)).unwrap_or(0);
    reserve_text(missing * 4)?;
    Ok((text, row.text(2).chars().cycle().take(missing).collect()))
}

fn split_part(row: &Row) -> Result<Scalar> {
    let (text, separator, position) = (row.text(0), row.text(1), row.long(2));
    if position == 0 {
        return Err(Error::evaluation("field position must not be zero"));
    }
    limits::tick(text.len())?;
    let parts = || text.splitn(if separator.is_empty() { 1 } else { usize::MAX }, separator);
    let index = if position > 0 { position - 1 } else { parts().count() as i64 + position };
    Ok(string(usize::try_from(index).ok().and_then(|index| parts().nth(index)).unwrap_or_default()))
}

fn overlay(row: &Row) -> Result<Scalar> {
    let (text, new, start) = (row.text(0), row.text(1), row.long(2));
    let end = start + row.long_or(3, length(new));
    if start <= 0 || end > i32::MAX.into() {
        return Err(Error::evaluation("the position of OVERLAY is out of range"));
    }
    Ok(string(&[split(text, start - 1).0, new, split(text, end - 1).1].concat()))
}
