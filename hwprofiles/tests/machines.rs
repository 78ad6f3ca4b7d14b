//! Detection on machines made of files: bare metal, containers of both control group versions, and ones that say nothing.

use std::path::Path;

use hwprofiles::{CpuSet, Facts, HugePageUse, NodeLimits, OPTIONS, ProcessFacts, Profile, Residency, Simd, SkuProfile};
use hwprofiles::Workload;

const GIB: u64 = 1 << 30;

struct Machine {
    root: tempfile::TempDir,
    process: ProcessFacts,
}

impl Machine {
    fn new(cpus: u32) -> Machine {
        let process = ProcessFacts {
            affinity: (0..cpus).collect(),
            memlock_bytes: None,
            simd: Simd { avx2: true, ..Simd::default() },
        };
        let machine = Machine { root: tempfile::tempdir().unwrap(), process };
        machine
            .file("sys/devices/system/cpu/online", &format!("0-{}\n", cpus - 1))
            .file(
                "proc/meminfo",
                "MemTotal:       16777216 kB\nHugePages_Free:        3\nHugepagesize:       2048 kB\n",
            )
            .file("sys/kernel/mm/transparent_hugepage/enabled", "always [madvise] never\n")
            .file("proc/cpuinfo", "processor\t: 0\nmodel name\t: Imaginary CPU 9000 @ 3.00GHz\n");
        machine
    }

    fn file(&self, name: &str, text: &str) -> &Machine {
        let path = self.root.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
        self
    }

    fn facts(&self) -> Facts {
        Facts::read(self.root.path(), self.process.clone())
    }

    fn limits(&self) -> NodeLimits {
        NodeLimits::new(&self.facts(), &Profile::generic()).unwrap()
    }

    fn cgroup_v2(&self, path: &str) -> &Machine {
        self.file("proc/self/cgroup", &format!("0::{path}\n"))
            .file("proc/self/mountinfo", "30 25 0:26 / /sys/fs/cgroup rw,nosuid - cgroup2 cgroup2 rw,nsdelegate\n")
    }

    fn cgroup_v1(&self, path: &str, part: &str) -> &Machine {
        let groups = format!("5:cpu,cpuacct:{path}\n4:memory:{path}\n3:cpuset:{path}\n1:name=systemd:{path}\n");
        let mount = |at: &str, controllers: &str| {
            format!("33 32 0:28 {part} /sys/fs/cgroup/{at} rw - cgroup cgroup rw,{controllers}\n")
        };
        let mounts = [mount("cpu,cpuacct", "cpu,cpuacct"), mount("memory", "memory"), mount("cpuset", "cpuset")];
        self.file("proc/self/cgroup", &groups).file("proc/self/mountinfo", &mounts.concat())
    }
}

/// The only line, or the line with this start.
fn line<'a>(limits: &'a NodeLimits, start: &str) -> &'a str {
    let found = limits.lines().iter().find(|l| l.starts_with(start));
    found.unwrap_or_else(|| panic!("no line about {start}: {:?}", limits.lines()))
}

#[test]
fn a_machine_without_limits_has_nothing_to_say() {
    let machine = Machine::new(8);
    let limits = machine.limits();
    assert_eq!(limits.lines(), Vec::<String>::new());
    assert_eq!((limits.shards, limits.pinned, limits.cpus.to_string()), (8, false, "0-7".into()));
    assert_eq!(limits.memory_bytes, 16 * GIB * 80 / 100);
    assert_eq!(limits.huge_pages, HugePageUse::Transparent);
    assert_eq!(limits.summary(), "profile generic: 8 shards on CPUs 0-7, 12.8 GiB of memory");
    assert_eq!(machine.facts().cpu_model, "Imaginary CPU 9000 @ 3.00GHz");
    assert_eq!(machine.facts().huge_pages.free, 3);
}

#[test]
fn a_quota_is_rounded_up_and_is_found_at_any_level() {
    for (text, at, shards) in [
        ("150000 100000", "a/b", 2),
        ("200000 100000", "a", 2),
        ("50000 100000", "a/b", 1),
        ("1000 100000", "", 1),
        ("900000 100000", "a", 4),
    ] {
        let machine = Machine::new(4);
        machine.cgroup_v2("/a/b").file(&format!("sys/fs/cgroup/{at}/cpu.max"), text);
        assert_eq!(machine.limits().shards, shards, "{text} at {at}");
    }
    let machine = Machine::new(4);
    machine
        .cgroup_v2("/a")
        .file("sys/fs/cgroup/cpu.max", "300000 100000")
        .file("sys/fs/cgroup/a/cpu.max", "max 100000");
    let limits = machine.limits();
    assert_eq!(limits.shards, 3);
    assert!(line(&limits, "CPU quota").starts_with("CPU quota: 3 of 4 CPUs; 3 shards"), "{:?}", limits.lines());
    // Of two limits the smaller counts.
    machine.file("sys/fs/cgroup/a/cpu.max", "150000 100000");
    assert_eq!(machine.limits().shards, 2);
}

#[test]
fn memory_of_the_control_group() {
    let machine = Machine::new(2);
    machine
        .cgroup_v2("/a")
        .file("sys/fs/cgroup/a/memory.max", "2147483648\n")
        .file("sys/fs/cgroup/memory.max", "max\n");
    let limits = machine.limits();
    assert_eq!(limits.memory_bytes, 2 * GIB * 80 / 100);
    assert!(line(&limits, "memory").contains("allows 2 GiB of the machine's 16 GiB"), "{:?}", limits.lines());
}

#[test]
fn version_1_in_a_container_and_outside() {
    // In a container the folder of the group is the root of the mount.
    for (path, part, folder) in
        [("/docker/ab", "/docker/ab", ""), ("/docker/ab", "/", "docker/ab/"), ("/../..", "/", "")]
    {
        let machine = Machine::new(8);
        machine
            .cgroup_v1(path, part)
            .file(&format!("sys/fs/cgroup/cpu,cpuacct/{folder}cpu.cfs_quota_us"), "250000\n")
            .file(&format!("sys/fs/cgroup/cpu,cpuacct/{folder}cpu.cfs_period_us"), "100000\n")
            .file(&format!("sys/fs/cgroup/memory/{folder}memory.limit_in_bytes"), "4294967296\n")
            .file("sys/fs/cgroup/cpuset/cpuset.cpu_exclusive", "1\n");
        let limits = machine.limits();
        assert_eq!((limits.shards, limits.memory_bytes), (3, 4 * GIB * 80 / 100), "{path} {part}");
        assert!(!limits.pinned, "the root group is exclusive on every machine");
    }
    let machine = Machine::new(8);
    machine
        .cgroup_v1("/docker/ab", "/")
        .file("sys/fs/cgroup/cpu,cpuacct/docker/ab/cpu.cfs_quota_us", "-1\n")
        .file("sys/fs/cgroup/cpu,cpuacct/docker/ab/cpu.cfs_period_us", "100000\n")
        .file("sys/fs/cgroup/memory/docker/ab/memory.limit_in_bytes", "9223372036854771712\n");
    assert_eq!(machine.limits().lines(), Vec::<String>::new());
}

#[test]
fn shards_are_pinned_where_the_cpus_are_the_nodes_alone() {
    let machine = Machine::new(8);
    machine.cgroup_v2("/a").file("sys/fs/cgroup/a/cpuset.cpus.partition", "root\n");
    assert!(machine.limits().pinned);
    let machine = Machine::new(8);
    machine.cgroup_v2("/a").file("sys/fs/cgroup/a/cpuset.cpus.partition", "member\n");
    assert!(!machine.limits().pinned);
}

#[test]
fn a_smaller_cpu_set_is_followed_and_said() {
    let mut machine = Machine::new(8);
    machine.process.affinity = CpuSet::parse("2,4-5").unwrap();
    let limits = machine.limits();
    assert_eq!((limits.shards, limits.cpus.to_string()), (3, "2,4-5".into()));
    assert_eq!(line(&limits, "CPU set"), "CPU set: the process may use 2,4-5 of 8 CPUs");
}

#[test]
fn a_profile_chooses_cpus_shards_and_edge() {
    let machine = Machine::new(8);
    machine
        .file("sys/devices/system/node/node0/cpulist", "0-3\n")
        .file("sys/devices/system/node/node0/meminfo", "Node 0 MemTotal:       8388608 kB\n")
        .file("sys/devices/system/node/node1/cpulist", "4-7\n")
        .file("sys/devices/system/node/node1/meminfo", "Node 1 MemTotal:       8388608 kB\n")
        .file("sys/devices/system/node/node2/cpulist", "\n")
        .file("sys/devices/system/cpu/cpu0/cache/index0/level", "1\n")
        .file("sys/devices/system/cpu/cpu0/cache/index0/type", "Data\n")
        .file("sys/devices/system/cpu/cpu0/cache/index0/size", "32K\n")
        .file("sys/devices/system/cpu/cpu0/cache/index3/level", "3\n")
        .file("sys/devices/system/cpu/cpu0/cache/index3/type", "Unified\n")
        .file("sys/devices/system/cpu/cpu0/cache/index3/size", "16M\n")
        .file("sys/devices/system/cpu/cpu0/topology/thread_siblings_list", "0,4\n");
    let facts = machine.facts();
    assert_eq!(
        facts.topology.nodes.iter().map(|n| (n.id, n.memory_bytes)).collect::<Vec<_>>(),
        [(0, 8 * GIB), (1, 8 * GIB)]
    );
    assert_eq!((facts.topology.caches.l1d_bytes, facts.topology.caches.l3_bytes), (32 << 10, 16 << 20));
    assert_eq!(facts.topology.threads_per_core, 2);
    let profile = |text: &str| Profile::parse("p", &format!("name = \"p\"\n{text}")).unwrap();
    let limits = NodeLimits::new(&facts, &profile("shards.pin = \"always\"\nshards.edge_cpus = 2")).unwrap();
    assert_eq!((limits.shards, limits.cpus.to_string(), limits.edge_cpus.to_string()), (6, "0-5".into(), "6-7".into()));
    assert_eq!(limits.shard_nodes, [Some(0), Some(0), Some(0), Some(0), Some(1), Some(1)]);
    let limits = NodeLimits::new(&facts, &profile("shards.cpus = \"4-9\"\nshards.count = 3")).unwrap();
    assert_eq!(limits.shards, 3);
    assert!(line(&limits, "CPUs").contains("names 4-9"), "{:?}", limits.lines());
    assert!(line(&limits, "shards").contains("3 of 4"), "{:?}", limits.lines());
    assert!(line(&limits, "NUMA").contains("2 nodes"), "{:?}", limits.lines());
    let error = NodeLimits::new(&facts, &profile("shards.cpus = \"20-21\"")).unwrap_err().to_string();
    assert!(error.contains("20-21") && error.contains("0-7"), "{error}");
}

#[test]
fn each_missing_thing_is_one_line_with_its_cost() {
    let mut machine = Machine::new(2);
    machine.process.memlock_bytes = Some(64 * 1024);
    machine.process.simd = Simd::default();
    machine
        .file("sys/kernel/mm/transparent_hugepage/enabled", "always madvise [never]\n")
        .file("proc/sys/kernel/io_uring_disabled", "2\n");
    let limits = machine.limits();
    assert!(line(&limits, "memlock").contains("64 KiB may be locked, and io_uring needs 1 MiB for 2 shards"));
    assert!(line(&limits, "huge pages").contains("gives none"));
    assert!(line(&limits, "io_uring").contains("io_uring_disabled"));
    if cfg!(target_arch = "x86_64") {
        assert!(line(&limits, "AVX2").contains("portable kernels"));
    }
    assert_eq!(limits.huge_pages, HugePageUse::None);
    assert_eq!(limits.memlock_bytes, Some(65_536));
    machine.process.memlock_bytes = Some(8 << 20);
    assert!(!machine.limits().lines().iter().any(|line| line.starts_with("memlock")));
    assert!(limits.lines().iter().all(|l| !l.contains('\n')));
}

#[test]
fn a_machine_that_says_nothing_still_runs() {
    let root = tempfile::tempdir().unwrap();
    let process = ProcessFacts { affinity: CpuSet::default(), memlock_bytes: Some(0), simd: Simd::default() };
    let limits = NodeLimits::new(&Facts::read(root.path(), process), &Profile::generic()).unwrap();
    assert_eq!(limits.shards, 1);
    assert!(limits.memory_bytes > 0);
    assert!(line(&limits, "memory").contains("does not say"));
}

#[test]
fn garbage_in_files_is_no_fact() {
    let machine = Machine::new(2);
    machine
        .file("proc/self/cgroup", "\u{0}\n:::\n0::\n7:cpu\n5:cpu:/x\n")
        .file("proc/self/mountinfo", "- cgroup2\nx - cgroup2 a b\n1 2 3 / /sys/fs/cgroup rw - cgroup2 c rw\n")
        .file("sys/fs/cgroup/cpu.max", "-1 0\n")
        .file("sys/fs/cgroup/memory.max", "99999999999999999999\n")
        .file("sys/devices/system/cpu/online", "zero")
        .file("sys/devices/system/node/node0/cpulist", "5-1");
    assert_eq!(machine.limits().shards, 2);
    assert_eq!(machine.facts().topology.nodes, []);
    let machine = Machine::new(2);
    machine.cgroup_v2("/a").file("sys/fs/cgroup/a/cpu.max", "100000 0\n");
    assert_eq!(machine.limits().shards, 2);
}

#[test]
fn the_profile_that_fits_most_is_taken() {
    let built_in = Profile::built_in();
    let name = |machine: &Machine| Profile::matching(&machine.facts(), &built_in).name;
    let big = Machine::new(16);
    assert_eq!(name(&big), "generic");
    big.file("sys/class/dmi/id/sys_vendor", "Amazon EC2\n").file("sys/class/dmi/id/product_name", "i4i.4xlarge\n");
    assert_eq!(name(&big), "aws-i4i-4xlarge");
    let small = Machine::new(2);
    assert_eq!(name(&small), "generic", "16 GiB are not small");
    small.cgroup_v2("/").file("sys/fs/cgroup/memory.max", "2147483648\n");
    assert_eq!(name(&small), "small-container");
    assert_eq!(Profile::matching(&small.facts(), &built_in).residency, Residency::Streamed);
}

#[test]
fn profiles_are_checked_by_the_table_of_options() {
    let error = |text: &str| Profile::parse("p", text).unwrap_err().to_string();
    let check = |text: &str, parts: &[&str]| {
        let message = error(text);
        assert!(parts.iter().all(|part| message.contains(part)), "{message}");
    };
    check(
        "name = \"p\"\n[memory]\nlimit_percnt = 5",
        &["`memory.limit_percnt`", "did you mean `memory.limit_percent`?"],
    );
    check("name = \"p\"\n[shard]\ncount = 5", &["`shard.count`", "did you mean `shards.count`?"]);
    check("name = \"p\"\nqueue_depth = 5", &["`queue_depth`", "did you mean `io.queue_depth`?"]);
    check("name = \"p\"\nmemory.limit_percent = 5", &["`memory.limit_percent` is 5", "from 10 to 95"]);
    check("name = \"p\"\nmemory.limit_percent = \"5\"", &["`memory.limit_percent` is \"5\""]);
    check("name = \"p\"\nshards.count = \"many\"", &["\"auto\" or a whole number"]);
    check("name = \"p\"\nshards.pin = \"sometimes\"", &["one of \"auto\", \"always\", \"never\""]);
    check("name = \"p\"\nshards.cpus = \"3-1\"", &["`shards.cpus`", "0-3,8"]);
    check("description = \"x\"", &["`name` is missing"]);
    check("name = ", &["cannot be read", "line 1"]);
    check("name = \"p\"\nentirely_else = 1", &["`entirely_else`"]);
    assert!(!error("name = \"p\"\nentirely_else = 1").contains("did you mean"));
}

#[test]
fn a_profile_of_defaults_is_the_table_of_options() {
    let mut text = String::new();
    for option in OPTIONS.iter().filter(|o| !o.default.is_empty()) {
        text.push_str(&format!("{} = {}\n", option.key, option.default));
        assert!(!option.doc.is_empty());
    }
    let written = Profile::parse("p", &format!("name = \"p\"\n{text}")).unwrap();
    assert_eq!(written, Profile::parse("p", "name = \"p\"").unwrap());
    assert_eq!(Profile::built_in().len(), 3);
    assert_eq!(Profile::generic().name, "generic");
}

#[test]
fn this_machine() {
    let limits = hwprofiles::detect(None).unwrap();
    assert!(limits.shards >= 1 && limits.memory_bytes > 0 && !limits.cpus.is_empty());
    let facts = Facts::detect();
    assert!(facts.usable_cpus().len() >= limits.shards as usize);
    // libhwloc and /sys, where both can be read, see the same nodes.
    let from_sys = hwprofiles::Topology::from_sys(Path::new("/"));
    if !from_sys.nodes.is_empty() {
        let ids = |t: &hwprofiles::Topology| t.nodes.iter().map(|n| n.id).collect::<Vec<_>>();
        assert_eq!(ids(&facts.topology), ids(&from_sys));
    }
}

fn server(memory_gib: u64, ssd_gb: &[u64], vendor: &str, product: &str) -> hwprofiles::Machine {
    let machine = Machine::new(32);
    machine
        .file("proc/meminfo", &format!("MemTotal: {} kB\n", memory_gib << 20))
        .file("sys/class/dmi/id/sys_vendor", vendor)
        .file("sys/class/dmi/id/product_name", product);
    let disk = |name: &str, model: &str, gb: u64| {
        machine
            .file(&format!("sys/block/{name}/device/model"), model)
            .file(&format!("sys/block/{name}/size"), &(gb * 1_000_000_000 / 512).to_string())
    };
    disk("nvme9n1", "Amazon Elastic Block Store   \n", 9000);
    disk("sda", "HDD", 9000).file("sys/block/sda/queue/rotational", "1\n");
    for (n, gb) in ssd_gb.iter().enumerate() {
        disk(&format!("nvme{n}n1"), "SSD", *gb);
    }
    hwprofiles::Machine::read(machine.root.path(), machine.facts())
}

#[test]
fn each_sku_is_recognised_but_takes_over_a_host_only_by_name() {
    for (name, machine) in [
        ("generic", server(125, &[], "Amazon EC2", "r6i.4xlarge")),
        ("server-64gb-ssd", server(62, &[960], "", "")),
        ("server-128gb-ssd", server(125, &[1920, 1920], "", "")),
        ("server-128gb-6p4t-ssd", server(125, &[480, 3200, 3200], "", "")),
        ("server-128gb-12t-ssd", server(125, &[6400, 6400], "", "")),
        ("aws-i4i-4xlarge", server(123, &[3750], "Amazon EC2", "i4i.4xlarge")),
        ("aws-i4i", server(61, &[1875], "Amazon EC2", "i4i.2xlarge")),
        ("aws-i3en", server(93, &[7500], "Amazon EC2", "i3en.3xlarge")),
        ("aws-i7ie", server(93, &[7500], "Amazon EC2", "i7ie.3xlarge")),
        ("aws-i8g", server(123, &[3750], "Amazon EC2", "i8g.4xlarge")),
        ("aws-im4gn", server(61, &[7500], "Amazon EC2", "im4gn.4xlarge")),
        ("azure-lsv3", server(125, &[1920], "Microsoft Corporation", "Virtual Machine")),
        ("gcp-local-ssd", server(125, &[402], "Google", "Google Compute Engine")),
    ] {
        let best = SkuProfile::best_for(&machine);
        assert_eq!(best.base.name, name);
        assert_eq!(SkuProfile::load(Path::new(name)).unwrap(), best);
        assert_eq!(SkuProfile::parse(name, &best.to_toml()).unwrap().settings(), best.settings());
        assert_eq!(SkuProfile::default_for(&machine).base, Profile::matching(&machine.facts, &Profile::built_in()));
    }
}

#[cfg(feature = "hwloc")]
#[test]
fn fewer_shards_than_cpus_are_spread_over_the_sockets() {
    let topology = hwprofiles::Topology::synthetic("package:4 numa:1 core:4 pu:2").unwrap();
    let facts = Facts { topology, ..Machine::new(32).facts() };
    for (setting, expected) in
        [("count = 10", [3, 3, 2, 2]), ("edge_cpus = 2", [8, 8, 8, 6]), ("cpus = '4-11'", [4, 4, 0, 0])]
    {
        let profile = Profile::parse("p", &format!("name = 'p'\n[shards]\npin = 'always'\n{setting}")).unwrap();
        let limits = NodeLimits::new(&facts, &profile).unwrap();
        assert_eq!([0, 1, 2, 3].map(|node| limits.shard_nodes.iter().filter(|n| **n == Some(node)).count()), expected);
        assert!(limits.cpus.iter().zip(&limits.shard_nodes).all(|(cpu, node)| *node == Some(cpu / 8)));
    }
}

#[test]
fn messages_state_the_memory_limit_in_effect() {
    let machine = Machine::new(2);
    machine.cgroup_v2("/").file("sys/fs/cgroup/memory.max", "2147483648\n");
    assert!(line(&machine.limits(), "memory").contains("limit is 1.6 GiB"));
    let with = |bytes| NodeLimits::with_memory(&machine.facts(), &Profile::generic(), Some(bytes)).unwrap();
    assert!(with(GIB).summary().ends_with("1 GiB of memory") && line(&with(GIB), "memory").contains("limit is 1 GiB"));
    assert!(line(&with(3 * GIB), "memory").contains("may kill"));
}

#[test]
fn the_doctor_finds_each_bad_setting() {
    use hwprofiles::doctor::{Status, examine};
    let machine = Machine::new(2);
    let check = |name: &str| {
        let checks = examine(machine.root.path(), None, 2, Some(Path::new("/my data/x")));
        checks.into_iter().find(|check| check.name == name).unwrap()
    };
    assert_eq!(check("vm.swappiness").status, Status::Unknown);
    for (name, file, good, bad, fix) in [
        ("vm.swappiness", "proc/sys/vm/swappiness", "10\n", "60\n", "vm.swappiness=1"),
        ("vm.max_map_count", "proc/sys/vm/max_map_count", "262144", "65530", "=1048576"),
        ("nvme0n1 scheduler", "sys/block/nvme0n1/queue/scheduler", "[none] bfq", "none [bfq]", "echo none"),
        (
            "CPU governor",
            "sys/devices/system/cpu/cpufreq/policy0/scaling_governor",
            "performance",
            "powersave",
            "policy*",
        ),
        ("open files", "proc/self/limits", "Max open files 1024 524288", "Max open files 1024 4096", "NOFILE"),
        ("locked memory", "proc/self/limits", "Max locked memory unlimited", "Max locked memory 65536", "MEMLOCK"),
        ("mount options", "proc/self/mounts", "a / xfs rw,noatime", "a / xfs rw", "noatime"),
    ] {
        for (text, status) in [(good, Status::Ok), (bad, Status::Warn)] {
            machine.file(file, text);
            assert!(check(name).status == status && check(name).fix.contains(fix), "{:?}", check(name));
        }
    }
    machine.file("proc/self/mounts", "a / xfs rw\nb /my\\040data tmpfs ro\n");
    assert_eq!([check("file system").status, check("mount options").status], [Status::Fail; 2]);
}

/// Two threads per core. Linux usually numbers all first threads before the second ones; some machines are `adjacent`.
fn numa_host(nodes: u32, cores_per_node: u32, adjacent: bool) -> hwprofiles::Machine {
    let cores = nodes * cores_per_node;
    let machine = Machine::new(2 * cores);
    let threads = |core: u32| if adjacent { [2 * core, 2 * core + 1] } else { [core, core + cores] };
    for node in 0..nodes {
        let cpus: CpuSet = (node * cores_per_node..(node + 1) * cores_per_node).flat_map(threads).collect();
        machine.file(&format!("sys/devices/system/node/node{node}/cpulist"), &cpus.to_string());
    }
    for [first, second] in (0..cores).map(threads) {
        for cpu in [first, second] {
            let file = format!("sys/devices/system/cpu/cpu{cpu}/topology/thread_siblings_list");
            machine.file(&file, &format!("{first},{second}"));
        }
    }
    hwprofiles::Machine::read(machine.root.path(), machine.facts())
}

fn layout(machine: &hwprofiles::Machine, settings: &str, workload: Workload) -> NodeLimits {
    let profile = SkuProfile::parse("p", &format!("name = 'p'\n{settings}")).unwrap();
    NodeLimits::for_node(machine, &profile, workload, None).unwrap()
}

#[test]
fn the_dedicated_profile_follows_the_roles_on_two_sockets() {
    let mut machine = numa_host(2, 32, false);
    let dedicated = SkuProfile::load(Path::new("dedicated")).unwrap();
    let sizes = |machine: &hwprofiles::Machine, workload| {
        let limits = NodeLimits::for_node(machine, &dedicated, workload, None).unwrap();
        (limits.pinned, limits.shards, limits.network_threads, limits.network_sockets, limits.queries_max)
    };
    assert_eq!(sizes(&machine, Workload::Server), (true, 96, 32, 8, 256));
    assert_eq!(sizes(&machine, Workload::BrokerAndServer), (true, 88, 40, 10, 320));
    assert_eq!(sizes(&machine, Workload::Broker), (false, 128, 128, 16, 1024));
    assert_eq!(sizes(&machine, Workload::Control), (false, 128, 16, 4, 128));
    assert_eq!(layout(&machine, "", Workload::Broker).network_threads, 128);
    assert_eq!(sizes(&numa_host(1, 2, false), Workload::Server), (true, 4, 4, 1, 64));
    machine.facts.cgroup.cpu_quota = Some(8.0);
    assert_eq!(sizes(&machine, Workload::Server), (false, 8, 4, 1, 64));
}

#[test]
fn cores_are_reserved_and_filled_whole_on_every_node() {
    for (nodes, per_node) in [(1, 3), (1, 16), (2, 2), (2, 32), (3, 5), (8, 6)] {
        for adjacent in [false, true] {
            let machine = numa_host(nodes, per_node, adjacent);
            let cores_of = |cpus: &CpuSet| machine.cores.iter().filter(|core| !core.intersection(cpus).is_empty()).count();
            let assert_even = |cpus: &CpuSet| {
                let counts = machine.facts.topology.nodes.iter().map(|node| cores_of(&node.cpus.intersection(cpus)));
                assert!(counts.clone().max().unwrap() - counts.min().unwrap() <= 1, "{cpus}");
            };
            for setting in ["layout = 'derived'", "edge_cpus = 1", "edge_cpus = 2", "edge_cpus = 3"] {
                let limits = layout(&machine, &format!("[shards]\npin = 'always'\n{setting}"), Workload::Server);
                assert_eq!(cores_of(&limits.cpus) + cores_of(&limits.edge_cpus), machine.cores.len());
                assert_eq!(limits.shards as usize + limits.network_threads, 2 * machine.cores.len());
                assert_even(&limits.edge_cpus);
            }
            for count in 1..=machine.cores.len() {
                let limits = layout(&machine, &format!("[shards]\npin = 'always'\ncount = {count}"), Workload::Server);
                assert_eq!(cores_of(&limits.cpus), count);
                assert_even(&limits.cpus);
            }
        }
    }
}

#[test]
fn given_network_settings_replace_the_derived_ones() {
    let settings = "shards.layout = 'derived'\nshards.edge_cpus = 8\nnetwork.threads = 9\nnetwork.sockets = 3";
    let limits = layout(&numa_host(2, 32, false), settings, Workload::Server);
    assert_eq!(limits.edge_cpus.to_string(), "30-31,62-63,94-95,126-127");
    assert_eq!(limits.network_sockets, 3);
    assert!(line(&limits, "network.threads").contains("lowered to 8"));
}

#[test]
fn doctor_accepts_always_only_for_small_huge_pages() {
    use hwprofiles::doctor::{Status, examine};
    let machine = Machine::new(2);
    machine.file("sys/kernel/mm/transparent_hugepage/enabled", "[always] madvise never\n");
    for (bytes, expected) in [("2097152\n", Status::Ok), ("536870912\n", Status::Warn)] {
        machine.file("sys/kernel/mm/transparent_hugepage/hpage_pmd_size", bytes);
        let checks = examine(machine.root.path(), None, 2, None);
        assert_eq!(checks.iter().find(|check| check.name == "transparent huge pages").unwrap().status, expected);
    }
}
