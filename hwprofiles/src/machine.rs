//! The machine as SKUs are matched against it. Everything comes from local files.

use std::path::Path;

use crate::{CpuSet, Facts};

/// Network volumes that present themselves as local SSDs.
const NETWORK_MODELS: [&str; 5] =
    ["Amazon Elastic Block Store", "nvme_card-pd", "PersistentDisk", "MSFT NVMe Accelerator", "Virtual Disk"];

#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Machine {
    pub facts: Facts,
    /// The total size of the local NVMe, SATA and SAS SSDs.
    pub ssd_bytes: u64,
    /// The hardware threads of each core that has a usable CPU; empty if the kernel does not say.
    pub cores: Vec<CpuSet>,
}

impl Machine {
    pub fn detect() -> Machine {
        Machine::read(Path::new("/"), Facts::detect())
    }

    /// Reads the disks and cores below `root`, which is `/` except in tests.
    pub fn read(root: &Path, facts: Facts) -> Machine {
        let devices = std::fs::read_dir(root.join("sys/block")).into_iter().flatten().flatten();
        let ssd_bytes = devices.filter_map(|device| ssd_size(&device.path())).fold(0, u64::saturating_add);
        Machine { cores: cores(root, &facts.usable_cpus()), facts, ssd_bytes }
    }
}

fn cores(root: &Path, cpus: &CpuSet) -> Vec<CpuSet> {
    let siblings = |cpu: u32| {
        let file = root.join(format!("sys/devices/system/cpu/cpu{cpu}/topology/thread_siblings_list"));
        let core = CpuSet::parse(&std::fs::read_to_string(file).ok()?)?;
        let is_first = core.iter().find(|sibling| cpus.contains(*sibling)) == Some(cpu);
        is_first.then_some(core)
    };
    cpus.iter().filter_map(siblings).collect()
}

fn ssd_size(device: &Path) -> Option<u64> {
    let read = |file: &str| Some(std::fs::read_to_string(device.join(file)).ok()?.trim().to_owned());
    // RAID, loop and virtio devices have no model. A multipath NVMe disk has a hidden device for each path.
    let model = read("device/model")?;
    let excluded = ["queue/rotational", "removable", "hidden"].iter().any(|flag| read(flag).as_deref() == Some("1"));
    if excluded || NETWORK_MODELS.iter().any(|network| model.starts_with(network)) {
        return None;
    }
    read("size")?.parse::<u64>().ok()?.checked_mul(512)
}
