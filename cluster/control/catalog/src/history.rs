//! Compares two copies of the catalog.
//!
//! Operation ids are random, so the id of a command identifies the log up to it. A controller that was restored from an
//! old copy gives the same indexes to other commands.

use cluster_types::OperationId;
use serde::{Deserialize, Serialize};

use crate::State;

/// Commands with one log time are not ordered by index, so a search looks this much further back.
const SEARCH_SLACK: usize = 1_024;

/// A place in the history of a catalog.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LogPosition {
    /// The recovery epoch.
    pub epoch: u64,
    pub index: u64,
    /// `None` if the command is no longer remembered.
    pub(crate) operation: Option<OperationId>,
}

impl LogPosition {
    /// Orders positions; it does not say whether they belong to one history.
    pub fn progress(&self) -> (u64, u64) {
        (self.epoch, self.index)
    }
}

impl State {
    /// The recovery epoch and the applied index, which never go back.
    pub fn progress(&self) -> (u64, u64) {
        (self.recovery_epoch, self.applied_index)
    }

    /// The position after the command `index`, which must have been applied.
    pub fn position_at(&self, index: u64) -> LogPosition {
        let distance = self.applied_index.saturating_sub(index) as usize;
        let searched = if distance < self.operation_times.len() { distance + SEARCH_SLACK } else { 0 };
        let mut newest_first = self.operation_times.iter().rev().take(searched).map(|(_, id)| *id);
        let operation = newest_first.find(|id| self.operation(id).is_some_and(|row| row.index == index));
        LogPosition { epoch: self.recovery_epoch, index, operation }
    }

    /// Whether this state has applied another command at that position.
    pub fn contradicts(&self, other: LogPosition) -> bool {
        other.epoch == self.recovery_epoch
            && other.index <= self.applied_index
            && other.operation.is_some_and(|id| self.operation(&id).is_none_or(|row| row.index != other.index))
            && self.position_at(other.index).operation.is_some()
    }

    /// Whether that position is of this epoch, and is known not to be part of this state's history.
    pub fn lacks(&self, other: LogPosition) -> bool {
        (other.epoch == self.recovery_epoch && other.index > self.applied_index) || self.contradicts(other)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::OPERATION_MS;
    use crate::command::SetConfig;
    use crate::{Body, Command};
    use cluster_types::ClusterId;

    fn extended(state: &State, session: u64, count: u64, time_ms: i64) -> State {
        let mut state = state.clone();
        for sequence in 0..count {
            let body = Body::SetConfig(SetConfig { key: "k".into(), value: None });
            let command = Command::new(OperationId { session, sequence }, body);
            state.apply(state.applied_index() + 1, time_ms, &command).unwrap();
        }
        state
    }

    fn end(state: &State) -> LogPosition {
        state.position_at(state.applied_index())
    }

    #[test]
    fn a_fork_is_found_whichever_branch_is_longer() {
        let common = extended(&State::new(ClusterId([1; 16])), 9, 3, 0);
        for length in 1..6 {
            let (original, restored) = (extended(&common, 1, 3, 0), extended(&common, 2, length, 0));
            assert!(!original.lacks(end(&common)) && !restored.lacks(end(&common)));
            assert!(original.lacks(end(&restored)) && restored.lacks(end(&original)));
            assert_eq!(restored.contradicts(end(&original)), length >= 3);
        }
    }

    #[test]
    fn a_forgotten_command_is_no_fork() {
        let old = extended(&State::new(ClusterId([1; 16])), 1, 3, 0);
        assert!(!extended(&old, 2, 5, 2 * OPERATION_MS).lacks(end(&old)));
    }
}
