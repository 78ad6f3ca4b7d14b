//! Translates PostgreSQL's regular expressions. What has no exact counterpart is refused.

use std::iter::Peekable;
use std::str::Chars;

const REPEAT_MAX: u32 = 255;
const ALPHANUMERIC: &str = r"\p{Alphabetic}\p{Nd}";

/// A pattern in the syntax of the regex crate, and what decides which of several matches PostgreSQL takes.
#[derive(Debug, Default)]
pub(super) struct Translated {
    pub source: String,
    pub has_alternatives: bool,
    pub has_greedy: bool,
    pub has_lazy: bool,
    pub groups: usize,
}

type Input<'a> = Peekable<Chars<'a>>;

/// An error names what is not supported.
pub(super) fn translate(pattern: &str, ignores_case: bool) -> Result<Translated, &'static str> {
    let (pattern, ignores_case) = pattern.strip_prefix("(?i)").map_or((pattern, ignores_case), |rest| (rest, true));
    let mut out = Translated { source: if ignores_case { "(?si)" } else { "(?s)" }.to_owned(), ..Default::default() };
    let (mut input, mut has_operand) = (pattern.chars().peekable(), false);
    while let Some(c) = input.next() {
        let is_bound = c == '{' && input.peek().is_some_and(char::is_ascii_digit);
        if is_bound || matches!(c, '*' | '+' | '?') {
            if !std::mem::take(&mut has_operand) {
                return Err("a quantifier without an operand");
            }
            let quantifier = if is_bound { bound(&mut input)? } else { c.to_string() };
            out.source.push_str(&quantifier);
            let is_lazy = input.next_if_eq(&'?').is_some();
            out.source.extend(is_lazy.then_some('?'));
            if !is_bound || quantifier.contains(',') {
                *(if is_lazy { &mut out.has_lazy } else { &mut out.has_greedy }) = true;
            }
            continue;
        }
        has_operand = !matches!(c, '(' | '|' | '^' | '$');
        match c {
            '(' if input.next_if_eq(&'?').is_some() => {
                input.next_if_eq(&':').ok_or("look-around or an embedded option")?;
                out.source.push_str("(?:");
            }
            '(' | ')' | '|' | '^' | '$' | '.' => {
                out.groups += usize::from(c == '(');
                out.has_alternatives |= c == '|';
                out.source.push(c);
            }
            '[' => out.source.push_str(&bracket(&mut input)?),
            '\\' => match input.peek().copied().and_then(assertion) {
                Some(assertion) => {
                    input.next();
                    has_operand = false;
                    out.source.push_str(assertion);
                }
                None => out.source.push_str(&escape(&mut input)?),
            },
            c => out.source.push_str(&literal(c)),
        }
    }
    Ok(out)
}

fn literal(c: char) -> String {
    regex::escape(c.encode_utf8(&mut [0; 4]))
}

fn bound(input: &mut Input) -> Result<String, &'static str> {
    let text: String = std::iter::from_fn(|| input.next_if(|c| c.is_ascii_digit() || *c == ',')).collect();
    let fits = |count: &str| count.is_empty() || count.parse::<u32>().is_ok_and(|count| count <= REPEAT_MAX);
    let is_valid = input.next() == Some('}') && text.split(',').all(fits);
    is_valid.then(|| format!("{{{text}}}")).ok_or("this repetition count")
}

fn assertion(escaped: char) -> Option<&'static str> {
    Some(match escaped {
        'y' => r"\b",
        'Y' => r"\B",
        'm' => r"\b{start}",
        'M' => r"\b{end}",
        'A' => r"\A",
        'Z' => r"\z",
        _ => return None,
    })
}

fn escape(input: &mut Input) -> Result<String, &'static str> {
    Ok(match input.next().ok_or("a backslash at the end")? {
        'd' => "[0-9]".to_owned(),
        'D' => "[^0-9]".to_owned(),
        'w' => format!("[{ALPHANUMERIC}_]"),
        'W' => format!("[^{ALPHANUMERIC}_]"),
        's' => SPACES.to_owned(),
        'S' => format!("[^{SPACES}]"),
        c @ ('n' | 'r' | 't' | 'f' | 'v') => format!("\\{c}"),
        c if c.is_alphanumeric() => return Err("a back-reference or this escape"),
        c => literal(c),
    })
}

/// White space without the no-break spaces.
const SPACES: &str = r"[\s--[\xA0\u2007\u202F]]";

/// A bracket expression after its `[`.
fn bracket(input: &mut Input) -> Result<String, &'static str> {
    const UNCLOSED: &str = "an unclosed bracket";
    let mut out = if input.next_if_eq(&'^').is_some() { "[^" } else { "[" }.to_owned();
    let start = out.len();
    loop {
        match input.next().ok_or(UNCLOSED)? {
            ']' if out.len() > start => return Ok(out + "]"),
            '[' if input.peek().is_some_and(|c| matches!(c, '.' | '=')) => return Err("a collating element"),
            '[' if input.next_if_eq(&':').is_some() => {
                let name: String = input.by_ref().take_while(|c| *c != ']').collect();
                out.push_str(match name.as_str() {
                    "alpha:" => r"[\p{Alphabetic}\p{Nd}--0-9]",
                    "alnum:" => ALPHANUMERIC,
                    "digit:" => "[0-9]",
                    "xdigit:" => "[0-9a-fA-F]",
                    "upper:" => r"\p{Uppercase}",
                    "lower:" => r"\p{Lowercase}",
                    "space:" => SPACES,
                    _ => return Err("this character class"),
                });
            }
            '\\' => out.push_str(&escape(input)?),
            '-' if out.len() > start && input.peek() != Some(&']') => {
                if out.ends_with([']', '}', '-']) || input.peek() == Some(&'-') {
                    return Err("this range");
                }
                out.push('-');
            }
            c => out.push_str(&literal(c)),
        }
    }
}
