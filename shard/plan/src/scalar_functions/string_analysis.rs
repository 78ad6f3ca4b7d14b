//! Functions that prepare strings for matching: normal forms, phonetic codes, prefixes and n-grams.

use super::define::{Function, RowFn};
use crate::cast::shown;
use crate::error::{Error, Result};
use crate::function::Registry;
use crate::limits;
use crate::row::{MAX_ELEMENTS, Row, array, string, strings};
use crate::scalar::Scalar;
use crate::types::Type;
use arrow_array::cast::AsArray;
use segfmt::DataType;
use std::collections::HashSet;
use std::sync::Arc;
use unicode_normalization::UnicodeNormalization;

pub(super) fn register(registry: &mut Registry) {
    let mut add = |f: Function| registry.add_scalar(Arc::new(f));
    add(Function::per_row("normalize", "STRING[, STRING]", Type::STRING, normalize));
    add(Function::per_row("substringindex", "STRING, STRING, INT", Type::STRING, substring_index));
    add(Function::per_row("firstline", "STRING", Type::STRING, |r| {
        Ok(string(r.text(0).split(['\n', '\r']).next().unwrap_or("")))
    }));
    add(Function::per_row("isvalidascii", "STRING", Type::BOOLEAN, |r| Ok(Scalar::Boolean(r.text(0).is_ascii()))));
    add(Function::per_row("startswithcaseinsensitive", "STRING, STRING", Type::BOOLEAN, |r| {
        Ok(begins_with(&mut r.text(0).chars(), &mut r.text(1).chars()))
    }));
    add(Function::per_row("endswithcaseinsensitive", "STRING, STRING", Type::BOOLEAN, |r| {
        Ok(begins_with(&mut r.text(0).chars().rev(), &mut r.text(1).chars().rev()))
    }));
    add(Function::per_row("soundex", "STRING", Type::STRING, |r| Ok(string(&soundex(r.text(0))))));
    add(Function::per_row("difference", "STRING, STRING", Type::INT, |r| {
        let (left, right) = (soundex(r.text(0)), soundex(r.text(1)));
        Ok(Scalar::Int(left.bytes().zip(right.bytes()).filter(|(a, b)| a == b).count() as i32))
    }));
    let list = |name, takes, f: RowFn| Function::per_row(name, takes, Type::multi(DataType::String), f);
    add(list("prefixes", "STRING, INT[, STRING]", |r| affixes(r, true)).aliases(&["prefixeswithprefix"]).sees_nulls());
    add(list("suffixes", "STRING, INT[, STRING]", |r| affixes(r, false)).aliases(&["suffixeswithsuffix"]).sees_nulls());
    let takes = "STRING|STRING_ARRAY, INT[, INT]";
    add(list("ngrams", takes, |r| ngrams(r, false)));
    add(list("uniquengrams", takes, |r| ngrams(r, true)).aliases(&[
        "uniquengramsmv",
        "generateuniquengrams",
        "generateuniquengramsmv",
    ]));
}

fn normalize(row: &Row) -> Result<Scalar> {
    let text = row.text(0);
    // A compatibility form is up to 11 times as long, and the result is copied once.
    limits::reserve(if text.is_ascii() { 0 } else { text.len() * 22 })?;
    let normal: String = match row.text_or(1, "NFC") {
        "NFC" => text.nfc().collect(),
        "NFD" => text.nfd().collect(),
        "NFKC" => text.nfkc().collect(),
        "NFKD" => text.nfkd().collect(),
        form => return Err(Error::evaluation(format!("unknown form '{}'; use NFC, NFD, NFKC or NFKD", shown(form)))),
    };
    Ok(string(&normal))
}

fn substring_index(row: &Row) -> Result<Scalar> {
    let (text, delimiter, count) = (row.text(0), row.text(1), row.long(2));
    let skipped = (count.unsigned_abs() as usize).checked_sub(1).filter(|_| !delimiter.is_empty());
    Ok(string(match skipped {
        None => "",
        Some(n) if count > 0 => text.match_indices(delimiter).nth(n).map_or(text, |(at, _)| &text[..at]),
        Some(n) => text.rmatch_indices(delimiter).nth(n).map_or(text, |(at, _)| &text[at + delimiter.len()..]),
    }))
}

fn begins_with(text: &mut dyn Iterator<Item = char>, mut start: &mut dyn Iterator<Item = char>) -> Scalar {
    let same = |a: char, b: char| a.to_lowercase().eq(b.to_lowercase()) || a.to_uppercase().eq(b.to_uppercase());
    Scalar::Boolean(Iterator::all(&mut start, |wanted| text.next().is_some_and(|found| same(found, wanted))))
}

/// American Soundex of the ASCII letters; empty if there are none.
fn soundex(text: &str) -> String {
    let digit = |letter: u8| b"01230120022455012623010202"[usize::from(letter - b'A')];
    let mut letters = text.bytes().filter(u8::is_ascii_alphabetic).map(|letter| letter.to_ascii_uppercase());
    let Some(first) = letters.next() else { return String::new() };
    let mut previous = digit(first);
    let digits = letters.filter(|letter| !b"HW".contains(letter)).map(digit);
    let digits = digits.filter(|digit| std::mem::replace(&mut previous, *digit) != *digit && *digit != b'0');
    [first].into_iter().chain(digits).chain(*b"000").take(4).map(char::from).collect()
}

fn affixes(row: &Row, at_start: bool) -> Result<Scalar> {
    if !row.has(0) || !row.has(1) {
        return Ok(crate::row::NULL);
    }
    let (text, count, marker) = (row.text(0), row.long(1).max(0) as usize, row.text_or(2, ""));
    if at_start {
        let prefix = |(at, last): (usize, char)| string(&[marker, &text[..at + last.len_utf8()]].concat());
        return array(DataType::String, &mut text.char_indices().take(count).map(prefix));
    }
    let suffix = |(at, _): (usize, char)| string(&[&text[at..], marker].concat());
    array(DataType::String, &mut text.char_indices().rev().take(count).map(suffix))
}

fn ngrams(row: &Row, unique: bool) -> Result<Scalar> {
    let elements = row.types[0].multi.then(|| row.array(0));
    let single = elements.is_none().then(|| row.text(0));
    let (mut grams, mut seen) = (Vec::new(), HashSet::new());
    'all: for text in elements.iter().flat_map(|all| all.as_string::<i32>().iter().flatten()).chain(single) {
        let boundaries = || text.char_indices().map(|(at, _)| at).chain([text.len()]);
        for length in row.long(1).max(1)..=row.long_or(2, row.long(1)).min(text.chars().count() as i64) {
            for (start, end) in boundaries().zip(boundaries().skip(length as usize)) {
                limits::tick(end - start + size_of::<&str>())?;
                if unique && seen.len() == seen.capacity() {
                    limits::reserve(seen.len() * 3 * size_of::<&str>())?;
                }
                if !unique || seen.insert(&text[start..end]) {
                    grams.push(&text[start..end]);
                }
                if grams.len() > MAX_ELEMENTS {
                    // `strings` reports the limit.
                    break 'all;
                }
            }
        }
    }
    strings(&mut grams.into_iter())
}
