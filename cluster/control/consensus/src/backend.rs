//! Where a node's state comes from: the Raft log or a subscription. A broker or server changes over while it runs.

use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Instant;

use cluster_base::rpc::Link;
use cluster_catalog::log::Disk;
use cluster_catalog::{Error, Recovery, Result, State};
use tokio::sync::watch;

use crate::driver::{self, Clock, Event, Published};
use crate::protocol::{Config, Core, Status};
use crate::subscription::{self, Subscriber};

pub(crate) enum Backend {
    Log(Arc<driver::Handle>, JoinHandle<()>),
    Subscription(Arc<Subscriber>),
    Stopped,
}

/// What starts either kind.
pub(crate) struct Starter {
    pub link: Arc<dyn Link>,
    pub config: Config,
    pub clock: Clock,
}

impl Starter {
    pub fn open(&self, disk: Arc<dyn Disk>) -> Result<(Backend, Published, Recovery)> {
        if self.config.mode.is_controller() || !(self.config.subscribes || subscription::exists(&*disk)?) {
            let (core, recovery) = Core::open(disk, self.config.clone())?;
            let published = publish(core.state().clone(), core.status());
            return Ok((self.run_log(core, &published)?, published, recovery));
        }
        let (state, note) = Subscriber::read(disk.clone(), &self.config)?;
        let recovery = Recovery { snapshot_index: state.applied_index(), replayed: 0, notes: Vec::from_iter(note) };
        let status = Status::without_contact(&state);
        let published = publish(Arc::new(state), status);
        Ok((self.subscribe(disk, &published), published, recovery))
    }

    pub fn subscribe(&self, disk: Arc<dyn Disk>, published: &Published) -> Backend {
        published.must_subscribe.send_replace(false);
        published.status.send_modify(|status| (status.error, status.halted) = (None, false));
        Backend::Subscription(Subscriber::new(disk, self.link.clone(), &self.config, published.clone()))
    }

    /// The published state stays until the log has caught up with it.
    pub fn resume_log(&self, disk: Arc<dyn Disk>, published: &Published) -> Result<Backend> {
        let (mut core, _) = Core::open(disk, Config { seed: fastrand::u64(..), ..self.config.clone() })?;
        core.publish_after(published.state.borrow().clone());
        self.run_log(core, published)
    }

    fn run_log(&self, core: Core, published: &Published) -> Result<Backend> {
        let (clock, link, is_controller) = (self.clock.clone(), self.link.clone(), self.config.mode.is_controller());
        let (handle, thread) = driver::spawn(core, clock, link, is_controller, published.clone())
            .map_err(|error| Error::io("start the thread", "catalog", error))?;
        Ok(Backend::Log(Arc::new(handle), thread))
    }
}

impl Backend {
    /// Hands over leadership, ends the threads and releases the disk.
    pub fn stop(self) {
        match self {
            Backend::Log(handle, thread) => {
                handle.inbox.send(Event::Stop).ok();
                thread.join().ok();
            }
            Backend::Subscription(subscriber) => subscriber.close(),
            Backend::Stopped => {}
        }
    }
}

fn publish(state: Arc<State>, status: Status) -> Published {
    Published {
        state: watch::Sender::new(state),
        status: watch::Sender::new(status),
        stepped: Arc::new(Mutex::new(Instant::now())),
        must_subscribe: watch::Sender::new(false),
    }
}
