"""Fleet operations under checked queries, pushes and Kafka ingestion, with the leader killed during each.

`make test-fleet` runs all steps on 3 controllers, 2 brokers and 6 servers in 3 zones; ARGS="grow shrink" selects some.
"""

import argparse
import collections
import contextlib
import os
import time
from concurrent.futures import ThreadPoolExecutor
from signal import SIGKILL

from harness import wait_for

from system.fleet.fleet_load import Fleet, FleetLoad
from system.streams.kafka_fixture import shared_kafka

CLEAN_WAVES = 20


def with_leader_killed(fleet, *command, when=lambda job: True):
    """Runs a command that waits for its job, and kills the leader once the job is under way."""

    def leader_of_running_job():
        status = fleet.call("/cluster/status")
        assert not running.done(), f"the job ended before the leader was killed: {running.result()}"
        return any(map(when, status["jobs"])) and status["leader"]

    with ThreadPoolExecutor() as pool:
        running = pool.submit(fleet.json, *command)
        instance = wait_for("the job to be under way", leader_of_running_job, 240)
        fleet.manage("status")
        [leader] = [name for name, node in fleet.nodes.items() if node["instance"] == instance]
        witness = [name for name in fleet.named("controller") if name != leader][-1]
        fleet.signal([leader], SIGKILL)
        wait_for("a new leader", lambda: fleet.leader(witness) not in (None, leader))
        fleet.start([leader])
        job = running.result()
    fleet.manage("status")
    return job


def rebalance(fleet):
    command = ["rebalance", "--tenant=DefaultTenant", "--wait", "-o", "degreeOfParallelism=5"]
    with_leader_killed(fleet, *command, when=lambda job: job["total"] > 0)


def replicas(fleet, table):
    states = fleet.call(f"/tables/{table}/idealstate")
    return list((states.get("OFFLINE") or states["REALTIME"]).values())


def segments_per_server(fleet):
    return list(collections.Counter(server for servers in replicas(fleet, "fixed") for server in servers).values())


def grow(fleet):
    for zone in "abc":
        fleet.manage("add", "--role=server", "--zone", zone)
    rebalance(fleet)
    assert segments_per_server(fleet) == [4] * 9, segments_per_server(fleet)
    assert len({server for servers in replicas(fleet, "latest") for server in servers}) == 9


def shrink(fleet):
    if len(fleet.named("server")) == 6:
        grow(fleet)
    old = fleet.instances(*fleet.named("server")[:3])
    with_leader_killed(fleet, "decommission", *old, when=lambda job: job["total"] > len(old))
    assert segments_per_server(fleet) == [6] * 6, segments_per_server(fleet)
    assert len(fleet.named("server")) == 6
    assert not set(old) & set(fleet.call("/instances")["instances"])


def replication(fleet):
    tables = {"fixed": "OFFLINE", "events": "REALTIME", "latest": "REALTIME"}
    for count in (2, 3):
        for table, kind in tables.items():
            config = fleet.call(f"/tables/{table}")[kind]
            config["segmentsConfig"]["replication"] = str(count)
            fleet.call(f"/tables/{table}", config, "PUT")
        # The leader follows a new replication at once, without a job.
        leader = wait_for("a leader", lambda: fleet.leader(fleet.named("controller")[0]))
        fleet.signal([leader], SIGKILL)
        fleet.start([leader])
        fleet.gamay("rebalance", "--tenant=DefaultTenant", "--wait", "-o", "degreeOfParallelism=5")
        assert {len(servers) for table in tables for servers in replicas(fleet, table)} == {count}


def segment_files(fleet):
    files = {}
    for path in (path for name in fleet.named("server") for path in (fleet.folder / name).glob("segments/*/*.seg")):
        with contextlib.suppress(FileNotFoundError):
            files |= {path: (path.stat().st_ino, path.stat().st_mtime_ns)} if path.is_file() else {}
    return files


def in_place(fleet):
    pids, files = {name: fleet.nodes[name]["pid"] for name in fleet.named("")}, segment_files(fleet)
    command = ["migrate", "start", "--mode=in-place", "--observe-seconds=1", "--exec", fleet.step("restart {instance}")]
    job = with_leader_killed(fleet, *command, when=lambda job: "Server_" in job["message"] and job["done"] > 6)
    assert [(host["phase"], host["attempts"]) for host in job["hosts"]] == [("done", 1)] * len(pids), job["hosts"]
    assert all(fleet.nodes[name]["pid"] not in (None, pid) for name, pid in pids.items())
    changed = files.items() - segment_files(fleet).items()
    assert len(files) >= 72 and not changed, changed
    print(f"     {len(pids)} nodes restarted in {job['wave']} waves; all {len(files)} segment files stayed in place")


def out_of_place(fleet):
    for role in ("broker", "controller"):
        old, add = fleet.named(role), fleet.step("add --role {role} --zone {zone}")
        command = ["migrate", "start", "--mode=out-of-place", "--roles", role, "--observe-seconds=1", "--exec", add]
        with_leader_killed(fleet, *command, when=lambda job: "is validating" in job["message"])
        assert len(fleet.named(role)) == len(old) and not set(old) & set(fleet.named(role)), fleet.nodes
        assert not set(fleet.instances(*old)) & set(fleet.call("/instances")["instances"])


def cold_brokers(fleet):
    """A broker calls every server until it has learnt that a query is small, which is no reason to halt."""
    restart = fleet.step("restart {instance}")
    job = fleet.json("migrate", "start", "--mode=in-place", "--roles=broker", "--observe-seconds=1", "--exec", restart)
    assert [host["phase"] for host in job["hosts"]] == ["done"] * 2, job["hosts"]
    fleet.manage("status")


def slowdown(fleet, observe):
    restart = fleet.step("restart {instance}")
    command = ["migrate", "start", "--mode=in-place", "--roles=server", observe]
    fleet.refusal(*command, "--exec", f"env GAMAY_SLOWDOWN_PERCENT=30 {restart}")
    job = fleet.json("migrate", "status")
    assert [host["phase"] for host in job["hosts"]] == ["failed"] + ["pending"] * 5, job["hosts"]
    assert job["status"] == "HALTED" and "latency check" in job["message"], job["message"]
    print(f"     {job['message']}")
    assert "1 rolled back" in fleet.gamay("migrate", "rollback", "--exec", restart)
    fleet.manage("status")


def clean_waves(fleet, observe):
    waves, halts, latency = 0, [], collections.Counter()
    while waves < CLEAN_WAVES:
        command = ["migrate", "start", "--mode=in-place", "--roles=server", observe]
        with contextlib.suppress(ChildProcessError):
            fleet.gamay(*command, "--exec", fleet.step("restart {instance}"))
        job = fleet.json("migrate", "status")
        waves += job["wave"]
        latency.update(c["outcome"] for host in job["hosts"] for c in host["checks"] if c["name"] == "latency")
        if job["status"] != "DONE":
            halts.append(job["message"])
            assert len(halts) <= 1, halts
            fleet.gamay("migrate", "cancel")
            wait_for("the cancellation", lambda: not fleet.call("/cluster/status")["jobs"])
    fleet.manage("status")
    print(f"     {len(halts)} of {waves} clean waves halted {halts}; latency checks: {dict(latency)}")
    assert latency["PASSED"] > latency.total() / 2, "most hosts had too little traffic to be judged"


STEPS = {
    step.__name__: step
    for step in (grow, shrink, replication, in_place, out_of_place, cold_brokers, clean_waves, slowdown)
}


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--gamay", required=True)
    parser.add_argument("steps", nargs="*", help=f"any of {', '.join(STEPS)} (default: all)")
    args = parser.parse_args()
    if unknown := set(args.steps) - set(STEPS):
        parser.error(f"unknown steps: {', '.join(unknown)}")
    with Fleet(os.path.abspath(args.gamay)) as fleet, FleetLoad(fleet, shared_kafka()) as load:
        for name in args.steps or STEPS:
            started = time.monotonic()
            with load.fault(name):
                if STEPS[name] in (slowdown, clean_waves):
                    with load.dashboard() as observe:
                        STEPS[name](fleet, observe)
                elif STEPS[name] is cold_brokers:
                    with load.many_plans():
                        cold_brokers(fleet)
                else:
                    STEPS[name](fleet)
                load.await_rows()
            print(f"ok   {name} ({time.monotonic() - started:.0f} s)", flush=True)
    print(f"{load.queries} queries, none failed or wrong; no row lost")


if __name__ == "__main__":
    main()
