//! One pass over a statement's tokens: its shape, and the literals that may be parameters (E-3).
//!
//! Two queries of one shape differ in literals only, and those are of the same kinds: an INT is not a LONG, a fraction is
//! no integer. An IN list of one kind is one literal, so that its length is no part of the shape.

use crate::lexer::{Kind, Token};
use shard_plan::Scalar;
use std::borrow::Cow;
use std::collections::HashMap;

/// What is left of a statement, and what was taken out.
#[derive(Debug, Clone, PartialEq)]
pub struct Shape<'s> {
    /// The shape behind what else a plan depends on.
    key: Vec<u8>,
    literals: Vec<Literal<'s>>,
    values: Vec<Value<'s>>,
}

/// A literal of the text, or all of an IN list: the place of its values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Literal<'s> {
    start: usize,
    end: usize,
    list: bool,
    /// As a `numeric`, `1.50` is not `1.5`.
    written: &'s str,
}

/// A value as the text has it.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Value<'s> {
    Int(i32),
    Long(i64),
    Double(f64),
    /// What stands between the quotes: one of the text is doubled.
    Text(&'s str),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Class {
    Int,
    Long,
    /// With a minus it is an INT.
    LeastInt,
    Double,
    Text,
    /// See [`has_sub_millisecond`].
    PreciseTime,
    /// As a LIKE pattern it is an error, which only planning finds.
    OpenEscape,
}

/// What a literal is to a cached plan.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Role {
    /// Its value is part of the plan.
    Fixed,
    Parameter,
    /// It must be written like the literal with this number, whose parameter stands for both.
    SameAs(u32),
    /// A LIMIT, with the number of its OFFSET. [`Shape::page_end`] is part of the plan.
    Limit(Option<u32>),
}

/// Stands in a key where a literal is a parameter; no UTF-8 text and no [`Class`] has it.
const PARAMETER: u8 = 0xff;
/// Precedes the text of a literal in a key.
const WRITTEN: u8 = 0xfe;
/// Precedes the number of the literal that another one must equal.
const SAME_AS: u8 = 0xfd;
/// Precedes the end of a page.
const PAGE_END: u8 = 0xfc;
/// Pages that end before the first of these rows share a plan, and one that ends after the last has its own.
const PAGE_ENDS: std::ops::RangeInclusive<u64> = 64..=1 << 16;

impl<'s> Shape<'s> {
    /// `key` holds everything besides the text that a plan depends on, table versions excepted.
    pub fn of(sql: &'s str, tokens: &[Token], mut key: Vec<u8>) -> Shape<'s> {
        key.reserve(sql.len() + tokens.len() + 16);
        key.push(PARAMETER);
        let (mut literals, mut values) = (Vec::with_capacity(8), Vec::with_capacity(8));
        let mut at = 0;
        // Where the text of tokens begins that stand one space apart: it is copied at once.
        let mut copied: Option<usize> = None;
        while let Some(token) = tokens.get(at) {
            let start = values.len();
            if token.is_mark(b'(')
                && let Some((class, next)) = in_list(sql, tokens, at, &mut values)
            {
                key.extend_from_slice(&[b'(', 0, b'*', class as u8, b')', b' ']);
                let written = &sql[token.start..tokens[next - 1].end];
                literals.push(Literal { start, end: values.len(), list: true, written });
                at = next;
                continue;
            }
            let value = if matches!(token.kind, Kind::Text | Kind::Number) { value(sql, token) } else { None };
            match value {
                Some(value) => {
                    key.extend_from_slice(&[0, b'?', value.class() as u8, b' ']);
                    values.push(value);
                    literals.push(Literal { start, end: start + 1, list: false, written: token.text(sql) });
                }
                None => {
                    let from = copied.take().unwrap_or(token.start);
                    let next = tokens.get(at + 1);
                    let goes_on = next.is_some_and(|next| {
                        next.start == token.end + 1
                            && sql.as_bytes()[token.end] == b' '
                            && !matches!(next.kind, Kind::Text | Kind::Number | Kind::Mark(b'('))
                    });
                    if goes_on {
                        copied = Some(from);
                    } else {
                        key.extend_from_slice(&sql.as_bytes()[from..token.end]);
                        key.push(b' ');
                    }
                }
            }
            at += 1;
        }
        Shape { key, literals, values }
    }

    /// Tells shapes apart by properties of their strings. `flags` gives those of one string as bits.
    pub fn refine(&mut self, flags: impl Fn(&str) -> u8) {
        for literal in &self.literals {
            let of_value = |value: &Value<'_>| if let Value::Text(text) = value { flags(text) } else { 0 };
            self.key.push(self.values[literal.start..literal.end].iter().map(of_value).fold(0, |all, one| all | one));
        }
    }

    pub fn key(&self) -> &[u8] {
        &self.key
    }

    pub fn literals(&self) -> usize {
        self.literals.len()
    }

    /// The value of a literal that is no IN list.
    pub fn one(&self, literal: usize) -> Option<Value<'s>> {
        self.literals.get(literal).filter(|literal| !literal.list).map(|literal| self.values[literal.start])
    }

    /// The text of a literal, or of an IN list with its brackets.
    pub fn written(&self, literal: usize) -> &'s str {
        self.literals[literal].written
    }

    /// The values of an IN list, signs applied.
    pub fn list(&self, literal: usize) -> Option<&[Value<'s>]> {
        self.literals
            .get(literal)
            .filter(|literal| literal.list)
            .map(|literal| &self.values[literal.start..literal.end])
    }

    /// The sum of a LIMIT and its OFFSET, rounded up to a power of two. `None` for no rows, or too many.
    pub fn page_end(&self, limit: u32, offset: Option<u32>) -> Option<u64> {
        let rows = |literal: u32| match self.one(literal as usize)? {
            Value::Int(rows) => u64::try_from(rows).ok(),
            _ => None,
        };
        let end = rows(limit).filter(|rows| *rows > 0)? + offset.map_or(Some(0), rows)?;
        Some(end.max(*PAGE_ENDS.start()).next_power_of_two()).filter(|end| PAGE_ENDS.contains(end))
    }

    /// Calls `look` with the key and the values of the literals that are no parameters.
    pub(crate) fn with_fixed<T>(&mut self, roles: &[Role], look: impl FnOnce(&[u8]) -> T) -> T {
        let shape = self.key.len();
        for ((at, literal), role) in (0..).zip(&self.literals).zip(roles) {
            match *role {
                Role::Fixed => {}
                Role::Limit(offset) => {
                    let end = self.page_end(at, offset).unwrap_or(0);
                    self.key.extend([PAGE_END].into_iter().chain(end.to_le_bytes()));
                    continue;
                }
                Role::Parameter => {
                    self.key.push(PARAMETER);
                    continue;
                }
                Role::SameAs(other) => {
                    let is_same =
                        self.literals.get(other as usize).is_some_and(|other| other.written == literal.written);
                    self.key.extend([SAME_AS, u8::from(is_same)].into_iter().chain(other.to_le_bytes()));
                    continue;
                }
            }
            self.key.push(u8::from(literal.list));
            self.key.extend_from_slice(&(literal.end - literal.start).to_le_bytes());
            let values = &self.values[literal.start..literal.end];
            if values.iter().any(|value| matches!(value, Value::Double(_))) {
                self.key.push(WRITTEN);
                self.key.extend_from_slice(&literal.written.len().to_le_bytes());
                self.key.extend_from_slice(literal.written.as_bytes());
                continue;
            }
            for value in values {
                self.key.push(value.class() as u8);
                match value {
                    Value::Int(v) => self.key.extend_from_slice(&v.to_le_bytes()),
                    Value::Long(v) => self.key.extend_from_slice(&v.to_le_bytes()),
                    Value::Double(v) => self.key.extend_from_slice(&v.to_le_bytes()),
                    Value::Text(v) => {
                        self.key.extend_from_slice(&v.len().to_le_bytes());
                        self.key.extend_from_slice(v.as_bytes());
                    }
                }
            }
        }
        let found = look(&self.key);
        self.key.truncate(shape);
        found
    }
}

/// Where each literal stands (line and column), by its number. An IN list stands where its first value does.
pub fn places(sql: &str, tokens: &[Token]) -> HashMap<(u64, u64), u32> {
    let mut places = HashMap::new();
    let mut cursor = Cursor { sql, offset: 0, line: 1, column: 1 };
    let (mut at, mut ordinal, mut values) = (0, 0u32, Vec::new());
    while at < tokens.len() {
        if let Some((_, next)) = in_list(sql, tokens, at, &mut values) {
            let first = tokens[at..next].iter().find(|t| matches!(t.kind, Kind::Number | Kind::Text));
            if let Some(first) = first {
                places.insert(cursor.at(first.start), ordinal);
            }
            ordinal += 1;
            at = next;
            continue;
        }
        if let Some(next) = mixed_list(sql, tokens, at) {
            // No parameters: the first value of a list stands for all of it.
            ordinal += tokens[at..next].iter().filter(|token| value(sql, token).is_some()).count() as u32;
            at = next;
            continue;
        }
        if value(sql, &tokens[at]).is_some() {
            places.insert(cursor.at(tokens[at].start), ordinal);
            ordinal += 1;
        }
        at += 1;
    }
    places
}

struct Cursor<'s> {
    sql: &'s str,
    offset: usize,
    line: u64,
    column: u64,
}

impl Cursor<'_> {
    /// Offsets ascend.
    fn at(&mut self, offset: usize) -> (u64, u64) {
        for c in self.sql[self.offset..offset].chars() {
            if c == '\n' {
                self.line += 1;
                self.column = 1;
            } else {
                self.column += 1;
            }
        }
        self.offset = offset;
        (self.line, self.column)
    }
}

impl Value<'_> {
    fn class(&self) -> Class {
        match self {
            Value::Int(_) => Class::Int,
            Value::Long(0x8000_0000) => Class::LeastInt,
            Value::Long(_) => Class::Long,
            Value::Double(_) => Class::Double,
            Value::Text(text) if has_sub_millisecond(text) => Class::PreciseTime,
            Value::Text(text) if text.ends_with('\\') => Class::OpenEscape,
            Value::Text(_) => Class::Text,
        }
    }

    /// The number with a minus before it.
    pub fn negated(self) -> Option<Self> {
        Some(match self {
            Value::Int(v) => Value::Int(v.checked_neg()?),
            Value::Long(v) => Value::Long(v.checked_neg()?),
            Value::Double(v) => Value::Double(segfmt::value::normalize_f64(-v)),
            Value::Text(_) => return None,
        })
    }

    pub fn scalar(self) -> Scalar {
        match self {
            Value::Int(v) => Scalar::Int(v),
            Value::Long(v) => Scalar::Long(v),
            Value::Double(v) => Scalar::Double(v),
            Value::Text(v) => Scalar::String(unquoted(v).into()),
        }
    }
}

/// A text without the doubling of its quotes.
pub fn unquoted(text: &str) -> Cow<'_, str> {
    if text.contains('\'') { Cow::Owned(text.replace("''", "'")) } else { Cow::Borrowed(text) }
}

/// Whether the string, read as a time, lies between two milliseconds. Comparisons with it need a plan of their own.
pub fn has_sub_millisecond(text: &str) -> bool {
    text.len() > 16
        && text.split_once(['.', ',']).is_some_and(|(whole, fraction)| {
            whole.contains(':') && fraction.bytes().take_while(u8::is_ascii_digit).skip(3).any(|digit| digit != b'0')
        })
}

/// The value of a numeric literal whose type is DOUBLE. One with too many digits or out of range is a BIG_DECIMAL.
pub fn double_literal(text: &str) -> Option<f64> {
    let mantissa = text.split(['e', 'E']).next()?;
    let digits = mantissa.bytes().filter(u8::is_ascii_digit).skip_while(|b| *b == b'0').count();
    let is_double = mantissa.len() < text.len() || (text.contains('.') && digits <= 15);
    text.parse::<f64>().ok().filter(|value| is_double && value.is_finite() && (*value != 0.0 || digits == 0))
}

/// A token that is a literal whose value we can hold exactly as the planner does.
fn value<'s>(sql: &'s str, token: &Token) -> Option<Value<'s>> {
    match token.kind {
        Kind::Text => Some(Value::Text(&sql[token.start + 1..token.end - 1])),
        Kind::Number => {
            let text = token.text(sql);
            if let Ok(v) = text.parse::<i64>() {
                return Some(i32::try_from(v).map_or(Value::Long(v), Value::Int));
            }
            double_literal(text).map(|v| Value::Double(segfmt::value::normalize_f64(v)))
        }
        _ => None,
    }
}

/// `IN ( literal , literal ... )` whose bracket is at `open`: adds the values, and says their class and which token follows.
fn in_list<'s>(sql: &'s str, tokens: &[Token], open: usize, values: &mut Vec<Value<'s>>) -> Option<(Class, usize)> {
    if open == 0 || !tokens[open].is_mark(b'(') || !tokens[open - 1].is_word(sql, "IN") {
        return None;
    }
    let before = values.len();
    let found = list_values(sql, tokens, open + 1, values).filter(|_| values.len() - before > 1);
    if found.is_none() {
        values.truncate(before);
    }
    found
}

/// The token behind an IN list of several elements, whose bracket is at `open`; `None` when it is a subquery.
fn mixed_list(sql: &str, tokens: &[Token], open: usize) -> Option<usize> {
    let is_list = open > 0 && tokens[open].is_mark(b'(') && tokens[open - 1].is_word(sql, "IN");
    let first = tokens.get(open + 1).filter(|_| is_list)?;
    if ["SELECT", "WITH", "VALUES"].iter().any(|word| first.is_word(sql, word)) {
        return None;
    }
    let (mut depth, mut several) = (0, false);
    for (at, token) in tokens.iter().enumerate().skip(open) {
        match token.kind {
            Kind::Mark(b'(') => depth += 1,
            Kind::Mark(b')') if depth == 1 => return several.then_some(at + 1),
            Kind::Mark(b')') => depth -= 1,
            Kind::Mark(b',') => several |= depth == 1,
            _ => {}
        }
    }
    None
}

fn list_values<'s>(
    sql: &'s str,
    tokens: &[Token],
    mut at: usize,
    values: &mut Vec<Value<'s>>,
) -> Option<(Class, usize)> {
    let mut widest: Option<Class> = None;
    loop {
        let negative = tokens.get(at)?.is_mark(b'-');
        at += usize::from(negative);
        let value = value(sql, tokens.get(at)?)?;
        let class = value.class();
        widest = match widest {
            None => Some(class),
            // Texts and numbers do not mix.
            Some(known) if (known >= Class::Text) != (class >= Class::Text) => return None,
            Some(known) => Some(known.max(class)),
        };
        values.push(if negative { value.negated()? } else { value });
        at += 1;
        match tokens.get(at)?.kind {
            Kind::Mark(b',') => at += 1,
            Kind::Mark(b')') => return Some((widest?, at + 1)),
            _ => return None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lexer::tokens;

    fn of(sql: &str) -> Shape<'_> {
        Shape::of(sql, &tokens(sql).unwrap(), Vec::new())
    }

    #[test]
    fn white_space_comments_and_values_do_not_matter() {
        let a = of("SELECT a FROM t WHERE x = 5 AND s IN ('a', 'b')");
        let b = of("SELECT  a /* c */ FROM t\nWHERE x=77 AND s IN('q','r','s') -- end");
        assert_eq!(a.key(), b.key());
        assert_eq!((b.literals(), b.one(0), b.one(1)), (2, Some(Value::Int(77)), None));
        assert_eq!(b.list(1).unwrap(), ["q", "r", "s"].map(Value::Text));
    }

    #[test]
    fn the_form_of_the_text_does_not_matter() {
        let shapes = [
            "SELECT a , b FROM t WHERE f ( x ) > 1",
            "SELECT a,b  FROM t\tWHERE f(x)>1",
            "SELECT a , b FROM t/**/WHERE f (x)>  1",
        ];
        let keys = shapes.map(|sql| of(sql).key().to_vec());
        assert!(keys[0] == keys[1] && keys[1] == keys[2], "{keys:?}");
        assert!(keys[0].starts_with(b"\xffSELECT a , b FROM t WHERE f ( x ) > \0?"));
    }

    #[test]
    fn kinds_matter() {
        for (a, b) in
            [("x = 5", "x = 5.5"), ("x = 5", "x = 5000000000"), ("x = 5", "x = '5'"), ("x IN (1, 2)", "x IN (1, 2.5)")]
        {
            assert_ne!(of(a).key(), of(b).key(), "{a} / {b}");
        }
        assert_ne!(of("x = 5").key(), of("y = 5").key());
    }

    #[test]
    fn fixed_values_are_told_apart() {
        let role = |is_param: &bool| if *is_param { Role::Parameter } else { Role::Fixed };
        let key =
            |sql, is_param: &[bool]| of(sql).with_fixed(&is_param.iter().map(role).collect::<Vec<_>>(), <[u8]>::to_vec);
        let tied = |sql| of(sql).with_fixed(&[Role::Parameter, Role::SameAs(0)], <[u8]>::to_vec);
        assert!(tied("x + 5, x + 5") == tied("x + 7, x + 7") && tied("x + 5, x + 5") != tied("x + 5, x + 7"));
        assert_eq!(key("x = 5 LIMIT 10", &[true, false]), key("x = 7 LIMIT 10", &[true, false]));
        assert_ne!(key("x = 5 LIMIT 10", &[true, false]), key("x = 5 LIMIT 11", &[true, false]));
        assert_ne!(key("x = 5 LIMIT 10", &[true, false]), key("x = 5 LIMIT 10", &[false, true]));
        assert_ne!(key("f('a', 'bc')", &[false; 2]), key("f('ab', 'c')", &[false; 2]));
        assert_ne!(key("x IN (1, 2)", &[false]), key("x IN (1, 2, 3)", &[false]));
    }

    #[test]
    fn places_are_those_of_the_parser() {
        let sql = "SELECT 1\n WHERE é = -2 AND z IN (-3, 4)";
        let places = places(sql, &tokens(sql).unwrap());
        assert_eq!(places.get(&(1, 8)), Some(&0));
        assert_eq!(places.get(&(2, 13)), Some(&1));
        assert_eq!(places.get(&(2, 26)), Some(&2));
        assert_eq!(of(sql).list(2).unwrap(), [Value::Int(-3), Value::Int(4)]);
    }

    #[test]
    fn a_list_that_is_no_literal_has_no_places() {
        // The second value has more digits than a DOUBLE of the text holds for sure.
        let sql = "x IN (1.5, -0.30000000000000004) AND y IN (3, abs(-4)) AND z = 5 AND w IN (SELECT 6)";
        let places = places(sql, &tokens(sql).unwrap());
        assert_eq!(places.len(), 2);
        let z = places[&(1, sql.find("= 5").unwrap() as u64 + 3)];
        assert_eq!(of(sql).one(z as usize), Some(Value::Int(5)));
    }
}
