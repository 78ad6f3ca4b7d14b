//! The cluster at a glance. Computed from local state, so it is available without a quorum.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use cluster_catalog::topology::{ControllerMode, LEAD_PARTITIONS, Node};
use cluster_catalog::{State, Table};
use cluster_health::Problem;
use cluster_placement::health::{self, Loss, TableHealth};
use cluster_placement::rebalance::{Auditor, Request};
use cluster_types::clock::now_ms;
use cluster_types::{ClusterId, NodeId, NodeRole, Roles};
use serde::Serialize;

use super::Coordinator;
use super::health::is_sick;
use crate::jobs::Context;
use crate::rebalance::{blocking_job, is_online, lost_servers};

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ClusterStatus {
    cluster_id: ClusterId,
    /// There is a leader, every node is up without a problem, and every segment has all its replicas online.
    healthy: bool,
    leader: Option<String>,
    term: u64,
    applied_index: u64,
    catalog_error: Option<String>,
    feature_level: u32,
    /// Deletion and jobs wait for `gamay catalog resume`.
    frozen: bool,
    /// The unfinished ones that have no parent.
    jobs: Vec<serde_json::Value>,
    nodes: Vec<NodeStatus>,
    zones: BTreeMap<String, ZoneLoss>,
    tables: Vec<TableHealth>,
    under_replicated_tables: Vec<String>,
    missing_replicas: usize,
    /// They serve, so they do not count against `healthy`.
    misplaced_replicas: usize,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct NodeStatus {
    id: NodeId,
    /// The instance name of its first role.
    instance: String,
    roles: Roles,
    zone: String,
    host_id: String,
    sku: Option<String>,
    weight: u32,
    tags: BTreeSet<String>,
    url: Option<String>,
    /// `up`, `sick`, `draining`, `unresponsive` (a server whose lease has not expired yet) or `down`.
    state: &'static str,
    problems: Vec<Problem>,
    enabled: bool,
    claim_id: Option<String>,
    since_ms: i64,
    /// `leader`, `voter` or `observer`.
    raft: Option<&'static str>,
    mode: Option<ControllerMode>,
    lead_partitions: usize,
    #[serde(flatten)]
    replicas: Option<ReplicaCounts>,
}

#[derive(Debug, Default, Clone, Copy, Serialize)]
#[serde(rename_all = "camelCase")]
struct ReplicaCounts {
    assigned_replicas: u64,
    online_replicas: u64,
    assigned_bytes: u64,
}

/// What the cluster would be like without a zone, given the nodes that are down already.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ZoneLoss {
    #[serde(flatten)]
    segments: Loss,
    keeps_quorum: bool,
    remaining_brokers: usize,
}

impl Coordinator {
    pub fn status(&self) -> ClusterStatus {
        let (state, raft) = (self.state(), self.catalog.status());
        let nodes = self.node_statuses(&state, &raft, Some(&self.replica_counts(&state)));
        let tables: Vec<_> = self.tables_health(&state).map(|(_, health)| health).collect();
        let under_replicated_tables: Vec<_> = tables
            .iter()
            .filter(|table| table.under_replicated_segments > 0)
            .map(|table| table.table.clone())
            .collect();
        let leader = nodes.iter().find(|node| Some(node.id) == raft.leader).map(|node| node.instance.clone());
        let all_up = nodes.iter().all(|node| node.state == "up" && node.problems.is_empty());
        ClusterStatus {
            cluster_id: state.cluster(),
            healthy: leader.is_some() && raft.error.is_none() && all_up && under_replicated_tables.is_empty(),
            leader,
            term: raft.term,
            applied_index: state.applied_index(),
            catalog_error: raft.error,
            feature_level: state.feature_level(),
            frozen: state.is_frozen(),
            jobs: state
                .jobs()
                .unfinished()
                .filter(|job| job.parent.is_none())
                .map(crate::jobs::view::summary)
                .collect(),
            nodes,
            zones: self.zone_loss(&state),
            missing_replicas: tables.iter().map(|table| table.missing_replicas).sum(),
            misplaced_replicas: tables.iter().map(|table| table.misplaced_replicas).sum(),
            tables,
            under_replicated_tables,
        }
    }

    /// The `nodes` of the status without their replica counts, so that no segment is visited.
    pub fn nodes_only_status(&self) -> serde_json::Value {
        serde_json::json!({"nodes": self.node_statuses(&self.state(), &self.catalog.status(), None)})
    }

    pub fn zone_loss(&self, state: &State) -> BTreeMap<String, ZoneLoss> {
        let (observed, cluster_consensus::Status { voters, leader, .. }) = (self.observed(), self.catalog.status());
        let problems = self.problems();
        let describe = |(zone, segments): (&str, Loss)| {
            // Without a quorum no node is recorded as down, but a server's silence still shows.
            let alive = |node: &Node| {
                node.up
                    && !is_sick(&problems, node.id)
                    && (!node.roles.contains(NodeRole::Server) || observed.servers.contains_key(&node.id))
            };
            let remaining =
                |role| state.topology().nodes_with(role).filter(move |node| alive(node) && node.zone != zone);
            let votes = remaining(NodeRole::Controller).filter(|node| voters.contains(&node.id)).count();
            let remaining_brokers = remaining(NodeRole::Broker).filter(|node| node.enabled).count();
            (
                zone.to_owned(),
                ZoneLoss { segments, keeps_quorum: leader.is_some() && votes * 2 > voters.len(), remaining_brokers },
            )
        };
        health::zone_loss(state, &|n, t, o, g| observed.has(n, t, o, g)).into_iter().map(describe).collect()
    }

    pub fn table_health(&self, state: &State, table: &Table) -> TableHealth {
        self.audited_health(state, table, &Auditor::new(state))
    }

    pub(super) fn tables_health<'a>(&'a self, state: &'a State) -> impl Iterator<Item = (&'a Table, TableHealth)> {
        let auditor = Auditor::new(state);
        state.tables().map(move |table| (&**table, self.audited_health(state, table, &auditor)))
    }

    fn audited_health(&self, state: &State, table: &Table, auditor: &Auditor<'_>) -> TableHealth {
        let observed = self.observed();
        let mut health = health::table_health_at(state.feature_level(), state.topology(), table, &|n, t, o, g| {
            is_online(&observed, n, t, o, g)
        });
        health.warnings.extend(table.config().ok().and_then(|config| crate::quota::storage_bytes(config).err()));
        let context = Context::new(state, &observed, now_ms());
        let request = Request { excluded: lost_servers(context), now_ms: context.now_ms, ..Request::default() };
        let found = auditor.audit(table, &request);
        (health.misplaced_replicas, health.misplaced_by) = (found.misplaced.total(), found.misplaced);
        if let Some((job, warning)) = blocking_job(state, table).filter(|_| found.unassigned > 0) {
            health.waits_for_job = Some(job.id.clone());
            health.warnings.push(warning);
        }
        health
    }

    fn replica_counts(&self, state: &State) -> BTreeMap<NodeId, ReplicaCounts> {
        let (topology, observed) = (state.topology(), self.observed());
        let mut counts: BTreeMap<NodeId, ReplicaCounts> = BTreeMap::new();
        for (table, segment) in health::all_segments(state) {
            for node in topology.replicas(table.incarnation, segment.ordinal) {
                let count = counts.entry(*node).or_default();
                count.assigned_replicas += 1;
                count.assigned_bytes += segment.bytes;
                count.online_replicas +=
                    u64::from(observed.has(*node, table.incarnation, segment.ordinal, segment.generation));
            }
        }
        counts
    }

    fn node_statuses(
        &self,
        state: &State,
        raft: &cluster_consensus::Status,
        counts: Option<&BTreeMap<NodeId, ReplicaCounts>>,
    ) -> Vec<NodeStatus> {
        let (topology, observed) = (state.topology(), self.observed());
        let own_problems = self.problems();
        let mut problems = own_problems.clone();
        self.add_broken_links(topology, &mut problems);
        let describe = |node: &Node| {
            let role = node.roles.iter().next().unwrap_or(NodeRole::Server);
            let scheme = if node.https { "https" } else { "http" };
            let leads = (0..LEAD_PARTITIONS).filter_map(|partition| topology.lead(partition));
            NodeStatus {
                id: node.id,
                instance: node.instance_name(role),
                roles: node.roles,
                zone: node.zone.clone(),
                host_id: node.host_id.clone(),
                sku: node.sku.clone(),
                weight: node.weight,
                tags: node.tags.clone(),
                url: matches!(role, NodeRole::Controller | NodeRole::Broker)
                    .then(|| format!("{scheme}://{}", SocketAddr::new(node.address.ip, node.port(role)))),
                state: match observed.servers.get(&node.id) {
                    _ if is_sick(&own_problems, node.id) => "sick",
                    _ if !node.up => "down",
                    Some(report) if report.draining => "draining",
                    None if node.roles.contains(NodeRole::Server) => "unresponsive",
                    _ => "up",
                },
                problems: problems.get(&node.id).cloned().unwrap_or_default(),
                enabled: node.enabled,
                claim_id: topology.claim_on(node.id).map(|claim| claim.id.clone()),
                since_ms: node.since_ms,
                raft: (role == NodeRole::Controller).then(|| match node.id {
                    id if raft.leader == Some(id) => "leader",
                    id if raft.voters.contains(&id) => "voter",
                    _ => "observer",
                }),
                mode: (role == NodeRole::Controller).then_some(node.mode),
                lead_partitions: leads.filter(|lead| lead.node == node.id).count(),
                replicas: counts.map(|counts| counts.get(&node.id).copied().unwrap_or_default()),
            }
        };
        let mut nodes: Vec<_> = topology.nodes().map(describe).collect();
        nodes.sort_by_cached_key(|node| (node.zone.clone(), node.roles.iter().next(), node.instance.clone()));
        nodes
    }
}
