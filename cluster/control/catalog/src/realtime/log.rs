//! Which servers hold a table's embedded log. The caller discards the state after a rejection.

use cluster_types::{NodeId, TableIncarnation, feature_level};

use super::StreamLog;
use crate::check::{check_count, invalid};
use crate::records::PutRecord;
use crate::state::Subject;
use crate::{Rejection, State, Tombstone};

const FOLLOWERS: &str = "stream.followers";
const FOLLOWERS_MAX: usize = 128;

/// The in-sync followers of a log: its host acknowledges an append only once all of them have it on disk.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct LogFollowers {
    /// Grows with every change of the followers or of the host.
    pub version: u64,
    pub nodes: Vec<NodeId>,
}

impl State {
    pub fn log_followers(&self, table: TableIncarnation) -> LogFollowers {
        let Some(record) = self.record(FOLLOWERS, &table.to_string()) else { return LogFollowers::default() };
        LogFollowers { version: record.version, nodes: serde_json::from_str(&record.value).unwrap_or_default() }
    }

    pub(super) fn move_log(&mut self, table: TableIncarnation, epoch: u64, host: NodeId) -> Result<(), Rejection> {
        self.set_log_host(table, epoch, host)?;
        if self.feature_level < feature_level::REPLICATED_LOG {
            return Ok(());
        }
        // The first log is empty, so every server is in sync with it, and its first append already has all copies.
        let is_follower =
            |id: &NodeId| epoch == 0 && *id != host && self.topology.node(*id).is_some_and(|node| node.up);
        let followers: Vec<_> = self.consumers(table, 0).iter().copied().filter(is_follower).collect();
        self.write_log_followers(table, &followers, None)
    }

    pub(super) fn set_log_followers(
        &mut self,
        table: TableIncarnation,
        node: NodeId,
        expected_version: u64,
        followers: &[NodeId],
    ) -> Result<(), Rejection> {
        self.require_level(feature_level::REPLICATED_LOG, "replicating the embedded stream")?;
        let host = self.require_log(table)?.host;
        let mut others = self.log_followers(table).nodes;
        others.retain(|id| *id != node);
        if followers.contains(&host) || (node != host && followers != others) {
            return Err(invalid("followers", "only the host of a log may choose its followers"));
        }
        self.write_log_followers(table, followers, Some(expected_version))
    }

    pub(super) fn take_over_log(
        &mut self,
        table: TableIncarnation,
        node: NodeId,
        epoch: u64,
        keep_host: bool,
    ) -> Result<(), Rejection> {
        self.require_level(feature_level::REPLICATED_LOG, "replicating the embedded stream")?;
        let old_host = self.require_log(table)?.host;
        self.set_log_host(table, epoch, node)?;
        let mut followers = self.log_followers(table).nodes;
        if !followers.contains(&node) {
            return Err(invalid("node", format!("server {node} may lack acknowledged rows of the log")));
        }
        followers.retain(|id| *id != node);
        followers.extend(keep_host.then_some(old_host));
        self.write_log_followers(table, &followers, None)
    }

    /// Called once the tombstone's files are gone.
    pub(crate) fn forget_log_followers(&mut self, tombstone: &Tombstone) -> Result<(), Rejection> {
        if !matches!(tombstone.subject, Subject::Table(_)) {
            return Ok(());
        }
        let (namespace, key) = (FOLLOWERS.to_owned(), tombstone.table.to_string());
        self.put_record(&PutRecord { namespace, key, value: None, if_version: None }).map(drop)
    }

    fn require_log(&self, table: TableIncarnation) -> Result<StreamLog, Rejection> {
        self.require_table(table)?.stream.log.ok_or_else(|| invalid("table", "it has no embedded log"))
    }

    fn set_log_host(&mut self, table: TableIncarnation, expected: u64, host: NodeId) -> Result<(), Rejection> {
        self.topology.node(host).ok_or(Rejection::NoNode { node: host })?;
        self.change_stream(table, |table| {
            let found = table.stream.log.map_or(0, |log| log.epoch);
            if found != expected {
                let what = format!("the embedded log of `{}`", table.name);
                return Err(Rejection::Conflict { what, expected, found });
            }
            table.stream.log = Some(StreamLog { host, epoch: found + 1 });
            Ok(())
        })
    }

    fn write_log_followers(
        &mut self,
        table: TableIncarnation,
        followers: &[NodeId],
        if_version: Option<u64>,
    ) -> Result<(), Rejection> {
        check_count("the number of followers", followers.len(), FOLLOWERS_MAX)?;
        let (namespace, key) = (FOLLOWERS.to_owned(), table.to_string());
        let value = Some(serde_json::to_string(followers).expect("node ids are plain values"));
        self.put_record(&PutRecord { namespace, key, value, if_version }).map(drop)
    }
}
