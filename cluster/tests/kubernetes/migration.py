"""Pods join a cluster on bare metal, and its three servers move into pods with their data directories."""

import contextlib
import json
import os
import re
import shlex
import socket
import sys
import time
import tomllib

from harness import request

from kubernetes.load import Load
from kubernetes.network import GATEWAY, run
from kubernetes.release import CHART, Release, is_ready, wait

EXECUTOR = [sys.executable, str(CHART.parent / "migrate-host.py")]
EXECUTOR += ["--namespace=metal", "--data-dir=/srv/gamay", "--ssh=ssh", "--sudo="]
STEP = f"--exec={shlex.join(EXECUTOR)} {{action}} {{nodeId}}"
START = ["migrate", "start", "--mode=in-place", "--roles=server", "--observe-seconds=1"]
SERVICE_USER = 990


class Host:
    def __init__(self, kubelet, name, *flags):
        self.name, self.address = name, kubelet.addresses[name]
        self.srv = kubelet.host_root(name) / "srv"
        # The layout of systemd's DynamicUser.
        self.data = self.srv / "private/gamay"
        self.data.mkdir(0o700, parents=True)
        os.chown(self.data, SERVICE_USER, SERVICE_USER)
        (self.srv / "gamay").symlink_to("private/gamay")
        flags = " ".join([f"--listen={self.address}", "--memory-mib=1024", "--shards=1", *flags])
        run("ssh", self.address, "systemctl start -- gamay.service", env={**os.environ, "FLAGS": flags})
        self.node = json.loads((self.data / "identity").read_text())["node"]

    def segments(self):
        files = [path for path in (self.data / "segments").rglob("*") if path.is_file()]
        return {path: (path.stat().st_ino, path.stat().st_mtime_ns) for path in files}

    def setup(self):
        paths = [self.data, self.data / "identity", self.data / "tls/node-key.pem", *sorted(self.segments())]
        owners = [(status.st_uid, status.st_gid, status.st_mode) for status in map(os.stat, paths)]
        return owners, tomllib.loads((self.data / "saved-flags.toml").read_text()), (self.srv / "masked").exists()


def downloaded(release, address):
    metrics = request("GET", f"https://{address}:8097/metrics", None, release.headers, tls=release.tls).checked().text
    [value] = re.findall(r"(?m)^gamay_segment_download_bytes_total (\S+)", metrics)
    return float(value)


def join_pods(release, first):
    files = [f"--from-file=ca.pem={first.data}/tls/ca.pem", f"--from-file=token={first.data}/admin.token"]
    release.kubectl("create", "secret", "generic", "gamay-admin", *files)
    controllers = [release.nodes["controller"]["url"]]
    release.values["existingCluster"] = {"controllers": controllers, "seeds": [first.address], "secret": "gamay-admin"}
    release.values["pools"] = {
        "controller": None,
        "broker": {"replicasPerZone": {"b": 1}, "sku": "general"},
        "server": {"replicasPerZone": {"a": 1}, "storage": {"className": "gamay-migrated"}},
    }
    release.apply()
    wait("the broker's pod", lambda: any(map(is_ready, release.pods("gamay/broker").values())))
    url = "https://gamay-broker.metal.svc:8099"
    wait("the brokers' Service", lambda: request("GET", f"{url}/health", tls=release.tls).checked())
    release.nodes["broker-pod"] = {"url": url}


def roll_back(release, host):
    """Only zone a has a pod, so the migration halts at zone b."""
    setup, command = host.setup(), [*EXECUTOR, "migrate", host.node]
    assert json.loads(run(*command, "--dry-run", "--json", env=release.env).stdout)["pod"] == "gamay-server-a-0"
    for flags, error in [
        ([], "must be claimed"),
        (["--dry-run", "--data-dir=/srv"], "is not the data directory"),
        (["--dry-run", "--unit=other"], "there is no service"),
    ]:
        assert error in run(*command, *flags, env=release.env, check=False).stderr, flags
    assert host.setup() == setup and not release.kubectl("get", "pv,pvc", "--selector=gamay/node-id").stdout

    halted = run(release.binary, *START, STEP, env=release.env, check=False, timeout=120)
    assert halted.returncode and "no pod waits for a server in zone b" in halted.stderr, halted
    assert release.node_in("gamay-server-a-0")["id"] == host.node

    # A rolling update waits for the migration. The brokers' Service is empty while its only pod restarts.
    service, broker = release.nodes["broker-pod"], release.uids("gamay/broker")
    release.nodes["broker-pod"] = release.nodes["broker"]
    release.values["pools"]["broker"]["flags"] = {"queries-max": 32}
    release.apply()
    release.await_event("a deploy")
    assert release.uids("gamay/broker") == broker
    release.gamay("migrate", "rollback", STEP)
    wait("the broker's update", lambda: release.uids("gamay/broker") != broker)
    release.await_health()
    release.nodes["broker-pod"] = service
    assert host.setup() == setup, (host.setup(), setup)
    assert release.members()[host.node]["hostId"] == host.address


def check_migrated(release, servers, segments):
    for zone, host in servers.items():
        pod = f"gamay-server-{zone}-0"
        node, worker = release.node_in(pod), release.worker(pod)
        assert (node["id"], node["hostId"], node["weight"]) == (host.node, host.name, 150), node
        assert node["onlineReplicas"] == node["assignedReplicas"] == 25, node
        assert downloaded(release, worker.address) == 0 and worker.restarts == 0
        assert host.segments() == segments[zone] and (host.srv / "masked").exists()
    print("     3 servers run in pods with their 25 segments each, and downloaded 0 bytes", flush=True)


def repeat_and_undo(release, host):
    """A repeated step restarts the pod, and a finished migration is undone by another."""
    pod, start = "gamay-server-c-0", [*START, f"--instances={host.node}"]
    uid = release.uids()[pod]
    release.gamay(*start, STEP)
    assert release.uids()[pod] != uid and release.node_in(pod)["id"] == host.node
    release.gamay(*start, STEP.replace("{action}", "rollback"))
    assert downloaded(release, host.address) == 0


def silent_controllers(release):
    """Asked one after another, the silent ones would take at least two seconds each."""
    operators, existing = release.pods("gamay/operator").keys(), release.values["existingCluster"]
    with contextlib.ExitStack() as stack:
        silent = [stack.enter_context(socket.create_server((GATEWAY, 0))) for _ in range(4)]
        existing["controllers"][:0] = [f"https://{GATEWAY}:{server.getsockname()[1]}" for server in silent]
        release.apply()
        wait("the new operator", lambda: not operators & release.pods("gamay/operator").keys())
        release.await_health()
        started = time.monotonic()
        release.kubectl("delete", "pod", "gamay-server-a-0", "--dry-run=server")
        assert time.monotonic() - started < 2 * len(silent)


def prove(kubelet):
    release = Release(kubelet, "metal", {})
    first = Host(kubelet, "general-a", "--roles=controller,broker", "--zone=a")
    token = (first.data / "admin.token").read_text().strip()
    release.log_in((first.data / "tls/ca.pem").read_text(), token, first.address, first.address)
    servers = {}
    for zone in "abc":
        token = release.gamay("cluster", "token", "--roles=server", f"--zone={zone}").strip()
        # The pod inherits the weight, and would not start with the host's path.
        flags = [f"--join={token}", "--weight=150", "--query-log=/srv/gamay/queries"]
        servers[zone] = Host(kubelet, f"storage-{zone}", *flags)
    release.await_health()

    with Load(release, writes=False) as load:
        with load.step("join"):
            join_pods(release, first)
        segments = {zone: host.segments() for zone, host in servers.items()}
        assert all(segments[zone] and downloaded(release, host.address) for zone, host in servers.items())
        setup = servers["c"].setup()
        with load.step("rollback"):
            roll_back(release, servers["a"])
        with load.step("migrate"):
            release.values["pools"]["server"]["replicasPerZone"] = 1
            release.apply()
            claims = f"{release.path}/persistentvolumeclaims"
            wait("the volume claims", lambda: len(release.api.call("GET", claims)["items"]) == 4)
            release.gamay(*START, STEP)
            release.await_pods()
        check_migrated(release, servers, segments)
        with load.step("repeat_and_undo"):
            repeat_and_undo(release, servers["c"])
        assert servers["c"].setup() == setup
    silent_controllers(release)
