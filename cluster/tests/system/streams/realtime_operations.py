"""Operating real-time and hybrid tables on one node: REST, CLI, retention, backup and restore."""

import contextlib
import json
import os
import subprocess
import tempfile
import threading
from datetime import UTC, datetime
from pathlib import Path

from harness import Node, request, wait_for

from system.streams.kafka_fixture import shared_kafka

DAY = 86_400_000
START = 20_000 * DAY
MILLIS = {"dataType": "LONG", "format": "1:MILLISECONDS:EPOCH"}
UPSERT = {"upsertConfig": {"mode": "FULL"}, "routing": {"instanceSelectorType": "strictReplicaGroup"}}
FLUSH_ROWS = "realtime.segment.flush.threshold.rows"


def documents(name, stream, time=MILLIS, segments=(), **config):
    schema = {
        "schemaName": name,
        "primaryKeyColumns": ["k"],
        "enableColumnBasedNullHandling": True,
        "dimensionFieldSpecs": [{"name": "id", "dataType": "LONG"}, {"name": "k", "dataType": "INT"}],
        "dateTimeFieldSpecs": [{"name": "ts", "granularity": "1:DAYS", **time}],
    }
    realtime = {
        "tableName": name,
        "tableType": "REALTIME",
        "segmentsConfig": {"timeColumnName": "ts", **dict(segments)},
        "tableIndexConfig": {"streamConfigs": stream},
        **config,
    }
    return {"tableName": name, "schema": schema, "realtime": realtime}


def events(*bounds):
    return [{"id": n, "k": n % 10, "ts": START + n} for n in range(*bounds)]


@contextlib.contextmanager
def repeatedly(action, interval=0.01):
    """Runs `action` in the background until the block ends, and raises its first failure."""
    done, failures = threading.Event(), []

    def loop():
        try:
            while not done.wait(interval):
                action()
        except (AssertionError, OSError) as failure:
            failures.append(failure)

    thread = threading.Thread(target=loop)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()
        if failures:
            raise failures[0]


class Operated(Node):
    def __init__(self, args):
        super().__init__(args.gamay, "start")

    def call(self, method, path, body=None, status=200):
        reply = request(method, path if "://" in path else self.controller + path, body)
        code, text = reply.status, reply.text
        assert code == status, (path, code, text)
        return json.loads(text)

    def refusal(self, method, path, body=None):
        return self.call(method, path, body, 400)["error"]

    def gamay(self, command):
        env = {**os.environ, "GAMAY_CONTROLLER": self.controller, "GAMAY_BROKER": self.broker}
        done = subprocess.run(
            [self.binary, *command.split()], env=env, capture_output=True, text=True, timeout=120, check=False
        )
        assert done.returncode == 0, (command, done.stderr)
        return json.loads(done.stdout) if "--json" in command else done.stdout

    def expect(self, sql, rows):
        wait_for(f"{sql} = {rows}", lambda: self.rows(sql) == rows, 60)

    def append(self, table, rows):
        lines, headers = "\n".join(map(json.dumps, rows)).encode(), {"Content-Type": "application/x-ndjson"}
        self.text("POST", f"{self.controller}/tables/{table}/rows", lines, headers)

    def load(self, table, rows):
        with tempfile.NamedTemporaryFile("w", suffix=".jsonl") as file:
            print(*map(json.dumps, rows), sep="\n", file=file, flush=True)
            self.gamay(f"ingest {file.name} --table {table}")


def test_pause_commit_and_reset(args):
    kafka = shared_kafka()
    topic = kafka.create_topic(2)
    with Operated(args) as node:
        assert "cannot read the stream" in node.refusal(
            "POST", "/tableConfigs", documents("t", kafka.stream_configs("absent"))
        )
        stream = kafka.stream_configs(topic, {"stream.bad.message.policy": "stop"})
        node.call("POST", "/tableConfigs", documents("t", stream, routing={"segmentPrunerTypes": ["time"]}))
        assert node.rows("SELECT count(*) FROM t") == [[0]]
        kafka.produce(topic, events(10))
        kafka.produce(topic, events(10, 15), partition=1)
        node.expect("SELECT count(*) FROM t", [[15]])
        response = node.query("SELECT sum(id) FROM t")
        assert (response["totalDocs"], response["numConsumingSegmentsQueried"], response["numSegmentsQueried"]) == (
            15,
            2,
            2,
        )
        assert response["minConsumingFreshnessTimeMs"] > START

        consuming = node.call("GET", "/tables/t/consumingSegmentsInfo")["_segmentToConsumingInfoMap"]
        first, second = sorted(consuming)
        assert consuming[second][0]["partitionOffsetInfo"]["currentOffsetsMap"] == {"1": "5"}
        assert node.call("GET", "/segments/t") == [{"REALTIME": [first, second]}]
        assert list(node.call("GET", "/tables/t/externalview")["REALTIME"][first].values()) == ["CONSUMING"]
        assert "still consuming" in node.refusal("DELETE", f"/segments/t/{first}")
        assert "no partition 7" in node.refusal("POST", "/tables/t/forceCommit?partitions=7")
        node.gamay("stream commit t --partitions 0")
        metadata = node.call("GET", "/segments/t/zkmetadata")
        assert [metadata[name]["segment.realtime.status"] for name in (first, second)] == ["DONE", "IN_PROGRESS"]
        recent = f"SELECT count(*) FROM t WHERE ts >= {START + 12}"
        wait_for("pruning", lambda: node.query(recent)["numSegmentsPrunedByBroker"] == 1)
        assert node.rows(recent) == [[3]]

        assert not node.gamay("stream pause t --dry-run --json")["pauseFlag"]
        assert node.gamay("stream pause t --comment repairs --json")["comment"] == "repairs"
        kafka.produce(topic, [*events(15, 20), b"broken", *events(20, 22)])
        node.expect(
            "SELECT state, offset_lag FROM system.partitions ORDER BY partition_id", [["paused", 8], ["paused", 0]]
        )
        assert node.rows("SELECT count(*) FROM t") == node.rows('SELECT "rows" FROM system.tables') == [[15]]
        assert 'gamay_realtime_offset_lag{table="t_REALTIME",partition="0"} 8' in node.text(
            "GET", node.broker + "/metrics"
        )

        node.gamay("stream resume t")
        node.expect("SELECT state, current_offset FROM system.partitions WHERE partition_id = 0", [["stalled", 15]])
        assert "degraded    `t` partition 0 on Server_" in node.gamay("status")
        assert "offset 15" in node.gamay("stream status t")
        assert "offsets 0 to 18" in node.refusal("POST", "/tables/t/resetOffsets?to=99&partitions=0")
        assert node.gamay("stream reset t --to largest --dry-run --json")["offsets"] == {"0": 18, "1": 5}
        node.gamay("stream reset t --partitions 0 --to 16")
        node.expect("SELECT count(*), count(DISTINCT id) FROM t", [[22, 22]])
        assert node.rows("SELECT kind, from_offset, to_offset FROM system.stream_events") == [["offsetReset", 15, 16]]
        node.gamay("stream reset t --partitions 0 --to largest --discard")
        node.expect("SELECT count(*) FROM t", [[20]])

        node.gamay("stream pause t")
        kafka.produce(topic, events(100, 110))
        node.call("POST", "/tables/t/resumeConsumption?consumeFrom=largest")
        kafka.produce(topic, events(30, 31))
        node.expect("SELECT count(*), max(id) FROM t", [[21, 30]])


def test_older_and_newer_spellings_of_a_pinot_config(args):
    kafka = shared_kafka()
    topic = kafka.create_topic(2)
    stream = kafka.stream_configs(
        topic, {"stream.kafka.consumer.type": "lowLevel", "realtime.segment.flush.threshold.size": 8}
    )
    legacy = {
        "replicasPerPartition": "1",
        "timeType": "MILLISECONDS",
        "replicaGroupStrategyConfig": {"partitionColumn": "k", "numInstancesPerPartition": 1},
    }
    older = documents("older", stream, segments=legacy, routing={"segmentPrunerTypes": ["partition"]})
    older["realtime"]["tableIndexConfig"]["segmentPartitionConfig"] = {
        "columnPartitionMap": {"k": {"functionName": "Modulo", "numPartitions": 2}}
    }
    aggregations = [
        {"columnName": "total", "aggregationFunction": "SUM(price)"},
        {"columnName": "n", "aggregationFunction": "COUNT(*)"},
    ]
    newer = documents(
        "newer",
        None,
        ingestionConfig={"streamIngestionConfig": {"streamConfigMaps": [stream]}, "aggregationConfigs": aggregations},
    )
    newer["schema"]["metricFieldSpecs"] = [{"name": name, "dataType": "LONG"} for name in ("total", "n")]
    with Operated(args) as node:
        for body in (older, newer):
            node.call("POST", "/schemas", body["schema"])
            assert "aggregationConfigs" not in str(node.call("POST", "/tables", body["realtime"]))
        # The odd key is in the even partition, where pruning must still find it.
        kafka.produce(topic, [{**row, "price": 3} for row in events(0, 20, 2) + events(1, 2)])
        node.expect("SELECT sum(total), sum(n) FROM newer", [[33, 11]])
        for _ in ("consuming", "committed"):
            node.expect("SELECT id FROM older WHERE k = 1", [[1]])
            node.gamay("stream commit older")
        aggregations[0]["aggregationFunction"] = "DISTINCTCOUNTHLL(price)"
        assert "star-tree" in node.refusal("PUT", "/tables/newer", newer["realtime"])


def test_partitions_added_later_are_read_from_their_start(args):
    kafka = shared_kafka()
    topic = kafka.create_topic()
    kafka.produce(topic, events(3))
    with Operated(args) as node:
        node.call("POST", "/cluster/configs", {"controller.realtime.segment.validation.frequencyPeriod": "1s"})
        stream = kafka.stream_configs(topic, {"stream.kafka.consumer.prop.auto.offset.reset": "largest"})
        node.call("POST", "/tableConfigs", documents("t", stream, **UPSERT))
        node.gamay("stream pause t")
        kafka.set_partitions(topic, 2)
        kafka.produce(topic, events(3, 8), partition=1)
        node.gamay("stream resume t")
        node.expect("SELECT count(*), min(id) FROM t", [[5, 3]])
        assert "`t` partition 1: the partition was added later" in node.gamay("status")


def test_hybrid_tables_count_each_row_once_while_offline_segments_arrive(args):
    def date(day):
        return datetime.fromtimestamp((START + day * DAY) / 1000, UTC).strftime("%Y-%m-%d")

    with Operated(args) as node:
        check_hybrid(node, "epoch", {"dataType": "INT", "format": "1:DAYS:EPOCH"}, lambda day: 20_000 + day)
        check_hybrid(node, "dated", {"dataType": "STRING", "format": "1:DAYS:SIMPLE_DATE_FORMAT:yyyy-MM-dd"}, date)


def test_one_node_scans_both_halves_at_once_unless_they_share_a_segment_name(args):
    with Operated(args) as node:

        def leaf_requests():
            lines = node.text("GET", f"{node.controller}/metrics").splitlines()
            return next(float(line.split()[-1]) for line in lines if line.startswith("gamay_leaf_requests"))

        body = documents("t", {"streamType": "http"})
        body["offline"] = {"tableName": "t", "tableType": "OFFLINE", "segmentsConfig": {"timeColumnName": "ts"}}
        node.call("POST", "/tableConfigs", body)
        rows = [{"id": n, "k": n % 2, "ts": START + n * DAY} for n in range(9)]
        top = "SELECT k, count(*) FROM t GROUP BY k ORDER BY 2 DESC LIMIT 1"
        node.append("t", rows)
        node.load("t", rows[:5])
        node.expect(top, [[0, 5]])
        before = leaf_requests()
        assert (node.rows(top), leaf_requests()) == ([[0, 5]], before)

        node.gamay("stream commit t")
        node.call("DELETE", "/segments/t?type=OFFLINE")
        [name] = node.rows('SELECT "$segmentName" FROM t LIMIT 1')[0]
        file = request("GET", f"{node.controller}/segments/t_REALTIME/{name}").checked().body
        url = f"{node.controller}/v2/segments?tableName=t&tableType=OFFLINE"
        node.text("POST", url, file, {"Content-Type": "application/octet-stream"})
        node.expect("SELECT count(*) FROM t_OFFLINE", [[9]])
        assert node.rows(top) == [[0, 5]]


def check_hybrid(node, table, time, value):
    body = documents(table, {"streamType": "http", FLUSH_ROWS: "25"}, time)
    body["offline"] = {"tableName": table, "tableType": "OFFLINE"}
    assert "timeColumnName" in node.refusal("POST", "/tableConfigs", body)
    body["offline"]["segmentsConfig"] = {"timeColumnName": "ts"}
    node.call("POST", "/tableConfigs", body)
    rows = [{"id": n, "k": n % 10, "ts": value(n // 10) if n else None} for n in range(60)]
    node.append(table, rows)
    node.expect(f"SELECT count(*) FROM {table}", [[60]])

    def check():
        assert node.rows(f"SELECT count(*), count(DISTINCT id), count(ts) FROM {table}") == [[60, 60, 59]]
        assert node.rows(f"SELECT k, sum(id) FROM {table} GROUP BY k ORDER BY 2 DESC LIMIT 1") == [[9, 204]]
        assert node.rows(f"SELECT count(*) FROM {table} GROUP BY k LIMIT 2") == [[6], [6]]
        assert node.rows(f"SELECT id FROM {table} ORDER BY k, id LIMIT 7") == [[0], [10], [20], [30], [40], [50], [1]]
        assert node.rows(
            f"SELECT count(*) FROM {table} a JOIN {table}_REALTIME b ON a.id = b.id", "useMultistageEngine=true"
        ) == [[60]]

    def boundary():
        return node.call("GET", f"{node.broker}/debug/timeBoundary/{table}")["timeValue"]

    with repeatedly(check, 0.05):
        for half_day in range(8):
            node.load(table, rows[half_day * 5 : half_day * 5 + 5])
            assert boundary() == str(value(half_day // 2 - 1))
            check()
    assert node.rows(f"SELECT count(*) FROM {table}_OFFLINE") == [[40]]
    from_stream = f"""SELECT min(id) FROM {table} WHERE id > 0 AND strpos("$segmentName", '__0__') > 0"""
    node.call("POST", f"/tables/{table}/timeBoundary")
    assert (boundary(), node.rows(from_stream)) == (str(value(3)), [[40]])
    node.call("DELETE", f"/tables/{table}/timeBoundary")
    assert node.rows(from_stream) == [[30]]
    node.gamay(f"table drop {table} --yes")
    node.gamay(f"table undelete {table}")
    assert node.rows(f"SELECT count(*) FROM {table}_OFFLINE") == [[40]]
    assert len(node.rows(f"DESCRIBE {table}_REALTIME")) == 3


def test_deletion_never_brings_back_a_replaced_row(args):
    with Operated(args) as node:
        body = documents(
            "t", {"streamType": "http"}, segments={"retentionTimeUnit": "DAYS", "retentionTimeValue": "1"}, **UPSERT
        )
        node.call("POST", "/tableConfigs", body)
        now = int(datetime.now(UTC).timestamp() * 1000)
        for rows in ([(0, 0, START)], [(1, 1, now), (2, 2, START)], [(3, 2, START + 1)]):
            node.append("t", [dict(zip(("id", "k", "ts"), row, strict=True)) for row in rows])
            node.expect("SELECT max(id) FROM t", [[rows[-1][0]]])
            node.gamay("stream commit t")
        assert node.rows("SELECT count(*) FROM t", "skipUpsert=true") == [[4]]
        names = node.call("GET", "/segments/t")[0]["REALTIME"]
        assert "bring back" in node.refusal("DELETE", f"/segments/t/{names[2]}")
        node.call("POST", "/tables/t/retention")
        node.expect("SELECT id FROM t ORDER BY id", [[1], [3]])
        assert "cannot change" in node.refusal("PUT", "/tables/t", {**body["realtime"], "upsertConfig": None})
        assert "cannot change" in node.refusal(
            "PUT", "/schemas/t?force=true", {**body["schema"], "primaryKeyColumns": ["id"]}
        )
        node.call("DELETE", "/segments/t")
        node.append("t", events(2, 3))
        node.expect("SELECT id FROM t", [[2]])
        node.gamay("table drop t --yes")
        node.gamay("table undelete t")
        node.expect("SELECT id FROM t", [[2]])


def test_a_restored_table_continues_at_its_offsets(args):
    kafka = shared_kafka()
    topic = kafka.create_topic()
    stream = kafka.stream_configs(topic, {FLUSH_ROWS: "20"})
    with tempfile.TemporaryDirectory() as folder:
        with Operated(args) as node:
            offline = {"tableName": "hybrid", "tableType": "OFFLINE", "segmentsConfig": {"timeColumnName": "ts"}}
            node.call("POST", "/tableConfigs", {**documents("hybrid", stream), "offline": offline})
            node.call("POST", "/tableConfigs", documents("latest", stream, **UPSERT))
            node.call("POST", "/tableConfigs", documents("posted", {"streamType": "http"}))
            node.load("hybrid", events(-5, 0))
            node.call("POST", "/tables/hybrid/timeBoundary")
            kafka.produce(topic, events(45))
            node.append("posted", events(7))
            node.expect("SELECT count(*) FROM posted", [[7]])
            node.expect("""SELECT "rows" FROM system.tables WHERE type = 'REALTIME' ORDER BY name""", [[40], [40], [0]])
            assert node.gamay(f"backup {folder} --json")["rows"] == 5 + 40 + 40 + 7
        checkpoint = json.loads((Path(folder) / "backup.json").read_text())["checkpoints"]["latest"]
        assert sorted(checkpoint) == ["partitions", "paused", "segments", "timeBoundaryMs"]
        assert list(checkpoint["segments"].values())[1] == {"partition": 0, "sequence": 1, "start": 20, "end": 40}
        kafka.delete_records(topic, 40)
        kafka.produce(topic, events(45, 48))
        with Operated(args) as node:
            for flag in ("", "--replace"):
                node.gamay(f"restore {folder} {flag}")
                node.append("posted", events(7, 9))
                node.expect("SELECT count(*), count(DISTINCT id) FROM hybrid", [[53, 53]])
                node.expect("SELECT count(*), min(id) FROM latest", [[10, 38]])
                node.expect("SELECT count(*), max(id) FROM posted", [[9, 8]])
                assert node.rows("SELECT count(*) FROM system.stream_events") == [[0]]
