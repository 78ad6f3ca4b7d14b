//! Reads an ORC file in batches of Arrow arrays, one stripe after the other.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arrow_array::ArrayRef;
use arrow_schema::{Field, Fields, Schema, SchemaRef};
use orc_rust::array_decoder::NaiveStripeDecoder;
use orc_rust::projection::ProjectionMask;
use orc_rust::schema::RootDataType;
use orc_rust::stripe::Stripe;

use super::time::{Stamps, as_decimals};
use super::{Opened, open};
use crate::batch::{BATCH_BYTES, BATCH_ROWS_MAX, Batch, OnBadRow, RawColumn, RowReader, Wanted};
use crate::error::{Error, Result};
use crate::fields::{Path, at, resolve};
use crate::guard::guarded;
use crate::source::Source;

pub(crate) struct OrcReader {
    source: Source,
    opened: Opened,
    /// The root fields that are read, as the batches give them in the end, and as the decoder is asked for them.
    fields: Fields,
    asked: SchemaRef,
    projected: RootDataType,
    /// For each wanted column its place, the first step being one of `fields`.
    places: Vec<Option<Path>>,
    batch_rows: usize,
    next_stripe: usize,
    stripe: Option<(NaiveStripeDecoder, Stamps)>,
    rows_read: u64,
    consumed: Arc<AtomicU64>,
    counted: u64,
}

impl OrcReader {
    pub(crate) fn open(source: &Source, wanted: &Wanted, consumed: &Arc<AtomicU64>) -> Result<Self> {
        let opened = open(source)?;
        let all = opened.fields();
        let mut places = resolve(&all, wanted, &source.name)?;
        let mut roots: Vec<usize> = places.iter().flatten().map(|p| p.0[0]).collect();
        roots.sort_unstable();
        roots.dedup();
        for Path(place) in places.iter_mut().flatten() {
            place[0] = roots.binary_search(&place[0]).expect("every place's root is read");
        }
        let fields: Fields = roots.iter().map(|root| Arc::clone(&all[*root])).collect();
        let asked = fields.iter().map(|f| Field::new(f.name(), as_decimals(f.data_type()), true));
        let root = opened.metadata.root_data_type();
        let indices = roots.iter().map(|i| root.children()[*i].data_type().column_index());
        let projected = root.project(&ProjectionMask::roots(root, indices));
        let stripes = opened.metadata.stripe_metadatas();
        let bytes = stripes.iter().map(|s| s.data_length()).fold(0, u64::saturating_add);
        let row_bytes = usize::try_from(bytes / opened.metadata.number_of_rows().max(1)).unwrap_or(usize::MAX).max(1);
        Ok(Self {
            source: source.clone(),
            asked: Arc::new(Schema::new(asked.collect::<Fields>())),
            fields,
            projected,
            places,
            // Long values make short batches.
            batch_rows: (BATCH_BYTES / row_bytes).clamp(16, BATCH_ROWS_MAX),
            next_stripe: 0,
            stripe: None,
            rows_read: 0,
            consumed: Arc::clone(consumed),
            counted: 0,
            opened,
        })
    }

    /// The next rows, timestamps and all.
    fn next(&mut self) -> Result<Option<Vec<ArrayRef>>> {
        let file = &self.source.name;
        loop {
            if let Some((stripe, stamps)) = &mut self.stripe
                && let Some(batch) = guarded(file, "ORC", || stripe.next().transpose())?
            {
                self.rows_read += batch.num_rows() as u64;
                let roots = batch.columns().iter().zip(self.projected.children()).zip(&self.fields);
                let roots = roots.map(|((array, orc), to)| stamps.restore(array, orc.data_type(), to.data_type()));
                let roots = roots.collect::<Result<_, _>>();
                return roots.map(Some).map_err(|e| Error::file(file, format!("not a readable ORC file: {e}")));
            }
            let Some(info) = self.opened.metadata.stripe_metadatas().get(self.next_stripe).cloned() else {
                return Ok(None);
            };
            self.next_stripe += 1;
            let stripe = guarded(file, "ORC", || {
                Stripe::new(&mut self.opened.bytes, &self.opened.metadata, &self.projected, &info)
            })?;
            let stamps = guarded(file, "ORC", || Stamps::of(&stripe).map_err(std::io::Error::other))?;
            let decoder =
                guarded(file, "ORC", || NaiveStripeDecoder::new(stripe, Arc::clone(&self.asked), self.batch_rows))?;
            self.stripe = Some((decoder, stamps));
        }
    }
}

impl RowReader for OrcReader {
    fn next_batch(&mut self, _: &mut OnBadRow<'_>) -> Result<Option<Batch>> {
        let promised = self.opened.metadata.number_of_rows();
        let first_row = self.rows_read;
        let Some(roots) = self.next()? else {
            if self.rows_read == promised {
                return Ok(None);
            }
            let held = self.rows_read;
            let reason =
                format!("not a readable ORC file: its footer promises {promised} rows, its stripes hold {held}");
            return Err(Error::file(&self.source.name, reason));
        };
        let rows = (self.rows_read - first_row) as usize;
        let bytes = self.opened.bytes.length;
        let done = (u128::from(bytes) * u128::from(self.rows_read.min(promised)) / u128::from(promised.max(1))) as u64;
        self.consumed.fetch_add(done.saturating_sub(self.counted), Ordering::Relaxed);
        self.counted = self.counted.max(done);
        let columns = self.places.iter().map(|place| match place {
            None => Ok(RawColumn::Missing),
            Some(Path(path)) => at(&roots[path[0]], &path[1..]).map(RawColumn::Arrow),
        });
        let columns = columns.collect::<Result<_, _>>().map_err(|e| Error::file(&self.source.name, e))?;
        Ok(Some(Batch { rows, first_row, lines: Vec::new(), columns, texts: None }))
    }

    fn digest(&self) -> Result<u64> {
        self.source.digest()
    }
}
