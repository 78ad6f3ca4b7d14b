//! Failover and hedging against scripted servers.

use super::cluster::Cluster;
use super::scatter::Scatter;
use super::table::{RoutedTable, set_of};
use cluster_base::rpc::LocalNetwork;
use cluster_catalog::command::{CreateTable, PushSegments, PutSchema};
use cluster_catalog::{Body, Command, NewSegment, PushMode, State};
use cluster_leaf::protocol::Failure;
use cluster_routing::observed::{Observed, SegmentSet, ServerReport};
use cluster_types::{ClusterId, ErrorCode, NodeId, OperationId, Roles, TableIncarnation};
use futures_util::FutureExt;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;

const TABLE: TableIncarnation = TableIncarnation(1);
const SEGMENTS: u32 = 6;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Server {
    Healthy,
    Unreachable,
    /// Goes silent during the call and never responds.
    Frozen,
    /// Goes silent during the call, then responds.
    Late,
    /// Has only the segments whose ordinal has this parity.
    Half(u32),
    /// Sends heartbeats but never responds.
    Stuck,
    Overloaded,
}
use Server::{Frozen, Half, Healthy, Late, Overloaded, Stuck, Unreachable};

pub(super) fn segment(n: u64) -> NewSegment {
    NewSegment {
        name: format!("s{n}"),
        ordinal: None,
        generation: None,
        key: format!("k{n}"),
        rows: 1,
        bytes: 1,
        digest: "00".into(),
        min_time_ms: None,
        max_time_ms: None,
        partition: None,
        schema_version: 1,
        index_version: 1,
        inputs: Vec::new(),
    }
}

pub(super) fn catalog() -> State {
    let operation = |sequence| OperationId { session: 1, sequence };
    let schema = r#"{"schemaName":"t","dimensionFieldSpecs":[{"name":"a","dataType":"INT"}]}"#;
    let (config, segments) = (r#"{"tableName":"t"}"#, (0..SEGMENTS.into()).map(segment).collect());
    let (push, mode) = (operation(9), PushMode::Append);
    let bodies = [
        Body::PutSchema(PutSchema { name: "t".into(), document: schema.into(), if_version: None }),
        Body::CreateTable(CreateTable { name: "t_OFFLINE".into(), schema: "t".into(), document: config.into() }),
        Body::PushSegments(PushSegments { table: TABLE, push, part: 0, last: true, mode, segments, window_ms: 1 }),
    ];
    let mut state = State::new(ClusterId([1; 16]));
    for (body, index) in bodies.into_iter().zip(1..) {
        state.apply(index, 0, &Command { operation: operation(index), body }).unwrap();
    }
    state
}

/// The ordinals that were read and those that were flagged. Every server reports every segment.
async fn query(servers: [Server; 3], earlier_requests: usize) -> Result<(Vec<u32>, Vec<u32>), ErrorCode> {
    let state = Arc::new(catalog());
    let table = state.table(TABLE).unwrap().clone();
    let mut report = ServerReport::default();
    report.tables.entry(TABLE).or_default().loaded = set_of(table.segments());
    let reports = (0..3).map(|node| (NodeId(node), Arc::new(report.clone()))).collect();
    let (observer, observed) = watch::channel(Arc::new(Observed { servers: reports, ..Observed::default() }));
    let link = LocalNetwork::default().attach(NodeId(9), Roles::BROKER);
    let cluster = Cluster::new(link, watch::channel(state).1, observed, None, tokio::runtime::Handle::current());
    let table = &RoutedTable::new(Arc::new(cluster), table, SegmentSet::default(), false, Arc::default());
    table.cluster.count_requests(&table.tenant, earlier_requests);
    let call = |node: NodeId, segments: Arc<SegmentSet>| {
        let server = servers[node.0 as usize];
        if matches!(server, Frozen | Late) {
            observer.send_modify(|observed| {
                let observed = Arc::make_mut(observed);
                observed.silent.extend(observed.servers.remove_entry(&node));
            });
        }
        let lacking = set_of(table.segments_in(&segments).filter(|segment| server == Half(1 - segment.ordinal.0 % 2)));
        async move {
            match server {
                Unreachable => return Err(Failure::Unavailable("reset".into())),
                Overloaded => return Err(Failure::Overloaded("full".into())),
                Half(_) if !lacking.is_empty() => {
                    return Err(Failure::Missing { segments: lacking, reason: "".into() });
                }
                Frozen | Stuck => std::future::pending().await,
                Late => tokio::time::sleep(Duration::from_millis(80)).await,
                Healthy | Half(_) => {}
            }
            Ok(segments)
        }
        .boxed()
    };
    let deadline = Instant::now() + Duration::from_secs(600);
    let scatter = Scatter { table, rotation: 0, deadline, usual_latency: Some(Duration::ZERO), call: &call };
    let route = table.route(None, 0);
    let finished = tokio::time::timeout(Duration::from_secs(60), scatter.run(&route)).await;
    let gathered = finished.expect("the query does not wait for its deadline").map_err(|error| error.code)?;
    let mut read: Vec<u32> = gathered.responses.iter().flat_map(|set| set.iter()).map(|(n, _)| n.0).collect();
    let mut flagged: Vec<u32> = gathered.missing.iter().map(|(ordinal, _)| ordinal.0).collect();
    read.sort_unstable();
    flagged.sort_unstable();
    Ok((read, flagged))
}

#[tokio::test]
async fn each_segment_is_read_once_if_any_replica_responds_and_is_flagged_otherwise() {
    let kinds = [Healthy, Unreachable, Frozen, Late, Half(0), Half(1)];
    let cases = (0..6 * 6 * 6).map(|n| [kinds[n % 6], kinds[n / 6 % 6], kinds[n / 36]]).map(|servers| async move {
        let readable = |ordinal: &u32| [Healthy, Late, Half(ordinal % 2)].iter().any(|kind| servers.contains(kind));
        assert_eq!(query(servers, 0).await, Ok((0..SEGMENTS).partition(readable)), "{servers:?}");
    });
    futures_util::future::join_all(cases).await;
}

#[tokio::test]
async fn hedges_and_overload_retries_need_budget() {
    let complete = Ok(((0..SEGMENTS).collect(), Vec::new()));
    assert_eq!(query([Stuck, Healthy, Healthy], 100).await, complete);
    assert_eq!(query([Overloaded, Healthy, Healthy], 100).await, complete);
    assert_eq!(query([Overloaded, Healthy, Healthy], 0).await, Err(ErrorCode::ServerOutOfCapacity));
}
