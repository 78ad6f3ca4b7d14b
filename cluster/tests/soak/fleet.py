"""An operator's work on the fleet, in the form of faults: each starts it, yields, and checks its outcome."""

import collections
import contextlib
import json
import math
import re
import shlex
import signal
import threading
import time

from harness import request, wait_for

from soak.nodes import REQUEST_ERRORS, SERVER_TAGS

JOB_SECONDS = 120
FINISHED = ("DONE", "FAILED", "CANCELLED", "HALTED")


def stop(node):
    node.signal(signal.SIGTERM)
    wait_for(f"{node} to stop after SIGTERM", lambda: node.exit_code() is not None, 60)


def patiently(what, action):
    """Other faults have only just ended."""
    wait_for(what, lambda: action() or True, JOB_SECONDS, REQUEST_ERRORS, pause=1)


def end_claims(cluster):
    def end():
        for claim in json.loads(cluster.administer("maintenance", "list", "--json"))["claims"]:
            cluster.administer("maintenance", "end", *(node["instance"] for node in claim["instances"]))

    patiently("the claims to end", end)


def set_tags(cluster, node, tags):
    def retag():
        entry, controller = cluster.registration(node), cluster.having("controller")[0]
        path = f"/instances/{entry['instance']}/updateTags?tags={tags}"
        request("PUT", controller.url("controller") + path, timeout=20).checked()

    patiently(f"new tags on {node}", retag)


@contextlib.contextmanager
def outside_tenant(cluster, node, count):
    """Moves a server to another tenant. Afterwards rebalances until none of the replicas is on it."""
    refusals, fewest = collections.deque(maxlen=5), math.inf

    def start_rebalance(*busy):
        # One table that a writer is rebalancing gets the whole tenant refused. The next attempt includes it again.
        excluded = ["-o", f"excludeTables={','.join(busy)}"] if busy else []
        try:
            cluster.administer("rebalance", "--tenant=DefaultTenant", *excluded)
            count(f"tenant rebalance accepted{' without the tables of other jobs' * bool(busy)}")
        except REQUEST_ERRORS as error:
            refusals.append(str(error))
            table = re.search(r"job rebalance-\d+ is moving table `(\w+)`", str(error))
            if table and table[1] not in busy:
                start_rebalance(*busy, table[1])

    def describe():
        jobs = cluster.administer("jobs", "list").splitlines()
        running = [job for job in jobs if "RUNNING" in job.upper()]
        return f"the replicas to leave {node}, with the jobs {running} and the last refusals {list(refusals)}"

    def has_fewer():
        nonlocal fewest
        replicas = cluster.registration(node)["assignedReplicas"]
        if replicas:
            start_rebalance()
        before, fewest = fewest, min(fewest, replicas)
        return fewest < before

    set_tags(cluster, node, "spare_OFFLINE")
    start_rebalance()
    yield
    # The tables grow, and moves back off on a busy machine, so the deadline is for each step of progress.
    while fewest:
        time.sleep(1)
        wait_for(describe, has_fewer, JOB_SECONDS, REQUEST_ERRORS, pause=3)
    set_tags(cluster, node, SERVER_TAGS)


@contextlib.contextmanager
def migrated(cluster, node, count):
    """Migrates one host in place. Other faults may halt the job, but it must not be done without a restart."""
    asked, first, done = cluster.folder / "restart", node.process, threading.Event()
    may_stop = shlex.join([cluster.binary, "migrate", "may-stop", "--wait"])
    step = shlex.join(["sh", "-c", f"{may_stop} && touch {asked} && while [ -e {asked} ]; do sleep 0.1; done"])

    def restart():
        while not done.wait(0.1):
            if asked.exists():
                stop(node)
                node.start()
                asked.unlink()

    def work():
        while not done.wait(1):
            with contextlib.suppress(*REQUEST_ERRORS):
                cluster.command(cluster.having("controller"), "migrate", "work", f"--exec={step}", timeout=JOB_SECONDS)

    def outcome():
        status = json.loads(cluster.administer("migrate", "status", "--json"))["status"]
        return status if status in FINISHED else None

    cluster.administer("migrate", "start", "--mode=in-place", f"--instances={node}", "--observe-seconds=0")
    threads = [threading.Thread(target=target, daemon=True) for target in (restart, work)]
    for thread in threads:
        thread.start()
    try:
        yield
        status = wait_for("the migration to end", outcome, JOB_SECONDS, REQUEST_ERRORS, pause=1)
        count(f"migration {status}")
        assert status != "DONE" or node.process is not first, f"the migration is done, but {node} was not restarted"
        if status == "HALTED":
            patiently("a cancellation", lambda: cluster.administer("migrate", "cancel", "--force"))
            wait_for("the cancellation", lambda: outcome() == "CANCELLED", JOB_SECONDS, REQUEST_ERRORS, pause=1)
    finally:
        done.set()
    for thread in threads:
        thread.join()
