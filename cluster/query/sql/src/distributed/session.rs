//! The tasks of one query on one node. They share their threads and a memory budget, and end together.
//!
//! This takes the place of datafusion-distributed's `Worker`, whose cache frees a cancelled task's memory at no set time.

use super::Node;
use super::cluster::{Call, Network, ServerScans};
use super::codec::Codec;
use super::operators::StateScans;
use super::parallel::in_parallel;
use super::protocol::{self, CHUNK_BYTES, Report, Request, Setup};
use crate::context::ExecuteContext;
use crate::error::{Result, SqlError, external, from_datafusion};
use crate::execution::barrier::hide_false_properties;
use crate::execution::execute::LeafRunner;
use crate::execution::join::chosen;
use crate::execution::leaves::LeafContext;
use crate::execution::pool::BudgetPool;
use crate::execution::run_above::PARALLELISM_MAX;
use crate::execution::{operators, run_above};
use crate::functions::batch_memory::{allows_threads, batch_rows};
use crate::functions::watch::{self, WatchPlan};
use async_trait::async_trait;
use bytes::Bytes;
use cluster_types::sync::lock;
use cluster_types::{ErrorCode, NodeId};
use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::ipc::writer::StreamWriter;
use datafusion::common::Result as DfResult;
use datafusion::error::DataFusionError;
use datafusion::execution::memory_pool::{MemoryPool, MemoryReservation};
use datafusion::execution::runtime_env::RuntimeEnvBuilder;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::metrics::ExecutionPlanMetricsSet;
use datafusion_distributed::{
    ChannelResolver, CoordinatorToWorkerMsg, DistributedExt, DistributedTaskContext, ExecuteTaskRequest,
    GetWorkerInfoRequest, GetWorkerInfoResponse, MaybeEncoded, RouteTasksEvent, RouteTasksEventResponse,
    RouteTasksHandler, SetPlanRequest, TaskKey, WorkerChannel, WorkerToCoordinatorMsg,
};
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt, stream};
use http::HeaderMap;
use prost::Message;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, Weak};
use tokio::sync::{mpsc, watch as signal};
use url::Url;
use uuid::Uuid;

/// Rows that wait for a slow server may take one part in this many of the query's memory. More go to disk.
const SHUFFLE_FRACTION: usize = 8;

/// A call that waits for its session's thread.
pub(super) struct Job {
    pub call: Call,
    pub request: Request,
    pub reply: mpsc::Sender<Bytes>,
}

pub(super) enum Role {
    Broker(Arc<dyn LeafRunner>),
    Server(Arc<dyn ServerScans>),
}

pub(super) struct Session {
    id: Uuid,
    setup: Setup,
    role: Role,
    network: Arc<dyn Network>,
    leaves: Arc<LeafContext>,
    scans: Arc<StateScans>,
    codec: Codec,
    /// Of each task that a broker sends. As many threads serve the session.
    pub partitions: usize,
    pub context: Arc<TaskContext>,
    /// This node's task of each stage. `None` once the session has ended.
    tasks: signal::Sender<Option<BTreeMap<usize, Node>>>,
    /// Why a plan could not be delivered. Those who read that stage would wait forever.
    failure: signal::Sender<Option<SqlError>>,
    /// Frames on their way. They are freed here, because the query's memory meter counts what its threads allocate.
    sent: Mutex<Vec<Bytes>>,
}

/// Ends the session. Plans hold streams that refer back to it, so dropping the last handle would not.
pub(super) struct Running(pub Arc<Session>);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.tasks.send_replace(None);
    }
}

pub(super) fn failed(error: DataFusionError) -> SqlError {
    from_datafusion(error, ErrorCode::QueryExecution)
}

impl Session {
    /// Must be called on the query's thread.
    pub fn start(setup: Setup, role: Role, network: Arc<dyn Network>, context: ExecuteContext) -> Result<Running> {
        let (id, runner, task): (_, Arc<dyn LeafRunner>, _) = match &role {
            Role::Broker(runner) => {
                (setup.broker_session, runner.clone(), DistributedTaskContext { task_index: 0, task_count: 1 })
            }
            Role::Server(scans) => {
                let task_index = setup.servers.iter().position(|node| *node == network.local());
                let task_index = task_index.ok_or_else(|| protocol::malformed("this server has no task"))?;
                let task = DistributedTaskContext { task_index, task_count: setup.servers.len() };
                (setup.server_session, scans.clone() as Arc<dyn LeafRunner>, task)
            }
        };
        let pool = SessionPool {
            shuffles: BudgetPool::part(context.budget.clone(), context.budget.limit() / SHUFFLE_FRACTION),
            others: BudgetPool::new(context.budget.clone()),
        };
        let mut runtime = RuntimeEnvBuilder::new().with_memory_pool(Arc::new(pool)).build().map_err(failed)?;
        runtime.disk_manager = context.disk.0.clone();
        let codec = Codec { registry: context.registry.clone() };
        let params = shard_plan::wire::decode_params(&setup.params)?.into();
        let scans = Arc::new(StateScans { runner: runner.clone(), stats: Mutex::default() });
        let usual = run_above::partitions_max(runner.cores(), context.budget.limit());
        let partitions =
            if allows_threads() { setup.partitions.unwrap_or(usual).clamp(1, PARALLELISM_MAX as usize) } else { 1 };
        let leaves = Arc::new(LeafContext::new(runner, context).with_params(params));
        Ok(Running(Arc::new_cyclic(|session| {
            let config = run_above::config(&leaves)
                .with_target_partitions(1)
                .with_extension(scans.clone())
                .with_extension(Arc::new(task))
                .with_distributed_channel_resolver(Channel(session.clone()))
                .with_distributed_route_tasks_handler(Channel(session.clone()));
            Session {
                id: Uuid::from_u128(id),
                context: Arc::new(TaskContext::default().with_session_config(config).with_runtime(Arc::new(runtime))),
                tasks: signal::Sender::new(Some(BTreeMap::new())),
                failure: signal::Sender::new(None),
                sent: Mutex::default(),
                setup,
                role,
                network,
                leaves,
                scans,
                codec,
                partitions,
            }
        })))
    }

    /// Answers calls until the session cannot go on.
    pub async fn serve(self: Arc<Self>, mut jobs: mpsc::UnboundedReceiver<Job>) -> SqlError {
        let (mut failure, mut calls) = (self.failure.subscribe(), tokio::task::JoinSet::new());
        loop {
            tokio::select! {
                Some(job) = jobs.recv() => drop(calls.spawn(self.clone().respond(job))),
                Some(_) = calls.join_next() => {}
                _ = failure.changed() => return failure.borrow().clone().unwrap_or_else(protocol::session_ended),
            }
        }
    }

    async fn respond(self: Arc<Self>, Job { call, request, reply }: Job) {
        let work = async {
            match call {
                Call::Plan => {
                    let plan = self.codec.decode(&request.plan, &self.context);
                    let plan = plan.and_then(hide_false_properties).and_then(chosen);
                    let spread =
                        |plan: Node| if self.partitions > 1 { in_parallel(&plan, self.partitions) } else { Ok(plan) };
                    let plan = plan.and_then(spread);
                    plan.and_then(|plan| self.add_task(request.stage as usize, plan)).map_err(failed)?;
                }
                Call::Rows => self.send_rows(&request, &reply).await.map_err(failed)?,
                Call::Report => self.send(protocol::to_json(&self.report())?, &reply).await,
            }
            // An input that was cancelled may look as if it had ended.
            watch::check()
        };
        let outcome = tokio::select! {
            outcome = work => outcome,
            () = reply.closed() => return,
        };
        let last = match outcome {
            Ok(()) => protocol::last_frame(),
            Err(error) => protocol::failure_frame(error, Some(batch_rows()).filter(|now| *now < self.setup.batch_rows)),
        };
        let _ = reply.send(last).await;
    }

    async fn send_rows(&self, request: &Request, reply: &mpsc::Sender<Bytes>) -> DfResult<()> {
        let mut batches = self.execute(request.stage as usize, request.partition as usize).await?;
        let mut writer = StreamWriter::try_new(Vec::new(), &batches.schema())?;
        while let Some(batch) = batches.try_next().await? {
            writer.write(&batch)?;
            drop(batch);
            self.send(std::mem::take(writer.get_mut()), reply).await;
        }
        self.send(writer.into_inner()?, reply).await;
        Ok(())
    }

    async fn send(&self, data: Vec<u8>, reply: &mpsc::Sender<Bytes>) {
        let mut data = Bytes::from(data);
        while !data.is_empty() {
            let frame = protocol::data_frame(data.split_to(data.len().min(CHUNK_BYTES)));
            {
                let mut sent = lock(&self.sent);
                sent.retain(|frame| !frame.is_unique());
                sent.push(frame.clone());
            }
            // If the caller has left, `respond` notices.
            let _ = reply.send(frame).await;
        }
    }

    fn add_task(&self, stage: usize, plan: Node) -> DfResult<()> {
        let plan = WatchPlan.optimize(plan, self.context.session_config().options())?;
        self.tasks.send_modify(|tasks| drop(tasks.as_mut().map(|tasks| tasks.insert(stage, plan))));
        Ok(())
    }

    /// A consumer may ask before the broker has delivered the plan.
    async fn execute(&self, stage: usize, partition: usize) -> DfResult<SendableRecordBatchStream> {
        let mut tasks = self.tasks.subscribe();
        let found = tasks.wait_for(|tasks| tasks.as_ref().is_none_or(|tasks| tasks.contains_key(&stage))).await;
        let plan = found.ok().and_then(|tasks| tasks.as_ref()?.get(&stage).cloned());
        let plan = plan.ok_or_else(|| external(protocol::session_ended()))?;
        if partition >= plan.properties().partitioning.partition_count() {
            return Err(external(protocol::malformed(format!("stage {stage} has no partition {partition}"))));
        }
        plan.execute(partition, self.context.clone())
    }

    pub fn report(&self) -> Report {
        let mut stats = self.leaves.stats();
        stats.merge(&lock(&self.scans.stats));
        let tasks = self.tasks.borrow().clone().filter(|_| self.setup.measured).unwrap_or_default();
        let tasks = tasks.iter().map(|(stage, plan)| (*stage, operators::above(plan, &self.leaves))).collect();
        let summary = match &self.role {
            Role::Broker(_) => Vec::new(),
            Role::Server(scans) => scans.summary(),
        };
        Report { stats, tasks, summary }
    }

    /// The node of a task, unless it belongs to this session.
    fn remote_node(&self, key: &TaskKey) -> DfResult<Option<NodeId>> {
        let node = match key.query_id.as_u128() == self.setup.broker_session {
            true => Some(self.setup.broker),
            false => self.setup.servers.get(key.task_number).copied(),
        };
        let node = node.ok_or_else(|| external(protocol::malformed("a task has no server")))?;
        Ok((key.query_id != self.id || node != self.network.local()).then_some(node))
    }

    async fn deliver(&self, key: TaskKey, plan: MaybeEncoded<Node>) -> DfResult<()> {
        let MaybeEncoded::Decoded(plan) = plan else { return Err(external(protocol::malformed("a plan is encoded"))) };
        let Some(node) = self.remote_node(&key)? else { return self.add_task(key.stage_id, plan) };
        let mut request = Request::for_stage(key.query_id, key.stage_id);
        request.plan = self.codec.encode(plan)?;
        let frames = self.network.call(node, Call::Plan, request.encode_to_vec().into());
        protocol::whole_payload(frames).await.map(drop).map_err(external)
    }

    fn read(self: Arc<Self>, key: TaskKey, partition: usize) -> DfResult<BoxStream<'static, DfResult<RecordBatch>>> {
        let Some(node) = self.remote_node(&key)? else {
            return Ok(stream::once(async move { self.execute(key.stage_id, partition).await }).try_flatten().boxed());
        };
        let mut request = Request::for_stage(key.query_id, key.stage_id);
        request.partition = partition as u64;
        let frames = self.network.call(node, Call::Rows, request.encode_to_vec().into());
        Ok(protocol::batches(frames).map_err(external).boxed())
    }
}

/// Carries datafusion-distributed's calls. A task's key says where it runs, so URLs are not used.
#[derive(Clone)]
struct Channel(Weak<Session>);

impl Channel {
    fn session(&self) -> DfResult<Arc<Session>> {
        self.0.upgrade().ok_or_else(|| external(protocol::session_ended()))
    }
}

impl RouteTasksHandler for Channel {
    fn handle(&self, stage: RouteTasksEvent) -> Option<DfResult<RouteTasksEventResponse>> {
        let url = Url::parse("gamay:task").map_err(|error| external(protocol::malformed(error)));
        Some(url.map(|url| RouteTasksEventResponse::new(vec![url; stage.task_count])))
    }
}

#[async_trait]
impl ChannelResolver for Channel {
    async fn get_worker_client_for_url(&self, _url: &Url) -> DfResult<Box<dyn WorkerChannel>> {
        Ok(Box::new(self.clone()))
    }
}

#[async_trait]
impl WorkerChannel for Channel {
    async fn coordinator_channel(
        &mut self,
        _headers: HeaderMap,
        request: SetPlanRequest,
        _work_units: BoxStream<'static, CoordinatorToWorkerMsg>,
        _metrics: ExecutionPlanMetricsSet,
        _context: &Arc<TaskContext>,
    ) -> DfResult<BoxStream<'static, DfResult<WorkerToCoordinatorMsg>>> {
        let session = self.session()?;
        if let Err(error) = session.deliver(request.task_key, request.plan).await.map_err(failed) {
            session.failure.send_replace(Some(error.clone()));
            return Err(external(error));
        }
        Ok(stream::empty().boxed())
    }

    async fn execute_task(
        &mut self,
        _headers: HeaderMap,
        request: ExecuteTaskRequest,
        _metrics: ExecutionPlanMetricsSet,
        _context: &Arc<TaskContext>,
    ) -> DfResult<Vec<BoxStream<'static, DfResult<RecordBatch>>>> {
        let partitions = request.target_partition_start..request.target_partition_end;
        partitions.map(|partition| self.session()?.read(request.task_key, partition)).collect()
    }

    async fn get_worker_info(&mut self, _request: GetWorkerInfoRequest) -> DfResult<GetWorkerInfoResponse> {
        Ok(GetWorkerInfoResponse { version: self.session()?.setup.engine.clone() })
    }
}

/// Keeps shuffles from taking the memory that joins need: they buffer as much as they are given.
#[derive(Debug)]
struct SessionPool {
    shuffles: BudgetPool,
    others: BudgetPool,
}

impl SessionPool {
    fn of(&self, reservation: &MemoryReservation) -> &BudgetPool {
        if reservation.consumer().name().starts_with("RepartitionExec") { &self.shuffles } else { &self.others }
    }
}

impl fmt::Display for SessionPool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.others, f)
    }
}

impl MemoryPool for SessionPool {
    fn name(&self) -> &str {
        "session"
    }

    fn grow(&self, reservation: &MemoryReservation, bytes: usize) {
        self.of(reservation).grow(reservation, bytes);
    }

    fn shrink(&self, reservation: &MemoryReservation, bytes: usize) {
        self.of(reservation).shrink(reservation, bytes);
    }

    fn try_grow(&self, reservation: &MemoryReservation, bytes: usize) -> DfResult<()> {
        self.of(reservation).try_grow(reservation, bytes)
    }

    fn reserved(&self) -> usize {
        self.shuffles.reserved() + self.others.reserved()
    }
}
