//! Recovery from a damaged Raft log: once as it is, and once with its checksums made valid again.

use std::sync::Arc;

use cluster_catalog::command::SetConfig;
use cluster_catalog::{Body, Command};
use cluster_consensus::Mode;
use cluster_consensus::protocol::{Config, Core, Input};
use cluster_types::{ClusterId, NodeId, OperationId};

use crate::faulty_disk::FaultyDisk;
use crate::runner::fuzz;

const CLUSTER: ClusterId = ClusterId([9; 16]);
const HEADER_BYTES: usize = 12;

fn open(disk: FaultyDisk) -> cluster_catalog::Result<Core> {
    Ok(Core::open(Arc::new(disk), Config::new(NodeId(1), Mode::Bootstrap { cluster: CLUSTER }, 0))?.0)
}

/// Makes each frame reach to the next one, with a matching checksum.
fn reseal(log: &[u8], generation: u64) -> Vec<u8> {
    let starts: Vec<_> = memchr::memmem::find_iter(log, b"\xffGR\x02").chain([log.len()]).collect();
    let mut log = log.to_vec();
    for frame in starts.windows(2) {
        let Some((header, payload)) = log[frame[0]..frame[1]].split_at_mut_checked(HEADER_BYTES) else { continue };
        let covered = [&CLUSTER.0[..], &generation.to_le_bytes(), &(frame[0] as u64).to_le_bytes(), payload].concat();
        header[4..8].copy_from_slice(&crc32c::crc32c(&covered).to_le_bytes());
        header[8..].copy_from_slice(&(payload.len() as u32).to_le_bytes());
    }
    log
}

#[test]
fn raft_log() {
    let disk = FaultyDisk::new();
    let mut core = open(disk.clone()).unwrap();
    let mut history = vec![core.state().digest()];
    for id in 0..4 {
        let body = Body::SetConfig(SetConfig { key: id.to_string(), value: Some("x".to_owned()) });
        let command = Some(Command::new(OperationId { session: 1, sequence: id }, body));
        core.step([Input::Submit { id, command }], 1_000);
        history.push(core.state().digest());
    }
    let (name, mut log) = disk.files().into_iter().rfind(|(name, _)| name.starts_with("raft-log-")).unwrap();
    log.truncate(log.iter().rposition(|byte| *byte != 0).unwrap() + 1);
    let generation = name["raft-log-".len()..].parse().unwrap();
    assert_eq!(reseal(&log, generation), log);
    let disk = disk.settled();
    disk.change(&name, Vec::clear);
    let recover = |log: Vec<u8>| {
        let disk = disk.settled();
        disk.change(&name, |bytes| *bytes = log);
        open(disk)
    };
    fuzz("raft_log", vec![log], &[], |input, _| {
        if let Ok(core) = recover(input.to_vec()) {
            assert!(history.contains(&core.state().digest()), "recovered a state that never existed");
        }
        Ok(recover(reseal(input, generation))?.state().applied_index().to_string())
    });
}
