//! The part of consumers in a `DELETE`.

use super::partition::table_dir;
use super::pin::LOAD_TIMEOUT;
use super::{Consumers, dead_letters};
use cluster_catalog::State;
use cluster_catalog::deleted_rows::Cutoff;
use cluster_leaf::dead_letters::DeadLetter;
use cluster_leaf::protocol::{ExecuteHeader, Failure};
use cluster_types::TableIncarnation;
use cluster_types::sync::lock;
use std::sync::Arc;
use std::{fs, io};

const ERASED: &str = "erased by a DELETE";

impl Consumers {
    pub(crate) fn state(&self) -> Arc<State> {
        self.services.state()
    }

    /// Waits until this server knows of the latest `DELETE` that the broker has seen.
    pub(crate) async fn await_delete(&self, header: &ExecuteHeader) -> Result<(), Failure> {
        let Some(index) = header.last_delete else { return Ok(()) };
        let mut states = self.services.states.clone();
        let applied = async { states.wait_for(|state| state.applied_index() >= index).await.is_ok() };
        match tokio::time::timeout(LOAD_TIMEOUT, applied).await {
            Ok(true) => Ok(()),
            _ => Err(Failure::Unavailable("the server's catalog lacks the table's latest DELETE".to_owned())),
        }
    }

    /// Whether no row before the cutoffs is still served from memory, where its number may differ from the file's,
    /// and no key index still has deleted keys.
    pub(super) fn reads_files(&self, table: TableIncarnation, cutoffs: &[Cutoff]) -> bool {
        cutoffs.iter().all(|cutoff| {
            let view = self.partition(table, cutoff.partition).and_then(|partition| partition.view.load_full());
            view.is_none_or(|view| {
                view.first_in_memory() >= cutoff.sequence
                    && !view.has_deleted_keys(&self.state(), table, cutoff.partition)
            })
        })
    }

    /// Erases the journals and dead letters from before the table's latest `DELETE`, also of partitions that have moved
    /// away. Blocks.
    pub fn erase(&self, state: &State, table: TableIncarnation) -> io::Result<()> {
        let partitions = state.table(table).into_iter().flat_map(|table| table.stream().partitions());
        let cutoffs: Vec<_> = partitions.filter_map(|of| Some(state.delete_cutoff(table, of.id)?.0)).collect();
        if !self.reads_files(table, &cutoffs) {
            return Err(io::Error::other("a consumer still has the rows in memory"));
        }
        if !fs::exists(table_dir(&self.services.segments_dir, table))? {
            return Ok(());
        }
        self.journals.trim(state, table)?;
        cutoffs.iter().try_for_each(|&Cutoff { partition: id, .. }| {
            let running = self.partition(table, id);
            let _no_appends = running.as_ref().map(|partition| lock(&partition.dead_letters));
            dead_letters::rewrite(&self.services.partition_dir(table, id), redactor(state, table, id))
        })
    }
}

/// A condition cannot be tested on a message that did not decode, so every earlier one loses its content.
pub(super) fn redactor(
    state: &State,
    table: TableIncarnation,
    partition: u32,
) -> impl Fn(DeadLetter) -> DeadLetter + use<> {
    let latest = state.delete_cutoff(table, partition);
    move |letter| {
        let is_earlier = latest.as_ref().is_some_and(|(Cutoff { start, .. }, time_ms)| {
            // Offsets restart after a reset, and clocks differ between nodes.
            letter.time_ms <= *time_ms
                || (letter.offset < start.offset && letter.topic_id == start.topic_id.as_deref().unwrap_or_default())
        });
        if is_earlier { DeadLetter { reason: ERASED.to_owned(), payload_hex: String::new(), ..letter } } else { letter }
    }
}
