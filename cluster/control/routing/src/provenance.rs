//! Whether a server's reports are about the same segments as this node's catalog. Pure.
//!
//! A report names segments by number, and a forked catalog gives the same numbers to other segments.

use cluster_catalog::{LogPosition, State};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Provenance {
    SameHistory,
    /// The server has been ahead of this node since it connected, so the two cannot be compared yet.
    Unverified,
    OtherHistory,
}

/// Follows one connection. A server refuses entries of another history, so being ahead later on is no doubt.
#[derive(Default)]
pub(crate) struct Verifier {
    /// The oldest reported position that was not found in this node's catalog.
    pending: Option<LogPosition>,
    latest: Option<LogPosition>,
    verified: bool,
}

impl Verifier {
    /// `reported` comes with each new report, except from earlier versions.
    pub fn check(&mut self, state: &State, reported: Option<LogPosition>) -> Provenance {
        let is_missing = |position: &LogPosition| state.lacks(*position);
        self.latest = reported.or(self.latest).filter(is_missing);
        let oldest = self.pending.or(self.latest).filter(is_missing);
        self.verified |= oldest.is_none();
        self.pending = oldest.or(self.latest);
        match self.pending {
            Some(position) if state.contradicts(position) => Provenance::OtherHistory,
            _ if self.verified => Provenance::SameHistory,
            _ => Provenance::Unverified,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_catalog::command::SetConfig;
    use cluster_catalog::{Body, Command};
    use cluster_types::{ClusterId, OperationId};

    fn history(session: u64, length: u64) -> State {
        let mut state = State::new(ClusterId([1; 16]));
        for sequence in 1..=length {
            let body = Body::SetConfig(SetConfig { key: "k".into(), value: None });
            state.apply(sequence, 0, &Command::new(OperationId { session, sequence }, body)).unwrap();
        }
        state
    }

    #[test]
    fn a_server_that_is_ahead_is_judged_once_this_node_gets_there() {
        for (session, expected) in [(1, Provenance::SameHistory), (2, Provenance::OtherHistory)] {
            let (mut verifier, at) = (Verifier::default(), |index| Some(history(session, index).position_at(index)));
            assert_eq!(verifier.check(&history(1, 1), at(2)), Provenance::Unverified);
            assert_eq!(verifier.check(&history(1, 2), at(3)), expected);
            assert_eq!(verifier.check(&history(1, 2), at(4)), expected);
        }
    }

    #[test]
    fn a_server_of_an_earlier_version_is_believed() {
        assert_eq!(Verifier::default().check(&history(1, 1), None), Provenance::SameHistory);
    }
}
