//! The two catalogs behind one interface, each with one voter, a disk in memory and a clock that the test moves.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use cluster_base::rpc::LocalNetwork;
use cluster_catalog::CatalogClient;
use cluster_catalog::legacy::{Catalog, ClusterInit};
use cluster_consensus::protocol::{Config, Core, Input, Output};
use cluster_consensus::{Mode, ReplicatedCatalog};
use cluster_types::{NodeId, Roles};

use crate::faulty_disk::FaultyDisk;
use crate::support::{CLUSTER, options};

const NODE: NodeId = NodeId(1);

pub trait Engine {
    fn create(clock: &Arc<AtomicI64>) -> Self;

    fn catalog(&self) -> &dyn CatalogClient;

    fn save_snapshot(&mut self);

    /// Starts again from the disk, as after a killed process.
    fn reopen(&mut self);
}

/// The catalog that nodes run.
pub struct Replicated {
    disk: FaultyDisk,
    clock: Arc<AtomicI64>,
    catalog: Arc<ReplicatedCatalog>,
}

impl Replicated {
    fn config() -> Config {
        Config::new(NODE, Mode::Bootstrap { cluster: CLUSTER }, 0)
    }

    fn open(disk: FaultyDisk, clock: &Arc<AtomicI64>) -> Replicated {
        let link = LocalNetwork::default().attach(NODE, Roles::CONTROLLER);
        let time = clock.clone();
        let now_ms = move || time.load(Ordering::Relaxed);
        let catalog = ReplicatedCatalog::open_with(Arc::new(disk.clone()), link, Self::config(), now_ms).unwrap();
        Replicated { disk, clock: clock.clone(), catalog }
    }
}

impl Engine for Replicated {
    fn create(clock: &Arc<AtomicI64>) -> Replicated {
        Replicated::open(FaultyDisk::new(), clock)
    }

    fn catalog(&self) -> &dyn CatalogClient {
        &*self.catalog
    }

    /// A running catalog takes snapshots only when they are due, so this stops it and runs its core with one due.
    fn save_snapshot(&mut self) {
        self.catalog.stop();
        let mut config = Self::config();
        config.snapshot_every = 1;
        let (mut core, _) = Core::open(Arc::new(self.disk.clone()), config).unwrap();
        let now_ms = self.clock.load(Ordering::Relaxed);
        let mut outputs = core.step([], now_ms);
        while let Some(output) = outputs.pop() {
            let Output::Job(job) = output else { panic!("a sole voter sends nothing") };
            outputs.extend(core.step([Input::JobDone(job.run())], now_ms));
        }
        core.close().unwrap();

        let before = self.catalog.snapshot();
        self.reopen();
        assert_eq!(self.catalog.recovery().snapshot_index, before.applied_index());
        assert_eq!(self.catalog.snapshot().digest(), before.digest());
    }

    fn reopen(&mut self) {
        *self = Replicated::open(self.disk.settled(), &self.clock);
    }
}

pub struct Legacy {
    disk: FaultyDisk,
    clock: Arc<AtomicI64>,
    catalog: Catalog,
}

impl Legacy {
    fn open(disk: FaultyDisk, init: ClusterInit, clock: &Arc<AtomicI64>) -> Legacy {
        let catalog = Catalog::open_with(Arc::new(disk.clone()), init, options(clock)).unwrap();
        Legacy { disk, clock: clock.clone(), catalog }
    }
}

impl Engine for Legacy {
    fn create(clock: &Arc<AtomicI64>) -> Legacy {
        Legacy::open(FaultyDisk::new(), ClusterInit::CreateIfMissing(CLUSTER), clock)
    }

    fn catalog(&self) -> &dyn CatalogClient {
        &self.catalog
    }

    fn save_snapshot(&mut self) {
        self.catalog.save_snapshot().unwrap();
    }

    fn reopen(&mut self) {
        *self = Legacy::open(self.disk.settled(), ClusterInit::Existing, &self.clock);
    }
}
