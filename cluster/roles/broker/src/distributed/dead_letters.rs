//! Collects the rows of `system.dead_letters` from the servers that consume each partition.

use crate::view::View;
use cluster_base::rpc::{Link, to_json};
use cluster_leaf::dead_letters::{DeadLetter, READ, REJECTION_WARNINGS, RejectionWarning};
use cluster_types::{NodeId, TableIncarnation};
use futures_util::TryStreamExt;
use futures_util::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

const BYTES_MAX: usize = 128 << 20;
const SERVER_TIMEOUT: Duration = Duration::from_secs(3);

/// The table's name, the partition and its records.
pub(crate) type PartitionLetters = (String, u32, Vec<DeadLetter>);

/// By server, table and partition.
pub(crate) type RejectionWarnings = BTreeMap<(NodeId, TableIncarnation, u32), String>;

pub(super) async fn fetch_warnings(link: &Arc<dyn Link>, servers: BTreeSet<NodeId>) -> RejectionWarnings {
    let call =
        |server: &NodeId| link.call_json::<_, Vec<RejectionWarning>>(*server, &REJECTION_WARNINGS, &(), SERVER_TIMEOUT);
    let calls: Vec<_> = servers.iter().map(call).collect();
    let mut warnings = RejectionWarnings::new();
    for (server, response) in servers.into_iter().zip(join_all(calls).await) {
        match response {
            Ok(found) => warnings.extend(found.into_iter().map(|(table, id, text)| ((server, table, id), text))),
            // A server of an earlier version lacks the method.
            Err(error) => tracing::debug!(%server, %error, "no rejection warnings from a server"),
        }
    }
    warnings
}

/// Also returns a note for each partition that was not read.
pub(super) async fn fetch(link: &dyn Link, view: &View, deadline: Instant) -> (Vec<PartitionLetters>, Vec<String>) {
    let (state, mut partitions) = (view.state(), Vec::new());
    for table in view.tables().map(|served| served.table()) {
        partitions.extend(table.stream().partitions().map(|partition| (table.clone(), partition.id)));
    }
    let (mut found, mut unread, mut bytes) = (Vec::new(), Vec::new(), 0);
    for (table, partition) in partitions {
        if bytes > BYTES_MAX {
            unread.push(format!("{}/{partition}: a query reads at most {BYTES_MAX} bytes of dead letters", table.name));
            continue;
        }
        let mut letters = None;
        for server in state.consumers(table.incarnation, partition) {
            if !state.topology().node(*server).is_some_and(|node| node.up) {
                continue;
            }
            let timeout = SERVER_TIMEOUT.min(deadline.saturating_duration_since(Instant::now()));
            let frames = link.call(*server, &READ, to_json(&(table.incarnation, partition)), Some(timeout));
            let Ok(files) = frames.try_collect::<Vec<_>>().await else { continue };
            let parsed = files.iter().flat_map(|file| DeadLetter::parse_lines(file));
            letters.get_or_insert_with(BTreeMap::new).extend(parsed.map(|letter| (letter.id(), letter)));
        }
        let Some(letters) = letters else {
            unread.push(format!("{}/{partition}: no server of the partition responds", table.name));
            continue;
        };
        bytes += letters
            .values()
            .map(|letter| size_of_val(letter) + letter.reason.len() + letter.payload_hex.len())
            .sum::<usize>();
        found.push((table.raw_name(), partition, letters.into_values().collect()));
    }
    (found, unread)
}
