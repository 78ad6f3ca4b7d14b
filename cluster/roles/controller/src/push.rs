//! The push: finished segment files become visible, all of them or none.
//!
//! ```text
//!   verify every byte -> reserve numbers -> record -> deep store (durable) -> open in the shards
//!                     -> one operation of the catalog
//! ```
//!
//! Up to the last step nothing has changed for a query, and what a crash leaves in the deep store goes at the next start, by
//! the record ([`super::unfinished`]). The last step is one fsynced entry of the log (several under one operation above 1,000
//! segments, of which only the last one shows).

use super::unfinished::Unfinished;
use super::{Controller, Error, Result, Servers};
use crate::realtime::rules;
use cluster_base::crash_point;
use cluster_catalog::command::{ROWS_MAX, ReserveSegments};
use cluster_catalog::{Body, NewSegment, Outcome, PushMode, SegmentPartition, Table};
use cluster_deepstore as deepstore;
use cluster_ingest::TimeColumn;
use cluster_types::feature_level;
use cluster_types::{Generation, OperationId, Schema, SegmentOrdinal, did_you_mean};
use segfmt::stats::RowSet;
use segfmt::{Segment, Value};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// A finished segment file in the work folder, and the name that it shall have.
#[derive(Debug, Clone)]
pub struct SegmentFile {
    pub name: String,
    pub path: PathBuf,
    /// Whether [`check`] has seen it.
    pub checked: bool,
}

/// What a push did.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pushed {
    pub segments: u64,
    pub rows: u64,
    pub bytes: u64,
    pub replaced: u64,
}

/// Must accept the table as it is at the moment of publishing. Otherwise the push fails with its error.
pub(crate) type Precondition<'a> = &'a dyn Fn(&Table) -> Result<()>;

/// A segment file whose every byte has been read and fits the table.
pub(super) struct Verified {
    pub(super) file: SegmentFile,
    pub(super) segment: Segment,
    pub(super) bytes: u64,
    pub(super) slot: (SegmentOrdinal, Generation),
    pub(super) key: String,
    pub(super) inputs: Vec<String>,
}

impl Controller {
    /// Gives out numbers for segments that will be pushed.
    pub fn reserve(&self, table: &Table, names: Vec<String>) -> Result<Vec<(SegmentOrdinal, Generation)>> {
        let mut slots = Vec::with_capacity(names.len());
        for part in names.chunks(ROWS_MAX) {
            let body = ReserveSegments { table: table.incarnation, names: part.to_vec() };
            match self.propose(Body::ReserveSegments(body))? {
                Outcome::Reserved { slots: part } => slots.extend(part),
                other => return Err(Error::Invalid(format!("the catalog answered a reservation with {other:?}"))),
            }
        }
        Ok(slots)
    }

    /// Makes finished segment files visible together. Files that were taken are gone from their paths. `inputs`: digests of
    /// the files that the rows come from, where they are known.
    pub fn push(&self, table: &Table, files: Vec<SegmentFile>, inputs: Vec<String>, mode: PushMode) -> Result<Pushed> {
        self.push_files(table, files, inputs, mode, None)
    }

    /// Appends, unless the table has rows from one of `inputs` at the moment of publishing.
    pub fn push_new(&self, table: &Table, files: Vec<SegmentFile>, inputs: Vec<String>) -> Result<Pushed> {
        if !self.can_push_new() {
            return Err(Error::Unsupported("checking the inputs of a push needs a cluster at feature level 2".to_owned()));
        }
        let mut digests: BTreeSet<String> = inputs.iter().cloned().collect();
        for file in &files {
            digests.extend(crate::pinot_push::input_digest(&file.path)?);
        }
        let precondition = |table: &Table| {
            match table.segments().find(|segment| segment.inputs.iter().any(|input| digests.contains(input))) {
                None => Ok(()),
                Some(segment) => Err(Error::Refused(format!(
                    "another load has added some of these files to table `{}` (segment {}); nothing was changed, leave \
                     them out with --skip-loaded",
                    table.name, segment.name
                ))),
            }
        };
        self.push_files(table, files, inputs, PushMode::Append, Some(&precondition))
    }

    pub fn can_push_new(&self) -> bool {
        self.distribution().is_some() && self.state().feature_level() >= feature_level::JOBS
    }

    /// Replaces by name. Below feature level 2 the catalog has no transactions, so the precondition is not checked.
    pub(crate) fn replace_if(
        &self,
        table: &Table,
        files: Vec<SegmentFile>,
        inputs: Vec<String>,
        precondition: Precondition<'_>,
    ) -> Result<Pushed> {
        self.push_files(table, files, inputs, PushMode::ReplaceByName, self.can_push_new().then_some(precondition))
    }

    fn push_files(
        &self,
        table: &Table,
        files: Vec<SegmentFile>,
        inputs: Vec<String>,
        mode: PushMode,
        precondition: Option<Precondition<'_>>,
    ) -> Result<Pushed> {
        if files.is_empty() && mode != PushMode::ReplaceAll {
            return Err(Error::Invalid("the push has no segments".to_owned()));
        }
        rules::check_added(table, files.iter().map(|file| file.name.as_str()))?;
        let (verified, rows) = self.prepare_push(table, files, inputs, "")?;
        // An upsert table may have started while the files were verified.
        self.state().table(table.incarnation).map_or(Ok(()), |latest| self.check_takes_pushes(latest))?;
        let is_hidden = crate::lineage::Lineage::of(&self.state(), table).holds_back(&rows, mode)?;
        // The end of a replacement checks the quota for all of its segments.
        crate::quota::check_storage(table, if is_hidden { PushMode::ReplaceAll } else { mode }, &rows)?;

        let operation = self.next_operation();
        let index = self.state().applied_index();
        let record = Unfinished::write(&self.unfinished, operation, index, table.incarnation, &verified)?;
        let done = match &self.server {
            Servers::Local(host) => self.store_and_commit(&**host, table, &verified, rows, mode, operation),
            Servers::Cluster(cluster) if is_hidden => {
                cluster.stage(table.incarnation, &verified, &rows, mode, operation).map(|_| Outcome::Done)
            }
            Servers::Cluster(cluster) => cluster.publish(table.incarnation, &verified, &rows, mode, operation, precondition),
        };
        if done.is_ok() {
            crash_point::reached(crash_point::PUSH_COMMITTED);
        }
        if done.is_ok() || self.take_back(table, &verified, operation) {
            record.end();
        }
        Ok(Pushed {
            segments: verified.len() as u64,
            rows: verified.iter().map(|s| s.segment.rows()).sum(),
            bytes: verified.iter().map(|s| s.bytes).sum(),
            replaced: if let Outcome::Pushed { replaced, .. } = done? { replaced } else { 0 },
        })
    }

    /// Verifies and numbers the files, and returns them with their catalog entries.
    pub(super) fn prepare_push(
        &self,
        table: &Table,
        files: Vec<SegmentFile>,
        inputs: Vec<String>,
        key_suffix: &str,
    ) -> Result<(Vec<Verified>, Vec<NewSegment>)> {
        let schema = self.schema_of(table)?;
        let can_cast = self.state().feature_level() >= feature_level::SEGMENT_CASTS;
        let verified = files.into_iter().map(|file| verify(file, &schema, can_cast)).collect::<Result<Vec<_>>>()?;
        for (edition, level, encoding) in [
            (segfmt::FSST_EDITION, feature_level::FSST, "FSST strings"),
            (segfmt::SCALED_DECIMALS_EDITION, feature_level::SCALED_DECIMALS, "scaled decimals"),
        ] {
            if let Some((file, ..)) = verified.iter().find(|(_, footer, _)| footer.edition() >= edition) {
                let feature = format!("the {encoding} of segment `{}`", file.name);
                self.state().require_level(level, &feature).map_err(cluster_catalog::Error::from)?;
            }
        }
        crash_point::reached(crash_point::PUSH_VERIFIED);
        let mut verified = self.number(table, verified)?;
        verified.iter_mut().for_each(|file| file.key.push_str(key_suffix));
        if let Some(first) = verified.first_mut() {
            first.inputs = inputs;
        }
        for segment in &mut verified {
            segment.inputs.extend(crate::pinot_push::input_digest(&segment.file.path)?);
        }
        crash_point::reached(crash_point::PUSH_RESERVED);
        let time_column = self.ranged_time_column(table, &schema)?;
        let rows = verified.iter().map(|s| new_segment(s, &schema, time_column)).collect::<Result<Vec<_>>>()?;
        Ok((verified, rows))
    }

    /// The column that gives a table's new segments their time range.
    pub(super) fn ranged_time_column<'a>(&self, table: &'a Table, schema: &Schema) -> Result<Option<&'a str>> {
        let config = table.config()?;
        let name = config.segments_config.time_column_name.as_deref();
        // Retention has never deleted from an offline table with a date pattern, and an upgrade must not start it.
        let exempt = name.and_then(|name| TimeColumn::of(schema.column(name)?)).is_some_and(|time| time.has_pattern())
            && matches!(crate::retention::retention_ms(config), Ok(Some(_)))
            && table.table_type() == cluster_types::TableType::Offline
            && !rules::is_hybrid(&self.state(), table);
        Ok(name.filter(|_| !exempt))
    }

    /// What the footer of a visible segment says.
    pub fn footer(&self, segment: &cluster_catalog::Segment) -> Result<Segment> {
        match (open(&self.deep_store().path(&segment.key)?, &segment.name), self.distribution()) {
            (Err(_), Some(cluster)) => cluster.footer(segment),
            (local, _) => Ok(local?.0),
        }
    }

    /// Every segment gets the numbers that it was built with, if they are reserved for it, or fresh ones.
    fn number(&self, table: &Table, segments: Vec<(SegmentFile, Segment, u64)>) -> Result<Vec<Verified>> {
        let state = self.state();
        let cluster = state.cluster();
        let current = state.table(table.incarnation).cloned();
        let reserved: BTreeMap<_, _> =
            current.iter().flat_map(|t| t.reservations()).map(|(slot, r)| (*slot, r.name.clone())).collect();
        let staged = current.as_ref().map(|table| table.staged_slots()).unwrap_or_default();
        let own_slot = |file: &SegmentFile, segment: &Segment| {
            let identity = &segment.info().identity;
            let slot = (SegmentOrdinal(identity.ordinal), Generation(identity.generation));
            let ours = identity.cluster_id == cluster.0 && identity.table_incarnation == table.incarnation.0;
            // A reload may have published a later generation since the number was reserved.
            let visible = current.as_ref().and_then(|table| table.segment_by_ordinal(slot.0));
            let ours = ours && visible.is_none_or(|visible| visible.generation < slot.1);
            (ours && !staged.contains(&slot) && reserved.get(&slot) == Some(&file.name)).then_some(slot)
        };
        let slots: Vec<_> = segments.iter().map(|(file, segment, _)| own_slot(file, segment)).collect();
        let without = segments.iter().zip(&slots).filter(|(_, slot)| slot.is_none());
        let names: Vec<String> = without.map(|((file, ..), _)| file.name.clone()).collect();
        let mut fresh = self.reserve(table, names)?.into_iter();
        let attempt = self.next_operation().to_string();
        let numbered = segments.into_iter().zip(slots).map(|((file, segment, bytes), slot)| {
            let slot = slot.or_else(|| fresh.next()).expect("the catalog reserves a slot for each name");
            let key = deepstore::key(cluster, table.incarnation, slot.0, slot.1, &attempt);
            Verified { file, segment, bytes, slot, key, inputs: Vec::new() }
        });
        Ok(numbered.collect())
    }

    /// After a failure: objects that this very push may have written and that no command names are deleted. When the catalog cannot say
    /// whether it has them, they stay (R-10). Returns whether the push has left nothing that nobody names.
    pub(super) fn take_back(&self, table: &Table, segments: &[Verified], push: OperationId) -> bool {
        match &self.server {
            Servers::Local(host) => self.take_back_local(&**host, table, segments, push),
            Servers::Cluster(cluster) => {
                let aborted = cluster.abort(table.incarnation, push);
                aborted.inspect_err(|error| tracing::warn!(%error, "abort a push")).is_ok()
            }
        }
    }
}

/// Reads every byte of a segment file against its checksums, and makes the file durable.
pub fn check(name: &str, path: &Path) -> Result<()> {
    let (_, bytes) = open(path, name)?;
    let opened = File::open(path).map_err(Error::io("open", path))?;
    segfmt::verify::verify_segment(|offset, len| read_exact_at(&opened, offset, len), bytes)
        .map_err(|source| Error::Segment { name: name.to_owned(), source })?;
    opened.sync_all().map_err(Error::io("sync", path))
}

/// A segment file whose bytes are whole and whose columns are those of the schema.
fn verify(file: SegmentFile, schema: &Schema, can_cast: bool) -> Result<(SegmentFile, Segment, u64)> {
    if !file.checked {
        check(&file.name, &file.path)?;
    }
    let (segment, bytes) = open(&file.path, &file.name)?;
    // The consumed segments of an upsert table, which a restore pushes, and its rewritten history have hidden columns.
    let is_hidden = |name: &str| {
        name == cluster_ingest::stream_segment::ARRIVAL_COLUMN || (name.starts_with('$') && segment.info().identity.sequence.is_some())
    };
    for column in segment.columns().iter().filter(|column| !is_hidden(column.name())) {
        let Some(field) = schema.column(column.name()) else {
            let hint = did_you_mean(column.name(), schema.columns().iter().map(|c| c.name.as_str()));
            let hint = hint.map(|hint| format!("; did you mean `{hint}`?")).unwrap_or_default();
            let (segment, column, schema) = (&file.name, column.name(), schema.name());
            return Err(Error::Invalid(format!(
                "segment `{segment}` has a column `{column}` that schema `{schema}` lacks{hint}"
            )));
        };
        if !is_readable_as(column, field, can_cast) {
            let shown = |data_type: segfmt::DataType, multi: bool| {
                format!("{}{}", data_type.pinot_name(), if multi { "_ARRAY" } else { "" })
            };
            return Err(Error::Invalid(format!(
                "column `{}` of segment `{}` is {}, and schema `{}` says {}",
                column.name(),
                file.name,
                shown(column.data_type(), column.multi_value()),
                schema.name(),
                shown(field.data_type, field.multi_value)
            )));
        }
    }
    Ok((file, segment, bytes))
}

/// Whether the column has the field's type or, if all servers `can_cast`, a narrower one.
pub(crate) fn is_readable_as(column: &segfmt::Column, field: &cluster_types::FieldSpec, can_cast: bool) -> bool {
    column.multi_value() == field.multi_value
        && (column.data_type() == field.data_type || (can_cast && column.data_type().widens_to(field.data_type)))
}

/// Reads a part of a segment file, as the verifier asks for it.
pub fn read_exact_at(file: &File, offset: u64, len: usize) -> segfmt::Result<Vec<u8>> {
    let mut buffer = vec![0; len];
    file.read_exact_at(&mut buffer, offset)?;
    Ok(buffer)
}

const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];

/// Opens a segment file's footer.
pub fn open(path: &Path, name: &str) -> Result<(Segment, u64)> {
    let failed = |source| Error::Segment { name: name.to_owned(), source };
    let file = File::open(path).map_err(Error::io("open", path))?;
    let bytes = file.metadata().map_err(Error::io("read the size of", path))?.len();
    let read = |offset: u64, len: usize| {
        let mut buffer = vec![0; len];
        file.read_exact_at(&mut buffer, offset).map_err(Error::io("read", path)).map(|()| buffer)
    };
    const LAST: u64 = 4096;
    let last = bytes.min(LAST);
    let last = read(bytes - last, usize::try_from(last).expect("at most 4,096"))?;
    let tail_len = Segment::tail_len(&last).map_err(|source| match read(0, 2.min(last.len())) {
        Ok(head) if head == GZIP_MAGIC => Error::Unsupported(format!(
            "segment `{name}` is a gzip archive, as Pinot packs its segments; convert it with `gamay segment build`, or \
             push it to /v2/segments"
        )),
        _ => failed(source),
    })?;
    if tail_len > bytes {
        return Err(Error::Invalid(format!(
            "segment `{name}` is cut short: {bytes} bytes, and its end alone has {tail_len}"
        )));
    }
    let tail = read(
        bytes - tail_len,
        usize::try_from(tail_len).map_err(|_| Error::Invalid("the footer is too large".to_owned()))?,
    )?;
    Ok((Segment::open(&tail, bytes).map_err(failed)?, bytes))
}

pub(super) fn time_range(
    segment: &Segment,
    name: &str,
    schema: &Schema,
    time_column: Option<&str>,
) -> Result<(Option<i64>, Option<i64>)> {
    let failed = |source| Error::Segment { name: name.to_owned(), source };
    let time = time_column.and_then(|name| Some((segment.column(name)?, schema.column(name)?)));
    Ok(match time {
        None => (None, None),
        Some((column, field)) => {
            let time = TimeColumn::of(field);
            let millis = |value: Option<Value>| time.as_ref()?.millis(&value?);
            let min = column.min(RowSet::NonNull).map_err(failed)?;
            let max = column.max(RowSet::NonNull).map_err(failed)?;
            match (millis(min), millis(max)) {
                // Dates without leading zeros do not sort by time.
                (Some(min), Some(max)) if min > max => (None, None),
                range => range,
            }
        }
    })
}

pub(super) fn new_segment(verified: &Verified, schema: &Schema, time_column: Option<&str>) -> Result<NewSegment> {
    let segment = &verified.segment;
    let (min_time_ms, max_time_ms) = time_range(segment, &verified.file.name, schema, time_column)?;
    let partition = segment.columns().iter().find_map(|column| {
        column.partition().map(|p| SegmentPartition {
            column: column.name().to_owned(),
            function: p.function.clone(),
            partitions: p.count,
            ids: p.partitions.clone(),
        })
    });
    let identity = &segment.info().identity;
    Ok(NewSegment {
        name: verified.file.name.clone(),
        ordinal: Some(verified.slot.0),
        generation: Some(verified.slot.1),
        key: verified.key.clone(),
        rows: segment.rows(),
        bytes: verified.bytes,
        digest: cluster_types::hex::encode(&segment.digest()),
        min_time_ms,
        max_time_ms,
        partition,
        schema_version: identity.schema_version,
        index_version: identity.index_version,
        inputs: verified.inputs.clone(),
    })
}

/// Removes a folder of staged files; what cannot be removed now goes at the next start.
pub fn discard(folder: &Path) {
    if let Err(error) = fs::remove_dir_all(folder) {
        tracing::warn!(%error, folder = %folder.display(), "remove staged files");
    }
}
