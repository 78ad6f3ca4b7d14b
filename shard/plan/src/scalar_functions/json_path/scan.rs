//! Finds the values of simple paths in one pass over a document's text, without building the document.
//!
//! It accepts only what the parser accepts, and finds the same values. It gives up on invalid documents and on rare forms,
//! and the caller then parses them.

use super::{Path, Step};
use crate::json::number::EXACT_DIGITS;

/// The parser allows 128 levels.
const DEPTH_MAX: usize = 64;
/// With at most two digits in its exponent, no shorter number is out of range.
const NUMBER_BYTES_MAX: usize = 100;
const PATHS_MAX: usize = 256;

/// Paths as a tree of their steps.
#[derive(Debug, Default)]
pub(in crate::scalar_functions) struct Selector {
    members: Vec<(Box<str>, Selector)>,
    elements: Vec<(usize, Selector)>,
    /// The positions in the result of the paths that end here or below. A path ends here if there is no step below.
    slots: std::ops::Range<usize>,
}

impl Selector {
    /// `None` unless the path is a sequence of single keys and non-negative indexes.
    pub fn of_value(path: &Path) -> Option<Selector> {
        let is_simple = path.function.is_none() && path.steps.len() <= DEPTH_MAX;
        let end = is_simple.then(|| Selector { slots: 0..1, ..Selector::default() })?;
        path.steps.iter().rev().try_fold(end, |below, step| {
            let mut above = Selector { slots: 0..1, ..Selector::default() };
            match step {
                Step::Keys(keys) if keys.len() == 1 => above.members.push((keys[0].as_str().into(), below)),
                Step::Indexes(at) if at.len() == 1 => above.elements.push((usize::try_from(at[0]).ok()?, below)),
                _ => return None,
            }
            Some(above)
        })
    }

    /// Selects what the leading keys of each path lead to. `None` if some path needs the whole document.
    pub fn of_members(paths: &[Path]) -> Option<Selector> {
        let mut all = Vec::new();
        for path in paths {
            let keys = path.steps.iter().take(DEPTH_MAX).map_while(|step| match step {
                Step::Keys(keys) if keys.len() == 1 && !keys[0].contains(['"', '\\']) => Some(keys[0].as_str()),
                _ => None,
            });
            let keys: Vec<&str> = keys.collect();
            // A filter can refer to the root.
            if keys.is_empty() || path.steps.iter().any(|step| matches!(step, Step::Filter(_))) {
                return None;
            }
            all.push(keys);
        }
        all.sort_unstable();
        (1..=PATHS_MAX).contains(&all.len()).then(|| Selector::tree(&all, 0, 0))
    }

    /// `paths` are sorted, and equal before `depth`.
    fn tree(paths: &[Vec<&str>], depth: usize, first_slot: usize) -> Selector {
        let mut tree = Selector { slots: first_slot..first_slot, ..Selector::default() };
        if paths[0].len() == depth {
            tree.slots.end += 1;
            return tree;
        }
        for same in paths.chunk_by(|a, b| a[depth] == b[depth]) {
            let below = Selector::tree(same, depth + 1, tree.slots.end);
            tree.slots.end = below.slots.end;
            tree.members.push((same[0][depth].into(), below));
        }
        tree
    }

    fn is_end(&self) -> bool {
        self.members.is_empty() && self.elements.is_empty()
    }

    /// The JSON text at the only path, if there is any. The outer `None` means that the document must be parsed.
    #[inline]
    pub fn value<'a>(&self, document: &'a str) -> Option<Option<&'a str>> {
        let mut found = [None];
        self.scan(document, &mut found).map(|()| found[0])
    }

    /// The document with only the selected members, written to `out`. `found` is scratch space.
    pub fn prune<'a, 'o>(
        &self,
        document: &'a str,
        found: &mut Vec<Option<&'a str>>,
        out: &'o mut String,
    ) -> Option<&'o str> {
        found.clear();
        found.resize(self.slots.end, None);
        self.scan(document, found)?;
        if found.iter().all(Option::is_none) {
            return None;
        }
        out.clear();
        self.write(found, out);
        Some(out)
    }

    fn write(&self, found: &[Option<&str>], out: &mut String) {
        if self.is_end() {
            return out.extend(found[self.slots.start]);
        }
        let mut separator = "{\"";
        for (key, below) in &self.members {
            if found[below.slots.clone()].iter().any(Option::is_some) {
                out.extend([std::mem::replace(&mut separator, ",\""), key, "\":"]);
                below.write(found, out);
            }
        }
        out.push('}');
    }

    fn scan<'a>(&self, document: &'a str, found: &mut [Option<&'a str>]) -> Option<()> {
        let mut scanner = Scanner { text: document, bytes: document.as_bytes(), found };
        let end = scanner.value(scanner.after_spaces(0), Some(self), 0)?;
        (scanner.after_spaces(end) == document.len()).then_some(())
    }
}

/// What the parser would print for a scalar, if its JSON text shows that. A decimal qualifies if it is read `as_double`.
#[inline]
pub(in crate::scalar_functions) fn plain_text(json: &str, as_double: bool) -> Option<&str> {
    match json.as_bytes() {
        [b'"', inner @ .., b'"'] => (!inner.contains(&b'\\')).then(|| &json[1..json.len() - 1]),
        [b't' | b'f', ..] => Some(json),
        [b'-', b'0', ..] => None,
        bytes => {
            let is_exact = as_double && bytes.len() <= EXACT_DIGITS;
            let is_plain = |byte: &u8| byte.is_ascii_digit() || *byte == b'-' || is_exact && *byte == b'.';
            bytes.iter().all(is_plain).then_some(json)
        }
    }
}

/// Each method takes a position, and returns the one after what it has read.
struct Scanner<'a, 'f> {
    text: &'a str,
    bytes: &'a [u8],
    found: &'f mut [Option<&'a str>],
}

impl Scanner<'_, '_> {
    #[inline(always)]
    fn after_spaces(&self, mut at: usize) -> usize {
        while matches!(self.bytes.get(at), Some(b' ' | b'\n' | b'\t' | b'\r')) {
            at += 1;
        }
        at
    }

    #[inline(always)]
    fn value(&mut self, start: usize, selector: Option<&Selector>, depth: usize) -> Option<usize> {
        let word = |word: &[u8]| self.bytes[start..].starts_with(word).then_some(start + word.len());
        let end = match *self.bytes.get(start)? {
            b'"' => self.string(start)?.0,
            b't' => word(b"true")?,
            b'f' => word(b"false")?,
            b'n' => word(b"null")?,
            b'{' if depth < DEPTH_MAX => self.object(start, selector, depth + 1)?,
            b'[' if depth < DEPTH_MAX => self.array(start, selector, depth + 1)?,
            _ => self.number(start)?,
        };
        if let Some(selector) = selector.filter(|selector| selector.is_end()) {
            self.found[selector.slots.start] = Some(&self.text[start..end]);
        }
        Some(end)
    }

    fn object(&mut self, start: usize, selector: Option<&Selector>, depth: usize) -> Option<usize> {
        let members = selector.map_or(&[][..], |selector| &selector.members);
        let mut at = self.after_spaces(start + 1);
        if self.bytes.get(at) == Some(&b'}') {
            return Some(at + 1);
        }
        loop {
            let (end, is_escaped) = (self.bytes.get(at) == Some(&b'"')).then(|| self.string(at))??;
            if is_escaped && !members.is_empty() {
                return None;
            }
            let key = &self.bytes[at + 1..end - 1];
            let below = members.iter().find(|(name, _)| name.as_bytes() == key).map(|(_, below)| below);
            // The last of equal keys counts.
            below.inspect(|below| self.found[below.slots.clone()].fill(None));
            at = self.after_spaces(end);
            (self.bytes.get(at) == Some(&b':')).then_some(())?;
            at = self.value(self.after_spaces(at + 1), below, depth)?;
            at = self.after_spaces(at);
            match self.bytes.get(at)? {
                b',' => at = self.after_spaces(at + 1),
                b'}' => return Some(at + 1),
                _ => return None,
            }
        }
    }

    fn array(&mut self, start: usize, selector: Option<&Selector>, depth: usize) -> Option<usize> {
        let elements = selector.map_or(&[][..], |selector| &selector.elements);
        let (mut at, mut index) = (self.after_spaces(start + 1), 0);
        if self.bytes.get(at) == Some(&b']') {
            return Some(at + 1);
        }
        loop {
            let below = elements.iter().find(|(wanted, _)| *wanted == index).map(|(_, below)| below);
            at = self.value(at, below, depth)?;
            at = self.after_spaces(at);
            match self.bytes.get(at)? {
                b',' => (at, index) = (self.after_spaces(at + 1), index + 1),
                b']' => return Some(at + 1),
                _ => return None,
            }
        }
    }

    /// Also returns whether the string has an escape sequence.
    #[inline(always)]
    fn string(&self, start: usize) -> Option<(usize, bool)> {
        let (mut at, mut is_escaped) = (start + 1, false);
        loop {
            at = self.next_special(at);
            match self.bytes.get(at)? {
                b'"' => return Some((at + 1, is_escaped)),
                b'\\' => (at, is_escaped) = (self.escape(at)?, true),
                _ => return None,
            }
        }
    }

    /// The next quote, backslash or control character, looked for in eight bytes at a time.
    #[inline(always)]
    fn next_special(&self, mut at: usize) -> usize {
        const ONES: u64 = u64::MAX / 255;
        // The lowest byte that is flagged is below the limit. Higher ones may be flagged by its borrow.
        let below = |word: u64, limit: u8| word.wrapping_sub(ONES * u64::from(limit)) & !word & (ONES << 7);
        while let Some(word) = self.bytes[at..].first_chunk() {
            let word = u64::from_le_bytes(*word);
            let equal = |byte: u8| below(word ^ (ONES * u64::from(byte)), 1);
            let flags = equal(b'"') | equal(b'\\') | below(word, b' ');
            if flags != 0 {
                return at + flags.trailing_zeros() as usize / 8;
            }
            at += 8;
        }
        at + self.bytes[at..].iter().take_while(|byte| !matches!(byte, b'"' | b'\\' | 0..b' ')).count()
    }

    fn escape(&self, at: usize) -> Option<usize> {
        let unit = |at: usize| match self.bytes.get(at..at + 6)? {
            [b'\\', b'u', digits @ ..] => {
                digits.iter().try_fold(0, |unit, digit| Some(unit * 16 + char::from(*digit).to_digit(16)?))
            }
            _ => None,
        };
        match self.bytes.get(at + 1)? {
            b'"' | b'\\' | b'/' | b'b' | b'f' | b'n' | b'r' | b't' => Some(at + 2),
            _ => match unit(at)? {
                0xd800..0xdc00 => matches!(unit(at + 6)?, 0xdc00..0xe000).then_some(at + 12),
                0xdc00..0xe000 => None,
                _ => Some(at + 6),
            },
        }
    }

    #[inline]
    fn number(&self, start: usize) -> Option<usize> {
        let is = |at: usize, byte: u8| self.bytes.get(at) == Some(&byte);
        let digits = |at: usize| {
            let count = self.bytes[at..].iter().take_while(|byte| byte.is_ascii_digit()).count();
            (count > 0).then_some(at + count)
        };
        let mut at = start + usize::from(is(start, b'-'));
        at = if is(at, b'0') { at + 1 } else { digits(at)? };
        if is(at, b'.') {
            at = digits(at + 1)?;
        }
        if is(at, b'e') || is(at, b'E') {
            let first = at + 1 + usize::from(is(at + 1, b'+') || is(at + 1, b'-'));
            at = digits(first).filter(|end| end - first <= 2)?;
        }
        (at - start <= NUMBER_BYTES_MAX).then_some(at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json::Value;
    use proptest::prelude::*;
    use proptest::sample::select;

    const PATHS: &[&str] = &["$", "$.a", "$.a.b", "$.b.a", "$.a[0]", "$.a[1].b", "$[0]", "$.é", "$.a.b.a", "$.a[*]"];

    fn documents() -> impl Strategy<Value = String> {
        let scalars: &[&str] = &[
            "null",
            "true",
            "false",
            "0",
            "-0",
            "-12",
            "1.50",
            "0.1",
            "1e5",
            "2E-07",
            "1e999",
            "01",
            "1.",
            "-",
            "\"\"",
            "18446744073709551616",
            "\"a string of some length\"",
            r#""a\"b\\""#,
            r#""\u00e9\ud83d\ude00""#,
            r#""\ud83d""#,
            r#""\ude00""#,
            r#""\x""#,
            "\"tab\there\"",
            "\"é\"",
        ];
        let value = select(scalars).prop_map(str::to_owned).prop_recursive(4, 24, 4, |inner| {
            let key = select(&["a", "a", "b", "b", "é", r"\u0061", "c"][..]);
            let member = (key, inner.clone()).prop_map(|(key, value)| format!("\"{key}\" :{value}"));
            prop_oneof![
                3 => prop::collection::vec(member, 0..4).prop_map(|members| format!("{{{} }}", members.join(",\n"))),
                1 => prop::collection::vec(inner, 0..3).prop_map(|elements| format!("[{}]", elements.join(", "))),
            ]
        });
        let damage =
            prop::option::weighted(0.3, (any::<prop::sample::Index>(), select(&["", ",", "}", "\"", " "][..])));
        (value, damage).prop_map(|(mut text, damage)| {
            if let Some((index, replacement)) = damage {
                let (at, old) = *index.get(&text.char_indices().collect::<Vec<_>>());
                text.replace_range(at..at + old.len_utf8(), replacement);
            }
            text
        })
    }

    fn parsed(path: &Path, text: &str) -> Option<Option<Value>> {
        let root = Value::parse(text).ok()?;
        Some(path.read(&root).unwrap().map(|value| value.into_owned()))
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(4000))]
        #[test]
        fn finds_what_the_parser_finds(text in documents(), chosen in prop::collection::vec(select(PATHS), 1..4)) {
            let paths: Vec<Path> = chosen.iter().map(|path| Path::parse(path).unwrap()).collect();
            if let Some(found) = Selector::of_value(&paths[0]).and_then(|selector| selector.value(&text)) {
                let value = found.map(|json| Value::parse(json).unwrap());
                prop_assert_eq!(parsed(&paths[0], &text), Some(value.clone()));
                if let Some(plain) = found.and_then(|json| plain_text(json, false)) {
                    prop_assert_eq!(plain, crate::scalar_functions::json::text_of(&value.unwrap()));
                }
            }
            let mut out = String::new();
            if let Some(pruned) = Selector::of_members(&paths).and_then(|all| all.prune(&text, &mut Vec::new(), &mut out)) {
                for path in &paths {
                    prop_assert_eq!(parsed(path, pruned), parsed(path, &text));
                }
            }
        }
    }

    #[test]
    fn ordinary_documents_need_no_parser() {
        let text = r#" {"id": 7, "a": {"x": [1.5e3, "\u00e9\n", null], "b": "found"}, "b": {"a": [true]}} "#;
        let paths = ["$.a.b", "$.b.a[0]"].map(|path| Path::parse(path).unwrap());
        let value = |path| Selector::of_value(path).unwrap().value(text);
        assert_eq!(paths.each_ref().map(value), [Some(Some("\"found\"")), Some(Some("true"))]);
        let mut out = String::new();
        let pruned = Selector::of_members(&paths).unwrap().prune(text, &mut Vec::new(), &mut out);
        assert_eq!(pruned, Some(r#"{"a":{"b":"found"},"b":{"a":[true]}}"#));
    }
}
