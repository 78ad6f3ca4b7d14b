//! Tables whose segments exist only in the catalog.

use super::node::Node;
use anyhow::{Result, bail};
use cluster_catalog::command::{CreateTable, PushSegments, PutSchema, ROWS_MAX};
use cluster_catalog::state::deep_store_key;
use cluster_catalog::{Body, CatalogClient, NewSegment, Outcome, PushMode};
use cluster_types::clock::now_ms;
use cluster_types::{Generation, SegmentOrdinal, TableIncarnation};
use serde_json::json;

pub const REPLICATION: usize = 3;

/// The controllers assign the segments, as they do those of a table that has lost its assignment. Blocks.
pub fn create(client: &Node, name: &str, tenant: &str, segments: usize) -> Result<TableIncarnation> {
    let schema = json!({"schemaName": name, "dimensionFieldSpecs": [{"name": "id", "dataType": "LONG"}]});
    client.propose(Body::PutSchema(PutSchema {
        name: name.to_owned(),
        document: schema.to_string(),
        if_version: None,
    }))?;
    let (full_name, tenants) = (format!("{name}_OFFLINE"), json!({"broker": tenant, "server": tenant}));
    let config = json!({"tableName": full_name, "tableType": "OFFLINE", "tenants": tenants, "segmentsConfig": {"replication": REPLICATION.to_string()}});
    let create = CreateTable { name: full_name, schema: name.to_owned(), document: config.to_string() };
    let Outcome::Table { table, .. } = client.propose(Body::CreateTable(create))? else {
        bail!("no table was created")
    };

    let (cluster, time_ms) = (client.catalog.snapshot().cluster(), now_ms());
    let segment = |number: usize| NewSegment {
        name: format!("{name}_{time_ms}_{number}"),
        ordinal: None,
        generation: None,
        key: deep_store_key(cluster, table, SegmentOrdinal(number as u32), Generation(0), 0),
        rows: 1_000_000,
        bytes: 100 << 20,
        digest: "0".repeat(32),
        min_time_ms: Some(time_ms),
        max_time_ms: Some(time_ms),
        partition: None,
        schema_version: 1,
        index_version: 1,
        inputs: Vec::new(),
    };
    for first in (0..segments).step_by(ROWS_MAX) {
        let (push, segments) =
            (client.catalog.operation(), (first..segments.min(first + ROWS_MAX)).map(segment).collect());
        let push = PushSegments { table, push, part: 0, last: true, mode: PushMode::Append, segments, window_ms: 0 };
        client.propose(Body::PushSegments(push))?;
    }
    Ok(table)
}
