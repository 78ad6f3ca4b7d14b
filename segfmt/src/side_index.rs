//! Specifications of the indexes that servers build beside a segment. Segment files do not contain them.

use std::collections::BTreeSet;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SideIndexSpec {
    pub column: String,
    pub kind: IndexKind,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum IndexKind {
    Json(JsonOptions),
    Text(TextOptions),
    /// `granularity` is one of [`GRANULARITIES`].
    Timestamp {
        granularity: &'static str,
    },
    H3 {
        resolution: u8,
    },
    Vector(VectorOptions),
}

/// Finest first.
pub const GRANULARITIES: [&str; 9] =
    ["MILLISECOND", "SECOND", "MINUTE", "HOUR", "DAY", "WEEK", "MONTH", "QUARTER", "YEAR"];

impl IndexKind {
    pub const NAMES: [&str; 5] = ["json", "text", "timestamp", "h3", "vector"];

    /// As in table configs and `skipIndexes`.
    pub fn name(&self) -> &'static str {
        match self {
            IndexKind::Json(_) => "json",
            IndexKind::Text(_) => "text",
            IndexKind::Timestamp { .. } => "timestamp",
            IndexKind::H3 { .. } => "h3",
            IndexKind::Vector(_) => "vector",
        }
    }
}

/// Which values are indexed. Queries scan for the others.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct JsonOptions {
    pub max_levels: Option<usize>,
    pub max_value_length: Option<usize>,
    pub exclude_arrays: bool,
    pub include_paths: Vec<String>,
    pub exclude_paths: Vec<String>,
    pub exclude_fields: Vec<String>,
    /// Patterns such as `a.*.c` and `a.**`.
    pub index_paths: Vec<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TextOptions {
    pub analyzer: AnalyzerOptions,
    pub and_by_default: bool,
    /// `*ache pin*` is a phrase.
    pub wildcard_phrases: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AnalyzerOptions {
    pub kind: AnalyzerKind,
    pub case_sensitive: bool,
    pub added_stop_words: BTreeSet<String>,
    pub removed_stop_words: BTreeSet<String>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum AnalyzerKind {
    #[default]
    Standard,
    English,
    Simple,
    Whitespace,
    Keyword,
}

impl AnalyzerKind {
    /// Accepts a short name or the name of Lucene's class.
    pub fn parse(name: &str) -> Option<AnalyzerKind> {
        Some(match name.rsplit('.').next()?.to_ascii_lowercase().trim_end_matches("analyzer") {
            "standard" | "caseawarestandard" => AnalyzerKind::Standard,
            "english" => AnalyzerKind::English,
            "simple" => AnalyzerKind::Simple,
            "whitespace" => AnalyzerKind::Whitespace,
            "keyword" => AnalyzerKind::Keyword,
            _ => return None,
        })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct VectorOptions {
    pub dimension: usize,
    pub metric: Metric,
    /// HNSW's M.
    pub connections: usize,
    pub ef_construction: usize,
    pub ef_search: usize,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Metric {
    #[default]
    Cosine,
    Euclidean,
    InnerProduct,
}

impl Metric {
    pub fn parse(name: &str) -> Option<Metric> {
        Some(match name.to_ascii_uppercase().as_str() {
            "COSINE" => Metric::Cosine,
            "EUCLIDEAN" | "L2" => Metric::Euclidean,
            "INNER_PRODUCT" | "DOT_PRODUCT" => Metric::InnerProduct,
            _ => return None,
        })
    }

    pub fn name(self) -> &'static str {
        match self {
            Metric::Cosine => "COSINE",
            Metric::Euclidean => "EUCLIDEAN",
            Metric::InnerProduct => "INNER_PRODUCT",
        }
    }
}
