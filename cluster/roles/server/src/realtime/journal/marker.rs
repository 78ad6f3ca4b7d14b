//! The marker that lets a restarted replica trust its journal.
//!
//! It says that the replica has had all rows that queries had seen, and that the journal reaches as far as any query on
//! this replica has read since. Rows are written before they are shown but synced later, so it holds until the next boot.

use cluster_base::data_dir::sync_dir;
use cluster_base::durable;
use cluster_base::rpc::{from_json, to_json};
use cluster_types::NodeId;
use serde::{Deserialize, Serialize};
use std::path::Path;
use std::sync::LazyLock;
use std::{fs, io};

pub(super) const FILE: &str = "complete.json";

static BOOT_ID: LazyLock<Option<String>> =
    LazyLock::new(|| Some(fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?.trim().to_owned()));

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Marker {
    /// The partition's servers at the time. Any of them may have shown further rows.
    pub replicas: Vec<NodeId>,
    /// The journal was synced when its consumer stopped, so the marker also holds after a reboot.
    pub closed: bool,
    boot_id: Option<String>,
}

impl Marker {
    pub fn new(replicas: Vec<NodeId>, closed: bool) -> Marker {
        Marker { replicas, closed, boot_id: BOOT_ID.clone() }
    }

    /// `None` if there is none that holds.
    pub fn read(dir: &Path) -> Option<Marker> {
        let marker: Marker = from_json(&fs::read(dir.join(FILE)).ok()?).ok()?;
        (marker.closed || (marker.boot_id.is_some() && marker.boot_id == *BOOT_ID)).then_some(marker)
    }

    pub fn write(&self, dir: &Path) -> io::Result<()> {
        fs::create_dir_all(dir)?;
        durable::replace(&dir.join(FILE), &to_json(self), durable::SHARED)
    }

    pub fn remove(dir: &Path) -> io::Result<()> {
        match fs::remove_file(dir.join(FILE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.and_then(|()| sync_dir(dir)),
        }
    }
}
