"""Placement and rebalances on real processes, judged by where the replicas are afterwards."""

import collections
import json
import random
from signal import SIGKILL, SIGSTOP

import pytest
from harness import wait_for

from system.fleet.fleet_load import Fleet

RATE = "gamay.server.download.bytesPerSecond"
ROWS = 2400


class Site(Fleet):
    def load(self, table, segments, replication=1, **config):
        noise = random.Random(1)
        rows = "".join(f"{row},{row * segments // ROWS % 4},{noise.getrandbits(60)}\n" for row in range(ROWS))
        (self.folder / "rows.csv").write_text(f"id,k,noise\n{rows}")
        config |= {"tableName": table, "tableType": "OFFLINE", "segmentsConfig": {"replication": replication}}
        (self.folder / "table.json").write_text(json.dumps(config))
        flags = ["--table-config=table.json", f"--rows-per-segment={ROWS // segments}"]
        self.gamay("ingest", "rows.csv", "--table", table, *flags)

    def check(self, table):
        response = self.request("broker-1", "/query", {"sql": f"SELECT sum(id) FROM {table}"})
        assert not response["exceptions"] and response["resultTable"]["rows"] == [[sum(range(ROWS))]], response

    def placement(self, table):
        halves = self.call(f"/tables/{table}/idealstate")
        names = {node["instance"]: name for name, node in self.nodes.items()}
        segments = halves.get("OFFLINE") or halves["REALTIME"]
        return {segment: tuple(sorted(names[server] for server in servers)) for segment, servers in segments.items()}

    def loads(self, *tables):
        return collections.Counter(
            name for table in tables for names in self.placement(table).values() for name in names
        )

    def health(self, table):
        return next(entry for entry in self.call("/cluster/status")["tables"] if entry["table"].startswith(f"{table}_"))

    def grow(self, *zones):
        for zone in zones:
            self.manage("add", "--role=server", "--zone", zone)

    def retag(self, name, tags):
        self.call(f"/instances/{self.nodes[name]['instance']}/updateTags?tags={tags}", method="PUT")

    def start_slow_rebalance(self, table, *options):
        """Returns the job once a copy is under way."""
        self.call("/cluster/configs", {RATE: "2000"})
        job = self.json("rebalance", table, "-o", "batchSizePerServer=1", *options)["jobId"]
        wait_for("a copy", lambda: self.call(f"/rebalanceStatus/{job}")["progress"]["converging"])
        return job

    def finish(self, job):
        self.call("/cluster/configs", {RATE: "100000000"})
        return self.json("jobs", "wait", job)


@pytest.fixture
def site(args):
    with Site(args.gamay, shape={"controller": 1, "broker": 1, "server": 2}) as site:
        site.call("/cluster/configs", {"controller.rebalance.disk.utilization.threshold": "1"})
        yield site


def groups(selector=None, **shape):
    instances = {"replicaGroupPartitionConfig": {"replicaGroupBased": True, **shape}}
    return {
        "instanceAssignmentConfigMap": {"OFFLINE": instances | ({"partitionSelector": selector} if selector else {})}
    }


def test_done_means_that_nothing_is_misplaced(site):
    site.load("t", 12)
    site.grow("a")
    job = site.start_slow_rebalance("t")
    site.retag("server-3", "gold_OFFLINE")
    assert "no longer has the table's tag" in json.dumps(site.finish(job)["history"])
    assert site.loads("t") == {"server-1": 6, "server-2": 6}

    # This server receives nothing, so only the count at the end can notice its new tag.
    site.retag("server-3", "DefaultTenant_OFFLINE")
    job = site.start_slow_rebalance("t")
    site.retag("server-2", "gold_OFFLINE")
    assert site.health("t")["misplacedBy"]["tenant"] > 0 and "by tenant" in site.gamay("cluster", "status")
    wait_for("the metric", lambda: site.metric("controller-1", "table_misplaced_replicas"))
    site.finish(job)
    status = site.call("/cluster/status")
    assert site.loads("t") == {"server-1": 6, "server-3": 6}
    assert status["misplacedReplicas"] == status["missingReplicas"] == 0, status
    site.check("t")


def test_a_paused_job_says_what_it_holds_up(site):
    site.load("t", 12)
    site.grow("c")
    job = site.start_slow_rebalance("t")
    site.gamay("jobs", "pause", job)
    assert site.json("table", "set-replication", "t", "2")["waitsForJobs"] == [job]
    health = site.health("t")
    assert health["waitsForJob"] == job and f"gamay jobs resume {job}" in health["warnings"][0], health
    assert site.json("rebalance", "t", "--dry-run")["waitsForJob"] == job
    assert job in json.dumps(site.json("rebalance", "--tenant=DefaultTenant", "--dry-run"))
    assert job in site.refusal("rebalance", "t")
    site.gamay("jobs", "resume", job)
    site.finish(job)
    assert set(site.loads("t").values()) == {8} and site.health("t")["missingReplicas"] == 0


def test_a_move_outlives_its_source_and_the_job_waits_for_every_replica(site):
    site.load("t", 6, replication=2)
    site.grow("a")
    job = site.start_slow_rebalance("t")
    # Silence is the slowest way for a source to fail.
    site.signal(["server-1"], SIGSTOP)
    site.call("/cluster/configs", {RATE: "100000000"})

    def progress():
        return site.call(f"/rebalanceStatus/{job}")["progress"]

    wait_for("the copies", lambda: progress()["remaining"]["additions"] == 0, 60)
    wait_for("the end of the moves", lambda: progress()["remainingMoves"] == 0)
    assert progress()["waitingFor"]["cause"] == "serverDown" and site.json("jobs", "show", job)["status"] == "RUNNING"
    site.check("t")
    site.signal(["server-1"], SIGKILL)
    site.start(["server-1"])
    site.finish(job)
    assert site.health("t")["missingReplicas"] == 0


def test_a_tenant_is_planned_as_a_whole(site):
    small = [f"small{number}" for number in range(8)]
    for table in small:
        site.load(table, 1)
    site.load("dimension", 1, isDimTable=True)
    assert len(site.loads("dimension")) == 2
    site.grow("a", "b")
    wait_for("the dimension table on the new servers", lambda: len(site.loads("dimension")) == 4)
    site.gamay("rebalance", "--tenant=DefaultTenant", "--wait", "-o", "degreeOfParallelism=8")
    assert sorted(site.loads(*small).values()) == [2] * 4
    wait_for("all replicas", lambda: site.call("/cluster/status")["missingReplicas"] == 0)
    site.grow("c")
    wait_for("a replica in the third zone", lambda: len(site.loads("dimension")) == 5)
    site.retag("server-5", "gold_OFFLINE")
    site.gamay("rebalance", "dimension", "--wait")
    assert len(site.loads("dimension")) == 4
    site.signal(["server-1", "server-2"], SIGKILL)
    site.check("dimension")


def test_replica_groups_and_the_options_of_a_rebalance(site):
    mirror = "MIRROR_SERVER_SET_PARTITION_SELECTOR"
    by_k = {"segmentPartitionConfig": {"columnPartitionMap": {"k": {"functionName": "Modulo", "numPartitions": 4}}}}
    shape = {"partitionColumn": "k", "numPartitions": 4, "numInstancesPerPartition": 1}
    site.load("narrow", 6, 2, **groups(mirror, numInstancesPerReplicaGroup=2))
    site.load("wide", 6, 2, **groups(mirror))
    site.load("partitioned", 8, 2, **groups(**shape), tableIndexConfig=by_k)
    site.load("plain", 6, 2)
    site.grow("a", "b", "a", "b")
    assert site.json("rebalance", "partitioned", "-o", "reassignInstances=false")["status"] == "NO_OP"
    for table, option in {
        "wide": "lowDiskMode=true",
        "narrow": "reassignInstances=true",
        "partitioned": "downtime=true",
        "plain": "bootstrap=true",
    }.items():
        site.gamay("rebalance", table, "--wait", "-o", option)
        site.check(table)
    narrow, wide = (set(site.placement(table).values()) for table in ("narrow", "wide"))
    assert len(narrow) == 2 and narrow < wide and len({name for names in wide for name in names}) == 2 * len(wide) == 6
    assert sorted(collections.Counter(site.placement("partitioned").values()).values()) == [2, 2, 4]
    assert set(site.loads("plain").values()) == {2}
    assert site.call("/cluster/status")["misplacedReplicas"] == 0


def test_a_whole_pool_can_stop(site):
    site.grow("a", "a", "a")
    site.retag("server-2", "spare_OFFLINE")
    tag, pools = "DefaultTenant_OFFLINE", {"server-1": 0, "server-3": 0, "server-4": 1, "server-5": 1}
    config = {"instanceAssignmentConfigMap": {"OFFLINE": {"tagPoolConfig": {"tag": tag, "poolBased": True}}}}
    site.load("t", 12, 2, **config)
    assert "too few hosts" in site.health("t")["warnings"][0]

    paths = {name: f"/instances/{site.nodes[name]['instance']}" for name in [*pools, "broker-1"]}
    for name, pool in pools.items():
        site.call(paths[name], site.call(paths[name]) | {"pools": {tag: pool}}, "PUT")
    site.retag("server-4", tag)
    instance = site.call(paths["server-4"])
    assert (instance["tags"], instance["pools"]) == ([tag], {tag: 1}), instance
    for name, wrong in [("server-1", {tag: -1}), ("server-1", [0]), ("server-1", {"x": 0}), ("broker-1", {tag: 0})]:
        with pytest.raises(OSError, match="pools"):
            site.call(paths[name], site.call(paths[name]) | {"pools": wrong}, "PUT")

    site.gamay("rebalance", "t", "--wait")
    assert all({pools[name] for name in names} == {0, 1} for names in site.placement("t").values())
    health = site.health("t")
    assert not health["warnings"] and not health["misplacedReplicas"], health
    site.signal(["server-1", "server-3"], SIGKILL)
    site.check("t")


def test_completed_segments_spread_over_the_servers_of_their_own_tag(site):
    site.call("/cluster/configs", {"controller.segment.relocator.frequencyPeriod": "1s"})
    site.call("/schemas", {"schemaName": "s", "dimensionFieldSpecs": [{"name": "id", "dataType": "LONG"}]})
    stream = {"streamType": "http", "realtime.segment.flush.threshold.rows": str(ROWS // 6)}
    completed = {"COMPLETED": {"tagPoolConfig": {"tag": "DefaultTenant_REALTIME"}}}
    config = {"tableName": "s", "tableType": "REALTIME", "segmentsConfig": {"replication": 1}}
    site.call(
        "/tables", config | {"tableIndexConfig": {"streamConfigs": stream}, "instanceAssignmentConfigMap": completed}
    )
    for first in range(0, ROWS, 100):
        site.call("/tables/s/rows", "".join(f'{{"id": {row}}}\n' for row in range(first, first + 100)).encode())

    def is_spread():
        loads, health = site.loads("s"), site.health("s")
        return (
            health["segments"] >= 5 and not health["misplacedReplicas"] and len(loads) == 2 and min(loads.values()) >= 2
        )

    wait_for("the segments to spread", is_spread)
    site.check("s")
