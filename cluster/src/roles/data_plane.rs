//! Connects the roles of one node to the segments of the whole cluster.

use super::Member;
use axum::Router;
use axum::http::StatusCode;
use axum::routing::get;
use cluster_api::{AppState, health, require_health, require_healthy_tasks};
use cluster_base::blocking;
use cluster_base::data_dir::DataDir;
use cluster_base::gauges::OnScrape;
use cluster_base::metrics::Metrics;
use cluster_base::tasks::report_join;
use cluster_broker::ClusterLeaves;
use cluster_broker::transforms::SqlTransformPlanner;
use cluster_catalog::CatalogClient;
use cluster_catalog::partial::may_subscribe;
use cluster_controller::assign::assign_table;
use cluster_controller::distribution::Distribution;
use cluster_deepstore::{DeepStore, Objects};
use cluster_health::Health;
use cluster_leaf::SegmentSource;
use cluster_routing::observed::Observed;
use cluster_routing::reports::{Policy, watch_servers_with};
use cluster_server::Server;
use cluster_server::leaf_service::{LeafLimits, LeafServer};
use cluster_server::realtime::{Consumers, Services};
use cluster_server::replica::Replicas;
use cluster_stream::LogHost;
use cluster_types::{NodeRole, Roles};
use shard::{Residency, Shards};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::runtime::Handle;
use tokio::sync::watch;

/// How long a start waits for the first report of each server that is recorded as up.
const REPORTS_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a start waits for stream partitions to read their uncommitted rows again.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(3);
/// Time for brokers to learn that a server drains.
const DRAIN_NOTICE: Duration = Duration::from_millis(500);
const DRAIN_TIMEOUT: Duration = Duration::from_secs(15);

pub(crate) struct DataPlane {
    pub leaves: Arc<ClusterLeaves>,
    pub distribution: Arc<Distribution>,
    pub observed: watch::Receiver<Arc<Observed>>,
    server: Option<(Arc<Replicas>, Arc<LeafServer>)>,
    consumers: Option<Arc<Consumers>>,
    logs: Option<Arc<LogHost>>,
}

impl DataPlane {
    pub fn set_default_throttles(&self, profile: &hwprofiles::SkuProfile) {
        if let Some((replicas, _)) = &self.server {
            replicas.throttles().set_defaults(
                profile.download_bytes_per_second,
                profile.downloads,
                profile.index_builds,
            );
        }
    }

    /// Returns once the segments on this disk are open.
    pub fn start(
        member: &Member,
        (dir, disk_reserve_bytes): (&DataDir, u64),
        shards: &Shards,
        residency: Residency,
        limits: LeafLimits,
        metrics: &mut Metrics,
        queries: &Handle,
    ) -> DataPlane {
        let Member { link, catalog, control, storage, .. } = member;
        let (state, store) = (catalog.snapshot(), DeepStore::local(dir.deep_store()));
        if member.roles() == Roles::ALL && state.topology().nodes().len() == 1 {
            // A migrated catalog has no assignments yet.
            for table in state.tables() {
                if let Err(error) = assign_table(&**catalog, table.incarnation) {
                    tracing::warn!(table = %table.name, %error, "cannot assign segments yet");
                }
            }
        }
        let (reports, mut observed) = watch::channel(Arc::<Observed>::default());
        let objects = Objects::serve(store.clone(), link.clone(), catalog.watch());
        let files = Arc::new(Server::new(shards.clone(), store, dir.segments(), residency, &state));
        let server = member.roles().contains(NodeRole::Server).then(|| {
            let scratch = dir.work().join(format!("downloads-{}", catalog.operation()));
            let replicas =
                Replicas::open(files.clone(), objects.clone(), scratch, link, catalog.watch(), reports.clone());
            let service = LeafServer::serve(&**link, replicas.clone(), shards.clone(), limits);
            metrics.collect(service.metrics());
            metrics.register("segment_download_bytes", "Bytes of segments downloaded", replicas.downloaded_bytes());
            // A restart would abort the loads in flight, and the reconciler would wait for them forever.
            storage.spawn(member.task("replica-loader").exit_on_failure(replicas.clone().run()));
            member.supervise(storage, "side-indexes", &replicas, Replicas::maintain_side_indexes);
            let measured = Arc::downgrade(&replicas);
            metrics.collect(OnScrape(move || measured.upgrade().map(|replicas| replicas.gauges()).unwrap_or_default()));
            service.report_latency_to(replicas.throttles().clone());
            member.supervise(storage, "throttles", replicas.throttles(), |throttles| throttles.run());
            member.supervise(storage, "snapshot-sweeper", &service, LeafServer::run);
            if member.has_cluster_ports() {
                let (health, replicas) = (member.health.clone(), replicas.clone());
                let report = move || report_sickness(health.clone(), replicas.clone());
                control.spawn(member.task("server-health").restart_on_failure(report));
            }
            if may_subscribe(member.roles()) {
                let (health, reports) = (member.health.clone(), replicas.watch_report());
                let send = move || health.clone().send_reports(reports.clone());
                control.spawn(member.task("report-sender").restart_on_failure(send));
            }
            (replicas, service)
        });
        if member.roles() != Roles::SERVER {
            // A restart would keep the report of a server that was removed meanwhile.
            let policy = Arc::new(member.health.report_policy());
            if policy.has_relay() {
                let (health, reports) = (member.health.clone(), reports.clone());
                let merge = move || health.clone().merge_reports(reports.clone());
                control.spawn(member.task("relayed-reports").restart_on_failure(merge));
            }
            let watching = watch_servers_with(link.clone(), catalog.watch(), reports, policy);
            control.spawn(member.task("server-reports").exit_on_failure(watching));
            let servers =
                || state.topology().nodes_with(NodeRole::Server).filter(|node| node.up && state.is_peer(node.id));
            let heard = observed.wait_for(|observed| servers().all(|node| observed.servers.contains_key(&node.id)));
            if control.block_on(async { tokio::time::timeout(REPORTS_TIMEOUT, heard).await.is_err() }) {
                tracing::warn!("some servers have not reported yet");
            }
        }
        let local = server.as_ref().map(|(replicas, _)| replicas.clone() as Arc<dyn SegmentSource>);
        super::vitals::serve(member, server.as_ref().map(|server| &server.1));
        let leaves =
            ClusterLeaves::new(link.clone(), catalog.watch(), observed.clone(), shards.clone(), local, queries.clone());
        let health = member.health.clone();
        leaves.avoid_unreachable(move |server| health.cannot_query(server));
        metrics.collect(leaves.metrics());
        member.supervise(storage, "routing", &leaves, ClusterLeaves::run);
        let start_logs = || {
            let (link, changes, runtime) = (link.clone(), catalog.watch(), storage.clone());
            LogHost::start_with_reserve(dir.root(), disk_reserve_bytes, link, catalog.clone(), changes, runtime)
        };
        let logs = server.is_some().then(start_logs);
        let consumers = server.as_ref().map(|(replicas, service)| {
            let services = Services {
                link: link.clone(),
                catalog: catalog.clone(),
                states: catalog.watch(),
                replicas: replicas.clone(),
                objects: objects.clone(),
                streams: cluster_stream::Streams::new(link.clone(), catalog.watch(), blocking::runtime()),
                planner: Arc::new(SqlTransformPlanner),
                shards: shards.clone(),
                segments_dir: dir.segments(),
                scratch: dir.work().join(format!("commits-{}", catalog.operation())),
                runtime: storage.clone(),
            };
            let (consumers, started) = (Consumers::start(services, metrics), Instant::now());
            service.serve_partitions_of(consumers.clone());
            leaves.read_streams_from(service.clone());
            leaves.scan_joins_with(service.clone().handler());
            while consumers.loading() > 0 && started.elapsed() < RECOVERY_TIMEOUT {
                std::thread::sleep(Duration::from_millis(10));
            }
            consumers
        });
        let purged_logs = logs.clone();
        let distribution = Distribution::serve(
            catalog.clone(),
            catalog.watch(),
            link.clone(),
            objects,
            observed.clone(),
            storage.clone(),
            move |tombstone| {
                purged_logs.iter().try_for_each(|logs| logs.purge(tombstone))?;
                files.drop_files(tombstone)
            },
        );
        distribution.use_health(member.health.clone());
        if server.is_some() {
            member.supervise(storage, "segment-upload", &distribution, Distribution::upload_consumed);
        }
        let uploader = distribution.clone();
        storage.spawn(member.task("deep-store-backfill").may_finish().restart_on_failure(move || {
            let uploader = uploader.clone();
            async move { uploader.backfill().await }
        }));
        DataPlane { leaves, distribution, observed, server, consumers, logs }
    }

    pub fn local_server(&self) -> Option<Arc<dyn cluster_minion::LocalServer>> {
        let (replicas, consumers, logs) = (self.server.clone()?.0, self.consumers.clone()?, self.logs.clone()?);
        Some(Arc::new(super::minion::ServerParts { replicas, consumers, logs }))
    }

    pub fn stop_consuming(&self) {
        self.consumers.iter().for_each(|consumers| consumers.stop());
    }

    /// The HTTP routes of a node that is only a server.
    pub fn server_routes(&self, app: AppState) -> Router {
        let replicas = self.server.as_ref().map(|(replicas, _)| replicas.clone());
        let consumers = self.consumers.clone();
        let broker = app.broker.clone();
        let readiness = move || async move {
            if let Some(problem) = broker.node_problem() {
                return (StatusCode::SERVICE_UNAVAILABLE, problem);
            }
            let loading = consumers.map_or(0, |consumers| consumers.loading());
            match replicas.map_or(0, |replicas| replicas.pending()) + loading {
                0 => (StatusCode::OK, "OK".to_owned()),
                pending => (StatusCode::SERVICE_UNAVAILABLE, format!("{pending} assigned segments are not loaded")),
            }
        };
        Router::new()
            .route("/health", get(health::health))
            .route_layer(axum::middleware::from_fn(require_healthy_tasks))
            .route("/health/readiness", get(readiness))
            .route_layer(axum::middleware::from_fn_with_state((app.clone(), NodeRole::Server), require_health))
            .route("/health/liveness", get(health::liveness))
            .route("/metrics", get(health::metrics))
            .with_state(app)
    }

    /// Moves queries to other replicas and waits for those that are running.
    pub fn drain(&self) {
        let Some((replicas, service)) = &self.server else { return };
        replicas.drain();
        std::thread::sleep(DRAIN_NOTICE);
        let started = Instant::now();
        while service.in_flight() > 0 && started.elapsed() < DRAIN_TIMEOUT {
            std::thread::sleep(Duration::from_millis(10));
        }
    }
}

/// Puts the server's sickness into its reports, and its lack of space into its health.
async fn report_sickness(health: Arc<Health>, replicas: Arc<Replicas>) {
    let mut problems = health.watch();
    loop {
        let (sick, server) =
            (problems.borrow_and_update().iter().any(|problem| problem.cause.is_local()), replicas.clone());
        report_join("server-health", tokio::task::spawn_blocking(move || server.set_sick(sick)).await);
        tokio::select! {
            Ok(()) = problems.changed() => {}
            () = replicas.out_of_space() => health.note_out_of_space(),
        }
    }
}
