//! Reads segment objects wherever the cluster has them: on this node, in the shared deep store, or on another node.

use crate::{DeepStore, SharedStore};
use bytes::Bytes;
use cluster_base::rpc::{self, Link, Method, Request, RpcError};
use cluster_catalog::State;
use cluster_types::{NodeId, NodeRole, Plane, Roles};
use futures_util::stream::{self, BoxStream, StreamExt, TryStreamExt};
use serde::{Deserialize, Serialize};
use std::io::{self, SeekFrom};
use std::ops::Range;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncSeekExt};
use tokio::sync::watch;

/// Namespace and key of the catalog record that holds the shared deep store's URL.
pub const SHARED_STORE_RECORD: (&str, &str) = ("cluster", "deepStore");

/// The nodes that may have segment files.
pub const STORAGE_ROLES: Roles = Roles::CONTROLLER.with(NodeRole::Server).with(NodeRole::Minion);
static READ: Method = Method { name: "object.read", plane: Plane::Bulk, callers: STORAGE_ROLES };
const CHUNK_BYTES: u64 = 256 << 10;
/// A peer that sends nothing for this long is given up.
const PEER_SILENCE: Duration = Duration::from_secs(10);

pub type Chunks = BoxStream<'static, io::Result<Bytes>>;

#[derive(Serialize, Deserialize)]
struct Read {
    key: String,
    range: Range<u64>,
}

/// A place that may have a copy of an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source {
    Shared,
    Node(NodeId),
}

pub struct Objects {
    local: DeepStore,
    shared: OnceLock<SharedStore>,
    link: Arc<dyn Link>,
    catalog: watch::Receiver<Arc<State>>,
}

impl Objects {
    /// Also offers this node's objects to the others.
    pub fn serve(local: DeepStore, link: Arc<dyn Link>, catalog: watch::Receiver<Arc<State>>) -> Arc<Objects> {
        let store = local.clone();
        let handler = move |request: Request| match rpc::from_json(&request.body) {
            Ok(read) => read_local(&store, read).map_err(|error| RpcError::Failed(error.to_string())).boxed(),
            Err(error) => stream::iter([Err(error)]).boxed(),
        };
        link.serve(&READ, Arc::new(handler));
        Arc::new(Objects { local, shared: OnceLock::new(), link, catalog })
    }

    pub fn local(&self) -> &DeepStore {
        &self.local
    }

    /// `None` if the cluster has no shared deep store.
    pub fn shared(&self) -> io::Result<Option<SharedStore>> {
        let state = self.catalog.borrow().clone();
        if let (None, Some(url)) = (self.shared.get(), shared_store_url(&state)) {
            let opened = SharedStore::open(url)?;
            self.shared.get_or_init(|| opened);
        }
        Ok(self.shared.get().cloned())
    }

    /// Where else to look for an object with these replicas, most promising first.
    pub fn sources(&self, replicas: &[NodeId]) -> Vec<Source> {
        let state = self.catalog.borrow().clone();
        let mut nodes: Vec<_> = state.topology().nodes().filter(|node| node.id != self.link.local()).collect();
        nodes.retain(|node| node.roles.intersects(STORAGE_ROLES));
        nodes.sort_by_key(|node| (!node.up, !replicas.contains(&node.id), !node.roles.contains(NodeRole::Controller)));
        let shared = shared_store_url(&state).map(|_| Source::Shared);
        shared.into_iter().chain(nodes.iter().map(|node| Source::Node(node.id))).collect()
    }

    /// Opens a byte range at the first of `sources` that delivers, and removes that source from the list. Later sources
    /// start with a growing delay, so a dead one costs little. The bytes are not verified.
    pub async fn open(&self, sources: &mut Vec<Source>, key: &str, range: Range<u64>) -> io::Result<Chunks> {
        const STAGGER: Duration = Duration::from_millis(300);
        let (mut waiting, mut running) = (sources.clone().into_iter(), stream::FuturesUnordered::new());
        let mut failures = Vec::new();
        loop {
            if let Some(source) = waiting.next() {
                let mut chunks = self.read(source, Read { key: key.to_owned(), range: range.clone() });
                running.push(async move { (source, chunks.next().await, chunks) });
            }
            let Ok(finished) = tokio::time::timeout(STAGGER, running.next()).await else { continue };
            let Some((source, first, rest)) = finished else {
                return Err(io::Error::other(format!("no other copy is reachable{}", failures.concat())));
            };
            sources.retain(|other| *other != source);
            match (first, source) {
                (Some(Err(error)), Source::Shared) => failures.push(format!("; deep store: {error}")),
                (Some(Err(error)), Source::Node(node)) => {
                    let name = self
                        .catalog
                        .borrow()
                        .topology()
                        .node(node)
                        .and_then(|n| Some(n.instance_name(n.roles.iter().next()?)));
                    failures.push(format!("; {}: {error}", name.unwrap_or_else(|| node.to_string())));
                }
                (first, _) => return Ok(stream::iter(first).chain(rest).boxed()),
            }
        }
    }

    fn read(&self, source: Source, read: Read) -> Chunks {
        match source {
            Source::Shared => match self.shared().and_then(|store| store.ok_or_else(|| io::ErrorKind::NotFound.into()))
            {
                Ok(store) => store.read(&read.key, read.range),
                Err(error) => stream::iter([Err(error)]).boxed(),
            },
            Source::Node(node) => {
                let next = |mut frames: rpc::Frames| async move {
                    let frame =
                        tokio::time::timeout(PEER_SILENCE, frames.try_next()).await?.map_err(io::Error::other)?;
                    Ok(frame.map(|frame| (frame, frames)))
                };
                stream::try_unfold(self.link.call(node, &READ, rpc::to_json(&read), None), next).fuse().boxed()
            }
        }
    }
}

pub fn shared_store_url(state: &State) -> Option<&str> {
    state.record(SHARED_STORE_RECORD.0, SHARED_STORE_RECORD.1).map(|record| record.value.as_str())
}

fn read_local(store: &DeepStore, Read { key, range }: Read) -> Chunks {
    let path = store.path(&key);
    let open = async move {
        let mut file = tokio::fs::File::open(path.map_err(io::Error::other)?).await?;
        file.seek(SeekFrom::Start(range.start)).await?;
        let next = |(mut file, left): (tokio::fs::File, u64)| async move {
            if left == 0 {
                return Ok(None);
            }
            let mut chunk = vec![0; left.min(CHUNK_BYTES) as usize];
            let read = file.read_exact(&mut chunk).await? as u64;
            io::Result::Ok(Some((Bytes::from(chunk), (file, left - read))))
        };
        io::Result::Ok(stream::try_unfold((file, range.end.saturating_sub(range.start)), next))
    };
    stream::once(open).try_flatten().boxed()
}
