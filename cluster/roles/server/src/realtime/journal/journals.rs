//! All journals of a server, including those of partitions that have moved away, which stay until their rows are committed.

use super::{DIRECTORY, Journal};
use crate::realtime::partition::{Services, table_dir};
use cluster_base::tasks::report_join;
use cluster_catalog::State;
use cluster_types::sync::lock;
use cluster_types::{TableIncarnation, TableType};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{fs, io};

const SYNC_INTERVAL: Duration = Duration::from_secs(1);

pub(in crate::realtime) struct Journals {
    services: Arc<Services>,
    journals: Mutex<BTreeMap<(TableIncarnation, u32), Arc<Journal>>>,
    /// The tables whose folders were searched.
    listed: Mutex<BTreeSet<TableIncarnation>>,
    /// The journals whose failure is already in the log.
    failing: Mutex<BTreeSet<(TableIncarnation, u32)>>,
}

impl Journals {
    pub fn new(services: Arc<Services>) -> Journals {
        Journals { services, journals: Mutex::default(), listed: Mutex::default(), failing: Mutex::default() }
    }

    pub fn get(&self, table: TableIncarnation, partition: u32) -> Arc<Journal> {
        let new = || Arc::new(Journal::new(&self.services.partition_dir(table, partition), partition));
        lock(&self.journals).entry((table, partition)).or_insert_with(new).clone()
    }

    /// Returns when the server stops.
    pub async fn run(self: Arc<Self>) {
        while self.services.states.has_changed().is_ok() {
            let this = self.clone();
            report_join("journal-maintenance", tokio::task::spawn_blocking(move || this.maintain()).await);
            tokio::time::sleep(SYNC_INTERVAL).await;
        }
    }

    /// Removes the committed rows of a table from disk. Blocks.
    pub fn trim(&self, state: &State, table: TableIncarnation) -> io::Result<()> {
        let Some(stream) = state.table(table).map(|table| table.stream()) else { return Ok(()) };
        self.list(table)?
            .into_iter()
            .try_for_each(|partition| self.get(table, partition).maintain(stream, state.recovery_epoch()))
    }

    fn maintain(&self) {
        let state = self.services.state();
        for table in state.tables().filter(|table| table.table_type() == TableType::Realtime) {
            let id = table.incarnation;
            if !lock(&self.listed).contains(&id)
                && let Ok(partitions) = self.list(id)
            {
                for partition in partitions {
                    self.get(id, partition);
                }
                lock(&self.listed).insert(id);
            }
        }
        lock(&self.listed).retain(|table| state.table(*table).is_some());
        // An undeleted table must find the journal that its last consumer may still be using.
        lock(&self.journals)
            .retain(|(table, _), journal| state.table(*table).is_some() || Arc::strong_count(journal) > 1);

        let journals = lock(&self.journals).clone();
        for ((id, partition), journal) in journals {
            let state = self.services.state();
            let Some(table) = state.table(id) else { continue };
            let mut outcome = journal.maintain(table.stream(), state.recovery_epoch());
            if !state.consumers(id, partition).contains(&self.services.link.local()) {
                outcome = outcome.and(journal.withdraw_marker());
            }
            let mut failing = lock(&self.failing);
            match outcome {
                Ok(()) => drop(failing.remove(&(id, partition))),
                Err(error) if failing.insert((id, partition)) => {
                    tracing::warn!(table = %table.name, partition, %error, "cannot sync or trim a journal; will retry");
                }
                Err(_) => {}
            }
        }
    }

    /// The partitions of a table that have a journal on this server's disk.
    fn list(&self, table: TableIncarnation) -> io::Result<Vec<u32>> {
        let listing = match fs::read_dir(table_dir(&self.services.segments_dir, table)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            listing => listing?,
        };
        let mut partitions = Vec::new();
        for entry in listing {
            let entry = entry?;
            if let Some(partition) = entry.file_name().to_str().and_then(|name| name.parse().ok())
                && fs::exists(entry.path().join(DIRECTORY))?
            {
                partitions.push(partition);
            }
        }
        Ok(partitions)
    }
}
