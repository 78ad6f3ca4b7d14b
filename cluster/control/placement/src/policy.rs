//! Reads a table's placement policy from Pinot's table config keys.

use std::collections::BTreeSet;

use cluster_catalog::topology::{DEFAULT_TENANT, Topology};
use cluster_catalog::{State, Table};
use cluster_types::{NodeId, NodeRole, TableConfig, TableName, TableType};
use serde_json::{Value, json};
use xxhash_rust::xxh3::xxh3_64;

use crate::pools::{Choice, FaultDomains, Pools};
use crate::replicas::all_servers_max;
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
    /// Every host of the tenant gets a replica. `replication` then only says how many must stay available.
    pub(crate) all_servers: bool,
    /// New segments go to the servers in turn, whatever their load.
    pub(crate) round_robin: bool,
    pub(crate) pools: Option<Pools>,
    /// Of the tier for completed segments.
    pub(crate) completed_pools: Option<Pools>,
    /// Zones, unless the policy comes from [`Policy::in_cluster`].
    pub(crate) domains: FaultDomains,
    pub(crate) completed_domains: FaultDomains,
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
    /// Takes its mirror sets from one list, which the tenant's tables with this flag and replication share.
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

    /// With the replication and fault domains that the tenant's present servers give, apart from those `excluded`.
    pub(crate) fn in_cluster(table: &Table, state: &State, excluded: &BTreeSet<NodeId>) -> Policy {
        let (policy, topology) = (Policy::of_table(table), state.topology());
        let replication = policy.copies_without(topology, state.feature_level(), excluded);
        let [domains, completed_domains] =
            [&policy.pools, &policy.completed_pools].map(|pools| FaultDomains::new(pools.as_ref(), topology));
        Policy { replication, domains, completed_domains, ..policy }
    }

    /// How many replicas a segment should have.
    pub fn copies(&self, state: &State) -> usize {
        self.copies_without(state.topology(), state.feature_level(), &BTreeSet::new())
    }

    /// The pool settings that are acted on, in a form that can be compared.
    pub fn pool_settings(&self) -> String {
        format!("{:?}", (&self.pools, &self.completed_pools))
    }

    pub(crate) fn copies_without(&self, topology: &Topology, level: u32, excluded: &BTreeSet<NodeId>) -> usize {
        if !self.all_servers {
            return self.replication;
        }
        let members = self.members(topology, NodeRole::Server);
        let usable = members.iter().filter(|node| node.enabled && !excluded.contains(&node.id));
        usable.map(|node| &node.host_id).collect::<BTreeSet<_>>().len().clamp(1, all_servers_max(level))
    }

    pub(crate) fn has_servers_of(&self, other: &Policy) -> bool {
        (&self.server_tag, &self.pools) == (&other.server_tag, &other.pools)
    }

    pub(crate) fn is_mirrored(&self) -> bool {
        matches!(&self.strategy, Strategy::ReplicaGroups(shape) if shape.mirrored)
    }

    pub fn of(config: &TableConfig) -> Policy {
        let mut keys = Keys::of(config);
        let is_offline = config.table_type == TableType::Offline;
        let (kind, selectors, strategies) = match is_offline {
            true => ("OFFLINE", &SELECTORS[..3], &STRATEGIES[..]),
            false => ("CONSUMING", &SELECTORS[..], &STRATEGIES[..4]),
        };
        let instances = format!("instanceAssignmentConfigMap.{kind}");
        let shape = format!("{instances}.replicaGroupPartitionConfig");
        let mut tag = |key, suffix| format!("{}_{suffix}", keys.text(key).as_deref().unwrap_or(DEFAULT_TENANT));
        let broker_tag = tag("tenants.broker", "BROKER");
        let tenant_tag = tag("tenants.server", config.table_type.name());
        let mut tag_override = |key| keys.text(key).filter(|_| config.table_type == TableType::Realtime);
        let completed_tag = tag_override("instanceAssignmentConfigMap.COMPLETED.tagPoolConfig.tag");
        // As in Pinot, this spreads completed segments even over the consumers' own servers.
        let relocates = completed_tag.is_some() && !config.has_primary_key_index();
        let completed_tag = completed_tag.or_else(|| tag_override("tenants.tagOverrideConfig.realtimeCompleted"));
        let consuming_tag = tag_override("tenants.tagOverrideConfig.realtimeConsuming");
        let completed_tag = completed_tag.or(consuming_tag.as_ref().map(|_| tenant_tag.clone()));
        let tenant_tag = consuming_tag.unwrap_or(tenant_tag);
        let server_tag = keys.text(&format!("{instances}.tagPoolConfig.tag")).unwrap_or(tenant_tag);
        let selector = keys.choice(&format!("{instances}.partitionSelector"), selectors);
        let mirrored = selector == Some(MIRROR_SELECTOR);
        let named = keys
            .choice(&format!("segmentAssignmentConfigMap.{kind}.segmentAssignmentStrategy"), strategies)
            .or_else(|| keys.choice("segmentsConfig.segmentAssignmentStrategy", strategies));
        let grouped = keys.choice(&format!("{shape}.replicaGroupBased"), &["true", "false"]) == Some("true");
        if selector == Some(IMPLICIT_SELECTOR) && !grouped {
            keys.problems.push(format!("{IMPLICIT_SELECTOR} needs {shape}.replicaGroupBased: true"));
        }
        let tiers =
            tiers::read(config, completed_tag.filter(|tag| relocates || *tag != server_tag), &mut keys.problems);
        if named == Some(ALL_SERVERS) && !tiers.is_empty() {
            keys.problems
                .push(format!("the strategy {ALL_SERVERS} does not work with tierConfigs; remove one of them"));
        }
        let all_servers =
            is_offline && tiers.is_empty() && (named == Some(ALL_SERVERS) || config.is_dim_table == Some(true));

        let mut replication = config.replication().map_or(1, |count| count as usize);
        let strategy = if all_servers {
            Strategy::Balanced { servers: None }
        } else if grouped || mirrored {
            replication = keys.count(&format!("{shape}.numReplicaGroups")).unwrap_or(replication);
            Strategy::ReplicaGroups(ReplicaGroups {
                servers_per_group: keys.count(&format!("{shape}.numInstancesPerReplicaGroup")),
                partition_column: keys.text(&format!("{shape}.partitionColumn")).or_else(|| keys.text(LEGACY_COLUMN)),
                partitions: keys.count(&format!("{shape}.numPartitions")).unwrap_or(1),
                servers_per_partition: keys.count(&format!("{shape}.numInstancesPerPartition")),
                mirrored,
            })
        } else if named.map_or(keys.get(LEGACY).is_object(), |name| name.contains("ReplicaGroup")) {
            Strategy::ReplicaGroups(legacy_groups(config, &mut keys))
        } else {
            Strategy::Balanced { servers: keys.count(&format!("{shape}.numInstances")) }
        };
        if let Strategy::ReplicaGroups(ReplicaGroups { partition_column: Some(column), .. }) = &strategy
            && partitions_of(config, column).is_none()
        {
            keys.problems.push(format!("partitionColumn: add `{column}` to tableIndexConfig.segmentPartitionConfig"));
        }
        // Mirrored tables must choose the same pools.
        let seed = config.name().ok().filter(|_| !mirrored).map_or(0, |name| xxh3_64(name.raw().as_bytes()));
        let pools = read_pools(&mut keys, seed, kind, &server_tag, replication);
        let completed_pools = tiers
            .last()
            .filter(|_| relocates)
            .and_then(|tier| read_pools(&mut keys, seed, "COMPLETED", &tier.server_tag, replication));
        Policy {
            replication,
            server_tag,
            broker_tag,
            strategy,
            tiers,
            choices: keys.choices,
            problems: keys.problems,
            all_servers,
            round_robin: named.is_some_and(|name| name.starts_with("RoundRobin")),
            pools,
            completed_pools,
            domains: FaultDomains::ZONES,
            completed_domains: FaultDomains::ZONES,
        }
    }
}

const MIRROR_SELECTOR: &str = "MIRROR_SERVER_SET_PARTITION_SELECTOR";
/// Gives each stream partition one server of each replica group, as the others do here too.
const IMPLICIT_SELECTOR: &str = "IMPLICIT_REALTIME_TABLE_PARTITION_SELECTOR";
/// The first two are equivalent here, because placement is always zone-diverse. The last is for real-time tables.
const SELECTORS: [&str; 4] = [
    "INSTANCE_REPLICA_GROUP_PARTITION_SELECTOR",
    "FD_AWARE_INSTANCE_PARTITION_SELECTOR",
    MIRROR_SELECTOR,
    IMPLICIT_SELECTOR,
];
const ALL_SERVERS: &str = "AllServers";
/// The last three are for offline tables.
const STRATEGIES: [&str; 7] = [
    "Balanced",
    "ReplicaGroup",
    "BalanceNumSegmentAssignmentStrategy",
    "ReplicaGroupSegmentAssignmentStrategy",
    "RoundRobin",
    "RoundRobinReplicaGroup",
    ALL_SERVERS,
];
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

fn read_pools(keys: &mut Keys, seed: u64, kind: &str, tag: &str, replication: usize) -> Option<Pools> {
    let path = |key| format!("instanceAssignmentConfigMap.{kind}.tagPoolConfig.{key}");
    keys.choice(&path("poolBased"), &["true", "false"]).filter(|value| *value == "true")?;
    let choice = match keys.numbers(&path("pools")) {
        Some(listed) => Choice::Listed(listed),
        None => keys.count(&path("numPools")).map_or(Choice::All, |count| Choice::Any { count, seed }),
    };
    Some(Pools { tag: tag.to_owned(), choice, replication })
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

    /// An empty list means unset.
    fn numbers(&mut self, path: &str) -> Option<BTreeSet<u32>> {
        let number = |item: &Value| item.to_string().trim_matches('"').parse().ok();
        let list = Some(self.get(path)).filter(|value| !value.is_null())?.as_array();
        let numbers: Option<BTreeSet<u32>> = list.and_then(|items| items.iter().map(number).collect());
        numbers.or_else(|| self.invalid(path, "a list of numbers from 0")).filter(|numbers| !numbers.is_empty())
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
