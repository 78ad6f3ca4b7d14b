//! Cuts a plan into stages by putting datafusion-distributed's exchanges into it.

use super::Node;
use super::operators::{Operation, OperationExec};
use super::protocol::Setup;
use datafusion::common::Result as DfResult;
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::expressions::Column;
use datafusion::physical_plan::coalesce_partitions::CoalescePartitionsExec;
use datafusion::physical_plan::repartition::RepartitionExec;
use datafusion::physical_plan::sorts::sort_preserving_merge::SortPreservingMergeExec;
use datafusion::physical_plan::{ExecutionPlanProperties, Partitioning};
use datafusion_distributed::{
    BroadcastExec, DistributedExec, NetworkBoundary, NetworkBroadcastExec, NetworkCoalesceExec, NetworkShuffleExec,
    Stage,
};
use std::sync::Arc;
use uuid::Uuid;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Location {
    Broker,
    Servers,
}

pub(super) struct Stages<'a> {
    setup: &'a Setup,
    count: usize,
}

impl<'a> Stages<'a> {
    pub fn new(setup: &'a Setup) -> Stages<'a> {
        Stages { setup, count: 0 }
    }

    pub fn servers(&self) -> usize {
        self.setup.servers.len()
    }

    /// Sends each row to the server that the hash of its `keys` names.
    pub fn shuffle(&mut self, input: Node, from: Location, keys: &[usize]) -> DfResult<Node> {
        let (input, schema) = (one_partition(input.clone()), input.schema());
        let column =
            |index: &usize| Arc::new(Column::new(schema.field(*index).name(), *index)) as Arc<dyn PhysicalExpr>;
        let head = |partitions| -> DfResult<Node> {
            let partitioning = Partitioning::Hash(keys.iter().map(column).collect(), partitions);
            Ok(Arc::new(RepartitionExec::try_new(input.clone(), partitioning)?))
        };
        let exchange = NetworkShuffleExec::try_new(head(1)?, self.tasks(from))?;
        self.stage(&exchange, head(self.servers())?, from)
    }

    /// Sends each row to all servers.
    pub fn broadcast(&mut self, input: Node, from: Location) -> DfResult<Node> {
        let input = OperationExec::node(Operation::Copy, vec![one_partition(input.clone())], input.schema());
        let head = |consumers| Arc::new(BroadcastExec::new(input.clone(), consumers));
        let exchange = NetworkBroadcastExec::try_new(head(1), self.tasks(from))?;
        self.stage(&exchange, head(self.servers()), from)
    }

    /// Sends all rows to the broker, where each task is one partition.
    pub fn gather(&mut self, input: Node, from: Location) -> DfResult<Node> {
        self.stage(&NetworkCoalesceExec::try_new(input.clone(), self.tasks(from), 1)?, input, from)
    }

    /// The root that starts all stages of a plan whose top runs on the broker. That top is a stage too, so that its session
    /// can report on it.
    pub fn root(&mut self, plan: Node) -> DfResult<Node> {
        Ok(Arc::new(DistributedExec::new(self.gather(one_partition(plan), Location::Broker)?)))
    }

    fn tasks(&self, location: Location) -> usize {
        match location {
            Location::Broker => 1,
            Location::Servers => self.servers(),
        }
    }

    /// The exchange describes what one consumer reads, and `producer` has a partition for each consumer.
    fn stage(&mut self, exchange: &dyn NetworkBoundary, producer: Node, from: Location) -> DfResult<Node> {
        self.count += 1;
        let session = match from {
            Location::Broker => self.setup.broker_session,
            Location::Servers => self.setup.server_session,
        };
        let mut stage = exchange.input_stage().clone();
        if let Stage::Local(stage) = &mut stage {
            (stage.query_id, stage.num, stage.plan) = (Uuid::from_u128(session), self.count, producer);
        }
        Ok(exchange.with_input_stage(stage)? as Node)
    }
}

/// Merges the partitions, keeping their order if they have one.
fn one_partition(plan: Node) -> Node {
    if plan.output_partitioning().partition_count() == 1 {
        return plan;
    }
    match plan.output_ordering().cloned() {
        Some(order) => Arc::new(SortPreservingMergeExec::new(order, plan)),
        None => Arc::new(CoalescePartitionsExec::new(plan)),
    }
}
