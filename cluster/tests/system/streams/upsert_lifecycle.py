"""Upsert and dedup tables under TTLs, compaction, retention and loads of history, on one node and on two replicas."""

import json
import signal
import time
from concurrent.futures import ThreadPoolExecutor

from harness import eventually

from system.files.task_fixture import DAY, Events, deployed, run_checks
from system.streams.kafka_fixture import shared_kafka

COMPACT, MERGE = "UpsertCompactionTask", "UpsertCompactMergeTask"
COUNTER = {"mode": "PARTIAL", "partialUpsertStrategies": {"n": "INCREMENT"}}
NOW = int(time.time() * 1000)
OLD = NOW - 10 * DAY


def row(key, ts, **others):
    return {"id": key, "ts": ts, **others}


def with_retention(site, **config):
    segments = {"timeColumnName": "ts", "retentionTimeUnit": "DAYS", "retentionTimeValue": "7"}
    return Events(site, "REALTIME", segmentsConfig=segments | {"replication": replicas(site)}, **config)


def replicas(site):
    return 2 if "server" in site.nodes else 1


def expire(table):
    return int(table.site.call("POST", f"/tables/{table}/retention").ok()["status"].split()[0])


def configure(table, **changes):
    config = table.site.get(f"/tables/{table}")["REALTIME"]
    table.site.call("PUT", f"/tables/{table}_REALTIME", config | changes).ok()


def expect_everywhere(table, columns, expected, rest=""):
    """Brokers take turns among the replicas that have caught up."""
    states = f"SELECT DISTINCT state, offset_lag FROM system.partitions WHERE table_name = '{table}'"
    eventually(lambda: table.site.rows(states), [["consuming", 0]])
    table.await_rows(columns, expected, rest)
    for _ in range(12):
        table.expect(columns, expected, rest)


def check_across_a_restart(site, *scenarios):
    """A scenario yields the arguments of `expect_everywhere`. One replica restarts, and has no snapshots then."""
    checks = [check for scenario in scenarios for check in scenario(site)]
    for check in checks:
        expect_everywhere(*check)
    node = site.nodes.get("server", site.controller)
    node.kill()
    for snapshot in node.data.rglob("upsert.snapshot"):
        snapshot.unlink()
    node.start()
    for check in checks:
        expect_everywhere(*check)


def compaction_with_a_ttl(site):
    upsert = {"metadataTTL": 100, "snapshot": "DISABLE"}
    for is_added_later in (False, True):
        table = Events(site, "REALTIME", upsertConfig={} if is_added_later else upsert)
        table.append([row(1, 0), row(2, 500), row(1, 450)], commit=True)
        table.append([row(2, 501)], commit=True)
        if is_added_later:
            configure(table, upsertConfig=upsert)
        expect_everywhere(table, "count(*)", [[3]])
        assert table.run(COMPACT) == "removed 1 replaced row"
        yield table, "id, ts", [[1, 0], [1, 450], [2, 501]], "ORDER BY 1, 2"


def deletion_of_a_version_with_a_ttl(site):
    table = Events(site, "REALTIME", upsertConfig={"metadataTTL": 100})
    table.append([row(key, ts) for ts in (0, 80, 160) for key in (1, 2)], commit=True)
    site.wait(table.delete("id = 2 AND ts = 80", 0))
    yield table, "id, ts", [[1, 160], [2, 160]], "ORDER BY 1"


def wrong_and_late_times(site):
    upsert = {"metadataTTL": DAY, "deleteRecordColumn": "gone"}
    for config, kept in [({"upsertConfig": upsert}, NOW + 90), ({"dedupConfig": {"metadataTTL": DAY}}, NOW)]:
        table = Events(site, "REALTIME", **config)
        table.append([*(row(key, NOW + key) for key in range(10)), row(99, NOW * 1000)], commit=True)
        table.append([row(number % 10, NOW + number) for number in range(100)])
        yield table, "count(*), min(ts)", [[11, kept]]
    table = Events(site, "REALTIME", upsertConfig=upsert)
    late = [row(3, NOW - 2 * DAY + version) for version in range(4)]
    table.append([row(1, NOW), row(2, NOW), *late[:2]], commit=True)
    table.append([row(1, NOW + 1), row(2, NOW + 1), late[2], late[3] | {"gone": True}])
    yield table, "id", [[1], [2]], "ORDER BY 1"


def removal_under_uncommitted_rows(site):
    def drop_all(table):
        site.call("DELETE", f"/segments/{table}").ok()

    for remove in (expire, drop_all):
        table = with_retention(site, upsertConfig=COUNTER)
        table.append([row(1, OLD, name="a", n=100), row(2, OLD, name="b", n=100)], commit=True)
        table.append([row(1, NOW, n=1)])
        table.await_rows("n", [[101]], "WHERE id = 1")
        remove(table)
        yield table, "name, n", [["a", 101]]

    # A late row and a duplicate must not appear once the row that they lost against is gone.
    for config in ({"upsertConfig": {"dropOutOfOrderRecord": True}}, {"dedupConfig": {}}):
        table = with_retention(site, **config)
        table.append([row(1, OLD)], commit=True)
        table.append([row(1, OLD - 1), row(2, NOW)])
        table.await_rows("count(*)", [[2]])
        assert expire(table) == 1
        yield table, "id", [[2]]


def retention_beside_updates(site):
    """Whether an update came before the deletion or after it, its first result must stay."""
    table, keys = with_retention(site, upsertConfig=COUNTER), 5000
    table.append([row(key, OLD, n=100) for key in range(keys)], commit=True)
    seen = []
    with ThreadPoolExecutor() as pool:
        expiry = None
        while len(seen) < 3 or not expiry.done():
            key = len(seen)
            assert key < keys
            table.append([row(key, NOW, n=1)])
            expiry = expiry or pool.submit(expire, table)
            deadline = time.monotonic() + 60
            while not (found := site.rows(f"SELECT id, n FROM {table} WHERE id = {key} AND ts = {NOW}")):
                assert time.monotonic() < deadline
            seen += found
        assert expiry.result() == 1
    yield table, "id, n", seen, f"ORDER BY 1 LIMIT {keys}"


def retention_of_the_watermark(site):
    """The files are from before the TTL, so the late key's TTL starts at a time that only the expired one has."""
    table = with_retention(site, upsertConfig={})
    table.append([row(1, OLD), row(2, OLD)], commit=True)
    table.append([row(3, OLD - DAY), row(4, OLD), row(5, OLD), row(3, NOW)], commit=True)
    configure(table, upsertConfig={"metadataTTL": 100})
    assert expire(table) == 1
    yield table, "id", [[3], [4], [5]], "ORDER BY 1"


def a_future_time_and_retention(site):
    def filled(**config):
        table = with_retention(site, **config)
        table.append([row(1, OLD), row(9, NOW * 1000)], commit=True)
        table.append([row(1, OLD + 1), row(2, OLD)], commit=True)
        return table

    dedup = filled(dedupConfig={})
    assert expire(dedup) == 1
    yield dedup, "id", [[1], [9]], "ORDER BY 1"

    table = filled(upsertConfig={})
    assert expire(table) == 0
    assert f"expired segments after `{table}__0__0__" in site.controller.gamay("status")
    table.run(COMPACT, {"bufferTimePeriod": "0s"})
    assert expire(table) == 1
    assert "expired segments" not in site.controller.gamay("status")
    yield table, "id", [[9]]


def merged_segments(site):
    """Key 9 loses against its first row, key 8 is deleted, and with the TTL key 7 has two rows."""
    for ttl in ({}, {"metadataTTL": 50}):
        config = {"upsertConfig": COUNTER | ttl | {"deleteRecordColumn": "gone"}}
        table = Events(site, "REALTIME", tableIndexConfig={"sortedColumn": ["name"]}, **config)
        table.append([row(7, 0, n=1), row(8, 0, n=1), row(9, 900, n=1)], commit=True)
        for step in range(1, 6):
            updates = [row(key, step * 20, n=1, name=str(-key)) for key in (1, 2, 10 + step)]
            table.append([*updates, row(9, step, n=5), row(8, step * 20, gone=True)], commit=True)
        table.append([row(7, 101, n=1), row(1, 101, n=1)])
        sevens = [[7, 1], [7, 1]] if ttl else [[7, 2]]
        expected = [[1, 6], [2, 5], *sevens, [9, 1], *([key, 1] for key in range(11, 16))]
        check = (table, "id, n", expected, "ORDER BY 1 LIMIT 99")
        expect_everywhere(*check)
        with site.unchanged(f"SELECT id, n FROM {table} ORDER BY 1 LIMIT 99"):
            assert table.run(MERGE, {"maxNumSegmentsPerTask": 4}) == "merged 6 segments into 2"
            assert table.start(MERGE, {"maxNumRecordsPerSegment": 5}) is None
            assert table.run(MERGE) == "merged 2 segments into 1"
        table.await_rows("count(*)", [[10 + 2]], "OPTION(skipUpsert=true)")
        [merged] = [name for name in site.get(f"/segments/{table}")[0]["REALTIME"] if "__0__5__" in name]
        rewind = f"/deleteSegmentsFromSequenceNum/{table}_REALTIME?segments={merged}&force=true"
        assert "loaded or merged" in site.call("DELETE", rewind).text
        site.wait(table.delete("id = 11", 1))
        table.append([row(2, 102, n=10), row(8, 99, n=1), row(15, 100, n=1)])
        expected[1], expected[-1] = [2, 15], [15, 2]
        expected.remove([11, 1])
        yield check


def empty_lists(site):
    cases = {"OVERWRITE": ["b"], "IGNORE": ["b"], "APPEND": ["b"], "UNION": ["b"], "FORCE_OVERWRITE": []}
    for strategy, expected in cases.items():
        upsert = {"mode": "PARTIAL", "partialUpsertStrategies": {"tags": strategy}}
        table = Events(site, "REALTIME", upsertConfig=upsert)
        table.append([row(1, ts, tags=tags) for ts, tags in enumerate([[], ["b"], []])])
        yield table, "ts, tags", [[2, expected]]


def delete_columns(site):
    numbers = ([1], [0, 2, -1, None])
    fractions = ([1, 1.5], [0.5, 2, -1, None])
    cases = {"name": (["true", "TRUE", "1"], ["false", "yes", "0", "", None]), "n": numbers, "peak": numbers}
    metrics = {"f": "FLOAT", "d": "DOUBLE", "b": "BIG_DECIMAL"}
    for column, (deleting, others) in (cases | dict.fromkeys(metrics, fractions)).items():
        table = Events(site, "REALTIME", metrics=metrics, upsertConfig={"deleteRecordColumn": column})
        values = list(enumerate(others + deleting))
        table.append([row(key, 0) for key, _ in values] + [row(key, 1, **{column: of}) for key, of in values], True)
        assert site.rows(f"DELETE FROM {table} WHERE id IN (0, {len(others)})")[0][0] == 1
        yield table, "id, ts", [[key, 1] for key in range(1, len(others))], "ORDER BY 1"
    config = site.get(f"/tables/{table}")["REALTIME"] | {"upsertConfig": {"deleteRecordColumn": "tags"}}
    assert "BOOLEAN, STRING or number" in site.call("PUT", f"/tables/{table}", config).text


class Migrated(Events):
    """A table on Kafka that is created paused. The producer chooses partitions as Kafka's Java client does."""

    def __init__(self, site, partitions, ttl=None):
        super().__init__(site)
        self.kafka = shared_kafka()
        self.topic, self.producer = self.kafka.create_topic(partitions), self.kafka.producer()
        self.index = {"streamConfigs": self.kafka.stream_configs(self.topic), "sortedColumn": ["n"]}
        config = {
            "tableName": self.name,
            "tableType": "REALTIME",
            "segmentsConfig": {"timeColumnName": "ts", "replication": replicas(site)},
            "tableIndexConfig": self.index,
            "upsertConfig": COUNTER | {"deleteRecordColumn": "gone", "deletedKeysTTL": 5, "metadataTTL": ttl},
        }
        body = {"tableName": self.name, "schema": site.get(f"/schemas/{self}"), "realtime": config}
        site.call("POST", "/tableConfigs?paused=true", body).ok()

    def load(self, rows, fails=False):
        file = self.site.controller.folder / "history.jsonl"
        file.write_text("\n".join(map(json.dumps, rows)))
        return self.site.controller.gamay("ingest", str(file), "--table", self.name, fails=fails)

    def send(self, rows):
        for message in rows:
            self.kafka.produce(self.topic, [message], -1, self.producer, key=str(message["id"]))


def history(site):
    table, keys = Migrated(site, 3), range(30)
    table.load([row(key, NOW + 10, n=100) for key in keys])
    table.load([row(key, NOW + 5 + key % 2 * 10, n=200) for key in keys])
    # By key: an older row, a tie, a newer row, a delete, and nothing.
    changes = [{"ts": NOW}, {"ts": NOW + 15}, {"ts": NOW + 20}, {"ts": NOW + 20, "gone": True}]
    table.send([{"id": key, "n": 1, **changes[key % 5]} for key in keys if key % 5 < 4])
    expected = [[key, 100 + key % 2 * 100 + (key % 5 in (1, 2))] for key in keys if key % 5 != 3]

    assert "stream resume" in str(site.rows(f"DELETE FROM {table} WHERE id = 1"))
    assert "numPartitions 3" in site.call("POST", f"/tables/{table}/resumeConsumption").text
    partitioning = {"columnPartitionMap": {"id": {"functionName": "Murmur", "numPartitions": 3}}}
    configure(table, tableIndexConfig=table.index | {"segmentPartitionConfig": partitioning})
    site.call("POST", f"/tables/{table}/resumeConsumption").ok()
    check = (table, "id, n", expected, "ORDER BY 1 LIMIT 99")
    expect_everywhere(*check)
    assert "before its first start" in table.load([row(99, NOW)], fails=True)
    first = site.get(f"/segments/{table}")[0]["REALTIME"][0]
    assert "together" in site.call("DELETE", f"/segments/{table}/{first}").text

    site.controller.gamay("stream", "commit", table.name)
    table.run(COMPACT, {"bufferTimePeriod": "0s"})
    table.await_rows("count(*)", [[len(keys)]], "OPTION(skipUpsert=true)")
    backup = str(site.controller.folder / "backup")
    site.controller.gamay("backup", backup, "--table", table.name)
    site.controller.gamay("restore", backup, "--replace")
    yield check


def history_with_a_ttl(site):
    """Only the first file reaches the task's threshold. The second one's loser must not come back."""
    table = Migrated(site, 1, ttl=100)
    table.load([row(1, 1000, n=1)])
    table.load([row(1, 5, n=1), *(row(key, 1000, n=1) for key in range(2, 9))])
    table.send([row(20, 1000, n=1), row(21, 1000, n=1), row(1, 1001, n=1)])
    site.call("POST", f"/tables/{table}/resumeConsumption").ok()
    table.await_rows("n", [[2]], "WHERE id = 1")
    site.controller.gamay("stream", "commit", table.name)
    settings = {"bufferTimePeriod": "0s", "invalidRecordsThresholdPercent": 90}
    assert table.run(COMPACT, settings) == "removed 2 replaced rows"
    yield table, "ts, n", [[1001, 2]], "WHERE id = 1"


def retention_of_history(site):
    """Key 1 has lost against an expired row, key 2 against a current one, and key 4 is replaced by the stream."""

    def keep(days):
        segments = site.get(f"/tables/{table}")["REALTIME"]["segmentsConfig"]
        configure(table, segmentsConfig=segments | {"retentionTimeUnit": "DAYS", "retentionTimeValue": str(days)})
        return expire(table)

    def digests():
        segments = site.get(f"/segments/{table}/metadata").items()
        return {(name, digest) for name, segment in segments for digest in segment.get("inputDigests", [])}

    table = Migrated(site, 1)
    table.load([row(1, OLD), row(2, OLD)])
    table.load([row(3, NOW - 5 * DAY)])
    table.load([row(1, OLD - 1), row(3, OLD), row(2, NOW), row(4, NOW, n=1)])
    site.call("POST", f"/tables/{table}/resumeConsumption").ok()
    expect_everywhere(table, "count(*)", [[4]])
    loaded = digests()
    assert keep(7) == 1
    # The rewrite leaves each segment the digest of its own file.
    assert len(digests()) == 2 and digests() < loaded
    table.send([row(4, NOW + 1, n=1)])
    table.await_rows("n", [[2]], "WHERE id = 4")
    site.controller.gamay("stream", "commit", table.name)
    assert keep(3) == 1
    yield table, "id, ts", [[2, NOW], [4, NOW + 1]], "ORDER BY 1"
    # The history was rewritten only once.
    yield table, "count(*)", [[3]], "OPTION(skipUpsert=true)"


def ttls(site):
    check_across_a_restart(site, compaction_with_a_ttl, deletion_of_a_version_with_a_ttl, wrong_and_late_times)


def retention(site):
    scenarios = (removal_under_uncommitted_rows, retention_beside_updates, retention_of_the_watermark)
    check_across_a_restart(site, *scenarios, a_future_time_and_retention)


def merges(site):
    check_across_a_restart(site, empty_lists, delete_columns, merged_segments)


def test_a_restart_changes_no_answer(args):
    with deployed(args.gamay) as site:
        run_checks(site, ttls, retention, merges)


def test_replicas_agree(args):
    with deployed(args.gamay, clustered=True) as site:
        scenarios = (compaction_with_a_ttl, retention_beside_updates, merged_segments, history, history_with_a_ttl)
        check_across_a_restart(site, retention_of_history, *scenarios)


def test_retention_does_not_wait_for_a_segment_that_is_gone(args):
    with deployed(args.gamay, clustered=True) as site, ThreadPoolExecutor() as pool:
        table = with_retention(site, upsertConfig={})
        for key in range(6):
            table.append([row(key, NOW)], commit=True)
        names = [name for [name] in site.rows(f"SELECT name FROM system.segments WHERE table_name = '{table}'")]
        # Retention asks the servers whether the earlier segments have replaced rows.
        table.append([row(100, OLD)], commit=True)
        server = site.nodes["server"].process
        server.send_signal(signal.SIGSTOP)
        retention = pool.submit(expire, table)
        time.sleep(0.3)
        site.call("POST", f"/segments/{table}_REALTIME/delete", names).ok()
        server.send_signal(signal.SIGCONT)
        # A server waits 10 s for a segment that it has yet to index.
        retention.result(timeout=8)
        eventually(lambda: expire(table) == 0 and table.site.rows(f"SELECT count(*) FROM {table}"), [[0]])
