//! Brings a directory to format 2, from nothing or from the single-node catalog of format 1.
//!
//! The new files are written beside the old ones, and one rename commits them. Until then the directory is a valid
//! format 1 catalog, and an interrupted migration starts over.

use std::sync::Arc;

use cluster_catalog::legacy::{Catalog, ClusterInit, Log, LogOptions, Options};
use cluster_catalog::log::Disk;
use cluster_catalog::{Error, Result, State};
use cluster_types::{ClusterId, NodeId};

use super::log_file::LogFile;
use super::meta::{self, Meta, MetaFile};
use super::{ChainHash, Snapshot, files, first_batch};

const NEW_META: &str = "new-slots";
const FORMAT_1_PREFIXES: [&str; 2] = ["log-", "snapshot-"];
/// A recovery epoch starts beyond any log and term of the one before. Its nodes therefore ignore older leaders, and
/// every other node must replace its own log by a snapshot.
const EPOCH_ENTRIES: u64 = 1_000_000_000_000;
const EPOCH_TERMS: u64 = 100_000_000;

/// Returns notes for the operator. With `bootstrap`, a new directory has this node as its only voter.
pub fn ensure_format(disk: &Arc<dyn Disk>, cluster: ClusterId, node: NodeId, bootstrap: bool) -> Result<Vec<String>> {
    let names = files::list(&**disk)?;
    let exists = |wanted: &str| names.iter().any(|name| name == wanted);
    if exists(meta::FILE) && MetaFile::is_current_format(&**disk)? {
        return Ok(Vec::new());
    }
    if !exists(NEW_META) && names.iter().any(|name| name.starts_with(files::LOG) || name.starts_with(files::SNAPSHOT)) {
        return Err(Error::corrupt(meta::FILE, 0, "it is missing or does not belong to the Raft log beside it"));
    }
    let (mut snapshot, mut notes) = (Snapshot::empty(cluster), Vec::new());
    if Log::exists(&**disk)? {
        if !bootstrap {
            let reason = "the data directory holds a cluster of its own; join with an empty data directory".to_owned();
            return Err(Error::Refused { reason });
        }
        // Opening would otherwise extend a short log file.
        let options = Options { log: LogOptions { file_bytes: 64 << 10 }, ..Options::default() };
        let old = Catalog::open_with(disk.clone(), ClusterInit::Existing, options)?;
        snapshot.state = old.snapshot();
        notes.clone_from(&old.recovery().notes);
        notes.push("the catalog was migrated to format 2, which earlier versions cannot open".to_owned());
    }
    if bootstrap {
        // Above 0, so that every node that joins starts from a snapshot.
        snapshot.index = snapshot.state.applied_index() + 1;
        snapshot.term = 1;
        snapshot.chain = ChainHash::genesis();
        snapshot.members.voters = vec![node.0];
    }
    create(&**disk, node, &snapshot)?;
    Ok(notes)
}

/// Fills an empty directory with `state`, and makes `node` its only voter.
pub fn create_with_state(disk: &dyn Disk, node: NodeId, state: Arc<State>) -> Result<()> {
    let epoch = state.recovery_epoch();
    let (index, term) = (epoch * EPOCH_ENTRIES + state.applied_index() + 1, epoch * EPOCH_TERMS + 1);
    let mut snapshot = Snapshot { index, term, members: Default::default(), state, chain: ChainHash::genesis() };
    snapshot.members.voters = vec![node.0];
    create(disk, node, &snapshot)
}

pub fn remove_format_1(disk: &dyn Disk) -> Result<()> {
    FORMAT_1_PREFIXES.iter().try_for_each(|prefix| files::remove_where(disk, prefix, |_| true))
}

fn create(disk: &dyn Disk, node: NodeId, snapshot: &Snapshot) -> Result<()> {
    let cluster = snapshot.state.cluster();
    let meta = Meta {
        cluster,
        node,
        term: snapshot.term,
        vote: 0,
        floor: (1, 0),
        // An empty directory may be one that a voter has lost.
        recovering: snapshot.index == 0,
        voters: snapshot.voters(),
        voters_index: snapshot.index,
    };
    MetaFile::create(disk, NEW_META, meta)?;
    files::sync_dir(disk)?;
    snapshot.write(disk, 1)?;
    LogFile::create(disk, cluster, 1, &first_batch(snapshot, &[], snapshot.index))?;
    files::rename_durably(disk, NEW_META, meta::FILE)
}
