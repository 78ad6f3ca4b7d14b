//! Tiers: other servers for old, named or completed segments.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use cluster_catalog::Segment;
use cluster_catalog::topology::Topology;
use cluster_types::period::parse_period;
use cluster_types::{NodeRole, TableConfig, TableType};
use serde_json::{Value, json};

use crate::Policy;

const TIERS_MAX: usize = 16;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tier {
    pub name: String,
    pub server_tag: String,
    selector: Selector,
}

/// In order of precedence.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Selector {
    Named(BTreeSet<String>),
    OlderThanMs(Reverse<u64>),
    Completed,
}

/// The tiers of a table that have servers.
pub struct Tiers<'a>(Vec<&'a Tier>);

impl<'a> Tiers<'a> {
    /// A segment's age is that of its newest row.
    pub fn of(&self, segment: &Segment, now_ms: i64) -> Option<&'a Tier> {
        self.0.iter().copied().find(|tier| match &tier.selector {
            Selector::Named(names) => names.contains(&*segment.name) || names.contains("*"),
            Selector::OlderThanMs(age) => {
                segment.max_time_ms.is_some_and(|end| end.saturating_add_unsigned(age.0) < now_ms)
            }
            Selector::Completed => true,
        })
    }
}

impl Policy {
    /// The table's own tag, then those of its tiers.
    pub fn server_tags(&self) -> impl Iterator<Item = &str> {
        [&*self.server_tag].into_iter().chain(self.tiers.iter().map(|tier| &*tier.server_tag))
    }

    pub fn tiers_in(&self, topology: &Topology) -> Tiers<'_> {
        let has_servers =
            |tier: &&Tier| topology.nodes_tagged(&tier.server_tag).any(|node| node.roles.contains(NodeRole::Server));
        Tiers(self.tiers.iter().filter(has_servers).collect())
    }
}

/// Reads `tierConfigs`. `completed_tag` adds a last tier for all completed segments of a real-time table.
pub(crate) fn read(config: &TableConfig, completed_tag: Option<String>, problems: &mut Vec<String>) -> Vec<Tier> {
    let mut tiers = Vec::new();
    match config.other.get("tierConfigs") {
        None | Some(Value::Null) => {}
        Some(Value::Array(list)) if list.len() <= TIERS_MAX => {
            for (position, entry) in list.iter().enumerate() {
                match read_tier(config, entry) {
                    Ok(tier) => tiers.push(tier),
                    Err(problem) => problems.push(format!("tierConfigs[{position}]: {problem}")),
                }
            }
        }
        Some(_) => problems.push(format!("tierConfigs: expected a list of at most {TIERS_MAX} tiers")),
    }
    let completed = |server_tag| Tier { name: "COMPLETED".to_owned(), server_tag, selector: Selector::Completed };
    tiers.extend(completed_tag.filter(|_| config.table_type == TableType::Realtime).map(completed));
    if !tiers.is_empty() && config.has_primary_key_index() {
        problems.push("upsert and dedup segments stay with their partition; remove tierConfigs and the tag for completed segments".to_owned());
        tiers.clear();
    }
    tiers.sort_by(|a, b| a.selector.cmp(&b.selector));
    tiers
}

fn read_tier(config: &TableConfig, entry: &Value) -> Result<Tier, String> {
    let text = |key| entry[key].as_str().filter(|text| !text.is_empty()).ok_or_else(|| format!("{key} is missing"));
    if !text("storageType")?.eq_ignore_ascii_case("pinot_server") {
        return Err("storageType must be pinot_server".to_owned());
    }
    let selector = match &*text("segmentSelectorType")?.to_ascii_lowercase() {
        "time" if config.segments_config.time_column_name.is_none() => {
            return Err("a tier by age needs segmentsConfig.timeColumnName".to_owned());
        }
        "time" => {
            let age = parse_period(text("segmentAge")?).ok_or("segmentAge must be a period such as 12h or 30d")?;
            Selector::OlderThanMs(Reverse(age))
        }
        "fixed" => Selector::Named(
            serde_json::from_value(json!(entry["segmentList"]))
                .or(Err("segmentList must be a list of segment names"))?,
        ),
        _ => return Err("segmentSelectorType must be time or fixed".to_owned()),
    };
    Ok(Tier { name: text("name")?.to_owned(), server_tag: text("serverTag")?.to_owned(), selector })
}
