//! The kinds of problem, and what follows from each.

use cluster_types::NodeRole;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Cause {
    /// The node's copy of the catalog has failed, hangs, or belongs to another history.
    Catalog,
    /// Other nodes have changes that it does not get.
    Behind,
    /// It reaches neither a quorum nor most of its peers.
    Isolated,
    DiskFull,
    DiskFailed,
    Clock,
    /// Two hosts disagree, so neither clock is known to be the wrong one.
    ClockConflict,
    /// Its query or bulk port is blocked.
    Unreachable,
    /// A background task has failed.
    Task,
    NoQuorum,
    DeepStore,
    /// Reported by a later version.
    #[serde(other)]
    Unknown,
}

impl Cause {
    /// The causes that this version reports.
    pub(crate) const ALL: [Cause; 11] = [
        Cause::Catalog,
        Cause::Behind,
        Cause::Isolated,
        Cause::DiskFull,
        Cause::DiskFailed,
        Cause::Clock,
        Cause::ClockConflict,
        Cause::Unreachable,
        Cause::Task,
        Cause::NoQuorum,
        Cause::DeepStore,
    ];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Cause::Catalog => "catalog",
            Cause::Behind => "behind",
            Cause::Isolated => "isolated",
            Cause::DiskFull => "disk_full",
            Cause::DiskFailed => "disk_failed",
            Cause::Clock => "clock",
            Cause::ClockConflict => "clock_conflict",
            Cause::Unreachable => "unreachable",
            Cause::Task => "task",
            Cause::NoQuorum => "no_quorum",
            Cause::DeepStore => "deep_store",
            Cause::Unknown => "unknown",
        }
    }

    /// Whether it makes the node sick. The other causes affect all nodes alike, so leaving one out would not help.
    pub fn is_local(self) -> bool {
        !matches!(self, Cause::ClockConflict | Cause::NoQuorum | Cause::DeepStore | Cause::Unknown)
    }

    /// Whether the node's replicas are at risk. Copying those of a full disk would fill the other disks too.
    pub fn needs_repair(self) -> bool {
        self.is_local() && !matches!(self, Cause::DiskFull | Cause::Clock)
    }

    /// Whether clients of a role should use another node.
    pub(crate) fn affects(self, role: NodeRole) -> bool {
        match self {
            Cause::NoQuorum => role == NodeRole::Controller,
            Cause::DiskFull => role != NodeRole::Broker,
            cause => cause.is_local(),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Problem {
    pub cause: Cause,
    pub message: String,
}

impl Problem {
    pub fn new(cause: Cause, message: impl Into<String>) -> Problem {
        Problem { cause, message: message.into() }
    }
}
