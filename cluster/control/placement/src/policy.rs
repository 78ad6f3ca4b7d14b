//! Reads a table's placement policy from Pinot's table config keys.

use cluster_catalog::Table;
use cluster_catalog::topology::DEFAULT_TENANT;
use cluster_types::{TableConfig, TableName, TableType};
use serde_json::{Value, json};

use crate::tiers::{self, Tier};

/// The largest count of servers, replica groups or partitions in a config.
const COUNT_MAX: usize = 10_000;

#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Policy {
    pub replication: usize,
    pub server_tag: String,
    pub broker_tag: String,
    pub strategy: Strategy,
    /// In order of precedence.
    pub tiers: Vec<Tier>,
    /// The valid named options, including those that select the default behaviour.
    pub choices: Vec<&'static str>,
    /// Invalid settings, for which the defaults apply. Stored tables must stay placeable whatever their config holds.
    pub problems: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Strategy {
    /// Each segment goes to the least loaded of `servers` servers, by default of all.
    Balanced {
        servers: Option<usize>,
    },
    ReplicaGroups(ReplicaGroups),
}

#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReplicaGroups {
    pub servers_per_group: Option<usize>,
    pub partition_column: Option<String>,
    pub partitions: usize,
    pub servers_per_partition: Option<usize>,
    /// Shares its mirror sets with the tenant's other tables that have this flag and the same shape.
    pub mirrored: bool,
}

impl Strategy {
    pub fn name(&self) -> &'static str {
        match self {
            Strategy::Balanced { .. } => "balanced",
            Strategy::ReplicaGroups(groups) if groups.mirrored => "mirrorServerSet",
            Strategy::ReplicaGroups(groups) if groups.partitions > 1 => "partitioned",
            Strategy::ReplicaGroups(_) => "replicaGroup",
        }
    }
}

impl Policy {
    pub fn of_table(table: &Table) -> Policy {
        table.config().map(Policy::of).unwrap_or_else(|error| {
            let name = TableName::parse("unreadable").expect("a valid name");
            Policy { problems: vec![error.to_string()], ..Policy::of(&TableConfig::new(&name, table.table_type())) }
        })
    }

    pub fn of(config: &TableConfig) -> Policy {
        let mut keys = Keys::of(config);
        let kind = if config.table_type == TableType::Offline { "OFFLINE" } else { "CONSUMING" };
        let instances = format!("instanceAssignmentConfigMap.{kind}");
        let shape = format!("{instances}.replicaGroupPartitionConfig");
        let mut tag = |key, suffix| format!("{}_{suffix}", keys.text(key).as_deref().unwrap_or(DEFAULT_TENANT));
        let broker_tag = tag("tenants.broker", "BROKER");
        let tenant_tag = tag("tenants.server", config.table_type.name());
        let mut tag_override = |key| keys.text(key).filter(|_| config.table_type == TableType::Realtime);
        let completed_tag = tag_override("instanceAssignmentConfigMap.COMPLETED.tagPoolConfig.tag")
            .or_else(|| tag_override("tenants.tagOverrideConfig.realtimeCompleted"));
        let consuming_tag = tag_override("tenants.tagOverrideConfig.realtimeConsuming");
        let completed_tag = completed_tag.or(consuming_tag.as_ref().map(|_| tenant_tag.clone()));
        let tenant_tag = consuming_tag.unwrap_or(tenant_tag);
        let server_tag = keys.text(&format!("{instances}.tagPoolConfig.tag")).unwrap_or(tenant_tag);
        let mirrored = keys.choice(&format!("{instances}.partitionSelector"), &SELECTORS) == Some(MIRROR_SELECTOR);
        let named = keys
            .choice(&format!("segmentAssignmentConfigMap.{kind}.segmentAssignmentStrategy"), &STRATEGIES)
            .or_else(|| keys.choice("segmentsConfig.segmentAssignmentStrategy", &STRATEGIES));
        let grouped = keys.choice(&format!("{shape}.replicaGroupBased"), &["true", "false"]) == Some("true");

        let mut replication = config.replication().map_or(1, |count| count as usize);
        let strategy = if grouped || mirrored {
            replication = keys.count(&format!("{shape}.numReplicaGroups")).unwrap_or(replication);
            Strategy::ReplicaGroups(ReplicaGroups {
                servers_per_group: keys.count(&format!("{shape}.numInstancesPerReplicaGroup")),
                partition_column: keys.text(&format!("{shape}.partitionColumn")).or_else(|| keys.text(LEGACY_COLUMN)),
                partitions: keys.count(&format!("{shape}.numPartitions")).unwrap_or(1),
                servers_per_partition: keys.count(&format!("{shape}.numInstancesPerPartition")),
                mirrored,
            })
        } else if named.map_or(keys.get(LEGACY).is_object(), |name| name.starts_with("ReplicaGroup")) {
            Strategy::ReplicaGroups(legacy_groups(config, &mut keys))
        } else {
            Strategy::Balanced { servers: keys.count(&format!("{shape}.numInstances")) }
        };
        if let Strategy::ReplicaGroups(ReplicaGroups { partition_column: Some(column), .. }) = &strategy
            && partitions_of(config, column).is_none()
        {
            keys.problems.push(format!("partitionColumn: add `{column}` to tableIndexConfig.segmentPartitionConfig"));
        }
        let tiers = tiers::read(config, completed_tag.filter(|tag| *tag != server_tag), &mut keys.problems);
        Policy { replication, server_tag, broker_tag, strategy, tiers, choices: keys.choices, problems: keys.problems }
    }
}

const MIRROR_SELECTOR: &str = "MIRROR_SERVER_SET_PARTITION_SELECTOR";
/// The first two are equivalent here, because placement is always zone-diverse.
const SELECTORS: [&str; 3] =
    ["INSTANCE_REPLICA_GROUP_PARTITION_SELECTOR", "FD_AWARE_INSTANCE_PARTITION_SELECTOR", MIRROR_SELECTOR];
const STRATEGIES: [&str; 4] =
    ["Balanced", "ReplicaGroup", "BalanceNumSegmentAssignmentStrategy", "ReplicaGroupSegmentAssignmentStrategy"];
const LEGACY: &str = "segmentsConfig.replicaGroupStrategyConfig";
const LEGACY_COLUMN: &str = "segmentsConfig.replicaGroupStrategyConfig.partitionColumn";

fn legacy_groups(config: &TableConfig, keys: &mut Keys) -> ReplicaGroups {
    let partition_column = keys.text(LEGACY_COLUMN);
    let partitions = partition_column.as_ref().and_then(|column| partitions_of(config, column));
    ReplicaGroups {
        servers_per_group: None,
        partition_column,
        partitions: partitions.map_or(1, |count| (count as usize).clamp(1, COUNT_MAX)),
        servers_per_partition: keys.count(&format!("{LEGACY}.numInstancesPerPartition")),
        mirrored: false,
    }
}

fn partitions_of(config: &TableConfig, column: &str) -> Option<u32> {
    config.table_index_config.segment_partition_config.as_ref()?.column_partition_map.get(column)?.num_partitions
}

/// Looks up dotted paths. Pinot accepts numbers and booleans as strings too.
struct Keys {
    json: Value,
    choices: Vec<&'static str>,
    problems: Vec<String>,
}

impl Keys {
    fn of(config: &TableConfig) -> Keys {
        let json = json!({
            "tenants": config.tenants,
            "segmentsConfig": config.segments_config.other,
            "instanceAssignmentConfigMap": config.other.get("instanceAssignmentConfigMap"),
            "segmentAssignmentConfigMap": config.other.get("segmentAssignmentConfigMap"),
        });
        Keys { json, choices: Vec::new(), problems: Vec::new() }
    }

    fn get(&self, path: &str) -> &Value {
        path.split('.').fold(&self.json, |value, key| &value[key])
    }

    fn text(&mut self, path: &str) -> Option<String> {
        match self.get(path) {
            Value::Null => None,
            Value::String(text) => Some(text.trim().to_owned()).filter(|text| !text.is_empty()),
            scalar @ (Value::Bool(_) | Value::Number(_)) => Some(scalar.to_string()),
            _ => self.invalid(path, "a single value"),
        }
    }

    /// Zero means unset, as in Pinot.
    fn count(&mut self, path: &str) -> Option<usize> {
        match self.text(path)?.parse() {
            Ok(0) => None,
            Ok(count @ ..=COUNT_MAX) => Some(count),
            _ => self.invalid(path, &format!("a number from 0 to {COUNT_MAX}")),
        }
    }

    fn choice(&mut self, path: &str, choices: &[&'static str]) -> Option<&'static str> {
        let text = self.text(path)?;
        let found = choices.iter().copied().find(|choice| choice.eq_ignore_ascii_case(&text));
        self.choices.extend(found);
        found.or_else(|| self.invalid(path, &format!("one of {}", choices.join(", "))))
    }

    fn invalid<T>(&mut self, path: &str, expected: &str) -> Option<T> {
        self.problems.push(format!("{path}: expected {expected}, found {}", self.get(path)));
        None
    }
}
