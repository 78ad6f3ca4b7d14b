"""The steps inside the guest. They set it up with the collection's modules, and run the package's systemd unit."""

import collections
import contextlib
import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

from harness import Node, request, wait_for

FILES = Path("/opt/test")
INPUTS = json.loads((FILES / "inputs.json").read_text())
DISKS = [f"/dev/disk/by-id/nvme-QEMU_NVMe_Ctrl_{name}" for name in ("data0", "data1", "blank")]
VOLUME = "/srv/gamay"
DATA = f"{VOLUME}/data"
CPUS = Path("/sys/devices/system/cpu")
OVERRIDE = f"""[Unit]
RequiresMountsFor={VOLUME}
[Service]
ExecStart=
ExecStart=/usr/bin/gamay start --data-dir {DATA} --profile dedicated --zone a $GAMAY_OPTIONS
DynamicUser=no
User=gamay
StateDirectory=
ReadWritePaths={DATA}
"""


def sh(command):
    done = subprocess.run(command, shell=True, capture_output=True, text=True)
    assert done.returncode == 0, done
    return done.stdout.strip()


def read(path):
    return Path(path).read_text().strip()


def module(name, fails=False, **arguments):
    command = [sys.executable, "-m", f"ansible_collections.gamay.cluster.plugins.modules.{name}"]
    done = subprocess.run(command, input=json.dumps({"ANSIBLE_MODULE_ARGS": arguments}), capture_output=True, text=True)
    assert done.stdout and bool(done.returncode) == fails, done
    return json.loads(done.stdout)


def volume(disks=DISKS[:2], **options):
    return module("data_volume", disks=disks, path=VOLUME, **options)


def tune(fails=False, **more):
    sysctl = INPUTS["host_tuning_sysctl"] | more
    return module("kernel_settings", fails, sysctl=sysctl, sysfs=INPUTS["host_tuning_sysfs"], interrupts="eth0")


def start_service(options=""):
    folder = Path("/etc/systemd/system/gamay.service.d")
    folder.mkdir(exist_ok=True)
    (folder / "override.conf").write_text(OVERRIDE)
    Path("/etc/default/gamay").write_text(f'GAMAY_OPTIONS="{options}"\n')
    sh("systemctl enable --now gamay")


def service_pid():
    return int(read(f"{DATA}/lock"))


def query(sql, broker="http://127.0.0.1:8099"):
    wait_for("the broker", lambda: request("GET", f"{broker}/health/readiness").checked(), pause=1)
    body = {"sql": sql, "queryOptions": "timeoutMs=120000"}
    answer = request("POST", f"{broker}/query/sql", body, timeout=150).ok()
    assert not answer["exceptions"], answer
    return answer["resultTable"]["rows"]


def check_rows(*broker):
    assert query("SELECT SUM(n) FROM t WHERE n > 1000000000", *broker) == INPUTS["rows"]


def pinned_cpus(pid, name, width=1):
    """The CPUs of each thread of that name that may run on only `width` of them."""
    found = []
    for task in Path(f"/proc/{pid}/task").iterdir():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            cpus = os.sched_getaffinity(int(task.name))
            if re.fullmatch(name, read(task / "comm")) and len(cpus) == width:
                found += cpus
    return sorted(found)


def check_pinning():
    # Helper threads inherit a shard's name and CPU.
    shards = sorted(set(pinned_cpus(service_pid(), r"shard-.*")))
    network = pinned_cpus(service_pid(), "edge")
    assert sorted(shards + network) == list(range(8)), (shards, network)
    for cpus in (shards, network):
        cores = collections.Counter(read(CPUS / f"cpu{cpu}/topology/thread_siblings_list") for cpu in cpus)
        nodes = collections.Counter(next(CPUS.glob(f"cpu{cpu}/node*")).name for cpu in cpus)
        assert list(cores.values()) == [2, 2] and nodes == {"node0": 2, "node1": 2}, (cores, nodes)
    print(f"ok pinning: shards on CPUs {shards}, network threads on {network}")


def check_memory(what):
    """Every page with a policy is on the node that the policy names. Returns the bytes on each node."""
    sizes = collections.Counter()
    for wanted, counts in re.findall(r" prefer:(\d) (.*)", read(f"/proc/{service_pid()}/numa_maps")):
        for node, pages in re.findall(r"N(\d)=(\d+)", counts):
            assert node == wanted, counts
            sizes[node] += int(pages) * 4096
    print(f"ok memory: bytes of {what} by node: {dict(sizes)}")
    return sizes


def check_kernel_settings():
    for name, value in INPUTS["host_tuning_sysctl"].items():
        path = Path("/proc/sys", name.replace(".", "/"))
        # That switch came with Linux 6.6.
        assert read(path) == str(value) if path.exists() else name == "kernel.io_uring_disabled", name
    assert "[madvise]" in read("/sys/kernel/mm/transparent_hugepage/enabled")
    interrupts = os.listdir("/sys/class/net/eth0/device/../msi_irqs")
    cpus = [int(read(f"/proc/irq/{number}/smp_affinity_list")) for number in interrupts]
    assert len(set(cpus)) == len(cpus) > 1, cpus
    sh(f"gamay doctor --strict --data-dir {DATA} --pid {service_pid()}")
    print(f"ok sysctls, huge pages and doctor --strict; interrupts on CPUs {cpus}")


def check_array():
    device, kind = sh(f"findmnt --noheadings --output SOURCE,FSTYPE {VOLUME}").split()
    array = Path("/sys/block", Path(device).name)
    members = sorted(os.listdir(array / "slaves"))
    assert (kind, read(array / "md/level")) == ("xfs", "raid0")
    assert members == sorted(Path(disk).resolve().name for disk in DISKS[:2]), members
    print(f"ok RAID 0 of {members}")


def check_host():
    check_rows()
    check_array()
    check_kernel_settings()
    check_pinning()
    sizes = check_memory("resident segments")
    ((total,),) = query("SELECT SUM(bytes) FROM system.segments")
    assert min(sizes["0"], sizes["1"]) >= 0.45 * total, total


def check_broker():
    """Its role comes only from the token."""
    token = sh("gamay cluster token --roles broker --zone a")
    with Node("gamay", "start", ["--join", token, "--profile", "dedicated"]) as broker:
        wait_for("the server's report", lambda: check_rows(broker.broker) or True, retried=AssertionError, pause=1)
        assert pinned_cpus(broker.process.pid, "edge", width=2) == sorted(2 * [*range(8)])
        port = re.search(r"--query-port=(\d+)", " ".join(broker.flags))[1]
        assert len(sh(f"ss -Huan sport = :{port}").splitlines()) == 2
    print("ok a broker has 8 network threads and 2 sockets on its query port")


def install():
    assert read("/sys/devices/system/node/online") == "0-1" and read("/proc/sys/kernel/numa_balancing") == "1"
    assert "vm/swappiness" in tune(fails=True, **{"vm.swappiness": 999})["msg"]
    assert read("/proc/sys/kernel/numa_balancing") == "1"
    print("ok a refused sysctl restores the others")
    assert tune()["changed"] and volume()["changed"]
    sh(f"cp -a {FILES}/data {DATA} && chown -R gamay {DATA}")
    start_service()
    check_host()
    sh(f"runuser -u gamay -- gamay start --check --data-dir {DATA}")


def reboot():
    check_host()
    assert not tune()["changed"] and not volume()["changed"]


def reinstall():
    assert not list(Path("/sys/block").glob("md*"))
    assert volume(_ansible_check_mode=True)["missing_packages"] == ["mdadm"]
    shutil.copy(FILES / "mdadm", "/usr/sbin")
    for wrong in (DISKS[:1], DISKS[1:]):
        assert "Nothing was erased" in volume(wrong, fails=True)["msg"]
    assert volume()["changed"]
    check_array()
    # As when udev has seen only one of the disks.
    sh(f"umount {VOLUME} && mdadm --stop --scan && mdadm --incremental {DISKS[0]}")
    assert "inactive" in read("/proc/mdstat") and volume()["changed"]
    check_array()

    start_service("--residency streamed --executor glommio")
    check_rows()
    assert check_memory("pages read through io_uring")
    check_broker()


if __name__ == "__main__":
    assert "systemd.unit=test@" in read("/proc/cmdline"), "this changes the system, so it runs only in the guest"
    print(f"booted: {sys.argv[1]}")
    try:
        sh("udevadm settle")
        {"install": install, "reboot": reboot, "reinstall": reinstall}[sys.argv[1]]()
    except BaseException:
        print(sh("journalctl --unit gamay --output cat --lines 30"))
        raise
    print(f"passed: {sys.argv[1]}")
