//! Directories of every format stay readable.

use std::sync::Arc;

use cluster_catalog::log::LogOptions;
use cluster_catalog::{Catalog, ClusterInit, Error, Options};
use cluster_consensus::Mode;
use cluster_consensus::protocol::{Config, Core, Input};
use cluster_types::{ClusterId, NodeId, Roles};

use crate::faulty_disk::{Dice, FaultyDisk};
use crate::group::{register, spec};
use crate::support::{CLUSTER, Sole, fixture, path, set};

const FORMAT_1: &str = "../catalog/tests/it/golden-v1";
const FORMAT_2: &str = "tests/it/golden-v2";

fn open_as_format_1(disk: &FaultyDisk) -> cluster_catalog::Result<Catalog> {
    let options = Options { log: LogOptions { file_bytes: 64 << 10 }, ..Options::default() };
    Catalog::open_with(Arc::new(disk.clone()), ClusterInit::CreateIfMissing(CLUSTER), options)
}

#[test]
fn a_migration_survives_a_crash_at_every_step() {
    let (disk, digest) = fixture(FORMAT_1);
    Sole::open(&disk).unwrap();
    let (mut dice, mut uncommitted) = (Dice::new(2), 0);
    for count in (0..=disk.ops()).flat_map(|count| [count; 4]) {
        let (crashed, mut expected) = (disk.crashed(count, &mut dice), digest);
        // Before the commit, the previous version may run again, and its changes count.
        if let Ok(old) = open_as_format_1(&crashed) {
            assert_eq!(old.snapshot().digest(), digest, "crash at {count}");
            old.propose_body(set("between")).unwrap();
            expected = old.snapshot().digest();
            uncommitted += 1;
        }
        let mut sole = Sole::open(&crashed).unwrap_or_else(|e| panic!("crash at {count}: {e}"));
        assert_eq!(sole.digest(), expected, "crash at {count}");
        let index = sole.0.state().applied_index();
        assert_eq!(sole.propose(set("after")).unwrap().index, index + 1);
        assert!(open_as_format_1(&crashed).is_err(), "the previous version would serve stale state");
        assert!(crashed.files().keys().all(|name| name == "slots" || name.starts_with("raft-")));
    }
    assert!((1..4 * disk.ops()).contains(&uncommitted));
}

#[test]
fn a_format_2_directory_leads_to_its_state() {
    if std::env::var_os("GAMAY_BLESS").is_some() {
        write_format_2();
    }
    let (disk, digest) = fixture(FORMAT_2);
    let from_older_snapshot = disk.settled();
    from_older_snapshot.delete("raft-snapshot-00000000000000000002");
    for disk in [disk, from_older_snapshot] {
        let sole = Sole::open(&disk).unwrap();
        assert_eq!(sole.digest(), digest);
        assert_eq!((sole.0.status().voters, sole.0.status().learners), (vec![NodeId(1)], vec![NodeId(2)]));
    }
}

fn write_format_2() {
    let (disk, _) = fixture(FORMAT_1);
    let mut sole = Sole::open(&disk).unwrap();
    for body in [register(spec(1, Roles::ALL)), set(1), set(2), set(3), register(spec(2, Roles::CONTROLLER))] {
        sole.propose(body).unwrap();
    }
    sole.0.step([Input::Tick], 0);
    std::fs::create_dir_all(path(FORMAT_2)).unwrap();
    std::fs::write(path(FORMAT_2).join("digest"), format!("{:032x}\n", sole.digest())).unwrap();
    sole.0.close().unwrap();
    disk.files().into_iter().for_each(|(name, bytes)| std::fs::write(path(FORMAT_2).join(name), bytes).unwrap());
}

#[test]
fn a_directory_of_another_node_cluster_or_role_is_refused() {
    let open = |disk: &FaultyDisk, node, mode| Core::open(Arc::new(disk.clone()), Config::new(NodeId(node), mode, 0));
    let (disk, cluster) = (FaultyDisk::new(), CLUSTER);
    Sole::open(&disk).unwrap();
    let other = Mode::Join { cluster: ClusterId([1; 16]), seeds: vec![] };
    assert!(matches!(open(&disk, 1, other.clone()), Err(Error::OtherCluster { .. })));
    assert!(matches!(open(&fixture(FORMAT_1).0, 1, other), Err(Error::Refused { .. })));
    assert!(matches!(open(&disk, 2, Mode::Bootstrap { cluster }), Err(Error::Refused { .. })));
    assert!(matches!(open(&disk, 1, Mode::Subscribe { cluster, seeds: vec![] }), Err(Error::Refused { .. })));
}
