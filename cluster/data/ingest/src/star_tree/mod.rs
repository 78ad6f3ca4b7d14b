//! Star-trees: a finished segment's rows, aggregated as the table config asks, behind its data.
//!
//! ```text
//!   segment file ──read──▶ rows of equal dimensions are one record (grouping)
//!                          records of equal dimensions but one are one more record (tree), and so on
//!                          one aggregate after the other over all records (states) ──▶ the same file, with a new tail
//! ```
//!
//! Building from the file and not from the rows on their way keeps memory at one column and the records, and serves segments
//! that were built without a tree as well. The same segment and config give the same bytes (R-2).

mod grouping;
mod read;
mod states;
mod tree;

pub(crate) use read::{ColumnReader, SegmentFile};

use std::fs::{File, OpenOptions};
use std::io::{BufWriter, Seek, SeekFrom, Write};
use std::path::Path;

use cluster_types::{Schema, StarTreeSpec};
use segfmt::index::star_tree::{MAX_DIMENSIONS, StateColumn};
use segfmt::{SegmentExtender, SegmentInfo};

use crate::error::{Error, Result};
use crate::progress::Cancel;
use states::Gathered;
use tree::Tree;

/// Memory that building takes for each row, beside the records and one column's values: its dimensions as a number, and its
/// record.
pub(crate) const BYTES_A_ROW: u64 = 12;

/// Why a tree could not be built.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Failure {
    #[error(transparent)]
    Segment(#[from] segfmt::Error),
    #[error(transparent)]
    Plan(#[from] shard_plan::Error),
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error("{0}")]
    Config(String),
    #[error("cancelled")]
    Cancelled,
}

/// Checks what a config alone cannot know: that its functions have states for their columns.
///
/// # Errors
/// Names the first function that has none.
pub fn check_star_trees(trees: &[StarTreeSpec], schema: &Schema) -> Result<()> {
    for aggregate in trees.iter().flat_map(|tree| &tree.aggregates) {
        let field = aggregate.column.as_ref().and_then(|name| schema.column(name));
        let ty = field.map(|f| shard_plan::Type { data: f.data_type, multi: f.multi_value });
        Gathered::new(aggregate, ty).map_err(|e| Error::Schema(format!("{}: {e}", aggregate.key)))?;
    }
    Ok(())
}

/// Adds the trees to a finished segment file, in place, and gives its new length.
pub(crate) fn add_star_trees(path: &Path, trees: &[StarTreeSpec], cancel: &Cancel) -> Result<u64> {
    let opened = || -> Result<SegmentFile, Failure> { SegmentFile::open(path) };
    let failed = |tree: &str, source: Failure| match source {
        Failure::Cancelled => Error::Cancelled,
        source => {
            Error::StarTree { segment: path.display().to_string(), tree: tree.to_owned(), source: Box::new(source) }
        }
    };
    let segment = opened().map_err(|e| failed("", e))?;
    if segment.segment.rows() == 0 || trees.is_empty() {
        return Ok(segment.segment.file_len());
    }
    let grow = |extender: &mut Extender| {
        let add = |tree: &StarTreeSpec| add(&segment, tree, extender, cancel).map_err(|e| (tree.key.clone(), e));
        trees.iter().try_for_each(add)
    };
    extend(path, &segment, grow).map_err(|(tree, e)| failed(&tree, e))
}

/// Whether the segment has exactly these trees, judged by their dimensions and aggregates.
pub(crate) fn are_built(file: &SegmentFile, trees: &[StarTreeSpec]) -> Result<bool, Failure> {
    let mut stored = file.segment.star_trees().iter();
    for spec in trees {
        let names = dimensions(file, spec);
        if names.is_empty() {
            continue;
        }
        let Some(region) = stored.next() else { return Ok(false) };
        let tree = file.star_tree(region)?;
        let states = tree.records().columns().iter().skip(tree.dimensions().len());
        let states = states.filter_map(|column| StateColumn::parse(column.name()).ok()).filter(|state| state.part == 0);
        if tree.dimensions() != names || !states.eq(states::plan(file, spec)?.iter().map(|wanted| wanted.name(0))) {
            return Ok(false);
        }
    }
    Ok(stored.next().is_none())
}

pub(crate) type Extender<'a> = SegmentExtender<&'a mut BufWriter<File>>;

/// Changes what stands behind the data of a finished segment file, in place, and gives its new length.
pub(crate) fn extend<E: From<Failure>>(
    path: &Path,
    segment: &SegmentFile,
    change: impl FnOnce(&mut Extender<'_>) -> Result<(), E>,
) -> Result<u64, E> {
    let tail = segment.tail()?;
    let end = segment.segment.data_end();
    let io = |e: std::io::Error| E::from(Failure::Io(e));
    // The data before it stays, so that it can be read meanwhile.
    let out = OpenOptions::new().write(true).open(path).map_err(io)?;
    out.set_len(end).map_err(io)?;
    let mut out = BufWriter::with_capacity(1 << 20, out);
    out.seek(SeekFrom::Start(end)).map_err(io)?;
    let mut extender =
        SegmentExtender::new(&tail, segment.segment.file_len(), &mut out).map_err(|e| E::from(Failure::Segment(e)))?;
    change(&mut extender)?;
    let summary = extender.finish().map_err(|e| E::from(Failure::Segment(e)))?;
    out.flush().map_err(io)?;
    Ok(summary.bytes)
}

impl From<Failure> for (String, Failure) {
    fn from(failure: Failure) -> Self {
        (String::new(), failure)
    }
}

fn add<W: Write>(
    file: &SegmentFile,
    spec: &StarTreeSpec,
    extender: &mut SegmentExtender<W>,
    cancel: &Cancel,
) -> Result<(), Failure> {
    let names = dimensions(file, spec);
    if names.is_empty() {
        // The default tree of a segment whose dictionaries are all too large.
        return Ok(());
    }
    let columns = names.iter().map(|name| file.column(name)).collect::<Result<Vec<_>, _>>()?;
    let rows = grouping::group_rows(&columns, file.segment.rows(), cancel)?;
    let stars = columns.iter().map(|c| c.entries() + 1).collect();
    let no_star = names.iter().map(|name| spec.no_star.contains(name)).collect();
    let tree = Tree::grow(rows.ids, stars, no_star, spec.max_leaf_records)?;
    let info = SegmentInfo {
        name: file.segment.info().name.clone(),
        table: file.segment.info().table.clone(),
        rows: u64::from(tree.len()),
        sort_columns: names.clone(),
        ..SegmentInfo::default()
    };
    let mut writer = extender.records(info)?;
    tree.write_ids(&mut writer, &names)?;
    for gathered in states::plan(file, spec)? {
        cancel.check().map_err(|_| Failure::Cancelled)?;
        states::write(file, &gathered, &rows.record_of, &tree, &mut writer)?;
    }
    let records = writer.finish()?;
    extender.nodes(&records, &tree.nodes)?;
    Ok(())
}

/// The dimensions of a tree in this segment, in the order in which it splits.
fn dimensions(file: &SegmentFile, spec: &StarTreeSpec) -> Vec<String> {
    let Some(most) = spec.cardinality_max else { return spec.dimensions.clone() };
    let entries =
        |name: &String| file.segment.column(name).filter(|c| c.has_dictionary()).and_then(|c| c.cardinality());
    let mut found: Vec<(u32, &String)> =
        spec.dimensions.iter().filter_map(|n| entries(n).filter(|e| *e <= most).map(|e| (e, n))).collect();
    found.sort_by_key(|(entries, _)| std::cmp::Reverse(*entries));
    found.into_iter().take(MAX_DIMENSIONS).map(|(_, name)| name.clone()).collect()
}
