//! Converts one Pinot segment to one of ours, so that it can still be replaced and deleted by its name.

use super::{LZ4_MAGIC, Opened, Settings, open};
use crate::error::{Error, Result};
use crate::parse_options::Parsing;
use crate::rewrite::SegmentBuilder;
use crate::stream_segment::StreamSegment;
use crate::{Format, IngestJob, IngestOptions, Source, TransformPlanner, Transforms, rename_segment};
use cluster_types::TableConfig;
use serde_json::Value;
use std::io::Read;
use std::path::Path;

/// Whether a pushed file begins as an archive does, and so is not in Gamay's own format.
pub fn is_archive(path: &Path) -> bool {
    let mut head = [0; 4];
    let is_read = std::fs::File::open(path).and_then(|mut file| file.read_exact(&mut head)).is_ok();
    is_read && matches!(head, [0x1F, 0x8B, ..] | [0x28, 0xB5, 0x2F, 0xFD] | LZ4_MAGIC)
}

/// What an import records among a segment's input digests: one without the CRC, and one with it. This is stored data.
pub fn import_digest(name: &str, crc: Option<i64>) -> String {
    let crc = crc.map(|crc| crc.to_string()).unwrap_or_default();
    format!("{:016x}", xxhash_rust::xxh3::xxh3_64(format!("pinot\0{name}\0{crc}").as_bytes()))
}

/// Fails if Pinot's segments of such a table do not hold their values, which the segments themselves do not show.
pub fn check_table_config(config: &TableConfig) -> Result<()> {
    let document: Value = serde_json::from_str(&config.to_json()).expect("a config is written as JSON");
    for field in document["fieldConfigList"].as_array().into_iter().flatten() {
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
