//! Keeps uploads that share a name postfix but cover different times from replacing each other.
//!
//! Pinot puts the time range into every name. Here it is added only on a collision, so existing names stay valid.

use crate::push::{self, Pushed, SegmentFile};
use crate::{Controller, Error, Result};
use cluster_catalog::Table;
use cluster_ingest::rename_segment;
use cluster_types::segment_value;
use segfmt::{RowSet, Segment};
use std::cell::Cell;
use std::fs::File;
use std::io;

impl Controller {
    /// Replaces the segments of the same names; with `by_time`, only those that also have the same time range.
    /// `check_replacing` may refuse to replace any.
    pub(crate) fn push_with_postfix(
        &self,
        table: &Table,
        mut files: Vec<SegmentFile>,
        inputs: Vec<String>,
        by_time: bool,
        check_replacing: impl Fn() -> Result<()>,
    ) -> Result<Pushed> {
        // Each retry gives at least one more file its time range, after which it cannot collide.
        let mut retries = files.len();
        loop {
            let state = self.state();
            let current = state.table(table.incarnation).map_or(table, |current| &**current);
            let column = current.config()?.segments_config.time_column_name.as_deref().filter(|_| by_time);
            let ranges = match column {
                Some(column) => self.separate_time_ranges(current, column, &mut files)?,
                None => Vec::new(),
            };
            if files.iter().any(|file| current.segment(&file.name).is_some()) {
                check_replacing()?;
            }

            // Another upload may take a name while this one waits for its servers.
            let collided = Cell::new(false);
            let precondition = |latest: &Table| {
                for (at, SegmentFile { name, .. }) in files.iter().enumerate() {
                    let key = |table: &Table| table.segment(name).map(|segment| segment.key.clone());
                    let is_taken = key(latest).is_some() && key(latest) != key(current);
                    if let Some(column) = column
                        && (latest.segment(&dated(name, &ranges[at])).is_some()
                            || (is_taken && self.collides(latest, column, name, &ranges[at])?))
                    {
                        collided.set(true);
                        return Err(Error::Busy(format!(
                            "another upload has added segment `{name}`; nothing was changed, send the file again"
                        )));
                    }
                    if is_taken {
                        check_replacing()?;
                    }
                }
                Ok(())
            };
            // A push takes the files from their paths even if it fails.
            let open = |file: &SegmentFile| File::open(&file.path).map_err(Error::io("open", &file.path));
            let handles = files.iter().map(open).collect::<Result<Vec<_>>>()?;
            match self.replace_if(table, files.clone(), inputs.clone(), &precondition) {
                Err(_) if collided.get() && retries > 0 => retries -= 1,
                result => return result,
            }
            for (file, mut handle) in files.iter_mut().zip(handles) {
                file.path.add_extension("retry");
                let copied = File::create_new(&file.path).and_then(|mut copy| io::copy(&mut handle, &mut copy));
                copied.map_err(Error::io("write", &file.path))?;
            }
        }
    }

    /// Returns the time range of each file.
    fn separate_time_ranges(&self, table: &Table, column: &str, files: &mut [SegmentFile]) -> Result<Vec<String>> {
        let separate = |file: &mut SegmentFile| {
            let range = time_range(&push::open(&file.path, &file.name)?.0, column)?;
            let dated = dated(&file.name, &range);
            if self.collides(table, column, &file.name, &range)? || table.segment(&dated).is_some() {
                rename_segment(&file.path, &dated).map_err(|e| Error::Invalid(format!("name segment {dated}: {e}")))?;
                file.name = dated;
            }
            Ok(range)
        };
        files.iter_mut().map(separate).collect()
    }

    fn collides(&self, table: &Table, column: &str, name: &str, range: &str) -> Result<bool> {
        table.segment(name).map_or(Ok(false), |existing| Ok(time_range(&self.footer(existing)?, column)? != range))
    }
}

fn dated(name: &str, range: &str) -> String {
    format!("{name}_{range}")
}

fn time_range(segment: &Segment, column: &str) -> Result<String> {
    let mut parts = Vec::new();
    for bound in segment.column(column).into_iter().flat_map(|c| [c.min(RowSet::NonNull), c.max(RowSet::NonNull)]) {
        let bound = bound.map_err(|source| Error::Segment { name: segment.info().name.clone(), source })?;
        parts.extend(bound.map(|value| segment_value::text(&value).replace(|c: char| !c.is_ascii_alphanumeric(), "-")));
    }
    Ok(parts.join("_"))
}
