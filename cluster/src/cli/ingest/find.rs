//! The files that a command line means.

use anyhow::{Result, bail};
use cluster_ingest::locate::{self, Found, Place, S3Access};
use cluster_ingest::{Cancel, Format, pinot};
use std::collections::BTreeSet;
use std::path::Path;

/// Names of each kind that are said, at most.
const SHOWN: usize = 5;

/// All files that the texts mean. Of a folder or a pattern those stay out that cannot be data, and `say` is told; a file that is
/// named itself is data, or an error where it is read. With `format` names need not tell one.
pub fn find(texts: &[String], format: Option<Format>, say: &dyn Fn(&str), cancel: &Cancel) -> Result<Vec<Place>> {
    let mut places = Vec::new();
    for text in texts {
        let Found { places: mut found, listed, hidden } = locate::expand(text, &S3Access::default(), cancel)?;
        let may_be_pinot = format.map_or(!found.iter().any(Place::has_known_format), |format| format == Format::PINOT);
        if listed
            && may_be_pinot
            && let Some(segments) = pinot_segments(&found, format.is_some(), say)
        {
            found = segments;
        } else if listed && format.is_none() {
            let other: Vec<String> = found.iter().filter(|p| !p.has_known_format()).map(Place::name).collect();
            found.retain(Place::has_known_format);
            if found.is_empty() {
                bail!("{text}: no file there has a format that can be read; --format says one");
            }
            left_out(&other, "names tell no known format", say);
            if other.iter().any(|name| pinot::is_archive_name(name) || name.ends_with(pinot::METADATA_FILE)) {
                say("to load the folder's Pinot segments instead, add --format pinot");
            }
        }
        left_out(&hidden, "names begin with a dot or an underscore", say);
        places.extend(found);
    }
    Ok(places)
}

/// The unpacked segments among a folder's files or else its archives, because a folder may have each segment in both
/// forms. With `any_name` an archive needs no extension, as in Pinot's deep store.
fn pinot_segments(files: &[Place], any_name: bool, say: &dyn Fn(&str)) -> Option<Vec<Place>> {
    let directories = files.iter().filter_map(|place| match place {
        Place::Local(path) if path.ends_with(pinot::METADATA_FILE) => path.parent(),
        _ => None,
    });
    let directories: BTreeSet<&Path> = directories.collect();
    if directories.is_empty() {
        let (archives, other): (Vec<_>, Vec<_>) = files
            .iter()
            .cloned()
            .partition(|place| (any_name && !place.has_known_format()) || pinot::is_archive_name(&place.name()));
        archives.first()?;
        left_out(&other.iter().map(Place::name).collect::<Vec<_>>(), "names are not those of Pinot segments", say);
        return Some(archives);
    }

    let is_outside = |name: &String| !Path::new(name).ancestors().any(|parent| directories.contains(parent));
    let other: Vec<_> = files.iter().map(Place::name).filter(is_outside).collect();
    left_out(&other, "folder also has unpacked Pinot segments", say);
    // A conversion to v3 can leave the older files behind.
    let current = directories.iter().filter(|directory| !directories.contains(&*directory.join("v3")));
    Some(current.map(|directory| Place::Local(directory.join(pinot::METADATA_FILE))).collect())
}

pub fn left_out(names: &[String], why: &str, say: &dyn Fn(&str)) {
    if !names.is_empty() {
        let more = names.len().saturating_sub(SHOWN);
        let more = if more > 0 { format!(" and {more} more") } else { String::new() };
        say(&format!("left out, since their {why}: {}{more}", names[..names.len().min(SHOWN)].join(", ")));
    }
}
