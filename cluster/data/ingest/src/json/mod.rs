//! JSON: an array of objects, objects one after the other, or one object a line.
//!
//! The parser is our own because it keeps what others drop: the digits of a number as written, the line of every byte, the
//! text of a nested value. A number is never read through a double. Syntax is RFC 8259's; depth and record length are
//! bounded; half a surrogate pair and a control character in a string are errors, and NaN is, but as the value of a key.
//!
//! Names: a key is a column. An object is taken apart into `key.inner` columns, at any depth, where such columns exist. A
//! key with a dot is a place of its own: where its name and that of a taken-apart object meet, the object stays whole (its
//! column holds JSON text) and the key keeps its name. So no two places share a column, and one key twice in a record, or two
//! places that a given schema calls the same, is an error.

mod columns;
mod envelope;
pub(crate) mod flat;
pub(crate) mod folder_values;
mod malformed;
pub(crate) mod message;
mod names;
mod places;
mod reader;
mod records;
mod scan;

pub(crate) use names::columns;
pub(crate) use places::Place;
pub(crate) use reader::{JsonReader, infer_places};

use crate::batch::CellKind;
use scan::Scanner;

/// Checks that the whole text is one JSON document.
pub(crate) fn check_document(text: &[u8]) -> Result<(), String> {
    if simdutf8::basic::from_utf8(text).is_err() {
        return Err("not valid UTF-8".to_owned());
    }
    let mut scanner = Scanner::new(text);
    let at = |fault: scan::Fault| format!("{} at byte {}", fault.reason, fault.offset + 1);
    scanner.skip_space();
    scanner.skip_value().map_err(at)?;
    scanner.skip_space();
    if scanner.at < text.len() { Err(format!("text follows the value at byte {}", scanner.at + 1)) } else { Ok(()) }
}

/// Calls `f` for each element of a checked array of scalars; strings come with their escapes resolved.
pub(crate) fn for_each_element(
    text: &[u8],
    mut f: impl FnMut(CellKind, &[u8]) -> Result<(), String>,
) -> Result<(), String> {
    let mut scanner = Scanner::new(text);
    let mut scratch = Vec::new();
    let broken = |fault: scan::Fault| fault.reason.to_owned();
    scanner.expect(b'[').map_err(broken)?;
    scanner.skip_space();
    if scanner.peek() == Some(b']') {
        return Ok(());
    }
    loop {
        scanner.skip_space();
        let cell = scanner.value().map_err(broken)?;
        f(cell.kind, cell.bytes(text, &mut scratch).map_err(broken)?)?;
        scanner.skip_space();
        match scanner.peek() {
            Some(b',') => scanner.at += 1,
            _ => return Ok(()),
        }
    }
}

/// A value inside a checked document: a scalar with its escapes resolved, a nested one as it is written.
pub(crate) type Value = (CellKind, Vec<u8>);

/// The value that a document holds.
pub(crate) fn value(text: &[u8]) -> Result<Value, String> {
    let mut scanner = Scanner::new(text);
    let broken = |fault: scan::Fault| fault.reason.to_owned();
    scanner.skip_space();
    let cell = scanner.cell().map_err(broken)?;
    Ok((cell.kind, cell.bytes(text, &mut Vec::new()).map_err(broken)?.to_vec()))
}

/// The keys and values of a checked object, or the elements of a checked array, whose keys are empty.
pub(crate) fn members(text: &[u8]) -> Result<Vec<(String, Value)>, String> {
    let mut scanner = Scanner::new(text);
    let mut scratch = Vec::new();
    let broken = |fault: scan::Fault| fault.reason.to_owned();
    let is_object = scanner.peek() == Some(b'{');
    scanner.expect(if is_object { b'{' } else { b'[' }).map_err(broken)?;
    scanner.skip_space();
    let mut members = Vec::new();
    if matches!(scanner.peek(), Some(b'}' | b']')) {
        return Ok(members);
    }
    loop {
        scanner.skip_space();
        let mut key = String::new();
        if is_object {
            let cell = scanner.key().map_err(broken)?;
            key = String::from_utf8_lossy(cell.bytes(text, &mut scratch).map_err(broken)?).into_owned();
            scanner.skip_space();
        }
        let cell = scanner.cell().map_err(broken)?;
        members.push((key, (cell.kind, cell.bytes(text, &mut scratch).map_err(broken)?.to_vec())));
        scanner.skip_space();
        match scanner.peek() {
            Some(b',') => scanner.at += 1,
            _ => return Ok(members),
        }
    }
}

/// A checked document without the white space between its values.
pub(crate) fn compact(text: &[u8]) -> Vec<u8> {
    let (mut quoted, mut escaped) = (false, false);
    let keep = |c: &u8| {
        if quoted {
            (quoted, escaped) = (escaped || *c != b'"', !escaped && *c == b'\\');
            return true;
        }
        quoted = *c == b'"';
        !matches!(*c, b' ' | b'\t' | b'\n' | b'\r')
    };
    text.iter().copied().filter(keep).collect()
}

/// Appends `text` as a JSON string.
pub(crate) fn write_string(text: &str, out: &mut Vec<u8>) {
    out.push(b'"');
    for &c in text.as_bytes() {
        match c {
            b'"' => out.extend_from_slice(b"\\\""),
            b'\\' => out.extend_from_slice(b"\\\\"),
            b'\n' => out.extend_from_slice(b"\\n"),
            b'\r' => out.extend_from_slice(b"\\r"),
            b'\t' => out.extend_from_slice(b"\\t"),
            0..0x20 => out.extend_from_slice(format!("\\u{c:04x}").as_bytes()),
            _ => out.push(c),
        }
    }
    out.push(b'"');
}

#[cfg(test)]
mod tests {
    use super::*;

    fn elements(text: &str) -> Vec<(CellKind, String)> {
        let mut out = Vec::new();
        for_each_element(text.as_bytes(), |kind, bytes| {
            out.push((kind, String::from_utf8(bytes.to_vec()).expect("utf-8")));
            Ok(())
        })
        .expect("elements");
        out
    }

    #[test]
    fn elements_of_an_array() {
        assert_eq!(elements("[ ]"), []);
        assert_eq!(
            elements(r#"[1, "a\u00e9", null ,true]"#),
            [
                (CellKind::Number, "1".into()),
                (CellKind::Text, "aé".into()),
                (CellKind::Null, "null".into()),
                (CellKind::True, "true".into())
            ]
        );
    }

    #[test]
    fn members_of_an_object() {
        let text = br#"{ "a" : [1, 2] , "b\u00e9":"x\"y" , "c" : { } }"#;
        let shown = |(key, (_, bytes)): (String, Value)| format!("{key}={}", String::from_utf8_lossy(&bytes));
        let all: Vec<String> = members(text).expect("an object").into_iter().map(shown).collect();
        assert_eq!(all, ["a=[1, 2]", "bé=x\"y", "c={ }"]);
        assert_eq!(members(b"[1, {}]").expect("an array").len(), 2);
        assert_eq!(compact(text), br#"{"a":[1,2],"b\u00e9":"x\"y","c":{}}"#);
    }

    #[test]
    fn escapes_are_checked_wherever_a_string_stands() {
        let strings = [r"\u", r"\u12", r"\u12g4", r"\x", r"\ud800", r"\udc00", r"\ud800\u0041", r"\u00e9", r"\ud83d\ude00"];
        for string in strings {
            for place in ["@", " @ ", "[@]", "[1,[@]]", "{@:1}", r#"{"a":@}"#] {
                let text = place.replace('@', &format!("\"{string}\""));
                let theirs = serde_json::from_str::<serde_json::Value>(&text).is_ok();
                assert_eq!(check_document(text.as_bytes()).is_ok(), theirs, "{text}");
            }
        }
    }

    proptest::proptest! {
        #[test]
        fn documents_as_another_parser_sees_them(text in r#"[\[\]{}",:0-9eE+.\-tfnu\\a ]{0,30}"#) {
            let theirs = serde_json::from_str::<serde_json::Value>(&text).is_ok();
            // That parser refuses numbers past a double's range; the grammar has no such limit.
            let digits = text.contains(['e', 'E']);
            if !digits {
                proptest::prop_assert_eq!(check_document(text.as_bytes()).is_ok(), theirs, "{}", text);
            } else if theirs {
                proptest::prop_assert!(check_document(text.as_bytes()).is_ok(), "{}", text);
            }
        }

        #[test]
        fn strings_round_trip(text in "\\PC{0,20}[\\x00-\\x20\"\\\\]{0,5}") {
            let mut out = Vec::new();
            write_string(&text, &mut out);
            proptest::prop_assert_eq!(serde_json::from_slice::<String>(&out).expect("valid"), text.clone());
            let list = [b"[".as_slice(), &out, b"]"].concat();
            proptest::prop_assert_eq!(elements(std::str::from_utf8(&list).expect("utf-8")), vec![(CellKind::Text, text)]);
        }
    }
}
