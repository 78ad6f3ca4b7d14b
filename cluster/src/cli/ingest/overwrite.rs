//! Checks that keep a batch job from overwriting data by accident.

use crate::cli::client::{Client, encode};
use crate::controller::push;
use anyhow::{Context, Result, bail};
use cluster_controller::unused_settings::UnusedSetting;
use cluster_ingest::job_spec::JobSpec;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// Segments are replaced by name, so an ignored naming key may have been meant to prevent this replacement.
fn check_naming_keys(unused: &[UnusedSetting], replaced: &str) -> Result<()> {
    if let Some(setting) = unused.iter().find(|setting| setting.key.starts_with("segmentNameGeneratorSpec.")) {
        bail!("{setting}, and the job would replace {replaced} with other rows; correct or remove the key");
    }
    Ok(())
}

/// Checks a segment against the file that already has its name in the output folder.
pub(super) fn check_output(spec: &JobSpec, unused: &[UnusedSetting], built: &Path, existing: &Path) -> Result<()> {
    let shown = existing.display().to_string();
    let (old, _) = push::open(existing, &shown).with_context(|| format!("{shown} is in the way; move or delete it"))?;
    if old.digest() == push::open(built, &shown)?.0.digest() {
        return Ok(());
    }
    if !spec.overwrite_output {
        bail!(
            "{shown} holds other rows, so the new ones would be lost; set overwriteOutput: true to replace it, or \
             append.uuid.to.segment.name: true to keep both"
        );
    }
    check_naming_keys(unused, &shown)
}

/// The names of the table's segments that pushing `files` replaces with other rows.
pub(super) fn check_table(
    controller: &Client,
    table: &str,
    unused: &[UnusedSetting],
    files: &BTreeMap<String, PathBuf>,
) -> Result<Vec<String>> {
    let digests = controller.get(&format!("/segments/{}/crc", encode(table)))?.success()?;
    let mut replaced = Vec::new();
    for (name, path) in files {
        if let Some(digest) = digests[name].as_str()
            // Pinot has named it, and its digest is known only after the controller has converted it.
            && !cluster_ingest::pinot::is_archive(path)
            && digest != cluster_types::hex::encode(&push::open(path, name)?.0.digest())
        {
            check_naming_keys(unused, &format!("segment {name}"))?;
            replaced.push(name.clone());
        }
    }
    Ok(replaced)
}
