//! Checks the kernel settings and process limits that a node depends on. It only reads.

use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use crate::limits::MEMLOCK_PER_SHARD;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Status {
    Ok,
    /// The setting does not exist here or cannot be read.
    Unknown,
    /// The node runs, but slower or with less headroom.
    Warn,
    /// The node may fail or lose data.
    Fail,
}

#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Check {
    pub name: String,
    pub status: Status,
    pub found: Option<String>,
    pub expected: String,
    /// What goes wrong otherwise.
    pub why: &'static str,
    pub fix: String,
}

const ANY: u64 = u64::MAX;

/// The name, the accepted values, the value to set, and what goes wrong otherwise.
const SYSCTLS: [(&str, RangeInclusive<u64>, u64, &str); 9] = [
    ("kernel.io_uring_disabled", 0..=0, 0, "cold reads use a thread pool instead of io_uring"),
    ("kernel.numa_balancing", 0..=0, 0, "the kernel interrupts scans to move pages between NUMA nodes"),
    ("vm.max_map_count", 262_144..=ANY, 1_048_576, "a node with much memory or many segments runs out of mappings"),
    ("vm.swappiness", 0..=10, 1, "resident segments may be swapped out"),
    ("vm.zone_reclaim_mode", 0..=0, 0, "allocations stall while another NUMA node has free memory"),
    ("fs.file-max", 262_144..=ANY, 2_097_152, "the host runs out of file handles"),
    ("net.core.rmem_max", 4_194_304..=ANY, 8_388_608, "QUIC drops packets in bursts"),
    ("net.core.wmem_max", 4_194_304..=ANY, 8_388_608, "segment transfers stall"),
    ("net.core.somaxconn", 1024..=ANY, 4096, "bursts of new connections are dropped"),
];

/// Checks the host below `root` (`/` except in tests), the limits of process `pid` or of this one, and the storage of
/// `data_dir`, which must be a canonical path.
pub fn examine(root: &Path, pid: Option<u32>, shards: u32, data_dir: Option<&Path>) -> Vec<Check> {
    let mut checks: Vec<Check> = SYSCTLS.iter().map(|sysctl| check_sysctl(root, sysctl)).collect();
    checks.push(huge_pages(root));
    checks.push(governor(root));
    for disk in entries(&root.join("sys/block")).into_iter().filter(|disk| disk.starts_with("nvme")) {
        let (name, file) = (format!("{disk} scheduler"), format!("sys/block/{disk}/queue/scheduler"));
        checks.push(choice(root, &name, &file, &["none"], "an I/O scheduler adds latency on NVMe"));
    }
    let process = root.join("proc").join(pid.map_or("self".to_owned(), |pid| pid.to_string()));
    checks.extend(limits(&read(process.join("limits")).unwrap_or_default(), shards));
    checks.extend(data_dir.into_iter().flat_map(|dir| storage(root, dir)));
    checks
}

fn read(path: PathBuf) -> Option<String> {
    Some(std::fs::read_to_string(path).ok()?.trim().to_owned())
}

fn entries(folder: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let mut names: Vec<_> = entries.filter_map(|entry| entry.file_name().into_string().ok()).collect();
    names.sort();
    names
}

fn judge(good: Option<bool>, otherwise: Status) -> Status {
    good.map_or(Status::Unknown, |good| if good { Status::Ok } else { otherwise })
}

fn number(name: &str, found: Option<String>, range: RangeInclusive<u64>, why: &'static str, fix: String) -> Check {
    let value = found.as_deref().and_then(|found| if found == "unlimited" { Some(ANY) } else { found.parse().ok() });
    let status = judge(value.map(|value| range.contains(&value)), Status::Warn);
    let expected = match range.into_inner() {
        (min, ANY) => format!("at least {min}"),
        (_, 0) => "0".to_owned(),
        (_, max) => format!("at most {max}"),
    };
    Check { name: name.to_owned(), status, found, expected, why, fix }
}

fn check_sysctl(root: &Path, (name, range, value, why): &(&str, RangeInclusive<u64>, u64, &'static str)) -> Check {
    let fix = format!("sysctl -w {name}={value} >> /etc/sysctl.d/99-gamay.conf");
    number(name, read(root.join("proc/sys").join(name.replace('.', "/"))), range.clone(), why, fix)
}

/// A sysfs file that holds a word, or a list with the chosen word in brackets.
fn choice(root: &Path, name: &str, file: &str, good: &[&str], why: &'static str) -> Check {
    let found = read(root.join(file)).map(|text| text.split(['[', ']']).nth(1).unwrap_or(&text).to_owned());
    let status = judge(found.as_deref().map(|found| good.contains(&found)), Status::Warn);
    Check {
        name: name.to_owned(),
        status,
        found,
        expected: good.join(" or "),
        why,
        fix: format!("echo {} > /{file}", good[0]),
    }
}

fn huge_pages(root: &Path) -> Check {
    const FOLDER: &str = "sys/kernel/mm/transparent_hugepage";
    let bytes = read(root.join(FOLDER).join("hpage_pmd_size")).and_then(|bytes| bytes.parse::<u64>().ok());
    // With 64 KiB pages, a huge page has 512 MiB.
    let (good, why) = if bytes.is_some_and(|bytes| bytes > 2 << 20) {
        (["madvise", "never"], "this kernel's huge pages are so large that partly used ones waste much memory")
    } else {
        (["madvise", "always"], "scans and direct reads are slower on small pages")
    };
    choice(root, "transparent huge pages", &format!("{FOLDER}/enabled"), &good, why)
}

fn governor(root: &Path) -> Check {
    const FOLDER: &str = "sys/devices/system/cpu/cpufreq";
    let why = "short queries end before the CPU has sped up";
    let check = |policy: &str| {
        choice(root, "CPU governor", &format!("{FOLDER}/{policy}/scaling_governor"), &["performance"], why)
    };
    let slow =
        entries(&root.join(FOLDER)).iter().map(|policy| check(policy)).find(|check| check.status == Status::Warn);
    Check {
        fix: format!("echo performance | tee /{FOLDER}/policy*/scaling_governor"),
        ..slow.unwrap_or_else(|| check("policy0"))
    }
}

fn limits(table: &str, shards: u32) -> [Check; 3] {
    let (soft, hard) = (0, 1);
    let check = |name: &str, column: usize, min: u64, why, setting: &str| {
        let row = table.lines().find_map(|line| line.strip_prefix("Max ")?.strip_prefix(name));
        let found = row.and_then(|row| row.split_whitespace().nth(column)).map(str::to_owned);
        number(name, found, min..=ANY, why, format!("set {setting} with `systemctl edit gamay`, or raise the ulimit"))
    };
    let memlock = MEMLOCK_PER_SHARD * u64::from(shards);
    [
        // A node raises its own soft limit.
        check("open files", hard, 65_536, "streamed segments and connections fail to open", "LimitNOFILE=1048576"),
        check("locked memory", soft, memlock, "the node cannot use io_uring", "LimitMEMLOCK=infinity"),
        check("processes", soft, 4096, "queries and consumers cannot start threads", "LimitNPROC=65536"),
    ]
}

fn storage(root: &Path, dir: &Path) -> [Check; 3] {
    let mounts = read(root.join("proc/self/mounts")).unwrap_or_default();
    let mounts = mounts.lines().filter_map(|line| {
        let mut fields = line.split(' ').skip(1);
        Some((fields.next()?.replace("\\040", " "), fields.next()?, fields.next()?))
    });
    let mount = mounts.filter(|(point, ..)| dir.starts_with(point)).max_by_key(|(point, ..)| point.len());
    let (kind, options) = mount.map(|(_, kind, options)| (kind, options)).unzip();
    let volatile = matches!(kind, Some("tmpfs" | "ramfs"));
    let has = |names: &[&str]| options.map(|options| options.split(',').any(|option| names.contains(&option)));
    let is_unsafe = has(&["ro", "nobarrier", "barrier=0"]) == Some(true);
    let free =
        rustix::fs::statvfs(dir).ok().and_then(|stat| (stat.f_bavail.saturating_mul(100)).checked_div(stat.f_blocks));
    [
        Check {
            name: "file system".to_owned(),
            status: judge(
                kind.map(|kind| matches!(kind, "xfs" | "ext4")),
                if volatile { Status::Fail } else { Status::Warn },
            ),
            found: kind.map(str::to_owned),
            expected: "xfs or ext4".to_owned(),
            why: if volatile { "the data is lost at the next reboot" } else { "direct reads may be slow or refused" },
            fix: "move the data directory to XFS or ext4 on a local SSD".to_owned(),
        },
        Check {
            name: "mount options".to_owned(),
            status: if is_unsafe { Status::Fail } else { judge(has(&["noatime", "relatime"]), Status::Warn) },
            found: options.map(str::to_owned),
            expected: "rw with barriers, and noatime or relatime".to_owned(),
            why: if is_unsafe { "writes fail or do not survive a power cut" } else { "every read causes a write" },
            fix: "set the options to defaults,noatime in /etc/fstab and mount it again".to_owned(),
        },
        number(
            "free disk, percent",
            free.map(|free| free.to_string()),
            10..=ANY,
            "loads, repairs and spills run out of space",
            "add servers or shorten the retention".to_owned(),
        ),
    ]
}
