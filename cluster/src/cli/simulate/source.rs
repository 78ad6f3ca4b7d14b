//! Builds the simulated cluster through catalog commands, from sizes or from an export.

use super::fleet::Fleet;
use anyhow::{Context, Result, ensure};
use clap::value_parser;
use cluster_catalog::command::{CreateTable, Finalize, PushSegments, PutSchema, ROWS_MAX};
use cluster_catalog::realtime::{NewPartition, RealtimeChange};
use cluster_catalog::state::{LEVEL_MAX, deep_store_key};
use cluster_catalog::topology::{Assign, NodeSpec, Target, TopologyChange};
use cluster_catalog::{Body, NewSegment, PushMode};
use cluster_controller::export::{Export, ExportedSegment, ExportedTable};
use cluster_types::{Generation, NodeId, OperationId, Roles, SegmentOrdinal, TableIncarnation};
use serde_json::json;
use std::path::{Path, PathBuf};

const SCHEMA: &str = "simulated";
const START_MS: i64 = 1_800_000_000_000;

#[derive(Debug, clap::Args)]
pub(super) struct Source {
    /// A file from `gamay simulate export`, instead of a synthetic cluster
    #[arg(long, conflicts_with_all = ["servers", "zones", "tenants", "tables", "segments", "segment_mib", "replication", "replica_groups"])]
    pub from: Option<PathBuf>,
    /// Servers, each on its own host
    #[arg(long, default_value_t = 30, value_parser = value_parser!(u32).range(1..=20_000))]
    pub servers: u32,
    /// Zones
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u32).range(1..=100))]
    pub zones: u32,
    /// Tenants, which share the servers and tables equally
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u32).range(1..=10_000))]
    pub tenants: u32,
    /// Tables
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u32).range(1..=10_000))]
    tables: u32,
    /// Segments of all tables together
    #[arg(long, default_value_t = 10_000, value_parser = value_parser!(u32).range(1..=20_000_000))]
    segments: u32,
    /// The size of a segment
    #[arg(long, default_value_t = 512, value_parser = value_parser!(u64).range(1..=65_536))]
    segment_mib: u64,
    /// Replicas of each segment
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u32).range(1..=100))]
    replication: u32,
    /// Use replica groups instead of balanced placement
    #[arg(long)]
    replica_groups: bool,
}

impl Source {
    /// The servers hold nothing until [`Fleet::start_servers`].
    pub fn build(&self) -> Result<Fleet> {
        let mut fleet = Fleet::new();
        fleet.apply(Body::Finalize(Finalize { level: LEVEL_MAX }))?;
        fleet.apply(Body::PutSchema(PutSchema { name: SCHEMA.into(), document: "{}".into(), if_version: None }))?;
        match &self.from {
            Some(file) => {
                import(&mut fleet, file).with_context(|| format!("cannot read the export {}", file.display()))?
            }
            None => self.generate(&mut fleet)?,
        }
        Ok(fleet)
    }

    fn generate(&self, fleet: &mut Fleet) -> Result<()> {
        ensure!(
            self.servers / self.tenants >= self.replication,
            "each tenant needs as many servers as replicas; raise --servers"
        );
        fleet.now_ms = START_MS;
        for server in 0..self.servers {
            let tag = format!("tenant{}_OFFLINE", server * self.tenants / self.servers);
            fleet.add_node(Roles::SERVER, &format!("zone{}", server % self.zones), [tag].into())?;
        }
        for table in 0..self.tables {
            let (name, strategy) =
                (format!("table{table}_OFFLINE"), if self.replica_groups { "ReplicaGroup" } else { "Balanced" });
            let config = json!({
                "tableName": name,
                "tenants": {"server": format!("tenant{}", table % self.tenants)},
                "segmentsConfig": {"replication": self.replication, "segmentAssignmentStrategy": strategy},
            });
            let segment = |number| ExportedSegment {
                name: format!("{name}_{START_MS}_{number}"),
                rows: self.segment_mib * 10_000,
                bytes: self.segment_mib << 20,
                max_time_ms: Some(START_MS),
                ..ExportedSegment::default()
            };
            let segments = (table..self.segments).step_by(self.tables as usize).map(segment).collect();
            add_table(fleet, ExportedTable { name, config, segments, ..ExportedTable::default() })?;
        }
        Ok(())
    }
}

fn import(fleet: &mut Fleet, file: &Path) -> Result<()> {
    let export: Export = serde_json::from_slice(&std::fs::read(file)?)?;
    fleet.now_ms = export.time_ms;
    for node in export.nodes {
        let id = node.id;
        fleet.change(TopologyChange::RegisterNode(NodeSpec::clone(&node)))?;
        fleet.change(TopologyChange::SetEnabled { node: id, enabled: node.enabled })?;
        fleet.change(TopologyChange::SetUp(vec![(id, node.up)]))?;
        fleet.change(TopologyChange::SetTags(vec![(id, node.tags)]))?;
    }
    export.tables.into_iter().try_for_each(|table| add_table(fleet, table))
}

fn add_table(fleet: &mut Fleet, exported: ExportedTable) -> Result<()> {
    let (name, document) = (exported.name.clone(), exported.config.to_string());
    fleet.apply(Body::CreateTable(CreateTable { name, schema: SCHEMA.into(), document }))?;
    let table = fleet.state.table_by_name(&exported.name).context("the table has no type")?.incarnation;
    for ids in exported.partitions.chunks(ROWS_MAX) {
        let partitions =
            ids.iter().map(|id| NewPartition { id: *id, sequence: 0, start: Default::default() }).collect();
        fleet.apply(Body::Realtime(RealtimeChange::AddPartitions { table, partitions }))?;
    }
    for (rows, first) in exported.segments.chunks(ROWS_MAX).zip((0..).step_by(ROWS_MAX)) {
        let key = |number| deep_store_key(fleet.state.cluster(), table, SegmentOrdinal(number), Generation(0), 0);
        let segments = rows.iter().zip(first..).map(|(row, number)| new_segment(row, key(number))).collect();
        let (push, mode) = (OperationId { session: 2, sequence: fleet.state.applied_index() }, PushMode::Append);
        fleet.apply(Body::PushSegments(PushSegments {
            table,
            push,
            part: 0,
            last: true,
            mode,
            segments,
            window_ms: 0,
        }))?;
    }
    restore_assignment(fleet, table, exported)?;
    let plan = cluster_placement::plan_table(&fleet.state, fleet.state.table(table).expect("it was created"), None);
    if let Some(violation) = plan.violation {
        return Err(violation.into());
    }
    plan.commands.into_iter().try_for_each(|assign| fleet.change(TopologyChange::Assign(assign)))
}

fn new_segment(row: &ExportedSegment, key: String) -> NewSegment {
    NewSegment {
        name: row.name.clone(),
        ordinal: None,
        generation: None,
        key,
        rows: row.rows,
        bytes: row.bytes,
        digest: "0".repeat(32),
        min_time_ms: row.max_time_ms,
        max_time_ms: row.max_time_ms,
        partition: row.partition.clone(),
        schema_version: 1,
        index_version: 1,
        inputs: Vec::new(),
    }
}

/// Leaves out removed servers.
fn restore_assignment(fleet: &mut Fleet, table: TableIncarnation, mut exported: ExportedTable) -> Result<()> {
    let state = fleet.state.clone();
    let has_servers = |ids: &mut Vec<NodeId>| {
        ids.retain(|id| state.topology().node(*id).is_some());
        !ids.is_empty()
    };
    exported.slots.retain_mut(|(_, ids)| has_servers(ids));
    let target = |row: ExportedSegment| {
        let mut target = row.target?;
        let is_placed = match &mut target {
            Target::Servers(ids) => has_servers(ids),
            Target::Slot(slot) => exported.slots.binary_search_by_key(slot, |(slot, _)| *slot).is_ok(),
        };
        is_placed.then_some((state.table(table)?.segment(&row.name)?.ordinal, target))
    };
    let targets: Vec<_> = exported.segments.into_iter().filter_map(target).collect();
    let slots = exported.slots.chunks(ROWS_MAX).map(|slots| (slots.to_vec(), Vec::new()));
    for ((slots, segments), if_version) in
        slots.chain(targets.chunks(ROWS_MAX).map(|rows| (Vec::new(), rows.to_vec()))).zip(0..)
    {
        fleet.change(TopologyChange::Assign(Assign { table, if_version, slots, segments }))?;
    }
    Ok(())
}
