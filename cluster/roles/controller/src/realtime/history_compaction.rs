//! Lets the loaded segments of an upsert partition expire one by one.
//!
//! Any of them may hold rows that lost against another one, and would come back without it. After one compaction they
//! share no key, and only the stream can replace their rows.

use super::rebuild::{Part, Rebuild};
use crate::{Controller, Result};
use cluster_catalog::{Segment, Table};
use cluster_ingest::rewrite::StoredSegment;
use cluster_types::error_chain;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The catalog records, one per table incarnation, that list the partitions that have had this compaction.
const COMPACTED: &str = "retention.compacted";

impl Controller {
    /// Compacts each history of which only a part has expired. Returns all partitions that have been compacted.
    pub(super) fn compact_expiring_history(&self, table: &Table, expired: &BTreeSet<&str>) -> Result<BTreeSet<u32>> {
        let state = self.state();
        let record = state.record(COMPACTED, &table.incarnation.to_string());
        let mut compacted: BTreeSet<u32> =
            record.and_then(|record| serde_json::from_str(&record.value).ok()).unwrap_or_default();
        for partition in table.stream().partitions().map(|partition| partition.id) {
            let history = table.stream().committed(partition).take_while(|(_, offsets)| offsets.is_history());
            let history: Vec<_> = history.filter_map(|(at, _)| table.segment_by_ordinal(at)).collect();
            let expiring = history.iter().filter(|segment| expired.contains(&*segment.name)).count();
            if compacted.contains(&partition) || !(1..history.len()).contains(&expiring) {
                continue;
            }
            if let Err(error) = self.compact_together(table, &history) {
                let (table, error) = (&table.name, error_chain(&error));
                tracing::warn!(%table, partition, %error, "retention waits for the compaction of loaded segments");
                continue;
            }
            compacted.insert(partition);
            self.put_table_record(COMPACTED, table.incarnation, Some(serde_json::json!(compacted).to_string()))?;
        }
        Ok(compacted)
    }

    /// With a TTL, a restart between two single swaps could bring a row back.
    fn compact_together(&self, table: &Table, history: &[&Arc<Segment>]) -> Result<()> {
        let mut rebuild = Rebuild::begin(self, table)?;
        for segment in history {
            let current = self.current_rows(table, segment)?;
            if current.len() < segment.rows {
                let copy = self.local_copy(&segment.name, &segment.key, segment.bytes)?;
                let part = Part { name: segment.name.to_string(), rows: current.iter().collect() };
                rebuild.add(segment, &StoredSegment::open(&copy.path)?, vec![part], None)?;
            }
        }
        rebuild.publish()
    }
}
