//! Starts a new recovery epoch from a copy of the catalog whose Raft group is lost.

use std::collections::BTreeSet;
use std::sync::Arc;

use cluster_types::NodeId;

use crate::records::PutRecord;
use crate::{Rejection, State};

const NAMESPACE: &str = "cluster.recovery";
const BASE_INDEX: &str = "baseIndex";
const FROZEN: &str = "frozen";
/// Commands after the copy may have given out numbers that files on some disk still carry.
const SKIPPED_TABLES: u64 = 1_000;
const SKIPPED_SEGMENTS: u32 = 100_000;

impl State {
    /// The first state of `epoch`: frozen, without the `lost` nodes and operators' claims, and with `records` written.
    pub fn recovered(&self, epoch: u64, lost: &BTreeSet<NodeId>, records: &[PutRecord]) -> Result<State, Rejection> {
        let mut state = self.clone();
        state.recovery_epoch = epoch;
        state.applied_index += 1;
        state.checkpoint = None;
        state.next_incarnation += SKIPPED_TABLES;
        for table in self.tables() {
            if let Some(table) = state.tables.get_mut(&table.incarnation).map(Arc::make_mut) {
                table.next_ordinal = table.next_ordinal.saturating_add(SKIPPED_SEGMENTS);
            }
        }
        state.topology.recover(lost);
        let own = [record(BASE_INDEX, Some(self.applied_index.to_string())), record(FROZEN, Some(String::new()))];
        own.iter().chain(records).try_for_each(|record| state.put_record(record).map(drop))?;
        Ok(state)
    }

    /// Whether deletion and jobs wait for the operator to check a recovery.
    pub fn is_frozen(&self) -> bool {
        self.record(NAMESPACE, FROZEN).is_some()
    }

    /// Whether a recovery since `earlier` may have dropped commands that `earlier` has applied.
    pub fn rolls_back(&self, earlier: &State) -> bool {
        if self.recovery_epoch == earlier.recovery_epoch || earlier.applied_index == 0 {
            return false;
        }
        let base = self.record(NAMESPACE, BASE_INDEX).and_then(|record| record.value.parse().ok());
        self.recovery_epoch != earlier.recovery_epoch + 1 || base < Some(earlier.applied_index)
    }
}

/// The write that ends [`State::is_frozen`].
pub fn unfreeze() -> PutRecord {
    record(FROZEN, None)
}

fn record(key: &str, value: Option<String>) -> PutRecord {
    PutRecord { namespace: NAMESPACE.to_owned(), key: key.to_owned(), value, if_version: None }
}
