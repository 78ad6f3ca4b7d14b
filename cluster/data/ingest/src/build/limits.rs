//! How the memory budget is shared out.

/// Shares of one job's budget, in bytes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits {
    /// Rows held before they become a run in the spill folder.
    pub(crate) run: u64,
    /// Chunks held open by one merge.
    pub(crate) merge: u64,
    /// Rows of one segment held in memory while it is built; above it they lie in the spill folder.
    pub(crate) segment: u64,
    /// Columns being written, all builders together, with what the writer needs beside them.
    pub(crate) columns: u64,
}

/// What the segment writer needs for a column, as a multiple of the column.
pub(crate) const WRITER_FACTOR: u64 = 3;

impl Limits {
    pub(crate) fn new(memory: u64, threads: usize) -> Self {
        // Either a run is in memory or a merge with the segments that it makes: one that waits and one for each builder.
        let waiting = threads as u64 + 1;
        let rows = memory * 7 / 10;
        Self { run: rows, merge: rows / 5, segment: rows * 4 / 5 / waiting, columns: memory - rows }
    }
}
