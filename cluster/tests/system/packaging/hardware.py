"""Hardware profiles, checked against what the kernel says about the node in /proc."""
import contextlib
import functools
import json
import os
import re
import resource
import shutil
import subprocess
import tempfile
from pathlib import Path

from harness import Node, request

ROWS = 120_000
CPUS = sorted(os.sched_getaffinity(0))
TWO_SOCKETS = {"HWLOC_SYNTHETIC": "package:2 numa:1 core:1 pu:1"}


def run(gamay, *words, code=0, **more):
    done = subprocess.run([gamay, *map(str, words)], capture_output=True, text=True, timeout=600, check=False, **more)
    assert done.returncode == code, done
    return done.stdout if code == 0 else done.stdout + done.stderr


def scratch():
    """/tmp may be in memory, where nothing is read from a disk."""
    return tempfile.TemporaryDirectory(prefix="gamay-hardware-", dir="/var/tmp")


def number(row):
    return row * 0x9E3779B97F4A7C15 % (1 << 35)


@functools.cache
def template(gamay):
    """A data directory with a table of two segments, each with a large dictionary and inverted index."""
    folder = scratch()
    rows, config = Path(folder.name, "t.csv"), Path(folder.name, "t.json")
    rows.write_text("n,s\n" + "".join(f"{number(row)},k{number(row % 20_000):x}\n" for row in range(ROWS)))
    indexes = {"invertedIndexColumns": ["s"], "noDictionaryColumns": ["n"]}
    config.write_text(json.dumps({"tableName": "t", "tableType": "OFFLINE", "tableIndexConfig": indexes}))
    with Node(gamay, "start", data_dir=folder.name + "/data") as node:
        run(gamay, "ingest", rows, "-t", "t", "--table-config", config, "--rows-per-segment", ROWS // 2,
            "--controller", node.controller)
    return folder


@contextlib.contextmanager
def started(args, settings, flags=(), parent=None, **more):
    with scratch() as folder:
        profile = Path(folder, "profile.toml")
        profile.write_text("name = 'test'\n" + "".join(f"{key} = {value!r}\n" for key, value in settings.items()))
        data = shutil.copytree(template(args.gamay).name + "/data", f"{parent or folder}/data")
        with Node(args.gamay, "start", ["--profile", str(profile), *flags], data_dir=data, **more) as node:
            yield node


def scan(node):
    expected = sum(n for n in map(number, range(ROWS)) if n > 10**9)
    assert node.rows("SELECT SUM(n) FROM t WHERE n > 1000000000") == [[expected]]


def proc(node):
    return Path(f"/proc/{node.process.pid}")


def field(text, name):
    return re.search(rf"(?m)^{name}:\s*(.*)", text)[1]


def each(folder, read):
    """Threads and descriptors come and go."""
    for entry in folder.iterdir():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            yield int(entry.name), read(entry)


def threads(node, prefix):
    """By name, the first thread with it: helpers inherit the name of the thread that starts them."""
    names = sorted(each(proc(node) / "task", lambda task: (task / "comm").read_text().strip()), reverse=True)
    return [thread for _, thread in sorted({name: thread for thread, name in names if name.startswith(prefix)}.items())]


def affinities(node, prefix):
    return [os.sched_getaffinity(thread) for thread in threads(node, prefix)]


def mappings(node):
    """By start address, the entries of smaps."""
    entries = re.split(r"(?m)^(?=[0-9a-f]+-[0-9a-f]+ )", (proc(node) / "smaps").read_text())[1:]
    return {entry.split("-")[0]: entry for entry in entries}


def with_policy(node, policy):
    entries, lines = mappings(node), (proc(node) / "numa_maps").read_text().splitlines()
    return [entries[line.split()[0]] for line in lines if line.split()[1].startswith(policy)]


def rings(node):
    return [info for _, info in each(proc(node) / "fdinfo", Path.read_text) if "SqMask" in info]


def lacks_numa():
    return not all(map(os.path.exists, ["/proc/self/numa_maps", "/sys/kernel/mm/transparent_hugepage"]))


def test_pinning_memory_binding_and_huge_pages(args):
    if lacks_numa():
        return "this kernel lacks NUMA or huge pages"
    for huge_pages, flag in (("auto", "hg"), ("never", "nh")):
        with started(args, {"shards.pin": "always", "memory.numa": "bind", "memory.huge_pages": huge_pages}) as node:
            scan(node)
            pins = affinities(node, "shard-")
            assert {len(cpus) for cpus in pins} == {1} and len(set.union(*pins)) == len(pins), pins
            if "cannot bind memory" in node.output():
                return "mbind is not allowed here"
            bound = with_policy(node, "bind:")
            ((size,),) = node.rows("SELECT SUM(bytes) FROM system.segments")
            assert sum(int(field(entry, "Rss").split()[0]) << 10 for entry in bound) >= size
            assert all(flag in field(entry, "VmFlags").split() for entry in bound), bound
    return None


def test_shards_scan_the_segments_of_their_socket_first(args):
    if lacks_numa() or CPUS[:2] != [0, 1]:
        return "needs NUMA support and CPUs 0 and 1"
    for numa, first_segments in (("auto", 2), ("never", 1)):
        settings = {"shards.pin": "always", "shards.cpus": "0-1", "memory.numa": numa}
        with started(args, settings, ["--caller-micros", "0"], env=TWO_SOCKETS) as node:
            # Small queries go to the shards in turn, and LIMIT 1 shows where each starts.
            seen = [node.rows("SELECT $segmentName FROM t LIMIT 1")[0][0] for _ in range(6)]
            assert len(set(seen)) == first_segments and seen[:2] * 3 == seen, seen
            assert bool(with_policy(node, "prefer:0")) == (numa == "auto") or "not permitted" in node.output()
            scan(node)
    return None


def test_cpus_threads_memory_and_throttles(args):
    settings = {"shards.cpus": str(CPUS[-1]), "shards.pin": "never", "io.executor": "threads", "io.queue_depth": 3,
                "memory.limit_percent": 20, "memory.residency": "streamed",
                "throttle.downloads": 7, "throttle.index_builds": 5, "throttle.download_bytes_per_second": 4096}
    with started(args, settings) as node:
        scan(node)
        assert affinities(node, "shard-") == [{CPUS[-1]}]
        assert len(threads(node, "pread-")) == 3 and not rings(node)
        memory = json.loads(run(args.gamay, "profile", "detect", "--json"))["machine"]["memoryBytes"]
        assert node.rows("SELECT memory_limit_bytes FROM system.nodes") == [[memory // 5]]

        def limits():
            metrics = node.text("GET", node.controller + "/metrics")
            names = ("downloads_limit", "index_builds_limit", "download_limit_bytes_per_second")
            return [float(re.search(rf"(?m)^\w+{name}\S* (\S+)", metrics)[1]) for name in names]

        assert limits() == [7, 5, 4096]
        node.text("POST", node.controller + "/cluster/configs", {"pinot.server.max.segment.download.parallelism": "2"})
        node.wait_until(lambda: limits() == [2, 5, 4096], 30)


def test_network_threads_get_cpus_of_their_own(args):
    if len(CPUS) <= 4:
        return "needs more than 4 CPUs"
    with started(args, {"shards.edge_cpus": 1}) as node:
        ((cpu,),) = affinities(node, "edge")
        assert all(cpu not in cpus for cpus in affinities(node, "shard-"))
    return None


def test_the_dedicated_profile_keeps_the_sku_and_network_threads_can_be_set(args):
    best = json.loads(run(args.gamay, "profile", "detect", "--json"))["profile"]
    with Node(args.gamay, "start", ["--profile", "dedicated", "--zone", "a"]) as node:
        assert request("GET", node.controller + "/cluster/status").ok()["nodes"][0]["sku"] == best
    with started(args, {"network.threads": 1}) as node:
        assert affinities(node, "edge") == [set(CPUS)]


def test_advice_by_region(args):
    def advice(settings):
        with started(args, {"memory.residency": "mapped", **settings}) as node:
            scan(node)
            files = [entry for entry in mappings(node).values() if ".seg\n" in entry]
            return {" ".join(sorted({"sr", "rr", "hg"} & set(field(entry, "VmFlags").split()))) for entry in files}

    regions = {"memory.madvise_dictionaries": "random", "memory.madvise_indexes": "normal"}
    assert advice({"memory.madvise": "sequential", **regions}) == {"sr", "rr", ""}
    assert advice({"memory.madvise": "random", "memory.huge_pages": "always"}) == {"hg rr"} or lacks_numa()
    # This advice leaves no trace in /proc.
    trace = ["strace", "-Df", "--seccomp-bpf", "-e", "trace=madvise"]
    with started(args, {"memory.residency": "mapped", "memory.madvise": "willneed"}, wrap=trace) as node:
        assert node.output().count("MADV_WILLNEED") == 2


def test_cold_reads_use_io_uring_and_dropped_files_are_closed(args):
    for depth, size, requests in ((4, 4096, range(120, 200)), (16, 1 << 20, range(2, 5))):
        settings = {"shards.count": 1, "memory.residency": "streamed",
                    "io.queue_depth": depth, "io.read_ahead_bytes": size}
        with started(args, settings) as node:
            if not rings(node):
                return "io_uring is not available"
            before = (proc(node) / "io").read_text()
            scan(node)
            (ring,) = [info for info in rings(node) if int(field(info, "SqMask"), 16) == depth - 1]
            assert int(field(ring, "CqTail")) in requests, ring
            after = (proc(node) / "io").read_text()
            # rchar counts read and pread, but not io_uring.
            from_disk, by_calls = (int(field(after, key)) - int(field(before, key)) for key in ("read_bytes", "rchar"))
            assert from_disk > ROWS * 4 > by_calls, (before, after)

            def has_open_segments(node=node):
                return any(".seg" in path for _, path in each(proc(node) / "fd", os.readlink))

            assert node.rows("SELECT COUNT(*) FROM t WHERE s = 'k0'") == [[6]] and has_open_segments()
            if depth == 16:
                node.text("DELETE", node.controller + "/tables/t?retention=0d")
                node.wait_until(lambda: not has_open_segments(), 60)
    return None


def test_a_disk_with_4096_byte_sectors(args):
    with scratch() as folder, contextlib.ExitStack() as cleanup:
        image, mount = f"{folder}/image", f"{folder}/mount"
        os.mkdir(mount)
        try:
            run("mkfs.ext4", "-q", "-b", 4096, image, "512M")
            device = run("losetup", "--find", "--show", "--sector-size", 4096, image).strip()
            cleanup.callback(run, "losetup", "--detach", device)
            run("mount", device, mount)
        except (AssertionError, FileNotFoundError):
            return "cannot mount a loop device"
        cleanup.callback(run, "umount", mount)
        for residency in ("resident", "streamed"):
            with started(args, {"memory.residency": residency}, parent=f"{mount}/{residency}") as node:
                scan(node)
                assert node.rows("SELECT COUNT(*) FROM t WHERE s = 'k0'") == [[6]]
    return None


def test_a_node_reports_its_sku_and_tenants_select_by_it(args):
    with Node(args.gamay, "start", ["--profile", "server-64gb-ssd", "--zone", "a"]) as node:
        node.wait_for_output(r"(?m)^ready")
        assert 'profile = "server-64gb-ssd"' in Path(node.data_dir, "saved-flags.toml").read_text()
        assert "server-64gb-ssd" in run(args.gamay, "cluster", "status", "--controller", node.controller)
        assert [os.getpriority(os.PRIO_PROCESS, thread) >= 5 for thread in threads(node, "quic-bulk")] == [True]
        node.text("DELETE", node.controller + "/tenants/DefaultTenant?type=SERVER")
        tenant = {"tenantRole": "SERVER", "tenantName": "hot", "offlineInstances": 1}
        refusal = request("POST", node.controller + "/tenants", {**tenant, "sku": "aws-i4i"}).text
        assert "with SKU aws-i4i" in refusal, refusal
        node.text("POST", node.controller + "/tenants", {**tenant, "sku": "server-64gb-ssd"})
        assert len(json.loads(node.text("GET", node.controller + "/tenants/hot"))["ServerInstances"]) == 1


def test_an_invalid_profile_is_refused_before_anything_is_touched(args):
    with scratch() as folder:
        file = Path(folder, "bad.toml")
        for setting, words in (("io.queue_depth = 0", ["`io.queue_depth`", "from 1 to 1024"]),
                               ("io.queue_dept = 4", ["did you mean `io.queue_depth`"]),
                               ("memory.numa = 'bind'", ["`memory.numa`", "`shards.pin`"]),
                               ("match.cpus_min = 8\nmatch.cpus_max = 4", ["`match.cpus_min` is 8", "which is 4"]),
                               ("#" * (1 << 20), ["larger than 1 MiB"])):
            file.write_text(f"name = 'x'\n{setting}")
            for command in (["profile", "show"], ["start", "--data-dir", f"{folder}/data", "--profile"]):
                message = run(args.gamay, *command, file, code=1)
                assert all(word in message for word in [str(file), *words]), message
        assert os.listdir(folder) == ["bad.toml"]
    assert "server-64gb-ssd" in run(args.gamay, "profile", "show", "server-64", code=1)


def test_show_reports_cpus_that_this_machine_lacks(args, tmp_path):
    file = tmp_path / "other.toml"
    file.write_text(f"name = 'x'\nshards.cpus = '{max(os.sched_getaffinity(0)) + 1}'")
    assert "cannot start" in run(args.gamay, "profile", "show", "--strict", file, code=1)
    run(args.gamay, "profile", "show", "--strict", "generic")
    # Ansible checks the profiles of other machines this way.
    shown = subprocess.run([args.gamay, "profile", "show", file], capture_output=True, text=True, check=True)
    assert "warning: a node cannot start" in shown.stderr


def test_detect_and_the_manual_cover_every_profile(args):
    explained = run(args.gamay, "profile", "detect", env=TWO_SOCKETS)
    assert "NUMA node 1" in explained and ", found " in explained, explained
    manual = (Path(__file__).parents[3] / "docs/operate/hardware.md").read_text()
    for profile in json.loads(run(args.gamay, "profile", "list", "--json")):
        shown = json.loads(run(args.gamay, "profile", "show", profile["name"], "--json"))
        assert shown["name"] in explained
        assert [word for word in [shown["name"], *shown["settings"]] if f"`{word}`" not in manual] == []


def test_tune_writes_a_profile_with_its_evidence(args):
    with scratch() as folder:
        tune = [args.gamay, "profile", "tune", "--size-mib", 64, "--seconds", 3, "--json"]
        found = json.loads(run(*tune, cwd=folder))
        rates = [rate["bytesPerSecond"] for rate in found["disk"]]
        rates += found["coldScan"]["generic"] + found["warmScan"]["candidate"]
        assert min(*rates, found["memoryBytesPerSecond"], found["mmapBytesPerSecond"]) > 0, found
        assert os.listdir(folder) == ["tuned.toml"] and "# Cold scan: generic" in Path(folder, "tuned.toml").read_text()
        settings = json.loads(run(args.gamay, "profile", "show", "tuned.toml", "--json", cwd=folder))["settings"]
        assert all((settings[key] == value) == found["accepted"] for key, value in found["candidate"].items())
        assert "--force" in run(*tune, cwd=folder, code=1)


def test_doctor_prints_the_fix(args):
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as process:
        resource.prlimit(process.pid, resource.RLIMIT_NOFILE, (256, 256))
        doctor = [args.gamay, "doctor", "--pid", process.pid]
        checks = {check["name"]: check for check in json.loads(run(*doctor, "--json"))["checks"]}
        assert (checks["open files"]["status"], checks["open files"]["found"]) == ("warn", "256")
        assert checks["vm.swappiness"]["found"] == Path("/proc/sys/vm/swappiness").read_text().strip()
        assert "fix: set LimitNOFILE" in run(*doctor, "--strict", code=1)
    assert "lost at the next reboot" in run(args.gamay, "doctor", "--data-dir", "/dev/shm", code=1)
