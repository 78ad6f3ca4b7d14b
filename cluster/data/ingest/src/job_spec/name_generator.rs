//! Names of segments as Pinot's generators make them.

use std::collections::BTreeMap;

use regex::Regex;
use shard_plan::datetime::{Pattern, Zone};

#[derive(Debug)]
pub struct NameGenerator {
    kind: Kind,
    postfix: Option<String>,
    append_uuid: bool,
    /// Files are numbered in each folder alone.
    pub by_folder: bool,
}

#[derive(Debug)]
enum Kind {
    /// `table_minTime_maxTime_postfix_sequence`
    Simple {
        with_times: bool,
    },
    /// `prefix_2024-01-01_2024-01-31_sequence`, times where the table is appended to.
    NormalizedDate {
        prefix: Option<String>,
        with_sequence: bool,
    },
    Fixed(String),
    /// A template with parts of the file's path.
    InputFile {
        pattern: Regex,
        template: String,
    },
}

/// What a name can tell of a segment.
#[derive(Debug, Clone, Default)]
pub struct SegmentFacts<'a> {
    /// With its type.
    pub table: &'a str,
    /// The path of the file that it was made from.
    pub input: &'a str,
    /// That file's number.
    pub sequence: usize,
    /// Smallest and greatest value of the time column, as the column has them.
    pub times: Option<(String, String)>,
    /// The same in milliseconds, where that is known.
    pub millis: Option<(i64, i64)>,
    /// The table config says that segments are appended, and every hour.
    pub appended: bool,
    pub hourly: bool,
}

impl NameGenerator {
    pub(super) fn new(kind: Option<&str>, configs: &BTreeMap<String, String>) -> Result<Self, String> {
        let get = |key: &str| configs.get(key).map(|v| v.trim().to_owned()).filter(|v| !v.is_empty());
        let need = |key: &str| get(key).ok_or_else(|| format!("configs has no `{key}`"));
        let says = |key: &str| {
            let parse = |v: String| v.to_ascii_lowercase().parse::<bool>().ok();
            get(key).and_then(parse)
        };
        let kind = match kind.unwrap_or("simple") {
            "simple" => Kind::Simple { with_times: says("exclude.time.in.segment.name") != Some(true) },
            "normalizedDate" => Kind::NormalizedDate {
                prefix: get("segment.name.prefix"),
                with_sequence: says("exclude.sequence.id") != Some(true),
            },
            "fixed" => Kind::Fixed(need("segment.name")?),
            "inputFile" => {
                let pattern = need("file.path.pattern")?;
                let pattern = Regex::new(&format!("^(?:{pattern})$")).map_err(|e| format!("file.path.pattern: {e}"))?;
                Kind::InputFile { pattern, template: need("segment.name.template")? }
            }
            other => return Err(format!("type `{other}` is none of simple, normalizedDate, fixed, inputFile")),
        };
        let by_folder = match says("use.global.directory.sequence.id") {
            Some(global) => !global,
            None => says("local.directory.sequence.id") != Some(false),
        };
        let postfix =
            get("segment.name.postfix").filter(|_| matches!(kind, Kind::Simple { .. } | Kind::NormalizedDate { .. }));
        let append_uuid = says("append.uuid.to.segment.name") == Some(true) && !matches!(kind, Kind::Fixed(_));
        Ok(Self { kind, postfix, append_uuid, by_folder })
    }

    pub fn name(&self, facts: &SegmentFacts<'_>) -> Result<String, String> {
        let sequence = Some(facts.sequence.to_string());
        let table = Some(facts.table.to_owned());
        let name = match &self.kind {
            Kind::Simple { with_times } => {
                let (min, max) = facts.times.clone().filter(|_| *with_times).unzip();
                joined([table, min, max, self.postfix.clone(), sequence])
            }
            Kind::NormalizedDate { prefix, with_sequence } => {
                let sequence = sequence.filter(|_| *with_sequence);
                let (min, max) = if facts.appended {
                    let (min, max) =
                        facts.millis.ok_or("normalizedDate needs a time column whose times can be read as dates, or a table with segmentIngestionType REFRESH")?;
                    (Some(date(min, facts.hourly)), Some(date(max, facts.hourly)))
                } else {
                    (None, None)
                };
                joined([prefix.clone().or(table), min, max, self.postfix.clone(), sequence])
            }
            Kind::Fixed(name) => name.clone(),
            Kind::InputFile { pattern, template } => match pattern.captures(facts.input) {
                Some(groups) => (1..groups.len()).fold(template.clone(), |name, i| {
                    name.replace(
                        &format!("${{filePathPattern:\\{i}}}"),
                        groups.get(i).map_or("", |group| group.as_str()),
                    )
                }),
                None => facts.input.trim_start_matches('/').replace(['/', '.'], "_"),
            },
        };
        if name.is_empty()
            || name.contains(['/', '\\', '*', '?', '"', '<', '>', '|', ':'])
            || name.contains(char::is_whitespace)
        {
            return Err(format!("`{name}` cannot be a segment's name"));
        }
        Ok(if self.append_uuid { format!("{name}_{}", uuid::Uuid::new_v4()) } else { name })
    }
}

fn joined(parts: [Option<String>; 5]) -> String {
    parts.into_iter().flatten().collect::<Vec<_>>().join("_")
}

fn date(millis: i64, hourly: bool) -> String {
    let pattern = if hourly { "yyyy-MM-dd-HH" } else { "yyyy-MM-dd" };
    Pattern::new(pattern).expect("a pattern").format(millis, &Zone::parse("UTC").expect("a zone"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_as_pinot_makes_them() {
        let facts = SegmentFacts {
            table: "t_OFFLINE",
            input: "/in/2024/part-7.csv",
            sequence: 3,
            times: Some(("16071".to_owned(), "16101".to_owned())),
            millis: Some((16_071 * 86_400_000, 16_101 * 86_400_000)),
            appended: true,
            hourly: false,
        };
        let name = |kind: &str, configs: &[(&str, &str)]| {
            let configs = configs.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
            NameGenerator::new(Some(kind), &configs).and_then(|generator| generator.name(&facts))
        };
        assert_eq!(name("simple", &[]).as_deref(), Ok("t_OFFLINE_16071_16101_3"));
        assert_eq!(name("simple", &[("segment.name.postfix", "x")]).as_deref(), Ok("t_OFFLINE_16071_16101_x_3"));
        assert_eq!(
            name("normalizedDate", &[("segment.name.prefix", "b"), ("exclude.sequence.id", "true")]).as_deref(),
            Ok("b_2014-01-01_2014-01-31")
        );
        assert_eq!(name("fixed", &[("segment.name", "one")]).as_deref(), Ok("one"));
        let template = ("segment.name.template", "y${filePathPattern:\\1}_${filePathPattern:\\2}");
        assert_eq!(
            name("inputFile", &[("file.path.pattern", r".+/(\d+)/(.+)\.csv"), template]).as_deref(),
            Ok("y2024_part-7")
        );
        assert_eq!(name("inputFile", &[("file.path.pattern", "x"), template]).as_deref(), Ok("in_2024_part-7_csv"));
        assert!(
            name("other", &[]).is_err()
                && name("fixed", &[]).is_err()
                && name("fixed", &[("segment.name", "a/b")]).is_err()
        );
    }
}
