"""Real-time tables on a cluster that loses its leader, its deep store and a server while rows and queries arrive."""

import itertools
import signal
import tempfile
import time
from pathlib import Path

from harness import Playground, request, wait_for

from system.streams.kafka_fixture import shared_kafka
from system.streams.realtime_operations import FLUSH_ROWS, UPSERT, documents, events, repeatedly

GROUPS = {"CONSUMING": {"replicaGroupPartitionConfig": {"replicaGroupBased": True, "numReplicaGroups": 2}}}


def rows(cluster, sql):
    response = cluster.request("broker-1", "/query/sql", {"sql": sql})
    assert not response["exceptions"], response["exceptions"]
    return response["resultTable"]["rows"]


def committed(cluster):
    return rows(cluster, "SELECT segments FROM system.tables WHERE name = 'appended'")[0][0]


def await_commits(cluster, count):
    before = committed(cluster)
    wait_for("commits", lambda: committed(cluster) >= before + count)


def test_queries_and_commits_survive_failures(args):
    kafka = shared_kafka()
    topic, producer, batches = kafka.create_topic(2), kafka.producer(), itertools.count(0, 10)

    def produce():
        first = next(batches)
        for partition in range(2):
            kafka.produce(topic, events(first + partition, first + 10, 2), partition, producer)

    def check():
        for count, distinct, last in rows(
            cluster, "SELECT count(*), count(DISTINCT id), max(id) FROM appended GROUP BY id % 2"
        ):
            assert count == distinct == last // 2 + 1, (count, distinct, last)
        assert rows(cluster, "SELECT count(*), count(DISTINCT k) FROM latest") == [[10, 10]]

    shape = {"controller": 3, "broker": 1, "server": 3}
    with (
        tempfile.TemporaryDirectory() as store,
        Playground(args.gamay, [f"--deep-store=file://{store}"], shape=shape) as cluster,
    ):
        cluster.await_health()
        stream = kafka.stream_configs(topic, {FLUSH_ROWS: "25"})
        cluster.request(
            "controller-1",
            "/cluster/configs",
            {"controller.repair.delay": "0s", "controller.repair.massFailureDelay": "0s"},
        )
        cluster.request(
            "controller-1", "/tableConfigs", documents("appended", stream, segments={"replicasPerPartition": "2"})
        )
        cluster.request(
            "controller-2", "/tableConfigs", documents("latest", stream, instanceAssignmentConfigMap=GROUPS, **UPSERT)
        )
        assert rows(
            cluster, "SELECT count(*), count(DISTINCT server) FROM system.partitions WHERE table_name = 'appended'"
        ) == [[4, 3]]
        with repeatedly(produce, 0.15):
            await_commits(cluster, 4)
            with repeatedly(check, 0.1):
                lose_leader(cluster)
                lose_deep_store(cluster, Path(store))
                lose_server(cluster)
        total = next(batches)
        wait_for("all rows", lambda: rows(cluster, "SELECT count(*) FROM appended") == [[total]])
        wait_for("the last versions", lambda: rows(cluster, "SELECT min(id) FROM latest") == [[total - 10]])


def lose_leader(cluster):
    leader = cluster.leader()
    cluster.signal([leader], signal.SIGKILL)
    started = time.monotonic()
    # One commit per partition may have been decided before the kill.
    await_commits(cluster, 3)
    print(f"     three commits took {time.monotonic() - started:.1f} s after the leader was killed")
    cluster.start([leader])


def lose_deep_store(cluster, store):
    """A file in place of the cluster's folder fails every read and write."""
    [folder] = (path for path in store.iterdir() if path.name != "catalog")
    hidden = folder.rename(store / "hidden")
    folder.touch()
    await_commits(cluster, 6)
    # This controller may have just restarted, and be behind the broker that saw the commits.
    url = cluster.nodes["controller-1"]["url"] + "/segments/appended/metadata"
    consistent = {"X-Gamay-Consistent-Read": "true"}
    segments = wait_for("a current catalog", lambda: request("GET", url, headers=consistent).checked()).ok().values()
    keys = [segment["segment.download.url"] for segment in segments]
    assert not all((hidden / key.split("/", 1)[1]).exists() for key in keys)
    folder.unlink()
    hidden.rename(folder)
    wait_for("the uploads", lambda: all((store / key).exists() for key in keys))


def lose_server(cluster):
    [[instance]] = rows(cluster, "SELECT min(server) FROM system.partitions WHERE table_name = 'latest'")
    cluster.signal([name for name, node in cluster.nodes.items() if node["instance"] == instance], signal.SIGKILL)
    wait_for(
        "the repair",
        lambda: rows(cluster, "SELECT state, count(*) FROM system.partitions GROUP BY state") == [["consuming", 8]],
    )
    await_commits(cluster, 2)
