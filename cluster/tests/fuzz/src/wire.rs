//! Frames between nodes, and of the QUIC query protocol. An input's first byte selects the decoder.

use std::sync::Arc;

use arrow_array::types::Int64Type;
use arrow_array::{ArrayRef, BinaryArray, BooleanArray, ListArray, RecordBatch, StringArray};
use bytes::Bytes;
use cluster_base::rpc::FRAME_BYTES_MAX;
use cluster_client::protocol::{frame, message};
use cluster_leaf::protocol::{self, EncodedPlan, ExecuteRequest, Failure, ResponseDecoder, Summary};
use cluster_routing::observed::SegmentSet;
use cluster_types::{Generation, SegmentOrdinal};
use futures_util::FutureExt;
use serde_json::json;
use shard_plan::{AggregateCall, ColumnRef, CompareOp, Expr, LeafPlan, Output, Scalar, SortKey, Type, wire};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use crate::runner::{Outcome, fuzz};
use crate::transport;

const PLAN: u8 = 0;
const BATCHES: u8 = 1;
const REQUEST: u8 = 2;
const RESPONSE: u8 = 3;
const TRANSPORT: u8 = 4;
const CLIENT: u8 = 5;
const BATCHES_HEADER_BYTES: usize = 24;

fn plans() -> [LeafPlan; 2] {
    let (ty, negated) = (Type::STRING, false);
    let column = || Box::new(Expr::Column { index: 0, ty });
    let text = Scalar::String("é".into());
    let list = Box::new(Expr::Literal(Scalar::List(ty.data, [text.clone(), Scalar::Null(ty)].into())));
    let compare = |left| Expr::Compare { op: CompareOp::Lt, left, right: Box::new(Expr::Param { index: 0, ty }) };
    let filter = Expr::Or(vec![
        Expr::In { expr: column(), list: list.clone(), negated },
        Expr::Like { expr: column(), pattern: "a%".into(), escape: Some('!'), insensitive: true, negated },
        Expr::Not(Box::new(Expr::IsNull { expr: column(), negated })),
        Expr::Quantified { all: true, list, predicate: Box::new(compare(Box::new(Expr::Element { ty }))) },
        Expr::Cast { expr: Box::new(Expr::Literal(Scalar::Double(0.5))), to: Type::BOOLEAN, lenient: true },
    ]);
    let call = Expr::Call { function: "lower".into(), version: 1, args: vec![*column()], ty };
    let exprs = vec![Expr::Case { branches: vec![(compare(column()), call)], otherwise: Some(column()), ty }];
    let params = vec![Scalar::BigDecimal(segfmt::decimal::parse("1.5").unwrap().into())];
    let aggregate = AggregateCall { function: "max".into(), version: 1, args: exprs.clone(), params, filter: None, ty };
    let order = vec![SortKey { index: 0, descending: true, nulls_first: false }];
    let groups = Output::Groups { keys: vec![*column()], aggregates: vec![aggregate], limit: None };
    [groups, Output::Rows { exprs, order, limit: Some(7) }].map(|output| LeafPlan {
        table: "t".into(),
        columns: vec![ColumnRef { name: "c".into(), ty, nulls: true, default: text.clone() }],
        filter: Some(filter.clone()),
        output,
        options: Default::default(),
        made: Default::default(),
    })
}

fn corpus() -> Vec<Vec<u8>> {
    let columns: [(&str, ArrayRef); 4] = [
        ("s", Arc::new(StringArray::from(vec![Some("é"), None]))),
        ("x", Arc::new(BinaryArray::from_vec(vec![b"ab", b""]))),
        ("b", Arc::new(BooleanArray::from(vec![None, Some(true)]))),
        ("l", Arc::new(ListArray::from_iter_primitive::<Int64Type, _, _>([Some([Some(1), None]), None]))),
    ];
    let (batches, plans) = ([RecordBatch::try_from_iter(columns).unwrap()], plans());
    let mut segments = SegmentSet::default();
    (0..5).for_each(|ordinal| segments.insert(SegmentOrdinal(ordinal * ordinal), Generation(ordinal % 2)));
    let header = json!({"table": 1, "segments": segments, "plan_hash": 0, "mode": "Final", "remaining_micros": 5, "profile": true});
    let request = ExecuteRequest {
        header: serde_json::from_str(&header.to_string()).unwrap(),
        plan: EncodedPlan::new(&plans[0], None).bytes,
        params: protocol::encode_params(&[Scalar::Long(-1), Scalar::String("a".into())]).unwrap(),
    };
    let frames = [
        (PLAN, wire::encode_leaf(&plans[0])),
        (PLAN, wire::encode_leaf(&plans[1])),
        (BATCHES, wire::encode_batches(&batches[0].schema(), &batches).unwrap()),
        (REQUEST, request.encode().to_vec()),
        (RESPONSE, protocol::encode_response(&batches, Some(Summary::default())).unwrap()[0].to_vec()),
        (TRANSPORT, vec![transport::DATA, 0, 0, 0, 2, b'a', b'b', transport::END, 0, 0, 0, 0]),
        (CLIENT, frame::json(frame::QUERY, &json!({"sql": "SELECT ?", "parameters": [1], "options": {"a": "b"}}))),
    ];
    frames.map(|(decoder, bytes)| [vec![decoder], bytes].concat()).to_vec()
}

fn decode(input: &[u8]) -> Outcome {
    let (decoder, mut bytes) = input.split_first().ok_or("empty")?;
    let refused = |failure: Failure| format!("{failure:?}");
    match *decoder {
        PLAN => {
            let encoded = wire::encode_leaf(&wire::decode_leaf(bytes)?);
            assert_eq!(wire::encode_leaf(&wire::decode_leaf(&encoded).unwrap()), encoded);
        }
        BATCHES => {
            let (header, stream) = bytes.split_at_checked(BATCHES_HEADER_BYTES).ok_or("short")?;
            let sealed = [&header[..8], &stream.len().to_le_bytes(), &xxh3_64(stream).to_le_bytes(), stream].concat();
            for batch in wire::decode_batches(&sealed, sealed.len())? {
                batch.columns().iter().for_each(|column| column.to_data().validate_full().unwrap());
            }
        }
        REQUEST => {
            let request = ExecuteRequest::decode(Bytes::copy_from_slice(bytes)).map_err(refused)?;
            protocol::decode_params(request.params).map_err(refused)?;
            EncodedPlan { hash: xxh3_128(&request.plan), bytes: request.plan }.decode().map_err(refused)?;
        }
        RESPONSE => drop(ResponseDecoder::default().push(Bytes::copy_from_slice(bytes)).map_err(refused)?),
        TRANSPORT => {
            let kinds = [transport::DATA, transport::END, transport::ERROR];
            while let Some((header, rest)) = bytes.split_first_chunk() {
                let (kind, length) = transport::parse_header(*header, &kinds, FRAME_BYTES_MAX)?;
                assert!(kinds.contains(&kind) && length <= FRAME_BYTES_MAX, "accepted the header {header:?}");
                bytes = rest.get(length..).ok_or("short")?;
            }
        }
        _ => {
            let (_, length) = frame::read_header(&mut bytes).now_or_never().unwrap()?;
            let payload = frame::read_payload(&mut bytes, length.min(frame::PAYLOAD_MAX)).now_or_never().unwrap()?;
            serde_json::from_slice::<message::Query>(&payload)?;
        }
    }
    Ok(format!("{} {}", decoder.min(&CLIENT), input.len() / 16))
}

#[test]
fn wire_frames() {
    let corpus = corpus();
    corpus.iter().for_each(|frame| drop(decode(frame).unwrap()));
    fuzz("wire_frames", corpus, &[], |input, _| decode(input));
}
