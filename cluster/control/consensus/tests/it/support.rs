//! Commands, fixtures, and a sole voter driven without threads.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use cluster_catalog::command::SetConfig;
use cluster_catalog::log::Disk;
use cluster_catalog::{Applied, Body, Command, Result, State};
use cluster_consensus::Mode;
use cluster_consensus::protocol::{Config, Core, Input, Output};
use cluster_types::{ClusterId, NodeId, OperationId};

use crate::faulty_disk::FaultyDisk;

pub const CLUSTER: ClusterId = ClusterId([9; 16]);

pub fn set(key: impl ToString) -> Body {
    Body::SetConfig(SetConfig { key: key.to_string(), value: Some("x".repeat(300)) })
}

pub fn has(state: &State, key: impl ToString) -> bool {
    state.configs().any(|(found, _)| found == key.to_string())
}

pub fn path(relative: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(relative)
}

/// The files of a golden directory, and the digest of its state.
pub fn fixture(relative: &str) -> (FaultyDisk, u128) {
    let disk = FaultyDisk::new();
    for entry in std::fs::read_dir(path(relative)).unwrap().map(Result::unwrap) {
        let mut file = disk.open(entry.file_name().to_str().unwrap(), true).unwrap();
        file.write_at(0, &std::fs::read(entry.path()).unwrap()).unwrap();
    }
    disk.delete("digest");
    let digest = std::fs::read_to_string(path(relative).join("digest")).unwrap();
    (disk.settled(), u128::from_str_radix(digest.trim(), 16).unwrap())
}

pub struct Sole(pub Core);

impl Sole {
    pub fn open(disk: &FaultyDisk) -> Result<Sole> {
        let mut config = Config::new(NodeId(1), Mode::Bootstrap { cluster: CLUSTER }, 0);
        config.snapshot_every = 5;
        Core::open(Arc::new(disk.clone()), config).map(|(core, _)| Sole(core))
    }

    /// One step for all commands; the jobs that it starts are left in the outputs.
    pub fn submit(&mut self, bodies: impl IntoIterator<Item = Body>, wall_ms: i64) -> Vec<Output> {
        let inputs = bodies.into_iter().zip(self.0.state().applied_index()..).map(|(body, id)| Input::Submit {
            id,
            command: Some(Command::new(OperationId { session: 77, sequence: id }, body)),
        });
        self.0.step(inputs, wall_ms)
    }

    pub fn finish(&mut self, mut outputs: Vec<Output>) -> Result<Vec<Applied>> {
        let mut applied = Vec::new();
        while let Some(output) = outputs.pop() {
            match output {
                Output::Done { result, .. } => applied.push(result?),
                Output::Job(job) => outputs.extend(self.0.step([Input::JobDone(job.run())], 0)),
                _ => panic!("a sole voter sends nothing"),
            }
        }
        Ok(applied)
    }

    pub fn propose(&mut self, body: Body) -> Result<Applied> {
        let outputs = self.submit([body], 1_000);
        Ok(self.finish(outputs)?.remove(0))
    }

    pub fn digest(&self) -> u128 {
        self.0.state().digest()
    }
}
