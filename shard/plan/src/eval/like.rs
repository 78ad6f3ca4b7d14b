//! SQL LIKE, compiled once: each pattern shape has the cheapest matcher that is linear in the text.

use crate::error::{Error, Result};
use crate::limits;
use crate::regex_size::RegexSize;
use arrow_buffer::{BooleanBuffer, BooleanBufferBuilder};
use memchr::memmem::Finder;
use regex::Regex;

/// A compiled LIKE pattern. `%` is any run of characters, line ends too, `_` is any one character.
#[derive(Debug, Clone)]
pub struct Like {
    matcher: Matcher,
}

#[derive(Debug, Clone)]
enum Matcher {
    All,
    Exact(String),
    Prefix(String),
    Suffix(String),
    Contains(Box<Finder<'static>>),
    /// Literal pieces between `%`: the first at the start, the last at the end, the others in order between them. Taking
    /// the leftmost place of each piece is right, because a later place leaves less room for those after it.
    Pieces {
        first: String,
        middle: Vec<Finder<'static>>,
        last: String,
    },
    Pattern(Regex),
}

#[derive(Debug, PartialEq)]
enum Token {
    Char(char),
    One,
    Many,
}

fn tokens(pattern: &str, escape: Option<char>) -> Result<Vec<Token>> {
    let mut out = Vec::new();
    let mut chars = pattern.chars();
    while let Some(c) = chars.next() {
        out.push(if Some(c) == escape {
            match chars.next() {
                Some(next) => Token::Char(next),
                None => {
                    return Err(Error::Signature(format!(
                        "LIKE pattern '{pattern}' ends with its escape character '{c}', which must precede a character"
                    )));
                }
            }
        } else {
            match c {
                '%' if out.last() == Some(&Token::Many) => continue,
                '%' => Token::Many,
                '_' => Token::One,
                c => Token::Char(c),
            }
        });
    }
    Ok(out)
}

impl Like {
    /// # Errors
    /// When the pattern ends in its escape character or is too large to compile.
    pub fn new(pattern: &str, escape: Option<char>, insensitive: bool) -> Result<Like> {
        limits::reserve(pattern.matches('%').count() * size_of::<Finder>() + pattern.len() * 2 * size_of::<Token>())?;
        let tokens = tokens(pattern, escape)?;
        let matcher = if insensitive || tokens.contains(&Token::One) {
            Matcher::Pattern(compile(pattern, &tokens, insensitive)?)
        } else {
            by_pieces(&tokens)
        };
        Ok(Like { matcher })
    }

    pub(super) fn regex_bytes(&self) -> Option<usize> {
        if let Matcher::Pattern(regex) = &self.matcher { Some(regex.as_str().len()) } else { None }
    }

    pub fn matches(&self, text: &str) -> bool {
        match &self.matcher {
            Matcher::Pattern(regex) => regex.is_match(text),
            _ => self.matches_bytes(text.as_bytes()) == Some(true),
        }
    }

    /// As [`Like::matches`] for UTF-8 that has not been validated. `None` if the pattern needs characters.
    pub fn matches_bytes<'t>(&self, text: &'t [u8]) -> Option<bool> {
        // Most texts differ in their first byte, which saves the call of memcmp.
        let starts = |prefix: &[u8]| prefix.first().is_none_or(|first| text.first() == Some(first) && text.starts_with(prefix));
        match &self.matcher {
            Matcher::All => Some(true),
            Matcher::Exact(s) => Some(text == s.as_bytes()),
            Matcher::Prefix(s) => Some(starts(s.as_bytes())),
            Matcher::Suffix(s) => Some(text.ends_with(s.as_bytes())),
            Matcher::Contains(piece) => Some(piece.find(text).is_some()),
            Matcher::Pieces { first, middle, last } => {
                let rest = starts(first.as_bytes()).then(|| &text[first.len()..]);
                // memcmp is slow on the dangling pointer of an empty string.
                let rest = if last.is_empty() { rest } else { rest.and_then(|rest| rest.strip_suffix(last.as_bytes())) };
                let after = |rest: &'t [u8], piece: &Finder<'_>| Some(&rest[piece.find(rest)? + piece.needle().len()..]);
                Some(rest.and_then(|rest| middle.iter().try_fold(rest, after)).is_some())
            }
            Matcher::Pattern(_) => None,
        }
    }

    /// Which of the texts that lie end to end in `data` match, where the pattern has a piece between two `%`: one search for the
    /// longest such piece goes through all of them.
    pub fn contained(&self, offsets: &[i32], data: &[u8]) -> Option<BooleanBuffer> {
        let piece: &Finder<'_> = match &self.matcher {
            Matcher::Contains(piece) => piece,
            Matcher::Pieces { middle, .. } => middle.iter().max_by_key(|piece| piece.needle().len())?,
            _ => return None,
        };
        let mut found = BooleanBufferBuilder::new(offsets.len() - 1);
        found.append_n(offsets.len() - 1, false);
        let (mut text, mut from) = (0, offsets[0] as usize);
        let end = offsets[offsets.len() - 1] as usize;
        while let Some(at) = piece.find(&data[from..end]) {
            let at = from + at;
            while offsets[text + 1] as usize <= at {
                text += 1;
            }
            // A match may reach into the next text, and then any later one in this text does too.
            let (start, stop) = (offsets[text] as usize, offsets[text + 1] as usize);
            let is_match = || self.matches_bytes(&data[start..stop]) == Some(true);
            let has_piece = at + piece.needle().len() <= stop;
            found.set_bit(text, has_piece && (matches!(self.matcher, Matcher::Contains(_)) || is_match()));
            text += 1;
            if text + 1 == offsets.len() {
                break;
            }
            from = offsets[text] as usize;
        }
        Some(found.finish())
    }

    /// The text that every match starts with, for index and zone pruning. Empty when there is none.
    pub fn prefix(&self) -> &str {
        match &self.matcher {
            Matcher::Exact(s) | Matcher::Prefix(s) | Matcher::Pieces { first: s, .. } => s,
            _ => "",
        }
    }

    /// The one text that matches, for patterns without wildcards.
    pub fn exact(&self) -> Option<&str> {
        match &self.matcher {
            Matcher::Exact(s) => Some(s),
            _ => None,
        }
    }
}

fn by_pieces(tokens: &[Token]) -> Matcher {
    let mut pieces = vec![String::new()];
    for token in tokens {
        match token {
            Token::Char(c) => pieces.last_mut().expect("starts with one piece").push(*c),
            Token::Many | Token::One => pieces.push(String::new()),
        }
    }
    let last = pieces.pop().unwrap_or_default();
    if pieces.is_empty() {
        return Matcher::Exact(last);
    }
    let middle = pieces.split_off(1);
    let mut middle: Vec<Finder<'static>> = middle.iter().map(|piece| Finder::new(piece).into_owned()).collect();
    let first = pieces.pop().unwrap_or_default();
    match (first.is_empty(), middle.len(), last.is_empty()) {
        (true, 0, true) => Matcher::All,
        (false, 0, true) => Matcher::Prefix(first),
        (true, 0, false) => Matcher::Suffix(last),
        (true, 1, true) => match middle.pop() {
            Some(piece) => Matcher::Contains(Box::new(piece)),
            None => Matcher::All,
        },
        _ => Matcher::Pieces { first, middle, last },
    }
}

fn compile(pattern: &str, tokens: &[Token], insensitive: bool) -> Result<Regex> {
    let mut source = String::from(if insensitive { r"(?si)\A" } else { r"(?s)\A" });
    let mut buffer = [0; 4];
    for token in tokens {
        match token {
            Token::Char(c) => source.push_str(&regex::escape(c.encode_utf8(&mut buffer))),
            Token::One => source.push('.'),
            Token::Many => source.push_str(".*?"),
        }
    }
    source.push_str(r"\z");
    RegexSize::reserve(&source)?;
    Regex::new(&source).map_err(|e| Error::Signature(format!("LIKE pattern '{pattern}' is too large: {e}")))
}
