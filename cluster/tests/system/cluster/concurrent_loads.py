"""Loads through /ingestFromFile while other loads or tasks are slow."""

import contextlib
import fcntl
import json
import signal
from concurrent.futures import ThreadPoolExecutor
from urllib.parse import urlencode

import pytest
from harness import Playground, SingleNode, wait_for

DAY_MS = 86_400_000
# More than the 32 threads that a small controller has for its REST calls.
QUEUED_LOADS = 40
# With this limit one load takes the whole share for loads.
SMALL_NODE = ["--memory-mib=1024"]
SHARED_POSTFIX = {"segmentNameGenerator.configs.segment.name.postfix": "shared"}


@pytest.fixture
def cluster(args):
    with Playground(args.gamay, SMALL_NODE, shape={"controller": 3, "broker": 1, "server": 2}) as cluster:
        cluster.await_health()
        instance = cluster.nodes["server-1"]["instance"]
        cluster.request("controller-1", f"/instances/{instance}/updateTags?tags=slow_OFFLINE", method="PUT")
        yield cluster


def create(cluster, table, tenant):
    time_column = {"name": "ts", "dataType": "LONG", "format": "EPOCH|MILLISECONDS", "granularity": "1:DAYS"}
    schema = {"schemaName": table, "dateTimeFieldSpecs": [time_column]}
    segments = {"timeColumnName": "ts", "replication": "1"}
    config = {"tableName": table, "tableType": "OFFLINE", "segmentsConfig": segments, "tenants": {"server": tenant}}
    cluster.request("controller-1", "/tableConfigs", {"tableName": table, "schema": schema, "offline": config})


def load(cluster, controller, table, day, keys=(), timeout=120):
    config = {"inputFormat": "csv", **dict(keys)}
    query = urlencode({"tableNameWithType": f"{table}_OFFLINE", "batchConfigMapStr": json.dumps(config)})
    return cluster.request(controller, f"/ingestFromFile?{query}", f"ts\n{day * DAY_MS}\n".encode(), timeout=timeout)


def days(cluster, table):
    response = cluster.request("broker-1", "/query/sql", {"sql": f"SELECT ts FROM {table} ORDER BY ts LIMIT 100"})
    assert not response["exceptions"]
    return [ts // DAY_MS for (ts,) in response["resultTable"]["rows"]]


def start_load(pool, cluster, controller, *arguments):
    """Returns once its segment is in the deep store, after which it waits for the server."""

    def stored():
        return set(cluster.folder.glob(f"{controller}/deepstore/*/*/*/*"))

    before, future = stored(), pool.submit(load, cluster, controller, *arguments)
    wait_for("the segment to be stored", lambda: stored() - before)
    return future


@contextlib.contextmanager
def slow_server_paused(cluster):
    cluster.await_health()
    cluster.signal(["server-1"], signal.SIGSTOP)
    try:
        yield
    finally:
        cluster.signal(["server-1"], signal.SIGCONT)


def test_waiting_loads_do_not_block_another_table(cluster):
    create(cluster, "waiting", "slow")
    create(cluster, "other", "DefaultTenant")
    with ThreadPoolExecutor(QUEUED_LOADS + 1) as pool, slow_server_paused(cluster):
        loads = [start_load(pool, cluster, "controller-1", "waiting", 0)]
        loads += [pool.submit(load, cluster, "controller-1", "waiting", day + 1) for day in range(QUEUED_LOADS)]
        wait_for("all uploads", lambda: len(list(cluster.folder.glob("controller-1/work/*/input"))) == len(loads))
        for day in range(3):
            load(cluster, "controller-1", "other", day)
            assert not loads[0].done()
    assert [future.result()["rows"] for future in loads] == [1] * len(loads)
    assert days(cluster, "waiting") == list(range(len(loads)))
    assert days(cluster, "other") == [0, 1, 2]


@pytest.mark.parametrize("loaded", [[1, 2, 3], [1, 1, 2]])
def test_a_postfix_replaces_only_the_same_time_range(cluster, loaded):
    create(cluster, "days", "slow")
    with ThreadPoolExecutor() as pool, slow_server_paused(cluster):
        uploads = zip(cluster.named("controller"), loaded, strict=True)
        loads = [start_load(pool, cluster, controller, "days", day, SHARED_POSTFIX) for controller, day in uploads]
    replaced = sum(future.result()["replaced"] for future in loads)
    assert days(cluster, "days") == sorted(set(loaded))
    assert replaced == len(loaded) - len(set(loaded))


def test_a_naming_key_without_effect_replaces_nothing(cluster):
    create(cluster, "parts", "slow")
    with ThreadPoolExecutor() as pool, slow_server_paused(cluster):
        uploads = [(name, {**SHARED_POSTFIX, "sequenceId": name[-1]}) for name in ("controller-1", "controller-2")]
        loads = [start_load(pool, cluster, controller, "parts", 1, keys) for controller, keys in uploads]
    (refusal,) = filter(None, (future.exception() for future in loads))
    assert "sequenceId" in str(refusal)


def test_rows_that_another_load_adds_meanwhile_are_refused(cluster):
    create(cluster, "twice", "slow")
    leader = cluster.leader()
    follower = next(name for name in cluster.named("controller") if name != leader)
    with ThreadPoolExecutor() as pool, slow_server_paused(cluster):
        named = start_load(pool, cluster, leader, "twice", 1, SHARED_POSTFIX)
        plain = start_load(pool, cluster, follower, "twice", 1)
        cluster.signal([follower], signal.SIGSTOP)
        try:
            cluster.signal(["server-1"], signal.SIGCONT)
            named.result()
        finally:
            cluster.signal([follower], signal.SIGCONT)
    assert "already in table" in str(plain.exception())
    assert days(cluster, "twice") == [1]


def test_a_slow_task_does_not_block_a_load(args):
    with SingleNode(args.gamay, SMALL_NODE) as node:
        create(node, "merged", "DefaultTenant")
        create(node, "other", "DefaultTenant")
        for day in (1, 2):
            load(node, "controller-1", "merged", day)

        # The merge reserves its memory and opens this file, which a lease delays by up to 45 s.
        # A lease needs a file that nobody has open.
        segment = next(node.data.glob("deepstore/*/*/*/*"))
        segment.copy(node.folder / "copy").rename(segment)
        settings = ["--set=all.bucketTimePeriod=10d", "--set=all.bufferTimePeriod=1d"]
        url = node.nodes["controller-1"]["url"]
        with ThreadPoolExecutor() as pool, segment.open() as leased:
            fcntl.fcntl(leased, fcntl.F_SETSIG, signal.SIGURG)
            fcntl.fcntl(leased, fcntl.F_SETLEASE, fcntl.F_WRLCK)
            merge = pool.submit(node.gamay, "task", "run", "MergeRollupTask", "merged", *settings, "--controller", url)
            wait_for("the merge to open the file", lambda: fcntl.fcntl(leased, fcntl.F_GETLEASE) != fcntl.F_WRLCK)
            load(node, "controller-1", "other", 1, timeout=40)
        merge.result()
        assert (days(node, "merged"), days(node, "other")) == ([1, 2], [1])
