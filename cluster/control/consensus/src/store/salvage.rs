//! Reads what a stopped controller knows, for a recovery. Changes no log or snapshot.

use cluster_catalog::log::Disk;
use cluster_catalog::{Command, Error, Result, State};
use cluster_types::NodeId;

use super::memory::holds_command;
use super::meta::MetaFile;
use super::recover;

pub struct Salvaged {
    pub committed: State,
    /// The state after each later command. The lost leader may have acknowledged any of them.
    pub unconfirmed: Vec<State>,
    pub voters: Vec<NodeId>,
    /// Why the log could not be read to its end.
    pub damage: Option<String>,
}

pub fn salvage(disk: &dyn Disk) -> Result<Salvaged> {
    let meta = MetaFile::open(disk)?.get().clone();
    let found = recover::read(disk, &meta, &mut Vec::new())?;
    let mut state = State::clone(&found.snapshot.state);
    let damage = found.tail.err().map(|error| error.chain());
    let damage = damage.or_else(|| meta.recovering.then(|| "it had not caught up".to_owned()));
    let mut salvaged = Salvaged { committed: state.clone(), unconfirmed: Vec::new(), voters: meta.voters, damage };
    for entry in found.log.entries_after(found.snapshot.index).iter().filter(|entry| holds_command(entry)) {
        replay(&mut state, &entry.data)?;
        if entry.index <= found.log.initial.hard_state.commit {
            salvaged.committed = state.clone();
        } else {
            salvaged.unconfirmed.push(state.clone());
        }
    }
    Ok(salvaged)
}

/// Applies the next logged command. An error leaves `state` unchanged.
pub fn replay(state: &mut State, entry: &[u8]) -> Result<()> {
    let (mut next, index) = (state.clone(), state.applied_index() + 1);
    let (log_time_ms, command) = Command::decode(index, entry)?;
    next.apply(index, log_time_ms, &command).map_err(|e| Error::UnknownCommand { index, reason: e.to_string() })?;
    *state = next;
    Ok(())
}
