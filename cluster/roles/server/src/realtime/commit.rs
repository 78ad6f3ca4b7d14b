//! Turns a partition's sealed segments into committed files, oldest first.

use super::consuming::Sealed;
use super::error::{Error, Result};
use super::invariants;
use super::partition::Partition;
use crate::replica::plan::Replica;
use cluster_base::crash_point;
use cluster_catalog::command::SegmentPartition;
use cluster_catalog::realtime::{self, Commit, OpenSegment, RealtimeChange, file_key};
use cluster_catalog::{NewSegment, State};
use cluster_deepstore::Expected;
use cluster_ingest::TimeColumn;
use cluster_ingest::stream_segment::StreamSegment;
use cluster_types::retry::RetryPolicy;
use cluster_types::sync::lock;
use cluster_types::{Generation, Schema, error_chain, hex};
use segfmt::{Identity, RowSet, Segment, Value};
use shard::memory::{MemoryPool, Purpose, Reservation};
use std::sync::Arc;
use std::time::{Duration, Instant};

const RETRY: RetryPolicy = RetryPolicy::constant_millis(500);
/// A commit that had no effect is proposed again after this long.
const SEALED_WAIT: Duration = Duration::from_millis(500);
/// After this, plus the file's size at the lowest expected rate, the segment commits without the shared deep store.
const UPLOAD_PATIENCE: Duration = Duration::from_secs(2);
const UPLOAD_BYTES_PER_SECOND_MIN: u64 = 10 << 20;
/// A build frees more memory than it takes, so after this long it waits only for other builds.
const MEMORY_PATIENCE: Duration = Duration::from_secs(5);

/// A file that is durable on this server.
struct Stored {
    file: NewSegment,
    uploaded: bool,
}

pub(super) async fn run(partition: Arc<Partition>) {
    let (mut states, mut sealed) = (partition.services.states.clone(), partition.sealed.subscribe());
    // The files of the oldest sealed segment. The last one is proposed.
    let mut files = Vec::<Stored>::new();
    let mut backoff = RETRY.backoff();
    loop {
        let state = states.borrow_and_update().clone();
        sealed.mark_unchanged();
        if partition.is_stopped() {
            return;
        }
        let oldest = oldest_sealed(&partition, &state);
        if files.first().is_some_and(|stored| stored.file.ordinal != oldest.map(|(segment, _)| segment.ordinal)) {
            delete_losers(&partition, &state, std::mem::take(&mut files)).await;
        }
        let mut failure = None;
        if let Some((segment, seal)) = oldest
            && let Err(error) = attempt(&partition, &state, segment, seal, &mut files).await
            && is_pending(&partition, segment)
        {
            failure = Some(format!("cannot commit {}: {}", segment.name, error_chain(&error)));
        }
        let before = std::mem::replace(&mut *lock(&partition.commit_error), failure.clone());
        if let Some(reason) = failure {
            if before.is_none() {
                tracing::warn!(table = %partition.table_name, %reason, "retrying a commit");
            }
            tokio::time::sleep(backoff.next_delay()).await;
            continue;
        }
        tokio::select! {
            changed = states.changed() => if changed.is_err() { return },
            _ = sealed.changed() => {}
            () = tokio::time::sleep(SEALED_WAIT), if oldest.is_some() => {}
        }
    }
}

fn oldest_sealed<'a>(partition: &Partition, state: &'a State) -> Option<(&'a OpenSegment, &'a realtime::Sealed)> {
    let segment = state.table(partition.table)?.stream().partition(partition.id)?.sealed.first()?;
    Some((segment, segment.sealed.as_ref()?))
}

fn is_pending(partition: &Partition, segment: &OpenSegment) -> bool {
    let state = partition.services.state();
    !partition.is_stopped() && oldest_sealed(partition, &state).is_some_and(|(now, _)| now.sequence == segment.sequence)
}

/// Copies the first file that a replica has offered, or else builds one, and proposes it.
async fn attempt(
    partition: &Arc<Partition>,
    state: &State,
    segment: &OpenSegment,
    seal: &realtime::Sealed,
    files: &mut Vec<Stored>,
) -> Result<()> {
    let (node, peers) = (partition.services.link.local(), partition.peers(state));
    let mut copied = Ok(());
    if let Some((_, offer)) = seal.offers.iter().find(|(server, _)| *server == node || peers.contains(server))
        && files.last().is_none_or(|stored| stored.file.key != offer.key)
    {
        copied = copy(partition, offer).await.map(|stored| files.push(stored));
    }
    if files.is_empty() && seal.rows > 0 {
        let rows = partition.sealed.borrow().iter().find(|rows| rows.sequence == segment.sequence).cloned();
        let Some(rows) = rows else { return copied };
        let (builder, segment, end) = (partition.clone(), segment.clone(), seal.end);
        let file = tokio::task::spawn_blocking(move || build(&builder, &segment, end, &rows)).await??;
        crash_point::reached("commit.stored");
        files.push(Stored { uploaded: upload(partition, &file).await, file });
    }
    let commit = Commit {
        table: partition.table,
        partition: partition.id,
        sequence: segment.sequence,
        node,
        file: files.last().map(|stored| stored.file.clone()),
        uploaded: files.last().is_some_and(|stored| stored.uploaded),
    };
    partition.services.propose(RealtimeChange::Commit(Box::new(commit))).await?;
    crash_point::reached("commit.proposed");
    copied
}

async fn copy(partition: &Arc<Partition>, offer: &NewSegment) -> Result<Stored> {
    let (owner, file) = (partition.clone(), offer.clone());
    if !tokio::task::spawn_blocking(move || is_stored(&owner, &file)).await? {
        let NewSegment { name, key, bytes, digest, .. } = offer.clone();
        // The segment is not placed yet. The partition's ordinal makes the download try its consumers first.
        let replica = Replica {
            id: (partition.table, realtime::partition_ordinal(partition.id), Generation(0)),
            name,
            key,
            bytes,
            digest,
        };
        partition.services.replicas.download(&replica).await?;
    }
    Ok(Stored { file: offer.clone(), uploaded: false })
}

fn is_stored(partition: &Partition, file: &NewSegment) -> bool {
    let expected = Expected { digest: &file.digest, bytes: Some(file.bytes) };
    partition.services.objects.local().path(&file.key).is_ok_and(|path| {
        // An earlier process may have died before it synced the file or its folders.
        let mut synced = path.ancestors().take(file.key.split('/').count() + 1);
        expected.verify(&path).is_ok() && synced.all(|path| cluster_base::data_dir::sync_dir(path).is_ok())
    })
}

fn build(partition: &Partition, segment: &OpenSegment, end: u64, rows: &Sealed) -> Result<NewSegment> {
    crash_point::reached("commit.sealed");
    invariants::check_source(segment.start.offset..end, &rows.offsets, rows.rows, rows.snapshot.rows())?;
    let (services, definition) = (&partition.services, &rows.definition);
    let _memory = reserve(4 * rows.largest_column_bytes);
    let check_pending =
        || is_pending(partition, segment).then_some(()).ok_or(Error::Outdated("it is already committed"));
    let cluster = services.state().cluster();
    let identity = Identity {
        cluster_id: cluster.0,
        table_incarnation: partition.table.0,
        ordinal: segment.ordinal.0,
        generation: 0,
        partition: Some(partition.id),
        sequence: Some(segment.sequence),
        start_offset: Some(segment.start.offset.to_string()),
        end_offset: Some(end.to_string()),
        schema_version: definition.schema_version as u32,
        index_version: definition.config_version as u32,
    };
    std::fs::create_dir_all(&services.scratch)?;
    let path = tempfile::NamedTempFile::new_in(&services.scratch)?.into_temp_path();
    let (schema, config) = (&definition.schema, &definition.config);
    let writer = StreamSegment {
        name: &segment.name,
        schema,
        config,
        identity,
        rows: rows.rows,
        out_of_order: &rows.hidden.out_of_order,
        feature_level: services.state().feature_level(),
    };
    let (footer, merged_rows) =
        writer.write_merged::<Error>(&path, rows.hidden.watermarks.clone(), |column, range| {
            check_pending()?;
            Ok(rows.snapshot.read_block(column, range)?)
        })?;
    crash_point::reached("commit.built");
    invariants::check_file(merged_rows, footer.rows())?;

    let digest = hex::encode(&footer.digest());
    let (min_time_ms, max_time_ms) = time_range(&footer, schema).unzip();
    let file = NewSegment {
        name: segment.name.clone(),
        ordinal: Some(segment.ordinal),
        generation: Some(Generation(0)),
        key: file_key(cluster, partition.table, segment.ordinal, &digest),
        rows: footer.rows(),
        bytes: footer.file_len(),
        digest,
        min_time_ms,
        max_time_ms,
        partition: partitions(&footer),
        schema_version: writer.identity.schema_version,
        index_version: writer.identity.index_version,
        inputs: Vec::new(),
    };
    if !is_stored(partition, &file) {
        check_pending()?;
        services.objects.local().delete(&file.key)?;
        services.objects.local().put(&[(&path, &file.key)])?;
    }
    Ok(file)
}

fn reserve(bytes: u64) -> Reservation {
    let pool = MemoryPool::global();
    let (mut memory, started) = (pool.reservation(Purpose::Load), Instant::now());
    let is_busy = || pool.reserved(Purpose::Load) > pool.share(Purpose::Load) / 2;
    while memory.try_resize(bytes).is_err() && (started.elapsed() < MEMORY_PATIENCE || is_busy()) {
        std::thread::sleep(Duration::from_millis(20));
    }
    memory.force_resize(bytes);
    memory
}

fn time_range(footer: &Segment, schema: &Schema) -> Option<(i64, i64)> {
    let name = footer.info().time_column.as_ref()?;
    let (column, time) = (footer.column(name)?, TimeColumn::of(schema.column(name)?)?);
    let millis = |bound: segfmt::Result<Option<Value>>| time.millis(&bound.ok()??);
    millis(column.min(RowSet::NonNull)).zip(millis(column.max(RowSet::NonNull)))
}

/// Brokers prune by these. A longer list may not fit the catalog's row, and servers prune by the footer anyway.
fn partitions(footer: &Segment) -> Option<SegmentPartition> {
    const IDS_MAX: usize = 8;
    footer.columns().iter().find_map(|column| {
        let found = column.partition().filter(|found| found.partitions.len() <= IDS_MAX)?;
        let (column, function) = (column.name().to_owned(), found.function.clone());
        Some(SegmentPartition { column, function, partitions: found.count, ids: found.partitions.clone() })
    })
}

/// Whether the shared deep store has the file. If not, a controller uploads it after the commit.
async fn upload(partition: &Partition, file: &NewSegment) -> bool {
    let objects = &partition.services.objects;
    let upload = async {
        let Some(store) = objects.shared()? else { return Ok(false) };
        if let Some(length) = store.length(&file.key).await? {
            return Ok(length == file.bytes);
        }
        store.upload(&objects.local().path(&file.key)?, &file.key).await?;
        Ok::<_, Error>(true)
    };
    let patience = UPLOAD_PATIENCE + Duration::from_secs(file.bytes / UPLOAD_BYTES_PER_SECOND_MIN);
    let outcome = tokio::time::timeout(patience, upload).await.unwrap_or_else(|late| Err(Error::Io(late.into())));
    outcome.unwrap_or_else(|error| {
        tracing::warn!(segment = %file.name, error = %error_chain(&error), "committing without the deep store");
        false
    })
}

/// Deletes this server's own builds of a segment that was settled without them.
async fn delete_losers(partition: &Partition, state: &State, files: Vec<Stored>) {
    let objects = &partition.services.objects;
    // The winner may have the same key, and a server that no longer subscribes to the table cannot tell.
    let is_unknown = state.is_partial() && state.topology().assignment(partition.table).is_none();
    for Stored { file, uploaded } in files {
        if is_unknown || state.knows_key(&file.key) {
            continue;
        }
        let delete = async {
            objects.local().delete(&file.key)?;
            if let Some(store) = objects.shared()?.filter(|_| uploaded) {
                store.delete(&file.key).await?;
            }
            Ok::<_, Error>(())
        };
        if let Err(error) = delete.await {
            tracing::warn!(key = %file.key, error = %error_chain(&error), "cannot delete an unused build");
        }
    }
}
