//! The snapshot chunks of jobs. A catalog without jobs has none.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{Event, Job, Jobs};
use crate::snapshot::{CHUNK_ROWS, batches, batches_by};

/// JSON escapes make an event up to 12 KB long.
const EVENTS_PER_CHUNK: usize = 250;

#[derive(Serialize, Deserialize)]
pub(crate) enum Chunk {
    Job(Box<Job>),
    Steps(String, Vec<(String, String)>),
    History(String, Vec<Event>),
}

impl Jobs {
    pub(crate) fn chunks(&self) -> impl Iterator<Item = Chunk> + '_ {
        self.all().flat_map(|job| {
            let owned = |(key, json): (&str, &str)| (key.to_owned(), json.to_owned());
            let steps = batches_by(job.steps(""), CHUNK_ROWS, |(_, json)| 1 + json.len() / 512, owned);
            let history = batches(job.history(), EVENTS_PER_CHUNK, Event::clone);
            std::iter::once(Chunk::Job(Box::new(job.clone())))
                .chain(steps.map(|rows| Chunk::Steps(job.id.clone(), rows)))
                .chain(history.map(|rows| Chunk::History(job.id.clone(), rows)))
        })
    }

    pub(crate) fn add_chunk(&mut self, chunk: Chunk) -> Result<(), String> {
        match chunk {
            Chunk::Job(job) => self.insert(*job),
            Chunk::Steps(id, rows) => self.loaded(&id)?.steps.extend(rows),
            Chunk::History(id, rows) => self.loaded(&id)?.history.extend(rows),
        }
        Ok(())
    }

    fn loaded(&mut self, id: &str) -> Result<&mut Job, String> {
        self.by_id.get_mut(id).map(Arc::make_mut).ok_or_else(|| format!("rows of job `{id}` come before the job"))
    }
}

/// Stores an `Arc` as its value.
pub(super) mod shared {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};
    use std::sync::Arc;

    pub fn serialize<T: Serialize, S: Serializer>(value: &Arc<T>, serializer: S) -> Result<S::Ok, S::Error> {
        T::serialize(value, serializer)
    }

    pub fn deserialize<'de, T: Deserialize<'de>, D: Deserializer<'de>>(deserializer: D) -> Result<Arc<T>, D::Error> {
        T::deserialize(deserializer).map(Arc::new)
    }
}
