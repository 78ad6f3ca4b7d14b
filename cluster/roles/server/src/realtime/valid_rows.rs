//! Tells other nodes which rows of an upsert segment are still needed, and what a compaction must record about them.

use super::Consumers;
use super::arrivals::{out_of_order_rows, sorted_positions, watermarks};
use super::definition::Definition;
use super::error::Error;
use super::upsert::{StoredRows, WatermarkScan, Watermarks};
use super::view::View;
use bytes::Bytes;
use cluster_base::rpc::{Request, RpcError, from_json};
use cluster_catalog::State;
use cluster_routing::key_index::WATERMARKS;
use cluster_routing::rewrites::{CURRENT_ROWS, SegmentRequest, VALID_ROWS};
use cluster_types::{Generation, SegmentOrdinal, TableIncarnation, error_chain};
use futures_util::{StreamExt, TryStreamExt, stream};
use segfmt::ColumnSpec;
use shard::SegmentHandle;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long a call waits for the consumer to index the segments that the caller knows of.
const PATIENCE: Duration = Duration::from_secs(10);
const FRAME_ROWS: usize = 32 << 10;

impl Consumers {
    pub(super) fn serve_valid_rows(self: &Arc<Self>) {
        let (link, this) = (&self.services.link, self.clone());
        link.serve_json(&VALID_ROWS, move |_, request: SegmentRequest| {
            let this = this.clone();
            async move {
                let (view, sequence) = this.indexed_view(request).await?;
                let invalid = view.validity.as_ref().map_or(0, |validity| validity[&sequence].invalid_count());
                Ok(view.indexed[&sequence].rows() - invalid)
            }
        });
        let this = self.clone();
        let current_rows = move |request: Request| {
            let this = this.clone();
            let encoded = async move {
                let ((view, sequence), mut bytes) = (this.indexed_view(from_json(&request.body)?).await?, Vec::new());
                view.current[&sequence].serialize_into(&mut bytes).expect("writing to memory cannot fail");
                Ok(bytes.into())
            };
            stream::once(encoded).boxed()
        };
        link.serve(&CURRENT_ROWS, Arc::new(current_rows));
        let this = self.clone();
        let missing_watermarks = move |request: Request| {
            let this = this.clone();
            let frames = async move {
                let request: SegmentRequest = from_json(&request.body)?;
                let (view, sequence) = this.indexed_view(request).await?;
                let derive = move || derive_watermarks(&this.services.state(), request.table, &view, sequence);
                let values = tokio::task::spawn_blocking(derive).await.map_err(Error::from).flatten();
                let values = values.map_err(|error| RpcError::Failed(error_chain(&error)))?;
                let frame = |values: &[f64]| Ok(values.iter().flat_map(|value| value.to_le_bytes()).collect());
                let frames: Vec<Result<Bytes, RpcError>> = values.chunks(FRAME_ROWS).map(frame).collect();
                Ok::<_, RpcError>(stream::iter(frames))
            };
            stream::once(frames).try_flatten().boxed()
        };
        link.serve(&WATERMARKS, Arc::new(missing_watermarks));
    }

    /// A view that has indexed the generation and all commits of its partition, and the segment's sequence.
    async fn indexed_view(&self, request: SegmentRequest) -> Result<(Arc<View>, u64), RpcError> {
        self.services.catalog.request_index(request.index);
        let find = || {
            let state = Some(self.services.state()).filter(|state| state.applied_index() >= request.index)?;
            let stream = state.table(request.table)?.stream();
            let offsets = stream.offsets(request.ordinal)?;
            let view = self.partition(request.table, offsets.partition)?.view.load_full()?;
            view.indexed.get(&stream.committed(offsets.partition).next_back()?.1.sequence)?;
            let generation = view.indexed.get(&offsets.sequence)?.key().generation;
            (generation == request.generation.0).then_some((view, offsets.sequence))
        };
        let is_outdated = || {
            let state = self.services.state();
            let segment = state.table(request.table).and_then(|table| table.segment_by_ordinal(request.ordinal));
            state.applied_index() >= request.index && segment.is_none_or(|of| of.generation != request.generation)
        };
        let started = Instant::now();
        while started.elapsed() < PATIENCE {
            if let Some(found) = find() {
                return Ok(found);
            }
            // No later view will have it, and the caller may hold up the retention of other tables.
            if is_outdated() {
                return Err(RpcError::Failed("it was replaced or deleted meanwhile".to_owned()));
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        Err(RpcError::Failed("its primary keys are not indexed yet".to_owned()))
    }
}

/// The watermarks that the file with `sequence` lacks.
fn derive_watermarks(state: &State, table: TableIncarnation, view: &View, sequence: u64) -> Result<Vec<f64>, Error> {
    let stored = state.table(table).ok_or(Error::Outdated("the table was deleted"))?;
    let definition = Definition::of(state, stored, 0)?;
    let source = |file: &SegmentHandle| watermarks(definition.keys.as_ref(), file);
    let Some(rules) = definition.keys.as_ref().filter(|_| source(&view.indexed[&sequence]) == Watermarks::Derived)
    else {
        return Ok(Vec::new());
    };
    // Files before the last one with a current row and its watermark make no difference.
    let is_start =
        |(at, file): &(&u64, &Arc<SegmentHandle>)| source(file) == Watermarks::Stored && !view.current[*at].is_empty();
    let first = view.indexed.range(..sequence).rfind(is_start).map_or(0, |(at, _)| *at);
    let (mut scan, mut values) = (WatermarkScan::START, Vec::new());
    for (&sequence, file) in view.indexed.range(first..=sequence) {
        let deleted = state.deleted_rows(table, SegmentOrdinal(file.key().ordinal), Generation(file.key().generation));
        let stored = StoredRows {
            sequence,
            positions: &sorted_positions(file)?.unwrap_or_else(|| (0..file.rows() as u32).collect()),
            skipped: &(out_of_order_rows(file)? | deleted),
            watermarks: source(file),
            read: &|_: u64, columns: &[ColumnSpec], rows: &[u32]| Ok(shard::read_rows(file, columns, rows)?),
        };
        values = scan.next(rules, &stored)?;
    }
    Ok(values)
}
