//! Warnings about settings without effect. They go to stderr, also with `--json`.

use super::client::{Client, encode};
use anyhow::{Context, Result};
use cluster_controller::unused_settings::UnusedSetting;
use serde::Deserialize;
use serde_json::Value;

pub(super) use cluster_api::unused_settings::of_documents;

pub(super) fn warn(settings: &[UnusedSetting]) {
    settings.iter().for_each(|setting| eprintln!("warning: {setting}"));
}

pub(super) fn in_response(response: &Value) -> Result<Vec<UnusedSetting>> {
    let settings = Option::deserialize(&response["unusedSettings"]).context("read unusedSettings of the response")?;
    Ok(settings.unwrap_or_default())
}

/// Works on either port. An older node lacks the route and reports nothing.
pub(super) fn of_table(node: &Client, table: &str) -> Result<Vec<UnusedSetting>> {
    let response = node.get(&format!("/tables/{}/unusedSettings", encode(table)))?;
    if response.status == 404 { Ok(Vec::new()) } else { in_response(&response.success()?) }
}
