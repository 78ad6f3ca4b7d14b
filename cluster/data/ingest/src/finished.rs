//! Segment files that are finished: their first rows, and another name for them.

use std::path::Path;

use shard_plan::{Scalar, Type, scalar_at};

use crate::star_tree::{Extender, Failure, SegmentFile, extend};

/// Columns with their types, and some rows.
#[derive(Debug)]
pub struct FirstRows {
    pub columns: Vec<(String, Type)>,
    pub rows: Vec<Vec<Scalar>>,
}

/// Up to `rows` rows.
pub fn first_rows(path: &Path, rows: usize) -> Result<FirstRows, Failure> {
    let file = SegmentFile::open(path)?;
    let mut columns = Vec::new();
    let mut out = vec![Vec::new(); rows.min(usize::try_from(file.segment.rows()).unwrap_or(usize::MAX))];
    for column in file.segment.columns() {
        let mut reader = file.column(column.name())?;
        let ty = reader.ty();
        columns.push((column.name().to_owned(), ty));
        if out.is_empty() {
            continue;
        }
        let values = reader.array(0, false)?;
        out.truncate(values.len());
        for (row, out) in out.iter_mut().enumerate() {
            out.push(scalar_at(values.as_ref(), ty, row)?);
        }
    }
    Ok(FirstRows { columns, rows: out })
}

/// Gives a segment file another name, which it carries inside. Returns the file's new length.
pub fn rename_segment(path: &Path, name: &str) -> Result<u64, Failure> {
    let rename = |extender: &mut Extender<'_>| {
        extender.rename(name);
        Ok::<_, Failure>(())
    };
    extend(path, &SegmentFile::open(path)?, rename)
}
