//! The nodes and the placement of a cluster, for simulations. Of a table config it holds only the placement keys.

use cluster_catalog::topology::{Node, SlotId, Target};
use cluster_catalog::{SegmentPartition, State, Table};
use cluster_types::NodeId;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::{Error, Result};

/// An export is built in memory, at about 500 bytes per segment.
const SEGMENTS_MAX: usize = 2_000_000;
const TABLE_KEYS: [&str; 5] =
    ["tableName", "tableType", "tenants", "instanceAssignmentConfigMap", "segmentAssignmentConfigMap"];
const SEGMENTS_KEYS: [&str; 5] = [
    "replication",
    "replicasPerPartition",
    "timeColumnName",
    "segmentAssignmentStrategy",
    "replicaGroupStrategyConfig",
];
const TIER_KEYS: [&str; 6] = ["name", "segmentSelectorType", "segmentAge", "segmentList", "storageType", "serverTag"];

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Export {
    pub time_ms: i64,
    pub nodes: Vec<Node>,
    pub tables: Vec<ExportedTable>,
}

#[derive(Default, Serialize, Deserialize)]
pub struct ExportedTable {
    pub name: String,
    pub config: Value,
    pub partitions: Vec<u32>,
    pub slots: Vec<(SlotId, Vec<NodeId>)>,
    pub segments: Vec<ExportedSegment>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ExportedSegment {
    pub name: String,
    pub rows: u64,
    pub bytes: u64,
    pub max_time_ms: Option<i64>,
    pub partition: Option<SegmentPartition>,
    pub target: Option<Target>,
}

impl Export {
    pub fn of(state: &State) -> Result<Export> {
        if state.tables().map(|table| table.segment_count()).sum::<usize>() > SEGMENTS_MAX {
            return Err(Error::Refused(format!(
                "an export holds at most {SEGMENTS_MAX} segments; simulate a synthetic cluster"
            )));
        }
        let tables = state.tables().map(|table| export_table(state, table)).collect::<Result<_>>()?;
        Ok(Export { time_ms: state.log_time_ms(), nodes: state.topology().nodes().cloned().collect(), tables })
    }
}

fn export_table(state: &State, table: &Table) -> Result<ExportedTable> {
    let pick = |object: &Value, keys: &[&str]| -> Value {
        keys.iter().filter_map(|key| Some((*key, object.get(key)?.clone()))).collect()
    };
    let full = json!(table.config()?);
    let mut config = pick(&full, &TABLE_KEYS);
    config["segmentsConfig"] = pick(&full["segmentsConfig"], &SEGMENTS_KEYS);
    config["tableIndexConfig"] = pick(&full["tableIndexConfig"], &["segmentPartitionConfig"]);
    config["tierConfigs"] =
        full["tierConfigs"].as_array().into_iter().flatten().map(|tier| pick(tier, &TIER_KEYS)).collect();
    let assignment = state.topology().assignment(table.incarnation).cloned().unwrap_or_default();
    let segments = table.segments().map(|segment| ExportedSegment {
        name: segment.name.to_string(),
        rows: segment.rows,
        bytes: segment.bytes,
        max_time_ms: segment.max_time_ms,
        partition: segment.partition.clone(),
        target: assignment.target(segment.ordinal).cloned(),
    });
    Ok(ExportedTable {
        name: table.name.clone(),
        config,
        partitions: table.stream().partitions().map(|partition| partition.id).collect(),
        slots: assignment.slots().map(|(slot, servers)| (slot, servers.to_vec())).collect(),
        segments: segments.collect(),
    })
}
