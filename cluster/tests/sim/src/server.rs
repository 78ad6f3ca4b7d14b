//! Carries out the reconciler's actions on simulated files.

use std::sync::Arc;

use cluster_catalog::State;
use cluster_server::replica::plan::{Action, Reconciler, ReplicaId};
use cluster_types::NodeId;

use crate::trace::Checked;
use crate::world::{Bug, World};

pub struct Server {
    id: NodeId,
    reconciler: Reconciler,
    /// With the time at which each ends.
    pub loads: Vec<(u64, ReplicaId)>,
    /// The applied index that the reconciler is up to date with.
    reconciled: Option<u64>,
}

impl Server {
    pub fn start(world: &mut World, id: NodeId) -> Server {
        world.open.retain(|(_, node)| *node != id);
        Server { id, reconciler: Reconciler::new(id), loads: Vec::new(), reconciled: None }
    }

    pub fn step(&mut self, world: &mut World, state: &State) -> Checked {
        let now = world.cluster.monotonic_ms(self.id);
        let stale = self.reconciled.replace(state.applied_index()) != Some(state.applied_index());
        let due = stale || self.reconciler.next_wakeup().is_some_and(|at| at <= now);
        if due {
            self.reconcile(world, state, now)?;
        }
        for (_, segment) in self.loads.extract_if(.., |(done_at, _)| *done_at <= now) {
            self.reconciler.finished(segment, load(world, self.id, segment), now);
            self.reconciled = None;
        }
        if due || self.reconciled.is_none() {
            world.reports.insert(self.id, Arc::new(self.reconciler.report()));
        }
        Ok(())
    }

    /// A scan has found that a loaded copy is damaged.
    pub fn found_damaged(&mut self, world: &mut World, segment: ReplicaId) {
        world.open.remove(&(segment, self.id));
        world.files.remove(&(segment, self.id));
        self.reconciler.finished(segment, Err("bad checksum".to_owned()), world.cluster.monotonic_ms(self.id));
        self.reconciled = None;
    }

    fn reconcile(&mut self, world: &mut World, state: &State, now: u64) -> Checked {
        for action in self.reconciler.step(state, now) {
            match action {
                Action::Load { replica, .. } => {
                    let is_local = world.files.contains(&(replica.id, self.id));
                    self.loads.push((now + if is_local { 0 } else { world.cluster.rng.u64(1..900) }, replica.id));
                }
                Action::Unload(segment) => {
                    world.open.remove(&(segment, self.id));
                }
                Action::Delete(replica) => {
                    world.cluster.note("released copy deleted", (self.id, replica.id));
                    world.delete(replica.id, self.id)?;
                }
            }
        }
        if world.bug == Some(Bug::DeleteByAbsence) {
            for (segment @ (table, ordinal, generation), node) in world.files.clone() {
                if node == self.id && state.segment_state(table, ordinal, generation).is_none() {
                    world.delete(segment, node)?;
                }
            }
        }
        Ok(())
    }
}

fn load(world: &mut World, id: NodeId, segment: ReplicaId) -> Result<(), String> {
    if world.full_disks.contains(&id) && !world.files.contains(&(segment, id)) {
        return Err("the disk is full".to_owned());
    }
    let from_node = world.holders(segment).any(|holder| world.cluster.reaches(id, holder));
    if from_node || (world.in_deep_store(segment) && world.deep_store_is_up()) {
        for copies in [&mut world.files, &mut world.open, &mut world.once_loaded] {
            copies.insert((segment, id));
        }
        return Ok(());
    }
    world.cluster.note("download failed", (id, segment));
    Err("no copy is reachable".to_owned())
}
