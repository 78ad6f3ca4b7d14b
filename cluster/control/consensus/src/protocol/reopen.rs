//! Resumes after a failed write or a recovery, as a restart would.

use cluster_catalog::{Error, Result};

use super::{Config, Core};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum DiskFailure {
    /// What can be read back may not be on the disk.
    Sync,
    Other,
}

impl DiskFailure {
    pub fn of(error: &Error) -> Option<DiskFailure> {
        match error {
            Error::Io { action: "sync", .. } => Some(DiskFailure::Sync),
            Error::Io { .. } => Some(DiskFailure::Other),
            _ => None,
        }
    }
}

impl Core {
    pub(crate) fn can_reopen(&self) -> bool {
        self.disk_failure.is_some() || self.halt_ended
    }

    /// Lets a halted node follow a recovered cluster. It must not vote in the old one meanwhile, which a sole voter would.
    pub(crate) fn end_halt(&mut self) {
        if self.status().halted && !self.is_sole_voter() {
            (self.halt_ended, self.recovery_mark_pending) = (true, true);
        }
    }

    /// Reads the directory again. No job may be running. After an error the core is still failed.
    pub(crate) fn reopen(&mut self) -> Result<()> {
        let mut core = self.open_again().inspect_err(|error| {
            if DiskFailure::of(error) == Some(DiskFailure::Sync) {
                self.disk_failure = Some(DiskFailure::Sync);
            }
        })?;
        // Responses to earlier calls may still arrive, so call ids must not repeat.
        (core.sequence, core.ticks, core.resigning) = (self.sequence, self.ticks, self.resigning);
        core.votes_withheld = self.votes_withheld;
        if self.recovery_mark_pending {
            core.mark_recovering();
        }
        core.held_fetches = std::mem::take(&mut self.held_fetches);
        core.published = self.published.clone();
        core.publish();
        *self = core;
        Ok(())
    }

    fn open_again(&mut self) -> Result<Core> {
        self.store.check_exists()?;
        let config = Config { seed: self.rng.u64(..), ..self.config.clone() };
        let (mut core, recovery) = Core::open(self.store.disk.clone(), config)?;
        recovery.notes.iter().for_each(|note| tracing::warn!(%note, "catalog"));
        if self.disk_failure == Some(DiskFailure::Sync) {
            core.store.rewrite(&core.applied, core.raft.store().entries_after(core.applied.index))?;
        }
        Ok(core)
    }
}
