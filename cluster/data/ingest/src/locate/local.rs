//! Paths, folders and patterns of this machine.

use std::path::Path;

use super::{Found, Place};
use crate::error::{Error, Result};

/// A star does not stand for a slash, nor for the dot of a hidden file.
pub(super) const AS_A_SHELL: glob::MatchOptions =
    glob::MatchOptions { case_sensitive: true, require_literal_separator: true, require_literal_leading_dot: true };

pub(super) fn expand(path: &Path) -> Result<Found> {
    if path.is_dir() {
        let mut found = Found { listed: true, ..Found::default() };
        walk(path, &mut found)?;
        if found.places.is_empty() {
            return Err(Error::file(&path.display().to_string(), "the folder has no files"));
        }
        leave_out_empty(&mut found.places);
        return Ok(found);
    }
    let text = path.to_string_lossy();
    // A file may have such a character in its name.
    if path.exists() || !text.contains(['*', '?', '[']) {
        return Ok(Found::one(Place::Local(path.to_owned())));
    }
    let matches = glob::glob_with(&text, AS_A_SHELL).map_err(|e| Error::file(&text, format!("not a pattern: {e}")))?;
    let mut places = Vec::new();
    for entry in matches {
        let path = entry.map_err(|e| Error::file(&text, e.to_string()))?;
        if path.is_file() {
            places.push(Place::Local(path));
        }
    }
    if places.is_empty() {
        return Err(Error::file(&text, "no file fits this pattern"));
    }
    leave_out_empty(&mut places);
    Ok(Found { places, listed: true, hidden: Vec::new() })
}

/// Programs that write in parts leave some without a byte. Where there is nothing else, reading one says so.
fn leave_out_empty(places: &mut Vec<Place>) {
    let has_bytes = |place: &Place| match place {
        Place::Local(path) => std::fs::metadata(path).is_ok_and(|meta| meta.len() > 0 || !meta.is_file()),
        _ => true,
    };
    if places.iter().any(has_bytes) {
        places.retain(has_bytes);
    }
}

/// Files below a folder, in the order of their names.
fn walk(folder: &Path, found: &mut Found) -> Result<()> {
    let entries = std::fs::read_dir(folder).map_err(Error::io("cannot read the folder", folder))?;
    let mut entries = entries.collect::<Result<Vec<_>, _>>().map_err(Error::io("cannot read the folder", folder))?;
    entries.sort_by_key(std::fs::DirEntry::file_name);
    let is_there = |name: &str| entries.iter().any(|entry| entry.file_name() == name);
    let kind = match () {
        () if is_there("_delta_log") => Some("Delta Lake"),
        () if is_there(".hoodie") => Some("Hudi"),
        () if is_there("metadata") && has_iceberg(&folder.join("metadata")) => Some("Iceberg"),
        () => None,
    };
    if let Some(kind) = kind {
        return Err(table_format_error(&folder.display().to_string(), kind));
    }
    for entry in entries {
        let path = entry.path();
        if is_hidden(&entry.file_name().to_string_lossy()) {
            found.hidden.push(path.display().to_string());
            continue;
        }
        // A link to a folder may lead back here.
        if path.is_dir() {
            if !path.is_symlink() {
                walk(&path, found)?;
            }
        } else {
            found.places.push(Place::Local(path));
        }
    }
    Ok(())
}

pub(super) fn table_format_error(folder: &str, kind: &str) -> Error {
    let reason = format!(
        "this is a table of {kind}, and only its log says which of its files have rows that still count; write its rows to \
         Parquet with a program that reads {kind}, and load that"
    );
    Error::file(folder, reason)
}

fn has_iceberg(metadata: &Path) -> bool {
    let Ok(entries) = std::fs::read_dir(metadata) else { return false };
    entries.flatten().any(|entry| entry.file_name().to_string_lossy().ends_with(".metadata.json"))
}

/// What other programs leave beside their data: `.part-0.crc`, `_SUCCESS`.
pub(super) fn is_hidden(name: &str) -> bool {
    name.starts_with(['.', '_'])
}
