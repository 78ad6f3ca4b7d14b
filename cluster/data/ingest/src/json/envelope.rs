//! Finds records that are wrapped in one object, as in `{"data": [{...}, {...}], "next": null}`.

use std::collections::HashSet;

use super::scan::{Fault, Scanner};
use crate::batch::Wanted;

/// Keys under which APIs return their records.
const USUAL_KEYS: &[&str] = &[
    "content",
    "data",
    "docs",
    "documents",
    "entries",
    "features",
    "hits",
    "items",
    "objects",
    "records",
    "response",
    "result",
    "results",
    "rows",
    "value",
    "values",
];
const DEPTH_MAX: usize = 3;

/// Which part of a file holds its rows.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Rows {
    Object,
    List,
    Ambiguous,
}

/// A list of objects inside the first object of a file.
pub(super) struct Envelope {
    /// The keys that lead to the list.
    pub(super) path: Vec<String>,
    /// The offset behind its `[`.
    pub(super) start: usize,
    /// Whether the objects around it only carry the list, unlike a record that has one, such as an order with items.
    pub(super) is_wrapped: bool,
    /// The keys of the outermost object.
    outer_keys: Vec<String>,
    /// The keys of the first record.
    keys: Vec<String>,
}

fn key(scanner: &mut Scanner) -> Result<String, Fault> {
    scanner.skip_space();
    let key = String::from_utf8_lossy(scanner.key()?.bytes(scanner.text, &mut Vec::new())?).into_owned();
    scanner.skip_space();
    Ok(key)
}

/// Passes a comma, and tells whether there was one.
fn has_more(scanner: &mut Scanner) -> bool {
    scanner.skip_space();
    let has_more = scanner.peek() == Some(b',');
    scanner.at += usize::from(has_more);
    has_more
}

/// The keys of the object at an offset, each with the offset of its value, as far as they can be read.
fn members(text: &[u8], at: usize) -> Vec<(String, usize)> {
    let (mut scanner, mut members) = (Scanner { text, at }, Vec::new());
    scanner.skip_space();
    if scanner.expect(b'{').is_ok() {
        while let Ok(name) = key(&mut scanner) {
            members.push((name, scanner.at));
            if scanner.value().is_err() || !has_more(&mut scanner) {
                break;
            }
        }
    }
    members
}

fn keys(text: &[u8], at: usize) -> Vec<String> {
    members(text, at).into_iter().map(|(key, _)| key).collect()
}

fn is_identifier(key: &str) -> bool {
    key.eq_ignore_ascii_case("id") || key.to_lowercase().ends_with("_id") || key.ends_with("Id")
}

/// The first wrapped list, or else the first list of objects.
fn search(text: &[u8], at: usize, depth: usize) -> Option<Envelope> {
    let members = members(text, at);
    let is_record = members.iter().any(|(key, _)| is_identifier(key));
    let candidates = members.iter().filter_map(|(key, at)| {
        let is_usual = USUAL_KEYS.contains(&key.to_lowercase().as_str());
        let mut envelope = match text.get(*at)? {
            b'[' => {
                let keys = keys(text, at + 1);
                let is_empty_page = is_usual && text[at + 1..].trim_ascii_start().starts_with(b"]");
                (is_empty_page || !keys.is_empty()).then_some(())?;
                Envelope { path: Vec::new(), start: at + 1, is_wrapped: true, outer_keys: Vec::new(), keys }
            }
            b'{' if depth < DEPTH_MAX => search(text, *at, depth + 1)?,
            _ => return None,
        };
        envelope.path.insert(0, key.clone());
        envelope.is_wrapped &= members.len() == 1 || is_usual && !is_record;
        Some(envelope)
    });
    let best = candidates.min_by_key(|envelope| (!envelope.is_wrapped, envelope.keys.is_empty()))?;
    Some(Envelope { outer_keys: members.into_iter().map(|(key, _)| key).collect(), ..best })
}

impl Envelope {
    pub(super) fn find(text: &[u8]) -> Option<Envelope> {
        // A table with the columns of such records would have those of the object too.
        let is_distinct = |envelope: &Envelope| !envelope.outer_keys.iter().all(|key| envelope.keys.contains(key));
        search(text, 0, 1)
            .filter(|envelope| is_distinct(envelope) && (envelope.is_wrapped || !envelope.keys.is_empty()))
    }

    /// Whether nothing follows the object, as far as `text` goes.
    pub(super) fn is_whole_file(text: &[u8]) -> bool {
        let mut scanner = Scanner::new(text);
        match scanner.cell() {
            Ok(_) => text[scanner.at..].trim_ascii().is_empty(),
            Err(fault) => fault.ended,
        }
    }

    /// Whether a table has the columns of the records, rather than those of the object around them.
    pub(super) fn fits(&self, wanted: &Wanted) -> bool {
        let is_wanted = |key: &String| has_column(wanted, key);
        if is_wanted(&self.path[0]) {
            // The table stores, unnests or transforms the list.
            if wanted.ignore_unknown && !self.keys.contains(&self.path[0]) {
                return false;
            }
            return !self.keys.is_empty() && self.keys.iter().all(is_wanted) && !self.outer_keys.iter().all(is_wanted);
        }
        self.keys.is_empty() || self.keys.iter().any(is_wanted)
    }

    /// Compares the table's columns in the object with those in the list's first record.
    pub(super) fn rows(&self, wanted: Option<&Wanted>) -> Rows {
        if !self.is_wrapped {
            return Rows::Object;
        }
        let Some(wanted) = wanted.filter(|wanted| !wanted.reads_list) else { return Rows::List };
        let columns = |keys: &[String]| -> HashSet<String> {
            keys.iter().filter(|key| has_column(wanted, key)).map(|key| key.to_ascii_lowercase()).collect()
        };
        let (outer, inner) = (columns(&self.outer_keys), columns(&self.keys));
        if outer.is_empty() {
            Rows::List
        } else if wanted.ignore_unknown {
            if inner.is_subset(&outer) { Rows::Object } else { Rows::Ambiguous }
        } else if inner.is_subset(&outer) && inner != outer {
            Rows::Ambiguous
        } else {
            // The object has an unknown column, so it is not a valid row.
            Rows::List
        }
    }
}

fn has_column(wanted: &Wanted, key: &str) -> bool {
    let is_within = |name: &String| name.get(..key.len()).is_some_and(|head| head.eq_ignore_ascii_case(key));
    wanted.names().iter().any(|name| is_within(name) && matches!(name.as_bytes().get(key.len()), None | Some(b'.')))
}

/// Checks what follows the list, given how many objects are open. Returns whether it holds another list of objects.
pub(super) fn check_end(text: &[u8], depth: usize) -> Result<bool, Fault> {
    let (mut scanner, mut has_list) = (Scanner::new(text), false);
    for _ in 0..depth {
        while has_more(&mut scanner) {
            key(&mut scanner)?;
            has_list |= scanner.peek() == Some(b'[') && !keys(text, scanner.at + 1).is_empty();
            scanner.value()?;
        }
        scanner.expect(b'}')?;
    }
    if text[scanner.at..].trim_ascii().is_empty() {
        return Ok(has_list);
    }
    Err(Fault { offset: scanner.at, reason: "there is text behind the object that holds the records", ended: false })
}
