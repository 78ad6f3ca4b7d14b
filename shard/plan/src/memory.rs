//! The memory that a query may hold, as the code that grows sees it (E-17).

use crate::error::Result;
use crate::spill::SpillFile;
use arrow_array::cast::AsArray;
use arrow_array::{Array, ArrayRef};
use arrow_schema::DataType;
use std::fmt::Debug;
use std::sync::Arc;

/// A query's budget. Large growth is reserved before it happens; a refusal is [`crate::Error::Memory`].
pub trait MemoryBudget: Send + Sync + Debug {
    fn reserve(&self, bytes: usize) -> Result<()>;
    fn release(&self, bytes: usize);
    /// Where groups go that do not fit.
    fn spill(&self) -> Option<&dyn SpillFile> {
        None
    }

    /// All that the query may hold.
    fn limit(&self) -> usize {
        usize::MAX
    }

    /// Applies the query's limits to everything that this thread allocates, until the meter is dropped.
    fn meter_thread(&self) -> Option<Box<dyn ThreadMeter>> {
        None
    }
}

/// See [`MemoryBudget::meter_thread`].
pub trait ThreadMeter {
    /// What the thread has allocated and not freed.
    fn bytes(&self) -> usize;

    /// Blocks while it is another thread's turn to use the CPU, or until `is_cancelled`.
    fn yield_cpu(&self, _is_cancelled: &dyn Fn() -> bool) {}

    /// The thread is about to sleep, so another may have its turn.
    fn release_cpu(&self) {}
}

/// Bytes of the values that columns show. Columns decoded from one message share its buffer, so that counting whole buffers
/// would count it once a column.
pub fn column_bytes<'a>(columns: impl IntoIterator<Item = &'a ArrayRef>) -> usize {
    columns.into_iter().map(slice_bytes).sum()
}

/// What the column's own rows take, of buffers that it may share.
fn slice_bytes(column: &ArrayRef) -> usize {
    let rows = column.len();
    let nulls = if column.nulls().is_some() { rows.div_ceil(8) } else { 0 };
    match column.data_type() {
        DataType::Utf8 => {
            let offsets = column.as_string::<i32>().value_offsets();
            (offsets[rows] - offsets[0]) as usize + (rows + 1) * size_of::<i32>() + nulls
        }
        DataType::LargeBinary => {
            let offsets = column.as_binary::<i64>().value_offsets();
            (offsets[rows] - offsets[0]) as usize + (rows + 1) * size_of::<i64>() + nulls
        }
        ty => match ty.primitive_width() {
            Some(width) => rows * width + nulls,
            None => column.to_data().get_slice_memory_size().unwrap_or_else(|_| column.get_array_memory_size()),
        },
    }
}

/// No limit: for tests and for callers that count elsewhere.
#[derive(Debug)]
pub struct Unlimited;

impl MemoryBudget for Unlimited {
    fn reserve(&self, _bytes: usize) -> Result<()> {
        Ok(())
    }

    fn release(&self, _bytes: usize) {}
}

/// What one owner holds of a budget; given back when dropped.
#[derive(Debug)]
pub struct Reservation {
    budget: Arc<dyn MemoryBudget>,
    held: usize,
}

impl Reservation {
    pub fn new(budget: Arc<dyn MemoryBudget>) -> Reservation {
        Reservation { budget, held: 0 }
    }

    pub fn budget(&self) -> &Arc<dyn MemoryBudget> {
        &self.budget
    }

    /// Makes the reservation `bytes`, asking for what is missing and returning what is too much.
    pub fn resize(&mut self, bytes: usize) -> Result<()> {
        if bytes > self.held {
            self.budget.reserve(bytes - self.held)?;
        } else {
            self.budget.release(self.held - bytes);
        }
        self.held = bytes;
        Ok(())
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.budget.release(self.held);
    }
}
