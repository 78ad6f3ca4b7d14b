//! The third argument of `TEXT_MATCH`: `key=value` pairs, separated by commas. Later pairs win.
//!
//! The planner prepends the options of the column's index, so a scan analyses text as the index does.

use crate::cast::shown;
use crate::error::{Error, Result};
use segfmt::side_index::{AnalyzerKind, TextOptions};
use std::collections::BTreeSet;

pub(super) const SLOP_MAX: u32 = 10_000;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Syntax {
    #[default]
    Classic,
    /// Phrases may contain wildcards.
    Complex,
    /// The whole query is one phrase.
    MatchPhrase,
}

#[derive(Debug, Default)]
pub(super) struct Options {
    pub column: TextOptions,
    pub syntax: Syntax,
    pub forbid_leading_wildcard: bool,
    pub prefix_match: bool,
    pub slop: u32,
}

impl Options {
    pub fn parse(pairs: &str) -> Result<Options> {
        let mut options = Options::default();
        for pair in pairs.split(',').filter(|pair| !pair.trim().is_empty()) {
            let set =
                pair.to_lowercase().split_once('=').and_then(|(key, value)| options.set(key.trim(), value.trim()));
            set.ok_or_else(|| {
                Error::Signature(format!(
                    "TEXT_MATCH does not support the option '{}'; it takes parser (CLASSIC, STANDARD, COMPLEX, \
                     MATCHPHRASE), defaultOperator, allowLeadingWildcard, phraseSlop, enablePrefixMatch, analyzer, \
                     caseSensitive, stopWordsInclude and stopWordsExclude",
                    shown(pair)
                ))
            })?;
        }
        Ok(options)
    }

    fn set(&mut self, key: &str, value: &str) -> Option<()> {
        let words = || value.split_whitespace().map(str::to_owned).collect();
        match (key, value) {
            ("parser", "classic" | "standard") => self.syntax = Syntax::Classic,
            ("parser", "complex") => self.syntax = Syntax::Complex,
            ("parser", "matchphrase") => self.syntax = Syntax::MatchPhrase,
            ("defaultoperator", "and" | "or") => self.column.and_by_default = value == "and",
            ("allowleadingwildcard", _) => self.forbid_leading_wildcard = !value.parse::<bool>().ok()?,
            ("phraseslop" | "slop", _) => self.slop = value.parse().ok().filter(|slop| *slop <= SLOP_MAX)?,
            ("enableprefixmatch", _) => self.prefix_match = value.parse().ok()?,
            ("wildcardphrases", _) => self.column.wildcard_phrases = value.parse().ok()?,
            ("analyzer", _) => self.column.analyzer.kind = AnalyzerKind::parse(value)?,
            ("casesensitive", _) => self.column.analyzer.case_sensitive = value.parse().ok()?,
            ("stopwordsinclude", _) => self.column.analyzer.added_stop_words = words(),
            ("stopwordsexclude", _) => self.column.analyzer.removed_stop_words = words(),
            _ => return None,
        }
        Some(())
    }
}

/// The options of an index as an argument of `TEXT_MATCH`.
pub fn format_options(options: &TextOptions) -> String {
    let words = |words: &BTreeSet<String>| words.iter().map(String::as_str).collect::<Vec<_>>().join(" ");
    format!(
        "analyzer={:?},caseSensitive={},stopWordsInclude={},stopWordsExclude={},defaultOperator={},wildcardPhrases={}",
        options.analyzer.kind,
        options.analyzer.case_sensitive,
        words(&options.analyzer.added_stop_words),
        words(&options.analyzer.removed_stop_words),
        if options.and_by_default { "AND" } else { "OR" },
        options.wildcard_phrases,
    )
}
