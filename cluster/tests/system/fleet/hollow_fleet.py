"""Real controllers with a fleet of hollow brokers and servers, and one tenant of real nodes.

`make test-hollow` runs it at full size and prints its measurements. `make test` runs a small fleet.
"""

import argparse
import contextlib
import json
import os
import random
import re
import shlex
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from harness import Cluster, Process, wait_for

# The fourth becomes an observer.
CONTROLLER_ZONES = "abca"
PORTS = {"controller": 9000, "broker": 8099, "server": 8097}
BULK_PORT = 8096
PUSH = "/ingestFromFile?batchConfigMapStr=%7B%22inputFormat%22:%22csv%22%7D&tableNameWithType="
REPLICATION, REAL_ROWS = 3, 1000
# A tenant needs two brokers to be migrated. The later ones have one, because brokers poll far more often than servers.
FIRST_BROKERS, LATER_BROKERS = 2, 1
MEASURED_SERVER = "server-1"
TESTS = Path(__file__).parents[2]


def ask_hollow(path, request):
    with socket.socket(socket.AF_UNIX) as connection:
        connection.connect(str(path))
        connection.sendall(json.dumps(request).encode() + b"\n")
        response = json.loads(connection.makefile().readline())
    assert "error" not in response, response
    return response


def restart_hollow(path, host):
    """No process exits, so the ports are free only once the old connections have drained."""

    def has_started():
        try:
            return ask_hollow(path, {"start": host})
        except AssertionError as error:
            if "Address already in use" not in str(error):
                raise
            print(error, file=sys.stderr)
            return False

    ask_hollow(path, {"stop": host})
    wait_for(f"the ports of {host}", has_started, 60, (), 1)


def nft(rules):
    return subprocess.run(["nft", "-j", rules], check=True, capture_output=True, text=True).stdout


class HollowFleet(Cluster):
    """Every node of zone number N has an address in 127.N.0.0/16. The caller is in a network namespace of its own."""

    def __init__(self, options):
        super().__init__(options.gamay, folder=options.out)
        self.options, self.processes, self.started = options, {}, time.monotonic()
        self.socket = Path(self.cleanup.enter_context(tempfile.TemporaryDirectory(dir="/dev/shm"))) / "socket"
        self.nodes_total = self.segments_total = 0
        self.results = {}

    def up(self):
        (self.folder / "deep-store").mkdir()
        for number, zone in enumerate(CONTROLLER_ZONES, 1):
            self.add(f"controller-{number}", zone)
        self.await_health()
        lease = f"{self.options.lease}s"
        self.call("/cluster/configs", {"controller.catalog.subscriptions": "true", "controller.lease.duration": lease})
        for name, zone in [("broker-1", "a"), ("server-1", "a"), ("server-2", "b"), ("server-3", "c")]:
            self.add(name, zone)
        command = [
            self.options.hollow,
            "--controller-dir",
            self.folder / "controller-1",
            "--socket",
            self.socket,
        ]
        hollow = Process(self.folder / "hollow.log").launch(
            command, env={**self.env, "TMPDIR": str(self.socket.parent)}
        )
        self.processes["hollow"] = hollow
        hollow.wait_until(self.socket.exists)

    def down(self):
        for process in self.processes.values():
            process.kill()

    def add(self, name, zone):
        role, address = name.partition("-")[0], f"127.{'abc'.index(zone) + 1}.255.{len(self.nodes) + 1}"
        flags = ["--roles", role, "--zone", zone]
        if self.nodes:
            flags = ["--join", self.gamay("cluster", "token", *flags).strip()]
        else:
            flags += ["--deep-store", f"file://{self.folder}/deep-store"]
        instance = f"{role.title()}_{address}_{PORTS[role]}"
        self.nodes[name] = {
            "url": f"http://{address}:{PORTS[role]}",
            "zone": zone,
            "address": address,
            "instance": instance,
        }
        self.launch(name, *flags)

    def launch(self, name, *flags):
        command = [self.binary, "start", "--data-dir", self.folder / name, "--listen", self.nodes[name]["address"]]
        log = self.folder / f"{name}.{time.monotonic() - self.started:.0f}.log"
        self.processes[name] = Process(log).launch([*command, "--shards=1", *flags], env=self.env)
        self.processes[name].wait_for_output(r"(?m)^ready$", 300)
        self.env["GAMAY_CONTROLLER"] = ",".join(self.nodes[name]["url"] for name in self.controllers())

    def controllers(self):
        return [name for name in self.named("controller") if self.processes[name].process.poll() is None]

    def call(self, path, body=None, method=None, timeout=120):
        return self.request(self.controllers()[-1], path, body, method, timeout)

    def hollow(self, request):
        return ask_hollow(self.socket, request)

    def record(self, what, **values):
        self.results[what] = values
        print(f"{time.monotonic() - self.started:5.0f} s  {what}: {json.dumps(values)}", flush=True)

    def recorded_down(self):
        """How often each node has been recorded as down."""
        logs = [log.read_text() for log in self.folder.glob("controller-*.log")]
        return Counter(node for log in logs for node in re.findall(r"node=(\S+) up=false", log))

    def timed_wait(self, what, condition, pause=1):
        started = time.monotonic()
        wait_for(what, condition, self.options.patience, (OSError, AssertionError), pause)
        return round(time.monotonic() - started, 1)

    def await_healthy(self):
        def is_healthy():
            status = self.call("/cluster/status")
            states = {node["state"] for node in status["nodes"]}
            problems = [node["problems"] for node in status["nodes"] if node["problems"]][:2]
            assert status["healthy"], (states, problems, status["missingReplicas"])
            assert not status["misplacedReplicas"], status["misplacedReplicas"]
            return status

        self.timed_wait("a healthy cluster", is_healthy, pause=3)

    def await_served(self):
        self.timed_wait(
            "every broker to know a replica of each segment", lambda: not self.hollow("unserved")["unserved"]
        )

    def usage(self, seconds):
        """Percent of a core and resident MiB by process, and the bytes a second to and from one real server."""

        def ticks(process):
            fields = Path(f"/proc/{process.process.pid}/stat").read_text().rpartition(")")[2].split()
            return int(fields[11]) + int(fields[12]), int(fields[21])

        address = self.nodes[MEASURED_SERVER]["address"]
        match = "meta l4proto udp counter"
        nft(
            f"table ip usage {{ chain input {{ type filter hook input priority 0; "
            f"ip saddr {address} {match}; ip daddr {address} {match}; }}; }}"
        )
        before = {name: ticks(process)[0] for name, process in self.processes.items()}
        time.sleep(seconds)
        after = {name: ticks(process) for name, process in self.processes.items()}
        rules = [item["rule"] for item in json.loads(nft("list table ip usage"))["nftables"] if "rule" in item]
        nft("delete table ip usage")
        tick_percent, page_mib = 100 / os.sysconf("SC_CLK_TCK") / seconds, os.sysconf("SC_PAGESIZE") / 2**20
        return {
            "cpuPercent": {name: round((now[0] - before[name]) * tick_percent, 2) for name, now in after.items()},
            "residentMib": {name: round(now[1] * page_mib, 1) for name, now in after.items()},
            "serverBytesPerSecond": round(sum(rule["expr"][-1]["counter"]["bytes"] for rule in rules) / seconds),
        }


class RealTenant:
    """Queries the real broker. No query is repeated, and none may fail."""

    def __init__(self, fleet):
        self.fleet, self.queries, self.failures = fleet, 0, []
        (fleet.folder / "rows.csv").write_text("id\n" + "".join(f"{row}\n" for row in range(REAL_ROWS)))
        config = {"tableName": "real", "tableType": "OFFLINE", "segmentsConfig": {"replication": REPLICATION}}
        (fleet.folder / "real.json").write_text(json.dumps(config))
        fleet.gamay("ingest", "rows.csv", "--table=real", "--table-config=real.json", "--rows-per-segment=100")

    @contextlib.contextmanager
    def queried(self):
        done = threading.Event()

        def run():
            while not done.wait(0.2):
                try:
                    response = self.fleet.request("broker-1", "/query", {"sql": "SELECT sum(id) FROM real"})
                    assert not response["exceptions"], response["exceptions"]
                    assert response["resultTable"]["rows"] == [[sum(range(REAL_ROWS))]], response
                except (OSError, AssertionError) as error:
                    self.failures.append(str(error))
                self.queries += 1

        with ThreadPoolExecutor() as pool:
            running = pool.submit(run)
            try:
                yield
            finally:
                done.set()
        running.result()
        assert not self.failures, (len(self.failures), self.failures[:3])


def grow(fleet, tenants, brokers):
    """Adds this many of the tenants, with their share of the servers, tables and segments."""
    options, routed, started = fleet.options, fleet.hollow("unserved")["segments"], time.monotonic()
    servers = options.servers // options.tenants
    status = fleet.hollow({"addTenants": {"tenants": tenants, "servers": servers, "brokers": brokers}})
    joined, fleet.nodes_total = time.monotonic(), status["running"]
    tables, segments = (total * tenants // options.tenants for total in (options.tables, options.segments))
    fleet.hollow({"addTables": {"tables": tables, "segments": segments}})
    fleet.segments_total += segments
    replicas = REPLICATION * fleet.segments_total
    fleet.timed_wait("every replica", lambda: fleet.hollow("status")["loadedReplicas"] == replicas)
    loaded = time.monotonic()
    fleet.await_served()
    fleet.await_healthy()
    assert fleet.hollow("unserved")["segments"] == routed + brokers * segments
    assert fleet.hollow("status")["mostTables"] == -(-tables // tenants)
    seconds = {"joinSeconds": round(joined - started, 1), "loadSeconds": round(loaded - joined, 1)}
    fleet.record(f"grown to {fleet.nodes_total} hollow nodes", segments=fleet.segments_total, **seconds)


def measure_idle(fleet):
    # Until connections of the load have closed, and the real broker has stopped probing.
    time.sleep(fleet.options.idle_seconds)
    fleet.record(f"idle with {fleet.nodes_total} hollow nodes", **fleet.usage(fleet.options.idle_seconds))


def push(fleet, pushes, tenants):
    """Real files through the REST API, into the tables of the first hollow tenants."""
    options, rng = fleet.options, random.Random(fleet.segments_total)
    tables = [
        f"tenant{tenant}_table{number}"
        for tenant in range(tenants)
        for number in range(options.tables // options.tenants)
    ]
    fleet.hollow("delays")

    def one(table):
        started = time.monotonic()
        fleet.call(f"{PUSH}{table}_OFFLINE", f"id\n{fleet.segments_total}\n".encode())
        return round(1000 * (time.monotonic() - started))

    with ThreadPoolExecutor(2) as pool:
        took = sorted(pool.map(one, rng.sample(tables, min(pushes, len(tables)))))
    fleet.segments_total += len(took)
    fleet.await_served()
    delays = sorted(fleet.hollow("delays")["delaysMs"])
    return {
        "pushes": len(took),
        "pushMs": percentiles(took),
        "samples": len(delays),
        "reachesBrokerMs": percentiles(delays),
    }


def percentiles(ordered):
    return {name: ordered[int(share * (len(ordered) - 1))] for name, share in (("p50", 0.5), ("p99", 0.99), ("max", 1))}


def lose_observer(fleet):
    """It stalls, and later restarts. Each time all nodes connect to the voters, and none may miss its lease."""
    observer, lease = fleet.controllers()[-1], fleet.options.lease
    before = fleet.recorded_down()
    fleet.processes[observer].process.send_signal(signal.SIGSTOP)
    time.sleep(lease * 0.55)
    fleet.processes[observer].process.send_signal(signal.SIGCONT)
    time.sleep(lease * 1.5)
    assert fleet.recorded_down() == before, f"{len(fleet.recorded_down() - before)} nodes were recorded as down"

    stopped = time.monotonic()
    fleet.processes[observer].terminate()
    fleet.launch(observer)
    restart = time.monotonic() - stopped
    time.sleep(max(0, lease * 1.25 - restart))
    down = len(fleet.recorded_down() - before)
    # The observer itself may take longer than its lease.
    assert down <= (restart > lease * 0.9), f"{down} nodes were recorded as down"
    fleet.await_healthy()
    fleet.record("observer stalled and restarted", recordedDown=down, restartSeconds=round(restart, 1))


def block_port(fleet):
    """The server keeps polling, so only a controller's check of its ports can find this."""
    address = fleet.nodes[MEASURED_SERVER]["address"]
    rule = f"ip daddr {address} udp dport {BULK_PORT} drop"
    nft(f"table ip port {{ chain input {{ type filter hook input priority 0; {rule}; }}; }}")

    def is_reported():
        (found,) = (of for of in fleet.call("/cluster/status")["nodes"] if f"_{address}_" in of["instance"])
        return "bulk port" in json.dumps(found["problems"])

    fleet.record("bulk port blocked", reportedSeconds=fleet.timed_wait("the blocked port", is_reported))
    nft("delete table ip port")
    fleet.await_healthy()


def replace_leader(fleet):
    leader = fleet.leader(fleet.controllers()[-1])
    fleet.processes[leader].kill()
    seconds = fleet.timed_wait("a change", lambda: set_marker(fleet), pause=0.1)
    followed = fleet.timed_wait("all nodes", lambda: fleet.hollow("status")["withLeader"] == fleet.nodes_total)
    started = time.monotonic()
    fleet.launch(leader)
    restart = round(time.monotonic() - started, 1)
    fleet.await_healthy()
    fleet.record(
        "leader killed", firstChangeSeconds=seconds, allFollowSeconds=seconds + followed, restartSeconds=restart
    )


def set_marker(fleet):
    return fleet.call("/schemas", {"schemaName": "marker", "dimensionFieldSpecs": [{"name": "a", "dataType": "INT"}]})


def lose_zone(fleet, zone, tenants):
    """Its packets are dropped first, so that no node says goodbye. The first `tenants` keep a broker."""
    network = f"127.{'abc'.index(zone) + 1}.0.0/16"
    real = [name for name, node in fleet.nodes.items() if node["zone"] == zone]
    drop = "meta l4proto udp drop"
    nft(
        f"table ip zone {{ chain input {{ type filter hook input priority 0; "
        f"ip saddr {network} {drop}; ip daddr {network} {drop}; }}; }}"
    )
    started = time.monotonic()
    for name in real:
        fleet.processes[name].kill()
    fleet.hollow({"stop": zone})

    def is_noticed():
        nodes = fleet.call("/cluster/status")["nodes"]
        wrong = [
            (node["instance"], node["state"])
            for node in nodes
            if node["state"] != ("down" if node["zone"] == zone else "up")
        ]
        assert not wrong, (len(wrong), wrong[:3])
        return True

    fleet.timed_wait("exactly the zone to be down", is_noticed, pause=2)
    noticed = round(time.monotonic() - started, 1)
    assert len(fleet.recorded_down()) >= fleet.nodes_total // 3
    assert not any(table["unavailableSegments"] for table in fleet.call("/cluster/status")["tables"])
    pushed = push(fleet, fleet.options.pushes // 10, tenants)

    nft("delete table ip zone")
    started = time.monotonic()
    for name in real:
        fleet.launch(name)
    fleet.hollow({"start": zone})
    fleet.await_healthy()
    fleet.record(
        f"zone {zone} lost", noticedSeconds=noticed, **pushed, healedSeconds=round(time.monotonic() - started, 1)
    )


def migrate(fleet, tenant):
    restart = shlex.join([sys.executable, "-m", __spec__.name, "--restart", str(fleet.socket)])
    fleet.env["PYTHONPATH"] = str(TESTS)
    started, flags = (
        time.monotonic(),
        ["--mode=in-place", f"--tenants={tenant}", "--observe-seconds=1", "--parallel=16"],
    )
    with (fleet.folder / "migration.log").open("w") as log:
        command = [fleet.binary, "migrate", "start", *flags, f"--exec={restart} {{hostId}}"]
        subprocess.run(command, env=fleet.env, stdout=log, stderr=log, check=True, timeout=3 * fleet.options.patience)
    status = json.loads(fleet.gamay("migrate", "status", "--json"))
    hosts = fleet.options.servers // fleet.options.tenants + FIRST_BROKERS
    assert (status["status"], status["done"]) == ("DONE", hosts), status
    seconds = round(time.monotonic() - started, 1)
    fleet.await_healthy()
    fleet.await_served()
    fleet.record(f"{tenant} migrated in place", hosts=hosts, seconds=seconds)


def run(options):
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    with HollowFleet(options) as fleet:
        real, tenth = RealTenant(fleet), max(1, options.tenants // 10)
        for tenants, brokers in ((tenth, FIRST_BROKERS), (options.tenants - tenth, LATER_BROKERS)):
            with real.queried():
                grow(fleet, tenants, brokers)
            if options.idle_seconds:
                measure_idle(fleet)
        with real.queried():
            fleet.record("pushes", **push(fleet, options.pushes, options.tenants))
            # The checks take ten minutes to come round in the full fleet.
            if options.servers <= 100:
                block_port(fleet)
            replace_leader(fleet)
            lose_zone(fleet, "c", tenth)
            migrate(fleet, "tenant0")
            # A shorter lease leaves a busy machine no time to spare.
            if options.lease >= 20:
                lose_observer(fleet)
        started = time.monotonic()
        fleet.call("/cluster/status")
        fleet.record("end", realQueries=real.queries, failed=0, statusSeconds=round(time.monotonic() - started, 1))


def isolated(arguments):
    """The command that runs this module in namespaces, so that its firewall rules and processes end with it."""
    namespaces = ["--net", "--mount-proc", "--pid", "--kill-child", *(["--map-root-user"] if os.geteuid() else [])]
    return ["unshare", *namespaces, sys.executable, "-m", "system.fleet.hollow_fleet", *arguments, "--isolated"]


def main():
    if sys.argv[1:2] == ["--restart"]:
        restart_hollow(*sys.argv[2:])
        return
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--gamay", required=True, type=os.path.abspath)
    parser.add_argument("--hollow", required=True, type=os.path.abspath, help="the gamay-hollow binary")
    parser.add_argument("--out", type=os.path.abspath, help="a new folder to keep the data and logs in")
    sizes = {"servers": 5000, "tenants": 200, "tables": 4500, "segments": 1_000_000, "pushes": 300}
    for name, default in (sizes | {"lease": 40, "idle-seconds": 30, "patience": 600}).items():
        parser.add_argument(f"--{name}", type=int, default=default, help=f"default: {default}")
    parser.add_argument("--isolated", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.isolated:
        run(options)
    else:
        env = {**os.environ, "PATH": os.environ["PATH"] + ":/usr/sbin"}
        sys.exit(subprocess.run(isolated(sys.argv[1:]), env=env, check=False).returncode)


def test_a_small_hollow_fleet(args):
    if subprocess.run([*isolated([])[:-4], "true"], capture_output=True, check=False).returncode:
        return "it needs root or user namespaces"
    # More servers than one round of port checks takes.
    sizes = ["--servers=36", "--tenants=4", "--tables=8", "--segments=300", "--pushes=10", "--idle-seconds=0"]
    binaries = [f"--gamay={args.gamay}", f"--hollow={Path(args.gamay).with_name('gamay-hollow')}"]
    command = [sys.executable, "-m", "system.fleet.hollow_fleet", *binaries, *sizes, "--lease=5", "--patience=90"]
    done = subprocess.run(command, cwd=TESTS, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return None


if __name__ == "__main__":
    main()
