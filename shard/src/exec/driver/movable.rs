//! Moves a worker from its shard to a thread of its own once it holds large sets of strings. Merging and sorting those takes
//! steps that are too long for a shard.

use crate::exec::driver::worker::Worker;
use crate::rt::offload::Offloaded;
use crate::rt::task::{Progress, Slice, Work};

pub(super) struct Movable {
    on_shard: Option<Box<Worker>>,
    moved: Option<Offloaded>,
}

impl Movable {
    pub fn new(worker: Box<Worker>) -> Movable {
        Movable { on_shard: Some(worker), moved: None }
    }
}

impl Work for Movable {
    fn run(&mut self, slice: &Slice<'_>) -> Progress {
        if let Some(mut worker) = self.on_shard.take_if(|worker| worker.needs_thread()) {
            worker.has_thread = true;
            self.moved = Some(Offloaded::new(worker));
        }
        match (&mut self.on_shard, &mut self.moved) {
            (Some(worker), _) => worker.run(slice),
            (None, moved) => moved.as_mut().map_or(Progress::Done, |moved| moved.run(slice)),
        }
    }

    fn name(&self) -> &'static str {
        self.on_shard.as_ref().map_or("offload", |worker| worker.name())
    }
}
