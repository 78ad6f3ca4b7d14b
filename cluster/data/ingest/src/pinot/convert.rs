//! Converts one Pinot segment to one of ours, so that it can still be replaced and deleted by its name.

use super::{LZ4_MAGIC, Opened, Settings, build_digest, open};
use crate::error::{Error, Result};
use crate::parse_options::Parsing;
use crate::rewrite::{SegmentBuilder, StoredSegment};
use crate::stream_segment::StreamSegment;
use crate::{Format, IngestJob, IngestOptions, Source, TransformPlanner, Transforms, rename_segment};
use cluster_pinot::DataType as PinotType;
use cluster_types::{Schema, TableConfig};
use segfmt::DataType;
use serde_json::Value;
use std::io::Read;
use std::path::Path;

/// Whether a pushed file begins as an archive does, and so is not in Gamay's own format.
pub fn is_archive(path: &Path) -> bool {
    const TAR_MAGIC_END: u64 = 262;
    let mut head = Vec::new();
    let is_read = std::fs::File::open(path).and_then(|file| file.take(TAR_MAGIC_END).read_to_end(&mut head)).is_ok();
    let is_compressed =
        matches!(head.first_chunk::<4>().copied(), Some([0x1F, 0x8B, ..] | [0x28, 0xB5, 0x2F, 0xFD] | LZ4_MAGIC));
    // One of our segments begins with values, which may look like any of these.
    is_read && (is_compressed || head.ends_with(b"ustar")) && StoredSegment::open(path).is_err()
}

/// What an import records among a segment's input digests: one without the CRC, and one with it.
pub fn import_digest(name: &str, crc: Option<i64>) -> String {
    format!("{:016x}", build_digest(name, crc))
}

/// Fails if Pinot's segments of such a table do not hold their values, which the segments do not always show.
pub fn check_table_config(config: &TableConfig) -> Result<()> {
    let document: Value = serde_json::from_str(&config.to_json()).expect("a config is written as JSON");
    check_field_configs(document["fieldConfigList"].as_array().into_iter().flatten())
}

/// [`check_table_config`] for entries of a `fieldConfigList`.
pub fn check_field_configs<'a>(fields: impl IntoIterator<Item = &'a Value>) -> Result<()> {
    for field in fields {
        let flag = &field["properties"]["noRawDataForTextIndex"];
        let is_set = *flag == true || flag.as_str().is_some_and(|text| text.eq_ignore_ascii_case("true"));
        if is_set || !field["indexes"]["text"]["rawValue"].is_null() {
            return Err(Error::Schema(format!(
                "column {} has noRawDataForTextIndex, so Pinot's segments lack its text; load the source files instead",
                field["name"]
            )));
        }
    }
    Ok(())
}

/// An unpacked archive.
pub struct PinotSegment {
    source: Source,
    opened: Opened,
    settings: Settings,
}

impl PinotSegment {
    /// Messages call the archive `label`. It is unpacked and later converted in `scratch`, each within `disk_bytes`.
    pub fn open(archive: &Path, label: &str, scratch: &Path, disk_bytes: u64) -> Result<PinotSegment> {
        let source = Source::named(archive, label, Some(Format::PINOT))?;
        let settings = Settings { scratch: scratch.to_owned(), unpacked_bytes_max: disk_bytes, ..Settings::default() };
        Ok(PinotSegment { opened: open(&source, &settings)?, source, settings })
    }

    pub fn metadata(&self) -> &cluster_pinot::Segment {
        &self.opened.segment
    }

    /// By which a load recognises that the table has this segment.
    pub fn input_digest(&self) -> String {
        format!("{:016x}", self.opened.digest)
    }

    /// Writes the stored rows to `path`, on the file system of `scratch`. Columns that the schema lacks are left out.
    pub fn convert(
        self,
        builder: &SegmentBuilder<'_>,
        planner: &dyn TransformPlanner,
        memory_bytes: u64,
        path: &Path,
    ) -> Result<()> {
        let SegmentBuilder { name, schema, config, cancel, feature_level, .. } = *builder;
        let (identity, rows) = (builder.identity.clone(), self.metadata().rows() as u64);
        check_table_config(config)?;
        if rows == 0 {
            let empty = StreamSegment { name, schema, config, identity, rows: 0, out_of_order: &[], feature_level };
            return empty.write::<Error>(path, |_, _| unreachable!("there are no rows to read")).map(drop);
        }
        if !schema.columns().iter().any(|field| self.has_column(&field.name)) {
            return Err(Error::file(&self.source.name, format!("it has no column of schema `{}`", schema.name())));
        }
        self.check_types(schema)?;

        let scratch = &self.settings.scratch;
        let folder = tempfile::tempdir_in(scratch).map_err(Error::io("cannot make a folder in", scratch))?;
        let options = IngestOptions {
            rows_per_segment: Some(rows),
            // The other half is for the reader, and later for the writer.
            memory_bytes: memory_bytes / 2,
            spill_bytes_max: self.settings.unpacked_bytes_max,
            ignore_unknown: true,
            transforms: self.missing_derived_columns(builder, planner)?,
            identity,
            ..IngestOptions::new("converted", folder.path(), folder.path())
        };
        let mut table_config = config.clone();
        if let Some(ingestion) = &mut table_config.ingestion_config {
            ingestion.complex_type_config = None;
            ingestion.continue_on_error = None;
            (ingestion.row_time_value_check, ingestion.segment_time_value_check) = (None, None);
        }
        let mut parsing = Parsing::default();
        parsing.options.fit_segments_to_memory = true;
        parsing.pinot.converted = Some(self.opened);

        let job = IngestJob { sources: vec![self.source], schema: schema.clone(), table_config, options };
        let (report, _) = job.run_parsing(feature_level, parsing, &|_| Ok(()), &|_| {}, cancel)?;
        assert!(report.rows == rows && report.segments.len() == 1, "a conversion keeps all rows in one segment");
        std::fs::rename(&report.segments[0].path, path).map_err(Error::io("cannot write", path))?;
        rename_segment(path, name)
            .map(drop)
            .map_err(|error| Error::file(name, format!("cannot name the segment: {error}")))
    }

    /// Refuses the casts that round, or that lose a spelling such as `007`. The others fail if a value does not fit.
    fn check_types(&self, schema: &Schema) -> Result<()> {
        use DataType::{BigDecimal, Double, Float, Int, Long, Timestamp};
        for column in self.metadata().columns() {
            let mut fields = schema.columns().iter();
            let Some(field) = fields.find(|field| field.name.eq_ignore_ascii_case(&column.name)) else { continue };
            let stored = match (column.data_type, field.data_type) {
                (PinotType::Double, Float) => "DOUBLE",
                (PinotType::BigDecimal, Float | Double) => "BIG_DECIMAL",
                (PinotType::String | PinotType::Json, Int | Long | Float | Double | BigDecimal | Timestamp) => "text",
                _ => continue,
            };
            let reason = format!(
                "column `{}` is {stored} but {} in the schema, and a cast could change its values; rebuild the segment \
                 with the table's schema, or convert it with `gamay ingest`",
                field.name, field.data_type
            );
            return Err(Error::file(&self.source.name, reason));
        }
        Ok(())
    }

    fn has_column(&self, name: &str) -> bool {
        self.metadata().columns().iter().any(|column| column.name.eq_ignore_ascii_case(name))
    }

    /// Pinot's servers compute the columns that were added after a segment was built, but not in its deep store.
    fn missing_derived_columns(
        &self,
        SegmentBuilder { schema, config, .. }: &SegmentBuilder<'_>,
        planner: &dyn TransformPlanner,
    ) -> Result<Transforms> {
        if config.transform_functions(schema).iter().all(|(column, _)| self.has_column(column)) {
            return Ok(Transforms::default());
        }
        let mut transforms = planner.plan_stored(schema, config).map_err(Error::Schema)?;
        transforms.columns.retain(|(column, _)| !self.has_column(column));
        Ok(transforms)
    }
}
