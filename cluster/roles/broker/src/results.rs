//! Accounts for results until their clients have read them.
//!
//! A large result gets a schema of its own, which all of its batches and their slices share. It counts for as long as that
//! schema lives, whichever protocol or cursor holds the rows.

use arrow_array::cast::AsArray;
use arrow_array::{Array, RecordBatch};
use arrow_schema::{DataType, Schema};
use cluster_base::net::shed_stalled_clients;
use cluster_sql::SqlError;
use cluster_types::ErrorCode;
use cluster_types::sync::lock;
use shard::memory::{MemoryPool, Purpose, Reservation};
use shard_plan::gather::{array_bytes, widest};
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

/// A result of this size costs no more than its connection's buffers.
const UNCOUNTED_BYTES: usize = 64 << 10;
/// Results up to this size may exceed the share by a quarter, so that large ones never keep them waiting.
const SMALL_BYTES: u64 = 1 << 20;
/// A row is encoded in one piece, and JSON writes a control character as six bytes.
const ENCODED_GROWTH: usize = 6;
const WAIT_MAX: Duration = Duration::from_secs(5);
const RETRY: Duration = Duration::from_millis(20);

#[derive(Default)]
pub(crate) struct UnsentResults {
    held: Mutex<Vec<(Weak<Schema>, Reservation)>>,
}

impl crate::Broker {
    /// Counts encoded bytes as unsent results until the value is dropped.
    pub fn count_unsent(bytes: usize) -> Box<dyn Send> {
        let mut reservation = MemoryPool::global().reservation(Purpose::Results);
        reservation.force_resize(bytes as u64);
        Box::new(reservation)
    }
}

impl UnsentResults {
    pub async fn admit(
        &self,
        batches: &mut [RecordBatch],
        query_limit: u64,
        deadline: Instant,
    ) -> Result<(), SqlError> {
        let columns = || batches.iter().flat_map(RecordBatch::columns);
        let digits: usize = columns().map(|column| decimal_list_bytes(column.as_ref())).sum();
        let values: usize = columns().map(|column| array_bytes(column.as_ref())).sum();
        if values + digits <= UNCOUNTED_BYTES {
            return Ok(());
        }
        let row = |batch: &RecordBatch| batch.columns().iter().map(|column| widest(column.as_ref())).sum::<usize>();
        let encoding = (batches.iter().map(row).max().unwrap_or(0) * ENCODED_GROWTH + digits) as u64;
        let limit = query_limit.max(MemoryPool::global().share(Purpose::Results));
        if encoding > limit {
            let message = format!(
                "encoding a row of the result may take {encoding} bytes and the limit is {limit}; select shorter values or \
                 raise --query-memory-mib"
            );
            return Err(SqlError::new(ErrorCode::ServerResourceLimitExceeded, message));
        }
        let (schema, bytes) = (Arc::new(Schema::clone(&batches[0].schema())), values as u64 + encoding);
        let deadline = deadline.min(Instant::now() + WAIT_MAX);
        while !self.try_hold(&schema, bytes, encoding) {
            if Instant::now() >= deadline {
                let message = format!(
                    "no memory for a result of {bytes} bytes beside those that other clients are still reading; retry later, \
                     select fewer rows or raise --memory-mib"
                );
                return Err(SqlError::new(ErrorCode::ServerOutOfCapacity, message));
            }
            shed_stalled_clients();
            tokio::time::sleep(RETRY).await;
        }
        for batch in batches {
            // Batches may differ in nullability; the first one always takes the schema.
            if let Ok(tracked) = RecordBatch::try_new(schema.clone(), batch.columns().to_vec()) {
                *batch = tracked;
            }
        }
        Ok(())
    }

    fn try_hold(&self, schema: &Arc<Schema>, bytes: u64, encoding: u64) -> bool {
        let (pool, mut held) = (MemoryPool::global(), lock(&self.held));
        held.retain(|(schema, _)| schema.strong_count() > 0);
        let (share, others) = (pool.share(Purpose::Results), pool.reserved(Purpose::Results));
        // One result may be as large as its query was allowed to be, even beside a full cursor store.
        let fits = others <= share / 4 || others + bytes <= share + if bytes <= SMALL_BYTES { share / 4 } else { 0 };
        if !fits || !pool.admits_query(encoding, encoding) {
            return false;
        }
        let mut reservation = pool.reservation(Purpose::Results);
        reservation.force_resize(bytes);
        held.push((Arc::downgrade(schema), reservation));
        true
    }
}

/// The longest array of BIG_DECIMALs as text, where a few bytes such as `1e60000` become all their digits.
fn decimal_list_bytes(column: &dyn Array) -> usize {
    let Some(lists) = column.as_list_opt::<i32>().filter(|lists| lists.value_type() == DataType::LargeBinary) else {
        return 0;
    };
    let zeros = |value| {
        segfmt::decimal::decode(value).map_or(0, |value| value.fractional_digit_count().unsigned_abs() as usize)
    };
    let values = lists.values().as_binary::<i64>();
    let row = |ends: &[i32]| (ends[0]..ends[1]).map(|at| zeros(values.value(at as usize))).sum::<usize>();
    lists.value_offsets().windows(2).map(row).max().unwrap_or(0)
}
