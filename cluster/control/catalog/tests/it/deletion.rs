//! Undelete and retention holds: random histories, and a stored catalog that later versions must keep reading.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::sync::Arc;

use cluster_catalog::command::*;
use cluster_catalog::deletion::{Deletion, RetentionRun};
use cluster_catalog::log::FileDisk;
use cluster_catalog::state::Subject;
use cluster_catalog::{Catalog, ClusterInit, State, Tombstone};
use cluster_types::TableIncarnation;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use crate::support::*;

const WINDOW_MS: u64 = 1_000;

fn drop_table(table: TableIncarnation) -> Body {
    Body::Deletion(Deletion::DropTable(DropTable { table, window_ms: WINDOW_MS }))
}

fn drop_segment(table: TableIncarnation, name: &str) -> Body {
    Body::DropSegments(DropSegments { table, names: Some(vec![name.into()]), window_ms: WINDOW_MS })
}

fn undelete(tombstone: &Tombstone) -> Body {
    Body::Deletion(match &tombstone.subject {
        Subject::Table(table) => {
            let Body::PutSchema(schema) = put_schema(&table.schema) else { unreachable!() };
            Deletion::UndeleteTable { tombstone: tombstone.id, schema }
        }
        Subject::Segment { name, key, .. } => Deletion::UndeleteSegments {
            table: tombstone.table,
            segments: vec![(tombstone.id, segment(name, key.as_deref().unwrap_or("none")))],
            window_ms: WINDOW_MS,
        },
    })
}

fn can_restore(state: &State, tombstone: &Tombstone, now: i64) -> bool {
    let name_is_free = match &tombstone.subject {
        Subject::Table(table) => state.table_by_name(&table.name).is_none(),
        Subject::Segment { name, key, .. } => {
            key.is_some() && state.table(tombstone.table).is_some_and(|table| table.segment(name).is_none())
        }
    };
    name_is_free && now.max(state.log_time_ms()) < tombstone.delete_after_ms
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    /// Files are deleted as early as purge may delete them, and the clock also steps backwards.
    #[test]
    fn a_visible_segment_always_has_its_file(steps in prop::collection::vec((0..12, 0..3_usize, -150..400_i64), 60)) {
        let mut state = State::new(CLUSTER);
        state.apply(1, 0, &Command::new(operation(1), put_schema("t"))).unwrap();
        let (mut now, mut files) = (0, BTreeSet::new());
        for (index, (action, choice, elapsed)) in (2..).zip(steps) {
            now += elapsed;
            let table = state.tables().next().map_or(TableIncarnation(0), |table| table.incarnation);
            let name = format!("s{choice}");
            let tombstones: Vec<_> = state.tombstones().cloned().collect();
            let target = tombstones.iter().rev().nth(choice).filter(|_| action >= 9);
            let expected = target.map(|tombstone| can_restore(&state, tombstone, now));
            let body = match (action, target) {
                (_, Some(tombstone)) => undelete(tombstone),
                (0..=2, _) => {
                    let key = format!("k{index}");
                    files.insert(key.clone());
                    Body::PushSegments(push(table, index, PushMode::ReplaceByName, vec![segment(&name, &key)]))
                }
                (3..=5, _) => drop_segment(table, &name),
                (6, _) => drop_table(table),
                (7, _) => Body::PurgeTombstones(PurgeTombstones { ids: state.deletable(state.log_time_ms()).map(|t| t.id).collect() }),
                _ => create_table("t"),
            };
            let accepted = state.apply(index, now, &Command::new(operation(index), body)).is_ok();
            prop_assert!(expected.is_none_or(|expected| expected == accepted));
            for key in state.deletable(state.log_time_ms()).flat_map(|tombstone| tombstone.keys()) {
                files.remove(&*key);
            }
            for segment in state.tables().flat_map(|table| table.segments()) {
                prop_assert!(files.contains(&*segment.key) && state.knows_key(&segment.key));
            }
            for gone in tombstones.iter().filter(|old| state.tombstone(old.id).is_none()) {
                prop_assert!(state.saved_schema(gone.id).is_none());
            }
        }
        let chunks: Vec<_> = state.encode().collect();
        prop_assert_eq!(State::decode(chunks.iter().map(Vec::as_slice)).unwrap().digest(), state.digest());
    }
}

/// Writes every deletion command and a snapshot with every deletion chunk.
fn write_fixture(dir: &Path) {
    fs::create_dir(dir).unwrap();
    let disk = Arc::new(FileDisk::open(dir).unwrap());
    let catalog = Catalog::open_with(disk, ClusterInit::CreateIfMissing(CLUSTER), options(&clock())).unwrap();
    let propose = |body| catalog.propose_body(body).unwrap();
    let (table, gone) = (with_table(&catalog, "t"), with_table(&catalog, "gone"));
    propose(Body::PushSegments(push(table, 1, PushMode::Append, vec![segment("a", "a0")])));
    propose(drop_segment(table, "a"));
    propose(drop_table(table));
    propose(drop_table(gone));
    propose(Body::Deletion(Deletion::RecordRetentionRun(RetentionRun { time_ms: 5, held: [(table.0, 1)].into() })));
    catalog.save_snapshot().unwrap();
    for id in [2, 1] {
        propose(undelete(catalog.snapshot().tombstone(id).unwrap()));
    }
    catalog.raise_floor().unwrap();
    fs::write(dir.join("digest"), format!("{:032x}\n", catalog.snapshot().digest())).unwrap();
}

#[test]
fn the_stored_fixture_replays_with_and_without_its_snapshot() {
    let fixture = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/it/golden-deletion");
    if std::env::var_os("GAMAY_BLESS").is_some() && !fixture.exists() {
        write_fixture(&fixture);
    }
    for with_snapshot in [true, false] {
        let copy = tempfile::tempdir().unwrap();
        for name in fs::read_dir(&fixture).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()) {
            if name != "digest" && (with_snapshot || !name.starts_with("snapshot-")) {
                fs::copy(fixture.join(&name), copy.path().join(&name)).unwrap();
            }
        }
        let catalog = Catalog::open(copy.path(), ClusterInit::Expect(CLUSTER)).unwrap();
        assert_eq!(catalog.recovery().snapshot_index > 0, with_snapshot);
        let state = catalog.snapshot();
        assert_eq!(format!("{:032x}\n", state.digest()), fs::read_to_string(fixture.join("digest")).unwrap());
        assert_eq!(names(&state, TableIncarnation(1)), ["a"]);
        assert_eq!(state.retention_held(TableIncarnation(1)), 1);
        assert!(state.saved_schema(3).unwrap().contains("gone"));
    }
}
