//! A snapshot file: a frame of Raft metadata, a frame per chunk of the state, and an empty frame.

use std::sync::Arc;

use cluster_catalog::log::Disk;
use cluster_catalog::snapshot::{CHUNK_BYTES_MAX, Decoder};
use cluster_catalog::{Error, Result, State};
use cluster_types::{ClusterId, NodeId};
use prost::Message;
use raft::eraftpb::ConfState;

use super::{ChainHash, files, frame};

const NEW_FILE: &str = "new-raft-snapshot";
/// One sync of a large snapshot would hold up those of the log for seconds.
const SYNC_BYTES: u64 = 8 << 20;

/// The result of applying the log up to an entry. `index` counts Raft's own entries too, while the state's
/// `applied_index` counts only commands.
#[derive(Clone)]
pub struct Snapshot {
    pub index: u64,
    pub term: u64,
    pub members: ConfState,
    pub state: Arc<State>,
    pub chain: ChainHash,
}

/// Raft's `SnapshotMetadata`, and a field that earlier versions skip.
#[derive(Clone, PartialEq, Message)]
struct Head {
    #[prost(message, optional, tag = "1")]
    members: Option<ConfState>,
    #[prost(uint64, tag = "2")]
    index: u64,
    #[prost(uint64, tag = "3")]
    term: u64,
    #[prost(bytes = "vec", tag = "15")]
    chain: Vec<u8>,
}

impl Snapshot {
    /// What a node has before it hears from the cluster.
    pub fn empty(cluster: ClusterId) -> Snapshot {
        let (state, chain) = (Arc::new(State::new(cluster)), ChainHash::default());
        Snapshot { index: 0, term: 0, members: ConfState::default(), state, chain }
    }

    /// During a membership change, the old and the new voters.
    pub fn voters(&self) -> Vec<NodeId> {
        sorted(self.members.voters.iter().chain(&self.members.voters_outgoing))
    }

    pub fn learners(&self) -> Vec<NodeId> {
        sorted(self.members.learners.iter())
    }

    pub fn write(&self, disk: &dyn Disk, generation: u64) -> Result<()> {
        let cluster = self.state.cluster();
        let head = Head {
            members: Some(self.members.clone()),
            index: self.index,
            term: self.term,
            chain: self.chain.0.clone(),
        };
        let mut file = files::create_empty(disk, NEW_FILE)?;
        let (mut offset, mut synced) = (0, 0);
        for payload in [head.encode_to_vec()].into_iter().chain(self.state.encode()).chain([Vec::new()]) {
            let bytes = frame::encode(&location(cluster, offset), &payload);
            file.write_at(offset, &bytes).map_err(|e| Error::io("write", NEW_FILE, e))?;
            offset += bytes.len() as u64;
            if offset - synced >= SYNC_BYTES {
                file.sync().map_err(|e| Error::io("sync", NEW_FILE, e))?;
                synced = offset;
            }
        }
        file.sync().map_err(|e| Error::io("sync", NEW_FILE, e))?;
        // Older files are deleted on the strength of this one.
        read_frames(disk, NEW_FILE, cluster, |_| Ok(()))?;
        files::rename_durably(disk, NEW_FILE, &files::name(files::SNAPSHOT, generation))
    }

    pub fn read(disk: &dyn Disk, name: &str, cluster: ClusterId) -> Result<Snapshot> {
        let (mut head, mut decoder) = (None, Decoder::default());
        read_frames(disk, name, cluster, |payload| {
            if head.is_some() {
                return decoder.add(payload);
            }
            head = Some(Head::decode(payload).map_err(|e| e.to_string())?);
            Ok(())
        })?;
        let state = Arc::new(decoder.finish().map_err(|reason| Error::corrupt(name, 0, reason))?);
        let Head { members, index, term, chain } = head.expect("the metadata precedes the state");
        Ok(Snapshot { index, term, members: members.unwrap_or_default(), state, chain: ChainHash(chain) })
    }
}

fn read_frames(
    disk: &dyn Disk,
    name: &str,
    cluster: ClusterId,
    mut visit: impl FnMut(&[u8]) -> Result<(), String>,
) -> Result<()> {
    let failed = |e| Error::io("read", name, e);
    let file = disk.open(name, false).map_err(failed)?;
    let size = file.size().map_err(failed)?;
    let mut offset = 0;
    loop {
        let damaged = || Error::corrupt(name, offset, "a chunk is cut short or fails its checksum");
        let read = |length: usize| {
            let mut bytes = vec![0; length.min((size - offset) as usize)];
            file.read_at(offset, &mut bytes).map(|()| bytes).map_err(failed)
        };
        let length = frame::payload_length(&read(frame::HEADER_BYTES)?).filter(|length| *length <= CHUNK_BYTES_MAX);
        let bytes = read(frame::HEADER_BYTES + length.ok_or_else(damaged)?)?;
        let payload = frame::decode(&location(cluster, offset), &bytes).ok_or_else(damaged)?;
        if payload.is_empty() {
            return Ok(());
        }
        visit(payload).map_err(|reason| Error::corrupt(name, offset, reason))?;
        offset += bytes.len() as u64;
    }
}

fn location(cluster: ClusterId, offset: u64) -> Vec<u8> {
    [&cluster.0[..], &offset.to_le_bytes()].concat()
}

fn sorted<'a>(ids: impl Iterator<Item = &'a u64>) -> Vec<NodeId> {
    let mut ids: Vec<NodeId> = ids.copied().map(NodeId).collect();
    ids.sort_unstable();
    ids.dedup();
    ids
}
