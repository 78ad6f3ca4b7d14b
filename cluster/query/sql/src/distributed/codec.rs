//! Encodes the plan of a stage: DataFusion's protobuf, extended by leaves and Gamay's functions.

use super::Node;
use super::operators::{Operation, OperationExec};
use super::protocol::malformed;
use crate::error::{SqlError, external};
use crate::execution::join::ChosenJoin;
use crate::execution::leaf_table::{LeafExec, LeafTable};
use crate::functions::aggregates::{BoundAggregate, NamedAggregate};
use crate::functions::calls::BoundCall;
use crate::functions::internal::Internal;
use crate::functions::watch::{self, WatchedExpr};
use crate::plan::{LeafQuery, Profile};
use bytes::Bytes;
use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::Schema;
use datafusion::catalog::TableProvider;
use datafusion::common::Result as DfResult;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::error::DataFusionError;
use datafusion::execution::{SessionStateBuilder, TaskContext};
use datafusion::functions_window::rank::rank_udwf;
use datafusion::logical_expr::{AggregateUDF, ColumnarValue, ScalarUDF, Volatility, WindowUDF};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::expressions::lit;
use datafusion::physical_expr::scalar_subquery::ScalarSubqueryExpr;
use datafusion::physical_expr_common::physical_expr::proto_decode::PhysicalExprDecodeCtx;
use datafusion::physical_expr_common::physical_expr::proto_encode::PhysicalExprEncodeCtx;
use datafusion::physical_plan::empty::EmptyExec;
use datafusion::physical_plan::{ChildrenPropertiesMode, ReplaceChildrenOptions};
use datafusion::scalar::ScalarValue;
use datafusion_distributed::DistributedCodec;
use datafusion_proto::bytes::{
    physical_plan_from_bytes_with_extension_codec, physical_plan_to_bytes_with_proto_converter,
};
use datafusion_proto::physical_plan::to_proto::serialize_physical_expr_with_converter;
use datafusion_proto::physical_plan::{
    PhysicalExtensionCodec, PhysicalPlanDecodeContext, PhysicalPlanNodeExt, PhysicalProtoConverterExtension,
};
use datafusion_proto::protobuf;
use futures::FutureExt;
use prost::Message;
use shard_plan::reduce::ReduceInput;
use shard_plan::{Expr, Output, ReducePlan, Registry, Scalar, wire};
use std::sync::Arc;

#[derive(Debug)]
pub(super) struct Codec {
    pub registry: Arc<Registry>,
}

impl Codec {
    /// The plan's scalar subqueries must have run.
    pub fn encode(&self, plan: Node) -> DfResult<Bytes> {
        self.encode_with(plan, &Converter { is_trial: false })
    }

    /// Joins travel as plain hash joins, and each server chooses the method.
    fn encode_with(&self, plan: Node, converter: &Converter) -> DfResult<Bytes> {
        let plan = plan.transform_up(|node| match node.downcast_ref::<ChosenJoin>() {
            Some(join) => join.joined().builder().build_exec().map(Transformed::yes),
            None => Ok(Transformed::no(node)),
        })?;
        physical_plan_to_bytes_with_proto_converter(plan.data, self, converter)
    }

    pub fn decode(&self, bytes: &[u8], context: &TaskContext) -> DfResult<Node> {
        physical_plan_from_bytes_with_extension_codec(bytes, context, self)
    }

    /// Whether a server could run this operator, whatever its inputs.
    pub fn supports(&self, node: &Node, context: &TaskContext) -> bool {
        let inputs = node.children().into_iter().map(|input| Arc::new(EmptyExec::new(input.schema())) as Node);
        let options = ReplaceChildrenOptions::new(ChildrenPropertiesMode::Recompute);
        let alone = node.clone().replace_children(inputs.collect(), options);
        let encode = |alone| self.encode_with(alone, &Converter { is_trial: true });
        alone.and_then(encode).and_then(|bytes| self.decode(&bytes, context)).is_ok()
    }
}

const EXCHANGE: u32 = 0;
const LEAF: u32 = 1;
const SCAN_STATES: u32 = 2;
const MERGE_STATES: u32 = 3;
const COPY: u32 = 4;

/// The only window function that servers run.
const RANK: &str = "rank";

#[derive(Clone, PartialEq, Message)]
struct OperatorMessage {
    #[prost(uint32, tag = "1")]
    kind: u32,
    /// In the encoding of [`DistributedCodec`].
    #[prost(bytes = "vec", tag = "2")]
    exchange: Vec<u8>,
    #[prost(message, optional, tag = "3")]
    schema: Option<protobuf::Schema>,
    #[prost(message, optional, tag = "4")]
    leaf: Option<LeafMessage>,
}

/// A leaf without order, offset or limit.
#[derive(Clone, PartialEq, Message)]
struct LeafMessage {
    #[prost(uint64, tag = "1")]
    number: u64,
    #[prost(bytes = "vec", tag = "2")]
    plan: Vec<u8>,
    #[prost(bytes = "vec", optional, tag = "3")]
    having: Option<Vec<u8>>,
    #[prost(bytes = "vec", repeated, tag = "4")]
    output: Vec<Vec<u8>>,
    #[prost(string, repeated, tag = "5")]
    names: Vec<String>,
    #[prost(uint64, tag = "6")]
    columns: u64,
}

impl LeafMessage {
    fn of(query: &LeafQuery) -> LeafMessage {
        LeafMessage {
            number: query.number as u64,
            plan: wire::encode_leaf(&query.leaf),
            having: query.reduce.having.as_ref().map(wire::encode_expr),
            output: query.reduce.output.iter().map(wire::encode_expr).collect(),
            names: query.reduce.names.clone(),
            columns: query.types.len() as u64,
        }
    }

    fn query(self) -> shard_plan::Result<Arc<LeafQuery>> {
        let leaf = wire::decode_leaf(&self.plan)?;
        let input = match &leaf.output {
            Output::Rows { exprs, .. } => ReduceInput::Rows { types: exprs.iter().map(Expr::ty).collect() },
            Output::Groups { keys, aggregates, .. } => ReduceInput::Groups {
                keys: keys.iter().map(|key| key.ty().element()).collect(),
                aggregates: aggregates.clone(),
            },
        };
        let output = self.output.iter().map(|expr| wire::decode_expr(expr)).collect::<shard_plan::Result<Vec<_>>>()?;
        let types = output.iter().take(self.columns as usize).map(Expr::ty).collect();
        let (having, names) = (self.having.as_deref().map(wire::decode_expr).transpose()?, self.names);
        let reduce =
            ReducePlan { input, having, visible: output.len(), output, names, order: vec![], offset: 0, limit: None };
        Ok(Arc::new(LeafQuery { number: self.number as usize, leaf: Arc::new(leaf), reduce: Arc::new(reduce), types }))
    }
}

#[derive(Clone, PartialEq, Message)]
struct CallMessage {
    #[prost(bytes = "vec", tag = "1")]
    template: Vec<u8>,
    #[prost(bool, tag = "2")]
    deterministic: bool,
}

#[derive(Clone, PartialEq, Message)]
struct AggregateMessage {
    #[prost(string, tag = "1")]
    function: String,
    #[prost(uint32, tag = "2")]
    state_version: u32,
    #[prost(bytes = "vec", tag = "3")]
    params: Vec<u8>,
    /// The types of the arguments and then of the result, as typed NULLs.
    #[prost(bytes = "vec", tag = "4")]
    types: Vec<u8>,
}

fn unsupported(what: &str) -> DataFusionError {
    external(SqlError::planning(format!("{what} cannot run on a server")))
}

fn parse<M: Message + Default>(bytes: &[u8]) -> DfResult<M> {
    M::decode(bytes).map_err(|error| external(malformed(error)))
}

impl PhysicalExtensionCodec for Codec {
    fn try_encode(
        &self,
        node: Node,
        out: &mut Vec<u8>,
        converter: &dyn PhysicalProtoConverterExtension,
    ) -> DfResult<()> {
        let mut exchange = Vec::new();
        let (kind, leaf) = if let Some(leaf) = node.downcast_ref::<LeafExec>() {
            (LEAF, Some(LeafMessage::of(leaf.query())))
        } else if let Some(exec) = node.downcast_ref::<OperationExec>() {
            match &exec.operation {
                Operation::ScanStates(query) => (SCAN_STATES, Some(LeafMessage::of(query))),
                Operation::MergeStates(query) => (MERGE_STATES, Some(LeafMessage::of(query))),
                Operation::Copy => (COPY, None),
            }
        } else {
            DistributedCodec.try_encode(node.clone(), &mut exchange, converter)?;
            (EXCHANGE, None)
        };
        let schema = Some(node.schema().as_ref().try_into()?);
        out.extend(OperatorMessage { kind, exchange, schema, leaf }.encode_to_vec());
        Ok(())
    }

    fn try_decode(
        &self,
        bytes: &[u8],
        inputs: &[Node],
        context: &TaskContext,
        converter: &dyn PhysicalProtoConverterExtension,
    ) -> DfResult<Node> {
        let OperatorMessage { kind, exchange, schema, leaf } = parse(bytes)?;
        let schema = Arc::new(Schema::try_from(&schema.unwrap_or_default())?);
        let operation = match (kind, leaf.map(LeafMessage::query).transpose().map_err(external)?) {
            (EXCHANGE, None) => return DistributedCodec.try_decode(&exchange, inputs, context, converter),
            (LEAF, Some(query)) => {
                let state = SessionStateBuilder::new().with_config(context.session_config().clone()).build();
                let scan = LeafTable::new(query, schema).scan(&state, None, &[], None).now_or_never();
                return scan.ok_or_else(|| unsupported("this leaf"))?;
            }
            (SCAN_STATES, Some(query)) => Operation::ScanStates(query),
            (MERGE_STATES, Some(query)) => Operation::MergeStates(query),
            (COPY, None) => Operation::Copy,
            _ => return Err(unsupported("an unknown operator")),
        };
        Ok(OperationExec::node(operation, inputs.to_vec(), schema))
    }

    fn try_encode_expr(
        &self,
        expr: &Arc<dyn PhysicalExpr>,
        _out: &mut Vec<u8>,
        _context: &PhysicalExprEncodeCtx<'_>,
    ) -> DfResult<()> {
        expr.downcast_ref::<WatchedExpr>().map(drop).ok_or_else(|| unsupported("this expression"))
    }

    fn try_decode_expr(
        &self,
        _bytes: &[u8],
        inputs: &[Arc<dyn PhysicalExpr>],
        _context: &PhysicalExprDecodeCtx<'_>,
    ) -> DfResult<Arc<dyn PhysicalExpr>> {
        inputs.first().map(watch::expression).ok_or_else(|| unsupported("this expression"))
    }

    /// Other functions travel by name.
    fn try_encode_udf(&self, function: &ScalarUDF, out: &mut Vec<u8>) -> DfResult<()> {
        if let Some(call) = function.inner().downcast_ref::<BoundCall>() {
            let deterministic = function.signature().volatility == Volatility::Immutable;
            out.extend(CallMessage { template: wire::encode_expr(&call.template), deterministic }.encode_to_vec());
        }
        Ok(())
    }

    fn try_decode_udf(&self, name: &str, bytes: &[u8]) -> DfResult<Arc<ScalarUDF>> {
        if bytes.is_empty() {
            let is_opaque = name == Internal::Opaque.sql_name();
            return is_opaque.then(|| Arc::new(Internal::Opaque.into())).ok_or_else(|| unsupported(name));
        }
        let CallMessage { template, deterministic } = parse(bytes)?;
        Ok(BoundCall::udf(name, wire::decode_expr(&template).map_err(external)?, deterministic, &self.registry))
    }

    fn try_encode_udaf(&self, function: &AggregateUDF, out: &mut Vec<u8>) -> DfResult<()> {
        let bound = function.inner().downcast_ref::<BoundAggregate>().ok_or_else(|| unsupported(function.name()))?;
        let types: Vec<Scalar> = bound.args.iter().chain([&bound.result]).map(|ty| Scalar::Null(*ty)).collect();
        let message = AggregateMessage {
            function: bound.aggregate.name().to_owned(),
            state_version: bound.aggregate.state_version(),
            params: wire::encode_params(&bound.params),
            types: wire::encode_params(&types),
        };
        out.extend(message.encode_to_vec());
        Ok(())
    }

    fn try_decode_udaf(&self, name: &str, bytes: &[u8]) -> DfResult<Arc<AggregateUDF>> {
        let AggregateMessage { function, state_version, params, types } = parse(bytes)?;
        let aggregate = self.registry.aggregate(&function).filter(|found| found.state_version() == state_version);
        let aggregate = aggregate.ok_or_else(|| unsupported(name))?;
        let params = wire::decode_params(&params).map_err(external)?;
        let mut args: Vec<_> = wire::decode_params(&types).map_err(external)?.iter().map(Scalar::ty).collect();
        let result = args.pop();
        // The profile only decides the type of the result.
        let bind = |profile| {
            let named = NamedAggregate::udaf(aggregate, params.clone(), profile, None);
            let function = BoundAggregate::udaf(named.inner().downcast_ref::<NamedAggregate>()?, &args).ok()?;
            let bound = function.inner().downcast_ref::<BoundAggregate>()?;
            (bound.args == args && Some(bound.result) == result).then(|| function.clone())
        };
        bind(Profile::Mse).or_else(|| bind(Profile::Sse)).ok_or_else(|| unsupported(name))
    }

    fn try_encode_udwf(&self, function: &WindowUDF, _out: &mut Vec<u8>) -> DfResult<()> {
        if function.name() == RANK { Ok(()) } else { Err(unsupported(function.name())) }
    }

    fn try_decode_udwf(&self, name: &str, _bytes: &[u8]) -> DfResult<Arc<WindowUDF>> {
        (name == RANK).then(rank_udwf).ok_or_else(|| unsupported(name))
    }
}

/// Sends scalar subqueries as their values.
struct Converter {
    /// Subqueries have not run, and stand for NULL.
    is_trial: bool,
}

impl PhysicalProtoConverterExtension for Converter {
    fn execution_plan_to_proto(
        &self,
        plan: &Node,
        codec: &dyn PhysicalExtensionCodec,
    ) -> DfResult<protobuf::PhysicalPlanNode> {
        protobuf::PhysicalPlanNode::try_from_physical_plan_with_converter(plan.clone(), codec, self)
    }

    fn physical_expr_to_proto(
        &self,
        expr: &Arc<dyn PhysicalExpr>,
        codec: &dyn PhysicalExtensionCodec,
    ) -> DfResult<protobuf::PhysicalExprNode> {
        if expr.downcast_ref::<ScalarSubqueryExpr>().is_none() {
            return serialize_physical_expr_with_converter(expr, codec, self);
        }
        let no_columns = Arc::new(Schema::empty());
        let value = match self.is_trial {
            true => ScalarValue::try_new_null(&expr.data_type(&no_columns)?)?,
            false => match expr.evaluate(&RecordBatch::new_empty(no_columns))? {
                ColumnarValue::Scalar(value) => value,
                ColumnarValue::Array(_) => return Err(unsupported("this subquery")),
            },
        };
        serialize_physical_expr_with_converter(&lit(value), codec, self)
    }

    fn proto_to_execution_plan(
        &self,
        proto: &protobuf::PhysicalPlanNode,
        context: &PhysicalPlanDecodeContext<'_>,
    ) -> DfResult<Node> {
        self.default_proto_to_execution_plan(proto, context)
    }

    fn proto_to_physical_expr(
        &self,
        proto: &protobuf::PhysicalExprNode,
        schema: &Schema,
        context: &PhysicalPlanDecodeContext<'_>,
    ) -> DfResult<Arc<dyn PhysicalExpr>> {
        self.default_proto_to_physical_expr(proto, schema, context)
    }
}
