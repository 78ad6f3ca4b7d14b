use super::response::CHUNK_BYTES;
use super::*;
use crate::ranking::batch_of;
use arrow_array::types::Int64Type;
use arrow_array::{ArrayRef, BooleanArray, Int64Array, ListArray, StringArray};
use cluster_types::{Generation, SegmentOrdinal, TableVersion};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use shard_plan::leaf::TopGroups;
use shard_plan::{Expr, LeafPlan, Output, Scalar, SortKey, Type};
use std::sync::Arc;

fn plan(top_index: u32) -> LeafPlan {
    let order = vec![SortKey { index: top_index, descending: true, nulls_first: false }];
    LeafPlan {
        table: "t".to_owned(),
        columns: Vec::new(),
        filter: None,
        output: Output::Groups { keys: vec![Expr::Literal(Scalar::Int(1))], aggregates: Vec::new(), limit: None },
        options: shard_plan::LeafOptions { top: Some(TopGroups { order, limit: 7 }), ..Default::default() },
        made: Default::default(),
    }
}

fn encode(plan: &LeafPlan) -> EncodedPlan {
    EncodedPlan::new(plan, plan.options.top.as_ref())
}

fn params() -> impl Strategy<Value = Vec<Scalar>> {
    let text = any::<u16>().prop_map(|n| Scalar::String(n.to_string().into()));
    let list = vec(prop_oneof![text, Just(Scalar::Null(Type::STRING))], 0..300);
    let list = list.prop_map(|values| Scalar::List(Type::STRING.data, values.into()));
    vec(prop_oneof![any::<i64>().prop_map(Scalar::Long), list], 0..4)
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn requests_round_trip_and_truncated_ones_are_refused(
        params in params(),
        ordinals in vec((any::<u32>(), 0..3_u32), 0..20),
        cut in any::<prop::sample::Index>(),
    ) {
        let mut segments = SegmentSet::default();
        ordinals.into_iter().for_each(|(ordinal, at)| segments.insert(SegmentOrdinal(ordinal), Generation(at)));
        let plan = encode(&plan(0));
        let header = ExecuteHeader {
            last_delete: Some(7),
            partitions: vec![super::PartitionRead { partition: 3, from_sequence: 7 }],
            skip_upsert: true,
            table: TableIncarnation(1),
            cache_version: None,
            segments,
            plan_hash: plan.hash,
            mode: AggregateMode::Partial,
            remaining_micros: 5,
            profile: false,
        };
        let batched = ExecuteHeader { segments: SegmentSet::default(), cache_version: Some(TableVersion(9)), ..header.clone() };
        let hash = segments_hash(&header.segments);
        let batched = BatchedRequest::new(batched, hash, encode_params(&params).unwrap(), MinOffsets::default());
        let body = Bytes::from(batched.encode().repeat(BATCH_REQUESTS_MAX + 1));
        let one = body.len() / (BATCH_REQUESTS_MAX + 1);
        prop_assert_eq!(BatchedRequest::decode_all(body.slice(one..)).unwrap(), vec![batched; BATCH_REQUESTS_MAX]);
        prop_assert!(BatchedRequest::decode_all(body.slice(..=cut.index(one - 1))).is_err());
        prop_assert!(BatchedRequest::decode_all(body).is_err());

        let request = ExecuteRequest { header, plan: plan.bytes, params: encode_params(&params).unwrap() };
        let frame = request.encode();
        prop_assert!(ExecuteRequest::decode(frame.slice(..cut.index(frame.len()))).is_err());
        prop_assert_eq!(&ExecuteRequest::decode(frame).unwrap(), &request);
        prop_assert_eq!(decode_params(request.params).unwrap(), params);
    }

    #[test]
    fn batched_responses_round_trip_and_damaged_ones_do_not_panic(
        values in vec(any::<Option<i64>>(), 0..40),
        skipped in any::<prop::sample::Index>(),
        damaged in any::<prop::sample::Index>(),
        with_list in any::<bool>(),
    ) {
        let strings: StringArray = values.iter().map(|value| value.map(|n| n.to_string())).collect();
        let flags: BooleanArray = values.iter().map(|value| value.map(|n| n > 0)).collect();
        let mut columns: Vec<ArrayRef> = vec![Arc::new(Int64Array::from(values.clone())), Arc::new(strings), Arc::new(flags)];
        if with_list {
            let lists = values.iter().map(|value| value.map(|n| [Some(n), None]));
            columns.push(Arc::new(ListArray::from_iter_primitive::<Int64Type, _, _>(lists)));
        }
        let skipped = skipped.index(values.len() + 1);
        let batch = batch_of(columns, values.len()).unwrap().slice(skipped, values.len() - skipped);
        let consuming = Some(ConsumingStats { queried: 3, processed: 2, matched: 1, min_freshness_ms: Some(-5) });
        let mut summary = Summary { finalized: true, peak_memory_bytes: 7, consuming, ..Summary::default() };
        (summary.stats.num_docs_scanned, summary.stats.bytes_read) = (11, 13);
        let mut frame = Vec::new();
        BatchedResponse::Done(Box::new((vec![batch.clone()], summary.clone(), Default::default()))).encode(&mut frame).unwrap();
        let at = damaged.index(frame.len());
        BatchedResponse::TooLarge.encode(&mut frame).unwrap();

        let mut whole = Bytes::from(frame.clone());
        let Ok(BatchedResponse::Done(done)) = BatchedResponse::decode(&mut whole) else { panic!("it is not done") };
        prop_assert_eq!((done.0[0].columns(), &done.1), (batch.columns(), &summary));
        prop_assert_eq!(BatchedResponse::decode(&mut whole), Ok(BatchedResponse::TooLarge));
        prop_assert!(BatchedResponse::decode(&mut Bytes::copy_from_slice(&frame[..at])).is_err());
        if !with_list {
            frame[at] ^= 0x41;
            let _error_or_other_values = BatchedResponse::decode(&mut frame.into());
        }
    }
}

#[test]
fn a_plan_is_checked_against_its_hash_and_its_order() {
    assert_eq!(encode(&plan(0)).decode().unwrap(), plan(0));
    assert_eq!(EncodedPlan::new(&plan(0), None).decode().unwrap().options.top, None);
    assert!(EncodedPlan { hash: 0, ..encode(&plan(0)) }.decode().is_err());
    assert!(encode(&plan(1)).decode().is_err());
}

#[test]
fn a_value_larger_than_a_frame_arrives_whole_or_not_at_all() {
    let batches = vec![batch_of(vec![Arc::new(StringArray::from(vec!["x".repeat(2 * CHUNK_BYTES)]))], 1).unwrap()];
    let summary = Summary { finalized: true, ..Summary::default() };
    let frames = encode_response(&batches, Some(summary.clone())).unwrap();
    let [first, second, last] = <[Bytes; 3]>::try_from(frames).unwrap();
    let mut decoder = ResponseDecoder::default();
    assert_eq!(decoder.push(first.clone()), Ok((Vec::new(), None)));
    decoder.push(second).unwrap();
    assert_eq!(decoder.push(last.clone()), Ok((batches, Some(summary))));
    decoder.push(first).unwrap();
    assert!(decoder.push(last).is_err());
}
