//! Pre-checks. An error keeps a job from starting unless it is forced.

use std::collections::{BTreeMap, BTreeSet};

use cluster_catalog::Table;
use cluster_placement::rebalance::{Item, Move};
use cluster_placement::{Policy, Strategy};
use cluster_types::{NodeId, TableType};
use serde::Serialize;

use super::Options;
use super::contents::{Contents, disk_share, server_name};
use super::options::Minimize;
use super::summary::Traffic;
use crate::jobs::Context;
use crate::settings::Settings;

const BATCH_SIZE_ADVISED_MAX: u64 = 200;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "UPPERCASE")]
pub(super) enum Status {
    Pass,
    Warn,
    Error,
}

#[derive(Debug, Serialize)]
pub(super) struct Check {
    #[serde(rename = "preCheckStatus")]
    pub status: Status,
    pub message: String,
}

impl Status {
    fn because(self, message: impl Into<String>) -> Check {
        Check { status: self, message: message.into() }
    }
}

pub(super) struct Checker<'a> {
    pub context: Context<'a>,
    pub table: &'a Table,
    pub policy: Policy,
    pub options: &'a Options,
    pub moves: &'a [Move],
    pub traffic: &'a BTreeMap<NodeId, Traffic>,
    /// Bytes that earlier tables of the same request add to each server.
    pub growth: &'a BTreeMap<NodeId, i64>,
}

impl Checker<'_> {
    pub fn run(&self) -> BTreeMap<&'static str, Check> {
        let during = if self.options.low_disk_mode { Status::Warn } else { Status::Error };
        let (indexes, keys) = self.rebuilds();
        BTreeMap::from([
            ("diskUtilizationDuringRebalance", self.disk(during, "during", |traffic| traffic.added_bytes as i64)),
            ("diskUtilizationAfterRebalance", self.disk(Status::Error, "after", Traffic::growth)),
            ("serverHealth", self.servers()),
            ("zoneSpread", self.zones()),
            ("needsReloadStatus", indexes),
            ("upsertSnapshots", keys),
            ("rebalanceConfigOptions", self.risky_options()),
            ("isMinimizeDataMovement", self.movement()),
            ("replicaGroupsInfo", self.groups()),
        ])
    }

    fn receivers(&self) -> impl Iterator<Item = (NodeId, &Traffic)> {
        self.traffic.iter().filter(|(_, traffic)| traffic.added > 0).map(|(id, traffic)| (*id, traffic))
    }

    fn disk(&self, if_over: Status, when: &str, extra: fn(&Traffic) -> i64) -> Check {
        let limit = 100.0 * self.options.disk_threshold(&Settings::of(self.context.state.configs()));
        let mut check = Status::Pass.because(format!("No receiving disk exceeds {limit:.0}% {when} the move"));
        for (id, traffic) in self.receivers() {
            let name = || server_name(self.context, id);
            match disk_share(self.context, id, extra(traffic) + self.growth.get(&id).unwrap_or(&0)).map(|s| s * 100.0) {
                Some(share) if share > limit => {
                    return if_over.because(format!(
                        "The disk of {} would be {share:.0}% full {when} the move, above {limit:.0}%; free space, add \
                         servers, raise diskUtilizationThreshold, or use lowDiskMode if only the peak is too high",
                        name()
                    ));
                }
                Some(_) => {}
                None => check = Status::Warn.because(format!("{} has not reported its disk usage", name())),
            }
        }
        check
    }

    fn servers(&self) -> Check {
        let topology = self.context.state.topology();
        let find = |wanted: &dyn Fn(NodeId) -> bool| {
            self.receivers().find(|(id, _)| wanted(*id)).map(|(id, _)| server_name(self.context, id))
        };
        if let Some(name) = find(&|id| !topology.is_claimed(id) && topology.node(id).is_none_or(|node| !node.up)) {
            return Status::Error.because(format!("{name} would get segments and is down; start or disable it"));
        }
        match find(&|id| topology.is_claimed(id)) {
            Some(name) => Status::Warn.because(format!("Moves to {name} wait until its maintenance ends")),
            None => Status::Pass.because("All receiving servers are up"),
        }
    }

    fn zones(&self) -> Check {
        let zone_of: BTreeMap<_, _> = self.context.state.topology().nodes().map(|node| (node.id, &node.zone)).collect();
        let count = |ids: &[NodeId]| ids.iter().filter_map(|id| zone_of.get(id)).collect::<BTreeSet<_>>().len();
        let narrows = |step: &&Move| {
            count(&step.to) < step.to.len().min(self.policy.replication) && count(&step.to) < count(&step.from)
        };
        match self.moves.iter().find(narrows) {
            Some(step) => Status::Error.because(format!(
                "Too few zones: replicas that span {} zones would span {}; add, tag or enable a server in another zone, \
                 or lower the replication",
                count(&step.from),
                count(&step.to)
            )),
            None => Status::Pass.because("No segment loses a zone"),
        }
    }

    /// Column indexes are part of a segment's file. A primary-key index is not.
    fn rebuilds(&self) -> (Check, Check) {
        let contents = Contents::new(self.context, self.table, self.moves);
        let (mut older, mut rows) = (0, 0);
        for step in self.moves.iter().filter(|step| step.added().next().is_some()) {
            for segment in contents.of(step.item).iter().filter_map(|part| self.table.segment_by_ordinal(part.ordinal))
            {
                older += u64::from(u64::from(segment.index_version) < self.table.config_version);
                rows += if matches!(step.item, Item::Partition(_)) { segment.rows } else { 0 };
            }
        }
        let indexes = Status::Pass.because(match older {
            0 => "Segments are copied with their indexes".to_owned(),
            _ => format!("{older} segments were built under an earlier table config; see `gamay reload --dry-run`"),
        });
        if rows == 0 || !self.table.config().is_ok_and(|config| config.has_primary_key_index()) {
            return (indexes, Status::Pass.because("No primary-key index is rebuilt"));
        }
        let message = format!(
            "The receiving servers have no snapshot and rebuild the primary-key index from {rows} rows; the old \
             replicas serve meanwhile"
        );
        (indexes, Status::Warn.because(message))
    }

    fn risky_options(&self) -> Check {
        let options = self.options;
        if options.min_available(self.policy.replication) > self.policy.replication {
            return Status::Error.because("minAvailableReplicas exceeds the replication; lower it");
        }
        let floods = self.receivers().any(|(_, to)| to.added.min(options.batch_size()) > BATCH_SIZE_ADVISED_MAX);
        let skips_partitions = !options.include_consuming && self.table.table_type() == TableType::Realtime;
        let risks = [
            (options.downtime, "downtime can fail queries, and no move needs it"),
            (options.allow_peer_download_data_loss, "allowPeerDownloadDataLoss can delete the last copy of a segment"),
            (options.best_efforts, "bestEfforts can end the job before all segments have moved"),
            (options.bootstrap, "bootstrap moves most segments"),
            (options.low_disk_mode, "lowDiskMode can leave segments with fewer replicas while they move"),
            (skips_partitions, "without includeConsuming, partitions and their segments stay"),
            (floods, "a server gets over 200 segments at once; lower batchSizePerServer"),
        ];
        let mut found: Vec<String> = risks.iter().filter(|risk| risk.0).map(|risk| risk.1.to_owned()).collect();
        found.extend(self.policy.warnings(self.context.state.topology()));
        if found.is_empty() {
            Status::Pass.because("No risky option is set")
        } else {
            Status::Warn.because(found.join("; "))
        }
    }

    fn movement(&self) -> Check {
        if self.options.minimize_data_movement == Minimize::Disable || self.options.bootstrap {
            return Status::Warn.because("The plan disregards where the segments are");
        }
        Status::Pass.because("The plan keeps replicas in place where it can")
    }

    fn groups(&self) -> Check {
        match &self.policy.strategy {
            Strategy::Balanced { .. } => Status::Pass.because("The table has no replica groups"),
            _ if !self.options.reassign_instances => {
                Status::Warn.because("Without reassignInstances, no new server joins a group")
            }
            strategy => Status::Pass.because(format!(
                "{} replica groups, strategy {}",
                self.policy.replication,
                strategy.name()
            )),
        }
    }
}
