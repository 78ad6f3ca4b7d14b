//! Rewrites DataFusion's messages, which print Arrow types and Rust debug output, in SQL's terms.

use regex::Regex;
use std::sync::LazyLock;

/// Patterns and their replacements, applied in order.
const REWRITES: &[(&str, &str)] = &[
    (r#"\bUtf8\("(.*?)"\)"#, "'$1'"),
    (r"\b(?:U?Int\d+|Float\d+|Boolean|Utf8)\(([^()]*)\)", "$1"),
    (r"\bTimestampMillisecond\((\w+), None\)", "$1"),
    (r" FieldMetadata \{ inner: \{[^{}]*\} \}", ""),
    (r"\bgamay_param\(\d+, ?'.', ?([^()]*)\)", "$1"),
    (r"\bgamay_(cast|try_cast|decimal|day)\b", "$1"),
    (r"\bTimestamp\(\w+\)", "TIMESTAMP"),
    (r"\bUtf8\b", "STRING"),
    (r"\bU?Int64\b", "LONG"),
    (r"\bInt32\b", "INT"),
    (r"\bFloat64\b", "DOUBLE"),
    (r"\bFloat32\b", "FLOAT"),
    (r"\bLargeBinary\b", "BIG_DECIMAL"),
    (r"\bList\(([A-Z_]+)\)", "${1}_ARRAY"),
    (r"^(?:SQL error: )?ParserError\(.(.*).\)$", "$1"),
    (r"^(?:(?:Arrow|Schema|Cast|Invalid argument) error: )+", ""),
    (r"(?s)Unsupported (LIMIT|OFFSET) expression.*", "$1 must be a constant whole number"),
    (r"Unsupported ast node in sqltorel", "this kind of expression is not supported here"),
    (r"(?s).*Function '(\w+)' failed to match any signature.*", "wrong number or types of arguments for $1"),
    (r"(?s).*Failed to coerce arguments to satisfy a call to '(\w+)'.*", "wrong types of arguments for $1"),
    // The debug form of a struct, enum or list, and all after it. Its name says what the message is about.
    (r"(?s)\[?\b([A-Z][a-z]\w*)(?:\(| \{ ).*", "$1"),
    (r"(?s)\s*No function matches the given name.*", ""),
];

static COMPILED: LazyLock<Vec<(Regex, &str)>> = LazyLock::new(|| {
    REWRITES.iter().map(|(pattern, with)| (Regex::new(pattern).expect("the patterns are valid"), *with)).collect()
});

pub(super) fn without_internals(message: &str) -> String {
    COMPILED.iter().fold(message.to_owned(), |text, (pattern, with)| pattern.replace_all(&text, *with).into_owned())
}
