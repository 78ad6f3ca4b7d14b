"""Faults under checked load, on 3 controllers, 2 brokers and 6 servers in 3 zones.

`test_short_form` is part of `make test`. Running this file, as `make test-cluster` does, injects every fault.
"""

import argparse
import os
import random
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from signal import SIGCONT, SIGKILL, SIGSTOP

from harness import Hosts, Playground, SeaweedFS, wait_for

from system.cluster.checked_load import CheckedLoad

DOWNLOAD_RATE = "gamay.server.download.bytesPerSecond"


def await_election(cluster, old):
    started, witness = time.monotonic(), next(name for name in cluster.named("controller") if name != old)
    wait_for("a new leader", lambda: cluster.leader(witness) not in (None, old))
    print(f"     new leader after {time.monotonic() - started:.2f} s", flush=True)


def outage(load, names, signal):
    cluster = load.cluster
    with load.fault(f"{signal.name} {', '.join(names)}"):
        leader = cluster.leader()
        load.avoid(names)
        cluster.signal(names, signal)
        if leader in names:
            await_election(cluster, leader)
        load.endure()
        if signal == SIGSTOP:
            cluster.signal(names, SIGCONT)
        else:
            cluster.start(names)


def zone_of_leader(cluster):
    zone = cluster.nodes[wait_for("a leader", cluster.leader)]["zone"]
    return [name for name, node in cluster.nodes.items() if node["zone"] == zone]


def restarts_without_controllers(load):
    cluster, controllers = load.cluster, load.cluster.named("controller")
    with load.fault("all controllers down, a server and a broker restart"):
        load.avoid([*controllers, "broker-1"])
        cluster.signal([*controllers, "broker-1", "server-1"], SIGKILL)
        cluster.start(["server-1", "broker-1"])
        load.dead = set(controllers)
        # With the other zones gone, the restarted server has to answer.
        others = [name for name in cluster.named("server") if cluster.nodes[name]["zone"] != "a"]
        cluster.signal(others, SIGKILL)
        load.endure(writable=False)
        cluster.start(others + controllers)


def replace_with_a_server_killed(load):
    cluster = load.cluster

    def files():
        return sum(path.stat().st_size > 0 for path in cluster.folder.glob("server-2/deepstore/*/3/*/*"))

    with load.fault("server killed during an atomic replace"), ThreadPoolExecutor() as pool:
        cluster.request("controller-1", "/cluster/configs", {DOWNLOAD_RATE: 20_000})
        before, replacing = files(), pool.submit(load.replace)
        wait_for("the server to load part of the new version", lambda: files() > before)
        assert not replacing.done()
        cluster.signal(["server-2"], SIGKILL)
        cluster.request("controller-1", f"/cluster/configs/{DOWNLOAD_RATE}", method="DELETE")
        replacing.result()
        load.endure()
        cluster.start(["server-2"])


def flipped_byte_in_a_raft_log(load):
    cluster = load.cluster
    victim = wait_for("a leader", cluster.leader)
    with load.fault("flipped byte in a Raft log"):
        load.avoid([victim])
        cluster.manage("stop", victim)
        with max(cluster.folder.glob(f"{victim}/catalog/raft-log-*")).open("r+b") as log:
            os.pwrite(log.fileno(), bytes([os.pread(log.fileno(), 1, 20)[0] ^ 1]), 20)
        cluster.start([victim])
        assert "damaged" in (cluster.folder / f"{victim}.log").read_text()
        load.endure()
        wait_for("the controller to heal", lambda: load.write(victim))
    # The quorum now depends on the healed log.
    outage(load, [next(name for name in cluster.named("controller") if name != victim)], SIGKILL)


def rolling_restart(load):
    with load.fault("SIGTERM and restart of each server"):
        for server in load.cluster.named("server"):
            load.cluster.manage("restart", server)
        load.endure()


def test_short_form(args):
    # With the third broker, most brokers and servers survive the last fault. A minority flags its results.
    shape = {"controller": 3, "broker": 3, "server": 6}
    with Playground(args.gamay, shape=shape) as cluster, CheckedLoad(cluster) as load:
        outage(load, zone_of_leader(cluster), SIGKILL)
        outage(load, ["server-3"], SIGSTOP)
        replace_with_a_server_killed(load)
        restarts_without_controllers(load)


def processes(args):
    with Playground(args.gamay) as cluster, CheckedLoad(cluster) as load:
        for signal in (SIGKILL, SIGSTOP):
            outage(load, [wait_for("a leader", cluster.leader)], signal)
            outage(load, ["server-5"], signal)
            outage(load, ["broker-2"], signal)
        flipped_byte_in_a_raft_log(load)
        rolling_restart(load)


def refused(write, reason):
    try:
        write()
    except OSError as error:
        assert "503" in str(error) and reason in str(error), error
    else:
        raise AssertionError("the write was acknowledged")


def deep_store(args):
    s3 = SeaweedFS(args.weed)
    try:
        s3.start()
        with Playground(args.gamay, ["--deep-store=s3://gamay/a/b"], s3.env) as cluster, CheckedLoad(cluster) as load:
            assert s3.s3("GET", "gamay").count("<Key>a/b/") >= 25
            with load.fault("S3 outage, and a server loses its segments"):
                s3.kill()
                refused(lambda: load.write("controller-1"), "deep store")
                cluster.manage("stop", "server-1")
                for folder in ("deepstore", "segments"):
                    os.rename(cluster.folder / "server-1" / folder, cluster.folder / f"lost-{folder}")
                cluster.start(["server-1"])
                wait_for("downloads from peers", lambda: cluster.request("server-1", "/health/readiness"))
                load.endure(writable=False)
                s3.start()
                load.endure()
    finally:
        s3.kill()


def answers_until_flagged(load, broker):
    """A broker that is cut off with a minority gives correct results, and then says that it may be out of date."""
    rng, deadline = random.Random(0), time.monotonic() + 30
    while time.monotonic() < deadline:
        sql, correct = load.draw(rng)
        try:
            assert load.rows(broker, sql) in correct(), f"wrong result from {broker}: {sql}"
        except OSError as error:
            assert "out of date" in str(error), error
            return
        time.sleep(0.01)
    raise AssertionError(f"{broker} never flagged its results")


def partitions(args):
    if not args.isolated:
        module = "system.cluster.cluster_faults"
        command = [sys.executable, "-m", module, "--gamay", args.gamay, "--isolated", "partitions"]
        subprocess.run(["unshare", "--net", *(["--map-root-user"] if os.geteuid() else []), *command], check=True)
        return
    with Hosts(args.gamay) as cluster, CheckedLoad(cluster) as load:
        # The first leader's zone has a broker.
        for whole_zone in (True, False):
            leader = wait_for("a leader", cluster.leader)
            names = zone_of_leader(cluster) if whole_zone else [leader]
            brokers = [name for name in names if name in cluster.named("broker")]
            with load.fault(f"{', '.join(names)} partitioned"), ThreadPoolExecutor() as pool:
                load.avoid([leader, *brokers])
                cluster.partition(names, cut=True)
                cut_off = [pool.submit(answers_until_flagged, load, broker) for broker in brokers]
                await_election(cluster, leader)
                refused(lambda leader=leader: load.write(leader), "quorum")
                load.endure()
                for check in cut_off:
                    check.result()
                cluster.partition(names, cut=False)


if __name__ == "__main__":
    groups = {"short": test_short_form, "processes": processes, "deep-store": deep_store, "partitions": partitions}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--gamay", required=True, type=os.path.abspath)
    parser.add_argument("--weed", type=os.path.abspath, help="the SeaweedFS binary")
    parser.add_argument("--isolated", action="store_true", help=argparse.SUPPRESS)
    parser.add_argument("groups", nargs="*", default=list(groups), help=", ".join(groups))
    arguments = parser.parse_args()
    for group in arguments.groups:
        groups[group](arguments)
    if not arguments.isolated:
        print(f"{len(arguments.groups)} passed, 0 failed")
