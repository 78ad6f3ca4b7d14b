//! Tells other nodes which rows of an upsert segment are still needed.

use super::Consumers;
use super::view::View;
use cluster_base::rpc::{Request, RpcError, from_json};
use cluster_routing::rewrites::{CURRENT_ROWS, SegmentRequest, VALID_ROWS};
use futures_util::{StreamExt, stream};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long a call waits for the consumer to index the segments that the caller knows of.
const PATIENCE: Duration = Duration::from_secs(10);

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
    }

    /// A view that has indexed the generation and all commits of its partition, and the segment's sequence.
    async fn indexed_view(&self, request: SegmentRequest) -> Result<(Arc<View>, u64), RpcError> {
        let find = || {
            let state = Some(self.services.state()).filter(|state| state.applied_index() >= request.index)?;
            let stream = state.table(request.table)?.stream();
            let offsets = stream.offsets(request.ordinal)?;
            let view = self.partition(request.table, offsets.partition)?.view.load_full()?;
            view.indexed.get(&stream.committed(offsets.partition).next_back()?.1.sequence)?;
            let generation = view.indexed.get(&offsets.sequence)?.key().generation;
            (generation == request.generation.0).then_some((view, offsets.sequence))
        };
        let started = Instant::now();
        while started.elapsed() < PATIENCE {
            if let Some(found) = find() {
                return Ok(found);
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        Err(RpcError::Failed("its primary keys are not indexed yet".to_owned()))
    }
}
