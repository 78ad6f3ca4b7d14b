//! The bundle's file. Everything that enters it is scrubbed.

use super::scrub;
use anyhow::{Context, Result};
use flate2::Compression;
use flate2::write::GzEncoder;
use serde::Serialize;
use serde_json::Value;
use std::path::Path;
use tempfile::NamedTempFile;

#[derive(Default, Serialize)]
pub(super) struct Manifest {
    pub files: Vec<String>,
    pub missing: Vec<Missing>,
}

#[derive(Serialize)]
pub(super) struct Missing {
    pub name: String,
    pub reason: String,
}

pub(super) struct Archive {
    tar: tar::Builder<GzEncoder<NamedTempFile>>,
    manifest: Manifest,
}

impl Archive {
    /// Only its owner can read the file, which gets its name when it is complete.
    pub fn beside(output: &Path) -> Result<Archive> {
        let file = NamedTempFile::new_in(std::path::absolute(output)?.with_file_name(""));
        let file = file.with_context(|| format!("write {}", output.display()))?;
        Ok(Archive {
            tar: tar::Builder::new(GzEncoder::new(file, Compression::default())),
            manifest: Manifest::default(),
        })
    }

    /// Stores a string as text and any other value as JSON. An error goes into the manifest.
    pub fn add(&mut self, name: &str, content: Result<Value>) -> Result<()> {
        match content {
            Ok(mut value) => {
                scrub::json(&mut value);
                self.write(name, &value.as_str().map_or_else(|| format!("{value:#}\n"), str::to_owned))?;
                self.manifest.files.push(name.to_owned());
            }
            Err(error) => {
                self.manifest
                    .missing
                    .push(Missing { name: name.to_owned(), reason: scrub::text(&format!("{error:#}")) });
            }
        }
        Ok(())
    }

    pub fn finish(mut self, output: &Path) -> Result<Manifest> {
        self.write("manifest.json", &serde_json::to_string_pretty(&self.manifest)?)?;
        let file = self.tar.into_inner()?.finish()?;
        file.as_file().sync_all()?;
        file.persist_noclobber(output).with_context(|| format!("write {}", output.display()))?;
        Ok(self.manifest)
    }

    fn write(&mut self, name: &str, content: &str) -> Result<()> {
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        header.set_mode(0o600);
        header.set_mtime(cluster_types::clock::now_ms().unsigned_abs() / 1000);
        self.tar
            .append_data(&mut header, format!("gamay-support/{name}"), content.as_bytes())
            .context("write the bundle")
    }
}
