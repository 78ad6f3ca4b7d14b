//! Chooses where each operator of a one-partition plan runs, from the leaves up.
//!
//! Rows stay on the servers for as long as the operators allow it. They have no order there: a sort ends with a merge on
//! the broker. The planner of datafusion-distributed is not used, because it knows nothing of where segments are.

use super::Node;
use super::cluster::Assignment;
use super::codec::Codec;
use super::operators::{Operation, OperationExec, state_schema};
use super::partitioning::{Function, Partitioning};
use super::replicated::ReplicatedInputs;
use super::sizes::{Size, Threshold, row_bytes};
use super::stages::{Location, Stages};
use crate::error::external;
use crate::execution::join::ChosenJoin;
use crate::execution::leaf_table::LeafExec;
use crate::execution::shared::{SharedScanExec, WithSharedExec};
use crate::plan::LeafQuery;
use datafusion::arrow::datatypes::FieldRef;
use datafusion::common::tree_node::TreeNode;
use datafusion::common::{JoinType, NullEquality, Result as DfResult};
use datafusion::execution::TaskContext;
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::expressions::Column;
use datafusion::physical_plan::aggregates::{AggregateExec, AggregateMode};
use datafusion::physical_plan::coalesce_partitions::CoalescePartitionsExec;
use datafusion::physical_plan::coop::CooperativeExec;
use datafusion::physical_plan::execution_plan::CardinalityEffect;
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::joins::{CrossJoinExec, HashJoinExec, NestedLoopJoinExec};
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::scalar_subquery::ScalarSubqueryExec;
use datafusion::physical_plan::sorts::sort::SortExec;
use datafusion::physical_plan::sorts::sort_preserving_merge::SortPreservingMergeExec;
use datafusion::physical_plan::{ChildrenPropertiesMode, ExecutionPlanProperties, ReplaceChildrenOptions};
use shard_plan::{Expr, Output, Type};
use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;

/// A broadcast input may take this share of a query's memory. It cannot spill.
const BROADCAST_SHARE: f64 = 1.0 / 16.0;

/// How the inputs of a join come together.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Strategy {
    /// The segments are partitioned by the key.
    Colocated,
    /// Inputs that are not yet partitioned by the hash of the key are shuffled.
    HashPartitioned,
    BroadcastLeft,
    BroadcastRight,
    /// Each server has all rows of this input.
    ReplicatedLeft,
    ReplicatedRight,
}

impl fmt::Display for Strategy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Strategy::Colocated => "colocated",
            Strategy::HashPartitioned => "hash-partitioned",
            Strategy::BroadcastLeft => "broadcast left",
            Strategy::BroadcastRight => "broadcast right",
            Strategy::ReplicatedLeft => "replicated left",
            Strategy::ReplicatedRight => "replicated right",
        })
    }
}

/// A join that runs on the servers.
#[derive(Debug)]
pub(super) struct PlacedJoin {
    pub strategy: Strategy,
    pub description: String,
    /// Whether it alone makes distributing the query worthwhile.
    pub is_large: bool,
}

pub(super) struct Placement<'a> {
    pub stages: Stages<'a>,
    pub assignment: &'a Assignment,
    /// The tables that each server has whole.
    pub replicated: &'a [String],
    /// By leaf number.
    pub sizes: &'a HashMap<usize, Size>,
    pub codec: &'a Codec,
    pub context: &'a TaskContext,
    /// Of the query on one node.
    pub memory: usize,
    pub threshold: Threshold,
    pub may_broadcast: bool,
    pub joins: Vec<PlacedJoin>,
}

/// A subtree and where its rows are.
struct Placed {
    plan: Node,
    location: Location,
    partitioning: Option<Partitioning>,
    size: Size,
    /// The subtree as the broker would run it, until it contains a distributed join.
    on_broker: Option<Node>,
}

impl Placed {
    fn on_broker(plan: Node, size: Size) -> Placed {
        Placed { on_broker: Some(plan.clone()), plan, location: Location::Broker, partitioning: None, size }
    }

    /// The result of `node` on the servers, where it runs as `plan`.
    fn above(self, node: &Node, plan: Node, partitioning: Option<Partitioning>) -> Placed {
        Placed { plan, partitioning, on_broker: self.on_broker.map(|_| node.clone()), ..self }
    }

    fn bytes(&self) -> f64 {
        self.size.rows * row_bytes(&self.plan.schema())
    }
}

/// What placement needs to know of any kind of join.
struct Join {
    kind: JoinType,
    /// The equalities between plain columns.
    keys: Vec<(usize, usize)>,
    has_equalities: bool,
    nulls_match: bool,
    /// NOT IN: one NULL anywhere on the right changes the result of every row.
    null_aware: bool,
    projection: Option<Vec<usize>>,
}

impl Join {
    fn of(node: &Node) -> Option<Join> {
        let keyless = |kind, projection| Join {
            kind,
            keys: vec![],
            has_equalities: false,
            nulls_match: false,
            null_aware: false,
            projection,
        };
        if let Some(join) = node.downcast_ref::<NestedLoopJoinExec>() {
            return Some(keyless(*join.join_type(), join.projection().as_deref().map(<[usize]>::to_vec)));
        }
        if node.is::<CrossJoinExec>() {
            return Some(keyless(JoinType::Inner, None));
        }
        let join = node.downcast_ref::<ChosenJoin>().map(ChosenJoin::joined).or(node.downcast_ref::<HashJoinExec>())?;
        Some(Join {
            kind: *join.join_type(),
            keys: join.on().iter().filter_map(|(left, right)| column(left).zip(column(right))).collect(),
            has_equalities: true,
            nulls_match: join.null_equality() == NullEquality::NullEqualsNull,
            null_aware: join.null_aware,
            projection: join.projection.as_deref().map(<[usize]>::to_vec),
        })
    }

    /// Whether all servers may have all rows of the left and of the right input. None of them could tell that such a
    /// row has no partner anywhere.
    fn may_copy(&self) -> [bool; 2] {
        use JoinType::*;
        [
            matches!(self.kind, Inner | Right | RightSemi | RightAnti | RightMark) && !self.null_aware,
            matches!(self.kind, Inner | Left | LeftSemi | LeftAnti | LeftMark),
        ]
    }

    fn swapped_keys(&self) -> Vec<(usize, usize)> {
        self.keys.iter().map(|(left, right)| (*right, *left)).collect()
    }

    /// The columns by which to shuffle the left and the right input. `None` leaves an input where it is.
    fn shuffles(&self, left: &Placed, right: &Placed) -> [Option<Vec<usize>>; 2] {
        let partners = |side: &Placed, keys: &[(usize, usize)]| {
            side.partitioning.as_ref().filter(|by| by.function == Function::Hash)?.partners(keys)
        };
        match (partners(left, &self.keys), partners(right, &self.swapped_keys())) {
            (Some(_), Some(of_left)) if left.bytes() < right.bytes() => [Some(of_left), None],
            (Some(of_right), _) => [None, Some(of_right)],
            (None, Some(of_left)) => [Some(of_left), None],
            (None, None) => <[_; 2]>::from(self.keys.iter().copied().unzip::<_, _, Vec<_>, Vec<_>>()).map(Some),
        }
    }
}

fn column(expr: &Arc<dyn PhysicalExpr>) -> Option<usize> {
    expr.downcast_ref::<Column>().map(Column::index)
}

pub(super) fn with_inputs(node: &Node, inputs: Vec<Node>) -> DfResult<Node> {
    if node.children().into_iter().zip(&inputs).all(|(old, new)| Arc::ptr_eq(old, new)) {
        return Ok(node.clone());
    }
    node.clone().replace_children(inputs, ReplaceChildrenOptions::new(ChildrenPropertiesMode::Recompute))
}

/// The input column behind each of the `columns` outputs of a projection by index.
fn sources(projection: Option<&[usize]>, columns: usize) -> Vec<Option<usize>> {
    (0..columns).map(|output| Some(projection.map_or(output, |kept| kept[output]))).collect()
}

/// The input column behind each output column, if the operator handles each row by itself.
pub(super) fn row_by_row(node: &Node) -> Option<Vec<Option<usize>>> {
    let columns = node.schema().fields().len();
    if let Some(projection) = node.downcast_ref::<ProjectionExec>() {
        return Some(projection.expr().iter().map(|output| column(&output.expr)).collect());
    }
    if let Some(filter) = node.downcast_ref::<FilterExec>() {
        return Some(sources(filter.projection().as_deref(), columns));
    }
    node.is::<CooperativeExec>().then(|| sources(None, columns))
}

fn size_above(node: &Node, inputs: &[Placed]) -> Size {
    let size = match (Join::of(node), inputs) {
        (Some(join), [left, right]) => Size::of_join(left.size, right.size, join.kind, join.has_equalities),
        _ if let Some(scan) = node.downcast_ref::<SharedScanExec>() => {
            Size { rows_max: f64::INFINITY, ..Size::exactly(scan.estimated_rows()) }
        }
        (_, []) => Size::SMALL,
        _ if node.downcast_ref::<AggregateExec>().is_some_and(|groups| groups.group_expr().is_empty()) => {
            Size::exactly(1.0)
        }
        (_, [input])
            if matches!(node.cardinality_effect(), CardinalityEffect::Equal | CardinalityEffect::LowerEqual) =>
        {
            input.size
        }
        _ => Size { rows_max: f64::INFINITY, ..Size::exactly(inputs.iter().map(|input| input.size.rows).sum()) },
    };
    node.fetch().map_or(size, |limit| size.at_most(limit as f64))
}

/// The position among the leaf's expressions or keys that each of its result columns copies.
fn leaf_sources(query: &LeafQuery, node: &Node) -> Vec<Option<usize>> {
    let source = |(output, field): (&Expr, &FieldRef)| match output {
        Expr::Column { index, ty } if ty.arrow() == *field.data_type() => Some(*index as usize),
        _ => None,
    };
    query.reduce.output.iter().zip(node.schema().fields()).map(source).collect()
}

impl Placement<'_> {
    /// The distributed form of a plan, whose rows arrive on the broker.
    pub fn distribute(&mut self, plan: &Node) -> DfResult<Node> {
        // A stage is sent with the values of its scalar subqueries, so each of them is a distributed plan of its own.
        // So is each shared subplan, whose rows the broker keeps.
        if plan.is::<WithSharedExec>() || plan.exists(|node| Ok(node.is::<ScalarSubqueryExec>()))? {
            let inputs = plan.children().into_iter().map(|input| self.distribute(input));
            return with_inputs(plan, inputs.collect::<DfResult<_>>()?);
        }
        let placed = self.place(plan)?;
        let top = self.gather(placed)?;
        self.stages.root(top)
    }

    fn place(&mut self, node: &Node) -> DfResult<Placed> {
        if let Some(leaf) = node.downcast_ref::<LeafExec>() {
            return self.leaf(node, leaf.query());
        }
        let mut inputs = node.children().into_iter().map(|input| self.place(input)).collect::<DfResult<Vec<_>>>()?;
        let size = size_above(node, &inputs);
        let on_servers = inputs.iter().any(|input| input.location == Location::Servers);
        if on_servers && self.codec.supports(node, self.context) {
            if let (Some(join), [left, right]) = (Join::of(node), &inputs[..])
                && let Some(strategy) = self.strategy(node, &join, left, right)
            {
                let (right, left) = (inputs.remove(1), inputs.remove(0));
                return self.join(node, &join, strategy, [left, right], size);
            }
            if inputs.len() == 1 {
                return Ok(Placed { size, ..self.unary(node, inputs.remove(0))? });
            }
        }
        self.on_broker(node, inputs, size)
    }

    fn on_broker(&mut self, node: &Node, inputs: Vec<Placed>, size: Size) -> DfResult<Placed> {
        let inputs = inputs.into_iter().map(|input| self.gather(input)).collect::<DfResult<_>>()?;
        Ok(Placed::on_broker(with_inputs(node, inputs)?, size))
    }

    /// Without a join, the broker's own scatter is the better way to get rows: it fails over and takes runtime filters.
    fn gather(&mut self, input: Placed) -> DfResult<Node> {
        match input.on_broker {
            Some(plan) => Ok(plan),
            None => Ok(Arc::new(CoalescePartitionsExec::new(self.stages.gather(input.plan, input.location)?))),
        }
    }

    fn leaf(&mut self, node: &Node, query: &LeafQuery) -> DfResult<Placed> {
        let LeafQuery { number, leaf, reduce, types } = query;
        let mut placed = Placed::on_broker(node.clone(), self.sizes.get(number).copied().unwrap_or(Size::SMALL));
        let (outputs, is_grouped) = match &leaf.output {
            Output::Rows { exprs, .. } => (exprs, false),
            Output::Groups { keys, .. } => (keys, true),
        };
        let needs_all_rows = !reduce.order.is_empty()
            || reduce.limit.is_some()
            || reduce.offset > 0
            || (is_grouped && (outputs.is_empty() || leaf.options.num_groups_limit.is_some()));
        let Some(partition_column) = self.assignment.tables.get(&leaf.table) else { return Ok(placed) };
        if needs_all_rows || types.len() != node.schema().fields().len() || !self.codec.supports(node, self.context) {
            return Ok(placed);
        }
        let mut partitioning = partition_column.as_ref().and_then(|by| {
            // Equal values of other types can be spelled differently, and so be in different partitions.
            let is_it = |output: &Expr| {
                matches!(output, Expr::Column { index, ty: Type::INT | Type::LONG | Type::STRING | Type::BYTES }
                    if leaf.columns[*index as usize].name == by.name)
            };
            Some(Partitioning::new(Function::Segments(by.group), [outputs.iter().position(is_it)?]))
        });
        if is_grouped {
            let (leaf, reduce, types) = (leaf.clone(), reduce.clone(), types.clone());
            let query = Arc::new(LeafQuery { number: *number, leaf, reduce, types });
            let schema = state_schema(&query, &self.codec.registry).map_err(external)?;
            let mut states = OperationExec::node(Operation::ScanStates(query.clone()), Vec::new(), schema);
            if partitioning.is_none() {
                let keys: Vec<usize> = (0..outputs.len()).collect();
                states = self.stages.shuffle(states, Location::Servers, &keys)?;
                partitioning = Some(Partitioning::new(Function::Hash, keys));
            }
            placed.plan = OperationExec::node(Operation::MergeStates(query), vec![states], node.schema());
        }
        let partitioning = partitioning.and_then(|by| by.through(&leaf_sources(query, node)));
        Ok(Placed { location: Location::Servers, partitioning, ..placed })
    }

    /// An operator whose only input is on the servers.
    fn unary(&mut self, node: &Node, input: Placed) -> DfResult<Placed> {
        let (size, has_join) = (input.size, input.on_broker.is_none());
        if let Some(sources) = row_by_row(node).filter(|_| node.fetch().is_none()) {
            let partitioning = input.partitioning.as_ref().and_then(|by| by.through(&sources));
            let plan = with_inputs(node, vec![input.plan.clone()])?;
            return Ok(input.above(node, plan, partitioning));
        }
        if let Some(groups) = node.downcast_ref::<AggregateExec>().filter(|groups| can_split(groups))
            && (has_join || !groups.group_expr().is_empty())
        {
            return self.aggregate(node, groups, input);
        }
        let portable = crate::execution::window::unpacked(node);
        if let Some(sort) = portable.downcast_ref::<SortExec>().filter(|_| has_join) {
            let sorted = self.stages.gather(with_inputs(&portable, vec![input.plan])?, Location::Servers)?;
            let merged = SortPreservingMergeExec::new(sort.expr().clone(), sorted).with_fetch(sort.fetch());
            return Ok(Placed::on_broker(Arc::new(merged), size));
        }
        self.on_broker(node, vec![input], size)
    }

    fn aggregate(&mut self, node: &Node, groups: &AggregateExec, input: Placed) -> DfResult<Placed> {
        let (keys, calls) = (groups.group_expr(), groups.aggr_expr());
        let sources: Vec<_> = keys.expr().iter().map(|(key, _)| column(key)).collect();
        if let Some(partitioning) = input.partitioning.as_ref().and_then(|by| by.through(&sources)) {
            let plan = with_inputs(node, vec![input.plan.clone()])?;
            return Ok(input.above(node, plan, Some(partitioning)));
        }
        let phase = |mode, keys, filters, input| -> DfResult<Node> {
            Ok(Arc::new(AggregateExec::try_new(mode, keys, calls.to_vec(), filters, input, groups.input_schema())?))
        };
        let states = phase(AggregateMode::Partial, keys.clone(), groups.filter_expr().to_vec(), input.plan.clone())?;
        let merge = |mode, states| phase(mode, keys.as_final(), vec![None; calls.len()], states);
        if keys.is_empty() {
            let states = Arc::new(CoalescePartitionsExec::new(self.stages.gather(states, Location::Servers)?));
            return Ok(Placed::on_broker(merge(AggregateMode::Final, states)?, input.size));
        }
        let columns: Vec<usize> = (0..sources.len()).collect();
        let plan = merge(AggregateMode::FinalPartitioned, self.stages.shuffle(states, Location::Servers, &columns)?)?;
        Ok(input.above(node, plan, Some(Partitioning::new(Function::Hash, columns))))
    }

    /// The strategy that moves the fewest bytes. `None` leaves the join to the broker.
    fn strategy(&self, node: &Node, join: &Join, left: &Placed, right: &Placed) -> Option<Strategy> {
        let is_mostly_on_broker = |here: &Placed, there: &Placed| {
            here.location == Location::Broker && there.on_broker.is_some() && here.bytes() > there.bytes()
        };
        if node.fetch().is_some()
            || node.output_ordering().is_some()
            || node.output_partitioning().partition_count() > 1
        {
            return None;
        }
        let [left_may, right_may] = join.may_copy().map(|may| may && self.may_broadcast);
        let is_replicated =
            |side: &Placed, other: &Placed| other.location == Location::Servers && self.on_each_server(side).is_some();
        if left_may && is_replicated(left, right) {
            return Some(Strategy::ReplicatedLeft);
        }
        if right_may && is_replicated(right, left) {
            return Some(Strategy::ReplicatedRight);
        }
        if is_mostly_on_broker(left, right) || is_mostly_on_broker(right, left) {
            return None;
        }
        if let (Some(by), Some(other)) = (&left.partitioning, &right.partitioning)
            && by.meets(other, &join.keys)
            && !join.null_aware
        {
            match by.function {
                Function::Hash => return Some(Strategy::HashPartitioned),
                // A NULL is in the partition of its column's default value.
                Function::Segments(_) if join.nulls_match => {}
                Function::Segments(_) => return Some(Strategy::Colocated),
            }
        }
        let mut options = Vec::new();
        if !join.keys.is_empty() && !join.null_aware {
            let moved = [left, right].into_iter().zip(join.shuffles(left, right)).filter(|(_, keys)| keys.is_some());
            options.push((moved.map(|(side, _)| side.bytes()).sum::<f64>(), Strategy::HashPartitioned));
        }
        for (may, side, other, strategy) in
            [(left_may, left, right, Strategy::BroadcastLeft), (right_may, right, left, Strategy::BroadcastRight)]
        {
            let fits = side.size.rows_max * row_bytes(&side.plan.schema()) <= self.memory as f64 * BROADCAST_SHARE;
            if may && fits && other.location == Location::Servers {
                options.push((side.bytes() * self.stages.servers() as f64, strategy));
            }
        }
        options.into_iter().min_by(|a, b| a.0.total_cmp(&b.0)).map(|(_, strategy)| strategy)
    }

    /// The input as each server computes it by itself, if it reads only a replicated table.
    fn on_each_server(&self, input: &Placed) -> Option<Node> {
        let inputs = ReplicatedInputs { tables: self.replicated, codec: self.codec, context: self.context };
        inputs.plan(input.on_broker.as_ref().filter(|_| !self.replicated.is_empty())?)
    }

    fn join(
        &mut self,
        node: &Node,
        join: &Join,
        strategy: Strategy,
        mut sides: [Placed; 2],
        size: Size,
    ) -> DfResult<Placed> {
        let large = |size: Size, node: &Node| self.threshold.is_reached(size.rows, row_bytes(&node.schema()));
        let [left, right] = sides.each_ref().map(|side| large(side.size, &side.plan));
        // If one input is small and few rows match, the broker's runtime filters do better.
        let is_large = (left && right) || ((left || right) && large(size, node));
        self.joins.push(PlacedJoin { strategy, description: describe(join, &sides), is_large });
        let [left, right] = sides.each_ref().map(|side| side.partitioning.as_ref());
        let is_ready = |by: &Partitioning, other| by.function == Function::Hash && by.meets(other, &join.keys);
        match strategy {
            Strategy::Colocated => {}
            Strategy::HashPartitioned if left.zip(right).is_some_and(|(by, other)| is_ready(by, other)) => {}
            Strategy::HashPartitioned => {
                let shuffles = join.shuffles(&sides[0], &sides[1]);
                for (side, keys) in sides.iter_mut().zip(shuffles).filter_map(|(side, keys)| Some((side, keys?))) {
                    side.plan = self.stages.shuffle(side.plan.clone(), side.location, &keys)?;
                    side.partitioning = Some(Partitioning::new(Function::Hash, keys));
                }
            }
            Strategy::ReplicatedLeft | Strategy::ReplicatedRight => {
                let side = &mut sides[usize::from(strategy == Strategy::ReplicatedRight)];
                side.plan = self.on_each_server(side).expect("the strategy was chosen for such an input");
                side.partitioning = None;
            }
            Strategy::BroadcastLeft | Strategy::BroadcastRight => {
                let side = &mut sides[usize::from(strategy == Strategy::BroadcastRight)];
                (side.plan, side.partitioning) = (self.stages.broadcast(side.plan.clone(), side.location)?, None);
            }
        }
        let [left, right] = sides;
        let inputs = (left.partitioning.as_ref(), right.partitioning.as_ref());
        let partitioning = Partitioning::of_join(inputs, left.plan.schema().fields().len(), join.kind, &join.keys)
            .and_then(|by| by.through(&sources(join.projection.as_deref(), node.schema().fields().len())));
        let plan = with_inputs(node, vec![left.plan, right.plan])?;
        Ok(Placed { plan, location: Location::Servers, partitioning, size, on_broker: None })
    }
}

/// Whether states from several servers can be merged into the same result.
fn can_split(groups: &AggregateExec) -> bool {
    *groups.mode() == AggregateMode::Single
        && !groups.group_expr().has_grouping_set()
        && groups.limit_options().is_none()
        && groups.aggr_expr().iter().all(|call| !call.is_distinct() && call.order_bys().is_empty())
}

fn describe(join: &Join, [left, right]: &[Placed; 2]) -> String {
    let name = |side: &Placed, column: usize| side.plan.schema().field(column).name().clone();
    let keys: Vec<_> = join.keys.iter().map(|key| format!("{} = {}", name(left, key.0), name(right, key.1))).collect();
    format!("{}, on=[{}], estimated_rows=[{:.0}, {:.0}]", join.kind, keys.join(", "), left.size.rows, right.size.rows)
}
