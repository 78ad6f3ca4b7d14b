//! Downloads, converts and pushes one segment.

use super::segments::{Origin, SourceSegment};
use crate::cli::client::{Client, encode};
use crate::cli::cluster::items;
use crate::cli::ingest::load::reserve;
use anyhow::{Context, Result, anyhow, ensure};
use cluster_api::source_cluster::SourceCluster;
use cluster_broker::transforms::SqlTransformPlanner;
use cluster_ingest::pinot::{ARCHIVE_BYTES_MAX, PinotSegment, import_digest};
use cluster_ingest::rewrite::SegmentBuilder;
use cluster_ingest::{Cancel, locate};
use cluster_types::{Schema, TableConfig, TableType};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufWriter, Read, Write};
use std::path::Path;

pub(super) struct Transfer<'a> {
    pub pinot: &'a SourceCluster,
    pub gamay: &'a Client,
    pub schema: &'a Schema,
    pub config: &'a TableConfig,
    pub scratch: &'a Path,
    pub memory_bytes: u64,
    pub cancel: &'a Cancel,
}

impl Transfer<'_> {
    pub fn copy(&self, listed: &SourceSegment) -> Result<()> {
        let folder = tempfile::tempdir_in(self.scratch).context("create a temporary folder")?;
        let segment = self.fetch(listed, folder.path())?;
        let table = encode(&self.config.name()?.to_string());
        let begun =
            self.gamay.post(&format!("/pushes?tableName={table}&mode=replaceByName"), &Value::Null)?.success()?;
        let id = begun["pushId"].as_str().context("the controller's answer has no pushId")?;

        let push = || {
            let Transfer { gamay, schema, config, cancel, .. } = *self;
            let (name, path) = (&listed.name, folder.path().join("segment"));
            let (identity, feature_level) = reserve(gamay, &begun, id, std::slice::from_ref(name))?;
            let builder = SegmentBuilder { name, schema, config, identity, cancel, feature_level };
            let inputs = BTreeSet::from([
                import_digest(name, None),
                import_digest(name, Some(listed.crc)),
                segment.input_digest(),
            ]);
            segment.convert(&builder, &SqlTransformPlanner, self.memory_bytes, &path)?;
            gamay.put_file(&format!("/pushes/{id}/segments/{}", encode(name)), &path)?.success()?;
            if config.table_type == TableType::Realtime {
                let consumers = gamay.get_latest(&format!("/tables/{table}/consumerWatermarks"))?.success()?;
                ensure!(items(&consumers["watermarks"]).next().is_none(), "the table was started during the import");
            }
            gamay.post(&format!("/pushes/{id}/commit"), &json!({"inputs": inputs}))?.success().map(drop)
        };
        // A push that cannot be cancelled expires.
        self.gamay.renewing_push(id, push).inspect_err(|_| drop(self.gamay.delete(&format!("/pushes/{id}"))))
    }

    /// Pinot's controller serves only its own deep store, but a URI or metadata push leaves the file where it was.
    fn fetch(&self, listed: &SourceSegment, folder: &Path) -> Result<PinotSegment> {
        let (archive, url) = (folder.join("archive"), &listed.download_url);
        let error = match self.download(&listed.name, &archive).and_then(|()| open(listed, &archive, folder)) {
            Err(error) if url.contains(":/") && !self.cancel.is_cancelled() => error,
            outcome => return outcome,
        };
        let copied = locate::copy_file(url, &archive, ARCHIVE_BYTES_MAX).map_err(anyhow::Error::from);
        let opened = copied.and_then(|()| open(listed, &archive, folder));
        opened.map_err(|second| anyhow!("{error:#}; from its download URL: {second:#}"))
    }

    fn download(&self, name: &str, to: &Path) -> Result<()> {
        const CHUNK_BYTES: u64 = 1 << 20;
        let mut body = self.pinot.download(&["segments", &self.config.name()?.raw(), name])?;
        let mut file = BufWriter::with_capacity(256 << 10, File::create(to)?);
        for _ in 0..=ARCHIVE_BYTES_MAX / CHUNK_BYTES {
            ensure!(!self.cancel.is_cancelled(), "cancelled");
            let copied = io::copy(&mut body.by_ref().take(CHUNK_BYTES), &mut file);
            if copied.with_context(|| format!("download it to {}", to.display()))? == 0 {
                return Ok(file.flush()?);
            }
        }
        Err(anyhow!("it has more than {ARCHIVE_BYTES_MAX} bytes"))
    }
}

fn open(listed: &SourceSegment, archive: &Path, folder: &Path) -> Result<PinotSegment> {
    let segment = PinotSegment::open(archive, "its file", folder, ARCHIVE_BYTES_MAX)?;
    let found = segment.metadata();
    // Any replica may have uploaded a consumed segment, and their builds can differ in the CRC.
    let is_same_build = matches!(listed.origin, Origin::Stream { .. }) || found.crc()? == listed.crc;
    ensure!(
        is_same_build && found.name() == listed.name && found.rows() as u64 == listed.rows,
        "the file is another version than the one that Pinot lists"
    );
    Ok(segment)
}
