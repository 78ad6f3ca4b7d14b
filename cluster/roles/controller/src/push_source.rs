//! Fetches the segment of a URI or metadata push.

use crate::allowed_sources::AllowedSources;
use crate::{Controller, Error, Result};
use cluster_catalog::State;
use cluster_ingest::locate;
use std::path::Path;

/// The controller fetches with its own network access and credentials, so an administrator must say from where.
const ALLOWED_PREFIXES: &str = "gamay.controller.push.allowedUriPrefixes";

/// Reads the comma-separated prefixes from the cluster configs. Each is a directory.
pub fn allowed_prefixes<'a>(mut configs: impl Iterator<Item = (&'a str, &'a str)>) -> Vec<String> {
    let list = configs.find(|(key, _)| *key == ALLOWED_PREFIXES).map_or("", |(_, value)| value);
    let prefixes = list.split(',').map(|prefix| prefix.trim().trim_end_matches('/'));
    prefixes.filter(|prefix| !prefix.is_empty()).map(|prefix| format!("{prefix}/")).collect()
}

/// Whether an administrator has listed the place that `uri` names.
pub fn is_listed(state: &State, uri: &str) -> bool {
    let (uri, sources) = (normalized(uri), AllowedSources::of(state));
    let is_url = ["http://", "https://"].iter().any(|scheme| uri.starts_with(scheme));
    has_allowed_prefix(state, &uri) || if is_url { sources.allows_addresses(&uri) } else { sources.allows_path(&uri) }
}

fn has_allowed_prefix(state: &State, uri: &str) -> bool {
    allowed_prefixes(state.configs()).iter().any(|prefix| is_below(uri, prefix))
}

/// Java writes `file:/x`.
fn normalized(uri: &str) -> String {
    let local = uri.strip_prefix("file:").map(|path| format!("file://{}", path.strip_prefix("//").unwrap_or(path)));
    local.unwrap_or_else(|| uri.to_owned())
}

impl Controller {
    /// Copies at most `limit` bytes to `to`. Blocks.
    pub fn fetch_segment(&self, uri: &str, to: &Path, limit: u64) -> Result<()> {
        let (uri, state) = (&normalized(uri), self.state());
        let is_allowed =
            is_listed(&state, uri) || (uri.starts_with("file:") && crate::ingest::allows_local_files(state.configs()));
        if !is_allowed {
            return Err(Error::Forbidden(format!(
                "`{}` is not below a prefix in the cluster config `{ALLOWED_PREFIXES}`; add one, or send the file itself",
                locate::redacted(uri)
            )));
        }
        // A redirect from an allowed host could lead to any other.
        let follows_redirects = has_allowed_prefix(&state, uri);
        locate::copy_file_with(uri, to, limit, follows_redirects)
            .map_err(|error| Error::Invalid(cluster_types::error_chain(&error)))
    }
}

fn is_below(uri: &str, prefix: &str) -> bool {
    uri.strip_prefix(prefix).is_some_and(|rest| {
        // URL parsers decode dots and drop tabs.
        !rest.to_ascii_lowercase().replace("%2e", ".").contains("..") && !rest.contains(char::is_control)
    })
}
