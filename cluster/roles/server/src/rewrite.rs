//! Inspects and rewrites this server's segments for a controller, which publishes the new files.

use crate::realtime::Services;
use bytes::Bytes;
use cluster_base::rpc::{Frames, Method, Request, RpcError, from_json};
use cluster_catalog::{Segment, State, Table};
use cluster_deepstore::Expected;
use cluster_ingest::rewrite::{SegmentBuilder, StoredSegment};
use cluster_ingest::{Cancel, Transforms};
use cluster_leaf::SegmentSource;
use cluster_routing::rewrites::{DIFFERENCES, INSPECT, Inspection, RESET, REWRITE, SIDE_INDEXES, SegmentRequest};
use cluster_types::{Generation, Schema, TableConfig, error_chain};
use futures_util::{StreamExt, TryStreamExt, stream};
use segfmt::{Column, Identity, RegionKind};
use serde::Serialize;
use shard::SegmentHandle;
use shard::memory::{MemoryPool, Purpose};
use std::fs::File;
use std::sync::Arc;
use tokio::io::AsyncReadExt;

const CHUNK_BYTES: usize = 256 << 10;
/// A build holds about this many copies of its largest column.
const COLUMN_COPIES: u64 = 4;

type Result<T> = std::result::Result<T, RpcError>;

pub(crate) fn serve(services: &Arc<Services>) {
    serve_blocking(services, &INSPECT, |replica| Ok(replica.inspect()));
    serve_blocking(services, &DIFFERENCES, Replica::differences);
    serve_blocking(services, &SIDE_INDEXES, Replica::has_side_indexes);
    serve_blocking(services, &RESET, Replica::reset);
    let shared = services.clone();
    let rewrite = move |request| stream::once(rewrite(shared.clone(), request)).try_flatten().boxed();
    services.link.serve(&REWRITE, Arc::new(rewrite));
}

fn serve_blocking<T: Serialize + Send + 'static>(
    services: &Arc<Services>,
    method: &'static Method,
    handler: fn(&Replica) -> Result<T>,
) {
    let shared = services.clone();
    services.link.serve_json(method, move |_, request| {
        let found = Replica::find(shared.clone(), request);
        async move { found.await?.run(handler).await }
    });
}

struct CancelOnDrop(Cancel);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.cancel();
    }
}

async fn rewrite(services: Arc<Services>, request: Request) -> Result<Frames> {
    let (request, generation) = from_json(&request.body)?;
    let cancel = Cancel::new();
    let _caller = CancelOnDrop(cancel.clone());
    let build = move |replica: &Replica| {
        replica.services.replicas.throttles().run_build(|| replica.rewrite(generation, &cancel))
    };
    let file = Replica::find(services, request).await?.run(build).await?;
    let next = |mut file: tokio::fs::File| async move {
        let mut chunk = Vec::with_capacity(CHUNK_BYTES);
        let read = file.read_buf(&mut chunk).await.map_err(transient)?;
        Ok((read > 0).then(|| (Bytes::from(chunk), file)))
    };
    Ok(stream::try_unfold(tokio::fs::File::from_std(file), next).boxed())
}

/// A loaded segment and the catalog that it is compared with.
struct Replica {
    services: Arc<Services>,
    state: Arc<State>,
    table: Arc<Table>,
    segment: Arc<Segment>,
    handle: Arc<SegmentHandle>,
}

impl Replica {
    async fn find(services: Arc<Services>, request: SegmentRequest) -> Result<Replica> {
        services.catalog.request_index(request.index);
        let mut states = services.states.clone();
        let state = states.wait_for(|state| state.applied_index() >= request.index).await.map_err(transient)?.clone();
        let find = || {
            let table = state.table(request.table)?.clone();
            let segment = table.segment_by_ordinal(request.ordinal).filter(|s| s.generation == request.generation)?;
            let handle = services.replicas.handle(request.table, request.ordinal, request.generation)?;
            Some(Replica { services, state, segment: segment.clone(), table, handle })
        };
        find().ok_or_else(|| RpcError::Failed("the segment was replaced or is not loaded".to_owned()))
    }

    /// On a thread of its own, because it may wait long for a build permit.
    async fn run<T: Send + 'static>(self, work: impl FnOnce(&Replica) -> Result<T> + Send + 'static) -> Result<T> {
        let (done, result) = tokio::sync::oneshot::channel();
        let thread = std::thread::Builder::new().name("segment-call".to_owned());
        thread.spawn(move || drop(done.send(work(&self)))).map_err(transient)?;
        result.await.map_err(|_| RpcError::Refused("the server crashed on the segment; see its log".to_owned()))?
    }

    fn inspect(&self) -> Inspection {
        let columns = self.handle.segment().into_iter().flat_map(|footer| footer.columns());
        let columns = columns.map(|column| (column.name().to_owned(), index_names(column))).collect();
        let mut found = Inspection { columns };
        for index in self.handle.side_indexes() {
            found.columns.entry(index.column().to_owned()).or_default().push(format!("{}_index", index.kind()));
        }
        found
    }

    fn has_side_indexes(&self) -> Result<bool> {
        let row = self.state.schema(&self.table.schema).expect("a table's schema cannot be dropped");
        let wanted = self.table.config().map_err(permanent)?.side_indexes(row.schema().map_err(permanent)?);
        let id = (self.table.incarnation, self.segment.ordinal, self.segment.generation);
        self.services.replicas.has_side_indexes(id, &wanted).map_err(|error| match error.kind() {
            std::io::ErrorKind::OutOfMemory => transient(error),
            _ => permanent(error),
        })
    }

    fn differences(&self) -> Result<Vec<String>> {
        let (schema, config, derived) = self.definition()?;
        let stored = StoredSegment::open(self.handle.path()).map_err(transient)?;
        let compare = || stored.differences(schema, config, &derived).map_err(permanent);
        let mut columns = derived.columns.iter().filter_map(|(name, _)| stored.footer().column(name));
        if columns.any(Column::has_nulls) { self.services.replicas.throttles().run_build(compare) } else { compare() }
    }

    fn reset(&self) -> Result<()> {
        let (replicas, path) = (&self.services.replicas, self.handle.path());
        let expected = Expected { digest: &self.segment.digest, bytes: Some(self.segment.bytes) };
        if let Err(error) = replicas.throttles().run_build(|| expected.verify(path)) {
            let (file, what) = (path.display().to_string().into(), "failed verification".into());
            replicas.report_corrupt(&shard::Error::Io { file, what, offset: 0, source: Arc::new(error) });
        }
        Ok(())
    }

    /// The returned file has no name, so nothing is left if the caller goes away.
    fn rewrite(&self, generation: Generation, cancel: &Cancel) -> Result<File> {
        let (schema, config, derived) = self.definition()?;
        let input = StoredSegment::open(self.handle.path()).map_err(transient)?;
        let largest = input.footer().columns().iter().map(|column| column.raw_bytes().max(8 * column.values())).max();
        let mut memory = MemoryPool::global().reservation(Purpose::IndexBuilds);
        memory.try_resize(COLUMN_COPIES * largest.unwrap_or(0)).map_err(|error| RpcError::Failed(error.to_string()))?;
        let identity = Identity {
            cluster_id: self.state.cluster().0,
            table_incarnation: self.table.incarnation.0,
            ordinal: self.segment.ordinal.0,
            generation: generation.0,
            schema_version: self.state.schema(&self.table.schema).map_or(0, |row| row.version as u32),
            index_version: self.table.config_version as u32,
            ..Identity::default()
        };
        std::fs::create_dir_all(&self.services.scratch).map_err(transient)?;
        let output = tempfile::NamedTempFile::new_in(&self.services.scratch).map_err(transient)?;
        let feature_level = self.state.feature_level();
        let builder = SegmentBuilder { name: &self.segment.name, schema, config, identity, cancel, feature_level };
        builder.rewrite(&input, None, &derived, output.path()).map_err(permanent)?;
        Ok(output.into_file())
    }

    fn definition(&self) -> Result<(&Schema, &TableConfig, Transforms)> {
        let row = self.state.schema(&self.table.schema).expect("a table's schema cannot be dropped");
        let (schema, config) = (row.schema().map_err(permanent)?, self.table.config().map_err(permanent)?);
        let mut derived = self.services.planner.plan_stored(schema, config).map_err(RpcError::Refused)?;
        // Which rows are valid was decided by the stored values of these columns.
        let fixed = crate::realtime::key_index_columns(config, schema).map_err(permanent)?;
        derived.columns.retain(|(name, _)| fixed.iter().all(|column| column.name != *name));
        Ok((schema, config, derived))
    }
}

fn index_names(column: &Column) -> Vec<String> {
    let kinds = [
        (RegionKind::Pages, "forward_index"),
        (RegionKind::Dictionary, "dictionary"),
        (RegionKind::NullBitmap, "nullvalue_vector"),
        // As in Pinot, a sorted column is its own inverted index.
        (RegionKind::Sorted, "inverted_index"),
        (RegionKind::Inverted, "inverted_index"),
        (RegionKind::Range, "range_index"),
        (RegionKind::Bloom, "bloom_filter"),
    ];
    kinds.into_iter().filter(|(kind, _)| column.region(*kind).is_some()).map(|(_, name)| name.to_owned()).collect()
}

fn transient(error: impl std::error::Error) -> RpcError {
    RpcError::Failed(error_chain(&error))
}

/// The controller does not try again.
fn permanent(error: impl std::error::Error) -> RpcError {
    RpcError::Refused(error_chain(&error))
}
