//! Disaster recovery: the catalog's archive in the deep store, and the copies that other nodes hold.

mod archive;
mod archiver;
pub mod peers;
#[cfg(test)]
mod tests;

pub use archive::Archive;
pub use archiver::{ArchiveStatus, Archiver};

use cluster_catalog::Body;

use crate::{Controller, Error, Result};

pub(crate) const FROZEN: &str =
    "deletion and jobs are frozen after a recovery; check the data, then run `gamay catalog resume`";

impl Controller {
    /// Lets deletion and jobs run again after a recovery.
    pub fn unfreeze(&self) -> Result<()> {
        self.propose(Body::PutRecord(cluster_catalog::epoch::unfreeze())).map(drop)
    }

    pub(crate) fn check_not_frozen(&self) -> Result<()> {
        if self.state().is_frozen() { Err(Error::Refused(FROZEN.to_owned())) } else { Ok(()) }
    }
}
