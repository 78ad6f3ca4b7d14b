//! A replacement applies whole, and only to the generations that it names.

use cluster_catalog::command::{Finalize, PushSegments, ReserveSegments};
use cluster_catalog::replacement::ReplaceSegments;
use cluster_catalog::{Body, Command, NewSegment, Outcome, PushMode, Rejection, State};
use cluster_types::{Generation, OperationId, SegmentOrdinal, TableIncarnation};

use crate::support::{CLUSTER, create_table, names, operation, push, put_schema, segment};

const TABLE: TableIncarnation = TableIncarnation(1);

fn apply(state: &mut State, body: Body) -> Result<Outcome, Rejection> {
    let index = state.applied_index() + 1;
    let logged = Command::new(operation(index), body).encode(0).unwrap();
    state.apply(index, 0, &Command::decode(index, &logged).unwrap().1)
}

fn stage(state: &mut State, name: &str, key: &str) -> OperationId {
    let reserve = Body::ReserveSegments(ReserveSegments { table: TABLE, names: vec![name.into()] });
    let Ok(Outcome::Reserved { slots }) = apply(state, reserve) else { panic!("no reservation") };
    let new = NewSegment { ordinal: Some(slots[0].0), generation: Some(slots[0].1), ..segment(name, key) };
    let id = state.applied_index();
    for (part, segments) in [(0, vec![new]), (1, Vec::new())] {
        let body = PushSegments { part, last: false, ..push(TABLE, id, PushMode::ReplaceByName, segments) };
        apply(state, Body::PushSegments(body)).unwrap();
    }
    operation(id)
}

fn replace(state: &mut State, inputs: &[(u32, u32)], pushes: &[OperationId]) -> Result<Outcome, Rejection> {
    let inputs = inputs.iter().map(|(ordinal, at)| (SegmentOrdinal(*ordinal), Generation(*at))).collect();
    let body = ReplaceSegments { source: TABLE, inputs, target: TABLE, pushes: pushes.to_vec(), window_ms: 1 };
    apply(state, Body::ReplaceSegments(body))
}

#[test]
fn only_the_first_replacement_of_a_generation_applies() {
    let state = &mut State::new(CLUSTER);
    let first = push(TABLE, 0, PushMode::Append, ["a", "b", "c"].map(|name| segment(name, name)).into());
    for body in [put_schema("t"), create_table("t"), Body::PushSegments(first)] {
        apply(state, body).unwrap();
    }
    assert!(replace(state, &[(0, 0)], &[]).unwrap_err().to_string().contains("feature level"));
    apply(state, Body::Finalize(Finalize { level: 3 })).unwrap();

    let (merge, reload) = (stage(state, "m", "1-rewrite"), stage(state, "a", "2-rewrite"));
    stage(state, "a", "3-rewrite");
    assert!(matches!(replace(state, &[(1, 0)], &[reload]), Err(Rejection::SegmentExists { .. })));
    replace(state, &[(0, 0)], &[reload]).unwrap();
    assert!(state.table(TABLE).unwrap().staged().map(|(id, _)| *id).eq([merge]));
    assert!(matches!(replace(state, &[(0, 0), (1, 0)], &[merge]), Err(Rejection::Conflict { .. })));
    assert_eq!(names(state, TABLE), ["a", "b", "c"]);
    replace(state, &[(0, 1), (1, 0)], &[merge]).unwrap();
    assert_eq!(names(state, TABLE), ["c", "m"]);
    assert_eq!(state.table(TABLE).unwrap().rows(), 20);

    stage(state, "c", "from-a-user");
    assert!(matches!(replace(state, &[(2, 0)], &[]), Err(Rejection::Conflict { .. })));
}
