//! Reads the JSON, text, timestamp, H3 and vector indexes of a table config, in all of Pinot's forms.
//!
//! An index that cannot be built is reported but does not invalidate the config, because stored configs may have one.

use crate::column_specs::is_enabled;
use crate::table_name::abbreviate;
use crate::{Schema, TableConfig};
use segfmt::DataType;
use segfmt::side_index::{
    AnalyzerKind, AnalyzerOptions, GRANULARITIES, IndexKind, JsonOptions, Metric, SideIndexSpec, TextOptions,
    VectorOptions,
};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

const DEFAULT_RESOLUTION: usize = 5;

impl TableConfig {
    /// The indexes that servers build beside each segment, ordered by column and kind.
    pub fn side_indexes(&self, schema: &Schema) -> Vec<SideIndexSpec> {
        self.index_requests().filter_map(|request| request.spec(schema).ok()).collect()
    }

    /// For each requested index that is not built, its config key and the reason.
    pub fn side_index_problems(&self, schema: &Schema) -> Vec<(String, String)> {
        let problem = |request: Request<'_>| {
            let reason = request.spec(schema).err()?;
            let message = format!("no {} index is built on {}: {reason}", request.kind, abbreviate(request.column));
            Some((request.key, message))
        };
        self.index_requests().filter_map(problem).collect()
    }

    /// Of two requests for one index, the newer form wins.
    fn index_requests(&self) -> impl Iterator<Item = Request<'_>> {
        let mut requests = Vec::new();
        let section = |key: &str| self.table_index_config.other.get(key).unwrap_or(&Value::Null);
        for column in names(section("jsonIndexColumns")) {
            let key = "tableIndexConfig.jsonIndexColumns".to_owned();
            requests.push(Request { key, column, kind: "json", options: Vec::new() });
        }
        for (column, options) in section("jsonIndexConfigs").as_object().into_iter().flatten() {
            if is_enabled(options) {
                let key = format!("tableIndexConfig.jsonIndexConfigs.{column}");
                requests.push(Request { key, column, kind: "json", options: vec![options] });
            }
        }
        let shared = section("multiColumnTextIndexConfig");
        for column in names(&shared["columns"]) {
            let key = "tableIndexConfig.multiColumnTextIndexConfig.columns".to_owned();
            let options = vec![&shared["perColumnProperties"][column], &shared["properties"]];
            requests.push(Request { key, column, kind: "text", options });
        }
        for field in &self.field_config_list {
            let other = |key: &str| field.other.get(key).unwrap_or(&Value::Null);
            for kind in IndexKind::NAMES {
                let implied = kind == "timestamp" && !other("timestampConfig").is_null();
                if implied || field.asked_indexes().any(|index| index == kind) {
                    let own = field.indexes.iter().find(|(name, _)| name.eq_ignore_ascii_case(kind));
                    let own = own.map_or(&Value::Null, |(_, options)| options);
                    let mut options = vec![own, &own["properties"], other("properties"), other("timestampConfig")];
                    options.extend((kind == "json").then(|| &section("jsonIndexConfigs")[&field.name]));
                    let key = format!("fieldConfigList[].indexes.{kind}");
                    requests.push(Request { key, column: &field.name, kind, options });
                }
            }
        }
        let distinct: BTreeMap<_, _> = requests.into_iter().map(|r| ((r.column, r.kind), r)).collect();
        distinct.into_values()
    }
}

fn names(list: &Value) -> impl Iterator<Item = &str> {
    list.as_array().into_iter().flatten().filter_map(Value::as_str)
}

struct Request<'a> {
    key: String,
    column: &'a str,
    kind: &'static str,
    /// The objects that may hold its options. The first one that has a key wins.
    options: Vec<&'a Value>,
}

impl Request<'_> {
    fn spec(&self, schema: &Schema) -> Result<SideIndexSpec, String> {
        let field = &schema.columns()[schema.position(self.column).ok_or("the schema has no such column")?];
        let kind = match (self.kind, field.data_type, field.multi_value) {
            ("json", DataType::String | DataType::Json, false) => IndexKind::Json(self.json()?),
            ("text", DataType::String | DataType::Json, _) => IndexKind::Text(self.text()?),
            ("timestamp", DataType::Timestamp | DataType::Long, false) => self.timestamp()?,
            ("h3", DataType::Bytes, false) => self.h3()?,
            ("vector", DataType::Float, true) => IndexKind::Vector(self.vector()?),
            ("json", ..) => return Err("it needs a single-value STRING or JSON column".to_owned()),
            ("text", ..) => return Err("it needs a STRING column".to_owned()),
            ("timestamp", ..) => return Err("it needs a single-value TIMESTAMP or LONG column".to_owned()),
            ("h3", ..) => return Err("it needs a single-value BYTES column".to_owned()),
            _ => return Err("it needs a multi-value FLOAT column".to_owned()),
        };
        Ok(SideIndexSpec { column: field.name.clone(), kind })
    }

    fn json(&self) -> Result<JsonOptions, String> {
        // Pinot writes 0 or -1 for no limit.
        let limit = |key: &str| match self.string(key).as_deref() {
            Some("0" | "-1") => Ok(None),
            _ => self.number(key, 1..=i32::MAX as usize),
        };
        Ok(JsonOptions {
            max_levels: limit("maxLevels")?,
            max_value_length: limit("maxValueLength")?,
            exclude_arrays: self.flag("excludeArray"),
            include_paths: self.list("includePaths"),
            exclude_paths: self.list("excludePaths"),
            exclude_fields: self.list("excludeFields"),
            index_paths: self.list("indexPaths"),
        })
    }

    fn text(&self) -> Result<TextOptions, String> {
        let kind = self.string("luceneAnalyzerClass").map_or(Some(AnalyzerKind::Standard), |c| AnalyzerKind::parse(&c));
        let kind =
            kind.ok_or("luceneAnalyzerClass must be the Standard, English, Simple, Whitespace or Keyword analyzer")?;
        let words = |keys: [&str; 2]| -> BTreeSet<String> {
            let all = keys.map(|key| self.list(key)).concat().join(" ").replace(',', " ");
            all.split_whitespace().map(str::to_lowercase).collect()
        };
        Ok(TextOptions {
            analyzer: AnalyzerOptions {
                kind,
                case_sensitive: self.flag("caseSensitive"),
                added_stop_words: words(["stopWordsInclude", "stopWordInclude"]),
                removed_stop_words: words(["stopWordsExclude", "stopWordExclude"]),
            },
            and_by_default: self.flag("useANDForMultiTermQueries") || self.flag("useANDForMultiTermTextIndexQueries"),
            wildcard_phrases: self.flag("enablePrefixSuffixMatchingInPhraseQueries"),
        })
    }

    /// The finest granularity serves the coarser ones too.
    fn timestamp(&self) -> Result<IndexKind, String> {
        let rank = |name: &String| GRANULARITIES.iter().position(|known| known.eq_ignore_ascii_case(name));
        let ranks: Option<BTreeSet<usize>> = self.list("granularities").iter().map(rank).collect();
        let ranks = ranks.ok_or_else(|| format!("granularities must be among {}", GRANULARITIES.join(", ")))?;
        Ok(IndexKind::Timestamp { granularity: ranks.first().map_or("DAY", |rank| GRANULARITIES[*rank]) })
    }

    fn h3(&self) -> Result<IndexKind, String> {
        let mut finest = None;
        for resolution in [self.list("resolutions"), self.list("resolution")].concat() {
            finest = finest.max(Some(number("resolutions", &resolution, 0..=15)?));
        }
        Ok(IndexKind::H3 { resolution: finest.unwrap_or(DEFAULT_RESOLUTION) as u8 })
    }

    fn vector(&self) -> Result<VectorOptions, String> {
        if self.string("vectorIndexType").is_some_and(|name| !name.eq_ignore_ascii_case("HNSW")) {
            return Err("vectorIndexType must be HNSW".to_owned());
        }
        let metric = self.string("vectorDistanceFunction").map_or(Some(Metric::Cosine), |name| Metric::parse(&name));
        Ok(VectorOptions {
            dimension: self.number("vectorDimension", 1..=16_384)?.ok_or("vectorDimension is missing")?,
            metric: metric
                .ok_or("vectorDistanceFunction must be COSINE, EUCLIDEAN, L2, INNER_PRODUCT or DOT_PRODUCT")?,
            connections: self.number("maxCon", 2..=512)?.unwrap_or(16),
            ef_construction: self.number("beamWidth", 1..=3200)?.unwrap_or(100),
            ef_search: self.number("efSearch", 1..=100_000)?.unwrap_or(400),
        })
    }

    fn value(&self, key: &str) -> Option<&Value> {
        self.options.iter().map(|options| &options[key]).find(|value| !value.is_null())
    }

    fn string(&self, key: &str) -> Option<String> {
        self.value(key).map(unquoted)
    }

    fn flag(&self, key: &str) -> bool {
        self.string(key).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    fn number(&self, key: &str, range: RangeInclusive<usize>) -> Result<Option<usize>, String> {
        self.string(key).map(|value| number(key, &value, range)).transpose()
    }

    /// An array, or a string with commas.
    fn list(&self, key: &str) -> Vec<String> {
        match self.value(key) {
            None => Vec::new(),
            Some(Value::Array(items)) => items.iter().map(unquoted).collect(),
            Some(value) => unquoted(value).split_terminator(',').map(|item| item.trim().to_owned()).collect(),
        }
    }
}

fn unquoted(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

fn number(key: &str, value: &str, range: RangeInclusive<usize>) -> Result<usize, String> {
    let parsed = value.trim().parse().ok().filter(|number| range.contains(number));
    parsed.ok_or_else(|| format!("{key} must be from {} to {}", range.start(), range.end()))
}
