//! Splits text into terms, like the Lucene analyzers of the same names.

use segfmt::side_index::{AnalyzerKind, AnalyzerOptions};
use std::borrow::Cow;
use unicode_segmentation::UnicodeSegmentation;

/// Longer words are split.
const WORD_BYTES_MAX: usize = 16 << 10;
/// Positions between the values of a multi-value row, so that a phrase stays within one value.
const VALUE_GAP: u32 = 100;

/// Pinot's default list, sorted.
const STOP_WORDS: [&str; 35] = [
    "a", "an", "and", "are", "as", "at", "be", "but", "by", "for", "if", "in", "into", "is", "it", "no", "not", "of",
    "on", "or", "such", "than", "that", "the", "their", "then", "there", "these", "they", "this", "those", "to", "was",
    "will", "with",
];

/// A position and a term. Stop words leave gaps in the positions.
pub type Token<'a> = (u32, Cow<'a, str>);

#[derive(Debug, Clone)]
pub struct Analyzer(AnalyzerOptions);

impl Analyzer {
    /// Word boundaries and case mappings depend on these, so stored indexes do too.
    pub const UNICODE_VERSIONS: ((u64, u64, u64), (u8, u8, u8)) =
        (unicode_segmentation::UNICODE_VERSION, char::UNICODE_VERSION);

    pub fn new(options: AnalyzerOptions) -> Analyzer {
        Analyzer(options)
    }

    pub(crate) fn options(&self) -> &AnalyzerOptions {
        &self.0
    }

    pub(super) fn ignores_case(&self) -> bool {
        !self.0.case_sensitive && !matches!(self.0.kind, AnalyzerKind::Whitespace | AnalyzerKind::Keyword)
    }

    pub(super) fn normalize<'a>(&self, word: &'a str) -> Cow<'a, str> {
        if self.ignores_case() { lowercase(word) } else { Cow::Borrowed(word) }
    }

    /// Visits the tokens of the values of one row.
    pub fn tokenize<'a>(&self, values: impl IntoIterator<Item = &'a str>, visit: &mut dyn FnMut(Token<'a>)) {
        let mut position = 0u32;
        for value in values {
            let mut add = |mut rest: &'a str| {
                while !rest.is_empty() {
                    let word;
                    (word, rest) = rest.split_at(rest.floor_char_boundary(WORD_BYTES_MAX));
                    if let Some(term) = self.term(word) {
                        visit((position, term));
                    }
                    position = position.saturating_add(1);
                }
            };
            match self.0.kind {
                AnalyzerKind::Standard | AnalyzerKind::English => value.unicode_words().for_each(add),
                AnalyzerKind::Simple => value.split(|c: char| !c.is_alphabetic()).for_each(add),
                AnalyzerKind::Whitespace => value.split_whitespace().for_each(add),
                AnalyzerKind::Keyword => add(value),
            }
            position = position.saturating_add(VALUE_GAP);
        }
    }

    fn term<'a>(&self, word: &'a str) -> Option<Cow<'a, str>> {
        let (options, lower) = (&self.0, lowercase(word));
        let has_defaults = matches!(options.kind, AnalyzerKind::Standard | AnalyzerKind::English);
        let is_listed =
            (has_defaults && STOP_WORDS.binary_search(&&*lower).is_ok()) || options.added_stop_words.contains(&*lower);
        if is_listed && !options.removed_stop_words.contains(&*lower) {
            return None;
        }
        let term = if self.ignores_case() { lower } else { Cow::Borrowed(word) };
        Some(match options.kind {
            AnalyzerKind::English => frostem::Stemmer::new(frostem::Algorithm::English).stem(&term).into_owned().into(),
            _ => term,
        })
    }
}

/// Character by character, so that the result for a prefix is a prefix of the result.
fn lowercase(word: &str) -> Cow<'_, str> {
    if word.bytes().all(|byte| byte.is_ascii() && !byte.is_ascii_uppercase()) {
        return Cow::Borrowed(word);
    }
    word.chars().filter_map(|c| c.to_lowercase().next()).collect()
}
