//! Checks consensus against everything that any node has shown or acknowledged.

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster_catalog::{Applied, Error, Result, State};
use cluster_consensus::Status;
use cluster_types::{NodeId, OperationId};

use crate::node::Node;
use crate::trace::{Checked, ensure};

pub struct History {
    /// Each state that was the newest in the cluster when a node showed it.
    pub committed: Vec<Arc<State>>,
    log_times: BTreeMap<u64, i64>,
    leaders: BTreeMap<u64, NodeId>,
    quorum: usize,
    open: BTreeMap<u64, Submitted>,
    /// The index of each acknowledged operation; `None` for a rejected one.
    decided: Vec<(OperationId, Option<u64>)>,
}

struct Submitted {
    at: u64,
    committed_index: u64,
    /// The smallest quorum since then.
    quorum: usize,
    operation: Option<OperationId>,
}

impl History {
    pub fn new(empty: State) -> History {
        let (log_times, leaders, open, decided) = Default::default();
        History { committed: vec![Arc::new(empty)], quorum: 1, log_times, leaders, open, decided }
    }

    pub fn newest(&self) -> &Arc<State> {
        self.committed.last().unwrap()
    }

    pub fn submitted(&mut self, ticket: u64, operation: Option<OperationId>, at: u64) {
        let committed_index = self.newest().applied_index();
        self.open.insert(ticket, Submitted { at, committed_index, quorum: self.quorum, operation });
    }

    /// Returns whether this is the first sign of the leader's term.
    pub fn leads(&mut self, node: NodeId, status: &Status) -> Checked<bool> {
        let known = self.leaders.insert(status.term, node);
        ensure!(known.is_none_or(|known| known == node), Consistency, "two leaders in term {}", status.term);
        self.quorum = status.voters.len() / 2 + 1;
        self.open.values_mut().for_each(|open| open.quorum = open.quorum.min(self.quorum));
        Ok(known.is_none())
    }

    pub fn shown(&mut self, node: NodeId, state: &Arc<State>) -> Checked {
        let (index, time) = (state.applied_index(), state.log_time_ms());
        ensure!(*self.log_times.entry(index).or_insert(time) == time, Consistency, "node {node} differs at {index}");
        if index > self.newest().applied_index() {
            ensure!(time >= self.newest().log_time_ms(), Consistency, "log time went back at {index}");
            self.committed.push(state.clone());
        }
        Ok(())
    }

    /// `local` is the state of the node that reports the result.
    pub fn finished(&mut self, ticket: u64, result: &Result<Applied>, local: &State, nodes: &[Node]) -> Checked {
        let Submitted { at, committed_index, quorum, operation } = self.open.remove(&ticket).unwrap();
        match (result, operation) {
            (Ok(_), None) => ensure!(local.applied_index() >= committed_index, Consistency, "a barrier was stale"),
            (Ok(applied), Some(operation)) => {
                let entry = format!(r#""op":"{operation}""#);
                let copies = nodes.iter().filter(|node| node.is_controller()).filter(|node| {
                    node.intact_since.is_none_or(|since| since > at) || node.disk.durably_holds(entry.as_bytes())
                });
                let copies = copies.take(quorum).count();
                ensure!(copies == quorum, DurableBeforeAcknowledged, "{operation} is on {copies} of {quorum} disks");
                self.decided.push((operation, Some(applied.index)));
            }
            (Err(Error::Rejected(_)), Some(operation)) => self.decided.push((operation, None)),
            (Err(_), _) => {}
        }
        Ok(())
    }

    pub fn check_decisions(&self) -> Checked {
        for (operation, index) in &self.decided {
            let found = self.newest().operation(operation).map(|row| row.index);
            ensure!(index.is_none() || found == *index, DurableBeforeAcknowledged, "{operation} was lost");
            ensure!(found == *index, Consistency, "{operation} was rejected and then applied");
        }
        Ok(())
    }
}
