//! The servers that may have files of a table, and so must keep hearing of its deletions.

use std::collections::BTreeSet;

use cluster_types::{NodeId, TableIncarnation, TableType};

use crate::records::PutRecord;
use crate::state::Subject;
use crate::topology::Assign;
use crate::{Rejection, State, Tombstone};

/// By table. A former consumer keeps journals and dead letters, of which no release of a segment tells.
const FORMER_CONSUMERS: &str = "stream.formerConsumers";

impl State {
    /// The servers that hold files of a table or have held some that may still exist.
    pub fn holders(&self, table: TableIncarnation) -> BTreeSet<NodeId> {
        let mut servers = self.topology.assignment(table).map(|assignment| assignment.servers()).unwrap_or_default();
        servers.extend(self.table(table).and_then(|table| table.stream().log()).map(|log| log.host));
        servers.extend(self.log_followers(table).nodes.into_iter().chain(self.former_consumers(table)));
        servers
    }

    fn former_consumers(&self, table: TableIncarnation) -> BTreeSet<NodeId> {
        let record = self.record(FORMER_CONSUMERS, &table.to_string());
        record.and_then(|record| serde_json::from_str(&record.value).ok()).unwrap_or_default()
    }

    /// Call it before the change is applied.
    pub(crate) fn record_former_consumers(&mut self, change: &Assign) -> Result<(), Rejection> {
        let is_consumed = self.table(change.table).is_some_and(|table| table.table_type() == TableType::Realtime);
        let Some(assignment) =
            self.topology.assignment(change.table).filter(|_| is_consumed && self.has_subscriptions())
        else {
            return Ok(());
        };
        let before = self.former_consumers(change.table);
        let mut former = before.clone();
        for (slot, servers) in assignment.slots() {
            let new = change.slots.iter().find(|(changed, _)| *changed == slot);
            former.extend(servers.iter().filter(|id| new.is_some_and(|(_, new)| !new.contains(id))));
        }
        if former == before {
            return Ok(());
        }
        former.retain(|id| !self.topology.is_removed(*id));
        self.put_former_consumers(change.table, serde_json::to_string(&former).ok())
    }

    /// Called once the tombstone's files are gone.
    pub(crate) fn forget_former_consumers(&mut self, tombstone: &Tombstone) -> Result<(), Rejection> {
        if matches!(tombstone.subject, Subject::Table(_)) {
            self.put_former_consumers(tombstone.table, None)
        } else {
            Ok(())
        }
    }

    fn put_former_consumers(&mut self, table: TableIncarnation, value: Option<String>) -> Result<(), Rejection> {
        let (namespace, key) = (FORMER_CONSUMERS.to_owned(), table.to_string());
        self.put_record(&PutRecord { namespace, key, value, if_version: None }).map(drop)
    }
}
