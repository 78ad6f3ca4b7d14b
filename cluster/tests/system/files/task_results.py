"""Merges, moves and DELETE keep the answers of queries on nulls, default values and times in a zone."""

import json
import time
import uuid
from datetime import date, timedelta

import pytest
from harness import eventually

from system.files.task_fixture import DAY, START, STREAM, Events, deployed

MERGE, MOVE = "MergeRollupTask", "RealtimeToOfflineSegmentsTask"
LEVEL = {"all.bucketTimePeriod": "1000d", "all.bufferTimePeriod": "0d"}
ROLLUP = LEVEL | {"all.mergeType": "rollup"}
NULLS_OFF = {"tableIndexConfig": {"nullHandlingEnabled": False}}
AS_DEFAULTS = "OPTION(enableNullHandling=false)"
BY_TIME = {"dimensionsSplitOrder": ["ts"], "functionColumnPairs": ["COUNT__*"], "maxLeafRecords": 1}
TIME_TREE = {"tableIndexConfig": {"starTreeIndexConfigs": [BY_TIME]}}


@pytest.fixture(scope="module")
def site(pytestconfig):
    with deployed(pytestconfig.getoption("--gamay")) as site:
        yield site


def field(name, kind="LONG", **more):
    return {"name": name, "dataType": kind, **more}


def rows(names, *values):
    return [{"ts": START} | dict(zip(names.split(), row, strict=True)) for row in values]


class Table(Events):
    """Has the columns `id`, `name` and `ts`, and the metrics."""

    def __init__(self, site, halves="OFFLINE", metrics=(), ts=("LONG", "EPOCH"), keys=("id",), **config):
        self.site, self.name = site, f"t{uuid.uuid4().hex[:8]}"
        self.schema = {
            "schemaName": self.name,
            "primaryKeyColumns": keys,
            "dimensionFieldSpecs": [field("id", defaultNullValue=-1), field("name", "STRING", defaultNullValue="old")],
            "metricFieldSpecs": metrics,
            "dateTimeFieldSpecs": [field("ts", ts[0], format=ts[1], granularity="1:SECONDS")],
        }
        site.call("POST", "/schemas", self.schema).ok()
        for half in halves.split():
            self.add_half(half, **config)

    def add_half(self, half, **config):
        table = {"tableName": self.name, "tableType": half, "segmentsConfig": {"timeColumnName": "ts"}}
        self.site.call("POST", "/tables", table | (STREAM if half == "REALTIME" else {}) | config).ok()

    def set_default(self, role, value):
        """Of the role's last column."""
        self.schema[f"{role}FieldSpecs"][-1]["defaultNullValue"] = value
        return self.site.call("PUT", f"/schemas/{self}", self.schema)


@pytest.mark.parametrize("config", [{}, NULLS_OFF])
def test_a_group_without_sketches_gets_none(site, config):
    table = Table(site, metrics=[field("users", "BYTES")], **config)
    [[sketch]] = site.rows("SELECT distinctCountRawHLL(x, 12) FROM (VALUES (1), (3), (9)) AS v(x)")
    table.push(rows("id users", (1, sketch), (1, None), (2, None), (2, None), (3, ""), (3, None)))
    table.run(MERGE, ROLLUP | {"users.aggregationType": "distinctCountHLL"})
    table.expect("distinctCountHLL(users, 12)", [[3]])
    table.expect("users", [[sketch], ["" if config else None], [""]], "ORDER BY id")


@pytest.mark.parametrize("mode", ["standard", "table", "dialect"])
@pytest.mark.parametrize("half", ["OFFLINE", "REALTIME"])
def test_a_rollup_reads_nulls_as_queries_do(site, half, mode):
    metrics = [field("n", defaultNullValue=10), field("low", "DOUBLE")]
    functions = {"n": "SUM(a)", "low": "MIN(b)"}
    merging = {"aggregationConfigs": [{"columnName": c, "aggregationFunction": f} for c, f in functions.items()]}
    config = {"ingestionConfig": STREAM["ingestionConfig"] | merging} if half == "REALTIME" else {}
    values = [(1, 1, 5), (1, 2, 6), (1, None, 7), (1, 4, None), (2, None, None), (2, None, None)]
    site.call("POST", "/cluster/configs", {"gamay.dialect": "pinot" if mode == "dialect" else "gamay"}).ok()
    try:
        table = Table(site, half, metrics, **config, **(NULLS_OFF if mode == "table" else {}))
        if half == "REALTIME":
            table.append(rows("id a b", *values), commit=True)
        else:
            table.push(rows("id n low", *values))
            table.run(MERGE, ROLLUP | {"low.aggregationType": "min"})
        table.await_rows("count(*) < 6", [[True]])
        expected = [[7, 5], [None, None]] if mode == "standard" else [[17, 0], [20, 0]]
        table.expect("sum(n), min(low)", expected, "GROUP BY id ORDER BY id")
    finally:
        site.call("POST", "/cluster/configs", {"gamay.dialect": "gamay"}).ok()


@pytest.mark.parametrize("kind", ["concat", "dedup", "rollup"])
def test_a_merge_keeps_stored_defaults(site, kind):
    table = Table(site)
    table.push(rows("id name", (1, None), (2, "a")))
    table.set_default("dimension", "new").ok()
    table.push(rows("id name", (2, "a"), (1, None)))
    table.run(MERGE, LEVEL | {"all.mergeType": kind})
    table.expect("name", [["a"]] * (2 if kind == "concat" else 1) + [["new"], ["old"]], f"ORDER BY 1 {AS_DEFAULTS}")
    table.expect("count(*)", [[2]], "WHERE name IS NULL")
    assert table.start(MERGE, LEVEL) is None


@pytest.mark.parametrize("zone", ["Asia/Tokyo", "America/New_York", "Europe/London"])
def test_rounding_to_days_keeps_dates(site, zone):
    table = Table(site, ts=("STRING", f"SIMPLE_DATE_FORMAT|yyyy-MM-dd|{zone}"))
    days = [[str(date(2023, 1, 1) + timedelta(days))] for days in range(365)]
    table.push(rows("ts", *days))
    table.run(MERGE, LEVEL | {"all.roundBucketTimePeriod": "1d"})
    table.expect("ts", days, "ORDER BY 1 LIMIT 999")


@pytest.mark.parametrize(
    ("form", "period", "times", "rounded"),
    [
        ("EPOCH|DAYS", "36h", [19200, 19201, 19202], [19200, 19200, 19202]),
        ("SIMPLE_DATE_FORMAT|yyyyMM", "7d", [202301, 202302], [202301, 202302]),
        # Weeks start on Thursdays, as the epoch does.
        ("SIMPLE_DATE_FORMAT|yyyyMMdd|America/New_York", "7d", [20230105, 20230111], [20230105, 20230105]),
    ],
)
def test_rounding_again_changes_nothing(site, form, period, times, rounded):
    table = Table(site, ts=("INT", form))
    table.push([{"ts": ts} for ts in times])
    for level in ("first", "second"):
        table.run(
            MERGE, {k.replace("all", level): v for k, v in (LEVEL | {"all.roundBucketTimePeriod": period}).items()}
        )
        table.expect("ts", [[ts] for ts in rounded], "ORDER BY 1")


@pytest.mark.parametrize("keys", [["id"], ["name", "id"]])
@pytest.mark.parametrize("order", [1, -1])
def test_delete_takes_a_null_key_for_its_default(site, keys, order):
    table = Table(site, "REALTIME", [field("n")], keys=keys, upsertConfig={"mode": "FULL"})
    older, newer = [(None, None), (-1, "old")][::order]
    table.append(rows("id name n", (*older, 1), (*newer, 2), (7, "a", 3)), commit=True)
    table.await_rows("n", [[2], [3]], "ORDER BY 1")
    table.delete("n = 2", 1)
    table.expect("n", [[3]], "OPTION(skipUpsert=true)")


def test_a_move_through_a_repeated_hour_copies_each_row_once(site):
    """02:00 to 02:59 occurred twice, and an hour of UTC ends in the middle of each."""
    table = Table(site, "OFFLINE REALTIME", ts=("LONG", "SIMPLE_DATE_FORMAT|yyyyMMddHHmm|Australia/Adelaide"))
    times = [[202304020215], [202304020245], [202304020315]]
    for row in rows("ts", *times):
        table.append([row], commit=True)
    while job := table.start(MOVE, {"bucketTimePeriod": "1h", "bufferTimePeriod": "0d"}):
        site.wait(job)
        table.expect("ts", times, "ORDER BY 1")
    assert site.rows(f"SELECT ts FROM {table}_OFFLINE ORDER BY 1") == times


def test_a_window_moves_again_after_its_watermark_is_deleted(site):
    table = Table(site, "OFFLINE REALTIME")
    for ts in (START + 7, START + 9):
        table.append([{"ts": ts}], commit=True)
        table.run(MOVE, {"bufferTimePeriod": "0d"})
        site.call("DELETE", f"/tasks/{MOVE}/{table}_REALTIME/metadata").ok()
    assert site.rows(f"SELECT count(*) FROM {table}_OFFLINE") == [[2]]


def delete_segment(table, row_id):
    [[name]] = table.site.rows(f"SELECT $segmentName FROM {table}_REALTIME WHERE id = {row_id}")
    table.site.call("DELETE", f"/segments/{table}_REALTIME?segments={name}").ok()
    return lambda: table.site.call("POST", f"/deleted/segments/{table}_REALTIME/undelete?segments={name}")


def test_an_undeleted_segment_that_no_move_saw_is_copied(site):
    table, ids = Table(site, "OFFLINE REALTIME"), [[1], [2], [3], [4]]
    for row in rows("id ts", (1, START), (2, START + 1), (3, START + 2), (4, START + DAY)):
        table.append([row], commit=True)
    undelete = delete_segment(table, 2)
    for _ in range(2):
        table.run(MOVE, {"bufferTimePeriod": "0d"})
    undelete().ok()
    table.expect("id", ids, "ORDER BY 1")
    table.run(MOVE, {"bufferTimePeriod": "0d"})
    table.expect("id", ids, "ORDER BY 1")
    assert site.rows(f"SELECT id FROM {table}_OFFLINE ORDER BY 1") == ids
    assert table.start(MOVE, {"bufferTimePeriod": "0d"}) is None


def test_an_undelete_is_refused_if_rows_would_stay_hidden(site):
    table = Table(site, "OFFLINE REALTIME")
    for days in ({1: 0}, {2: 0, 3: 1}, {4: 1, 5: 2}, {6: 3}):
        table.append([{"id": n, "ts": START + day * DAY} for n, day in days.items()], commit=True)
    table.run(MOVE, {"bufferTimePeriod": "0d"})
    copied, passed, ahead = (delete_segment(table, n) for n in (1, 2, 6))
    for _ in range(2):
        table.run(MOVE, {"bufferTimePeriod": "0d"})
    assert f"rows from time {START + DAY} " in passed().text
    copied().ok()
    ahead().ok()
    table.append(rows("id ts", (3, START + DAY)), commit=True)
    table.run(MOVE, {"bufferTimePeriod": "0d"})
    table.expect("id", [[n] for n in range(1, 7)], "ORDER BY 1")


def test_an_undelete_is_refused_if_null_times_that_an_older_release_left_would_stay_hidden(site):
    table = Table(site, "")
    half = {"tableName": table.name, "segmentsConfig": {"timeColumnName": "ts"}}
    halves = {"offline": half | {"tableType": "OFFLINE"}, "realtime": half | {"tableType": "REALTIME"} | STREAM}
    site.call("DELETE", f"/schemas/{table}").ok()
    site.call("POST", "/tableConfigs?paused=true", {"tableName": table.name, "schema": table.schema} | halves).ok()
    moved = {"endMs": START, "nextMs": START, "sequences": {"0": 3}, "names": [], "nullTimes": True}
    checkpoint = {
        "segments": {},
        "partitions": [{"id": 0, "sequence": 0, "start": {"offset": 0}}],
        "paused": False,
        "watermark": {"moved": moved | {"nullTimesPending": True}},
    }
    site.call("PUT", f"/tables/{table}/checkpoint", checkpoint).ok()
    table.append(rows("id ts", (1, None), (2, START + 9 * DAY)), commit=True)
    table.append(rows("id ts", (3, START + 9 * DAY)), commit=True)
    table.append(rows("id ts", (4, None), (5, START), (6, START + DAY), (7, START + 2 * DAY)), commit=True)
    with_null, without_null = (delete_segment(table, n) for n in (1, 3))
    for _ in range(2):
        table.run(MOVE, {"bufferTimePeriod": "0d"})
        assert "the rows without a time" in with_null().text
    without_null().ok()
    delete_segment(table, 4)().ok()
    table.expect("id", [[n] for n in range(3, 8)], "ORDER BY 1")


@pytest.mark.parametrize("has_moved", [False, True])
def test_the_input_of_a_merge_is_undeleted_only_before_a_move(site, has_moved):
    table, ids = Table(site, "OFFLINE REALTIME"), [[1], [2], [3]]
    for row in rows("id ts", (1, START), (2, START + 1), (3, START + 2)):
        table.append([row], commit=True)
    inputs = site.rows(f"SELECT $segmentName FROM {table}_REALTIME WHERE id < 3")
    merge = {"taskType": MERGE, "tableName": f"{table}_REALTIME", "taskConfigs": LEVEL}
    site.wait(*site.call("POST", "/tasks/execute", merge).ok().values())
    undelete_merged = delete_segment(table, 1)
    if has_moved:
        table.run(MOVE, {"bufferTimePeriod": "0d"})
    for [name] in inputs:
        reply = site.call("POST", f"/deleted/segments/{table}_REALTIME/undelete?segments={name}")
    if "undelete the segment that replaced it" in reply.text:
        assert has_moved
        undelete_merged().ok()
    table.expect("id", ids, "ORDER BY 1")
    table.run(MOVE, {"bufferTimePeriod": "0d"})
    assert site.rows(f"SELECT id FROM {table}_OFFLINE ORDER BY 1") == ids


def test_a_table_becomes_hybrid_after_its_time_column_got_another_default(site):
    table = Table(site, "REALTIME")
    table.append(rows("ts", [None], [START + DAY]), commit=True)
    table.set_default("dateTime", START - 9 * DAY).ok()
    table.add_half("OFFLINE")
    table.push(rows("ts", [START + 7]))
    table.await_rows("count(*)", [[1]], f"WHERE ts = {START + 7}")
    table.expect("count(*)", [[3]])


def test_a_hybrid_table_keeps_the_default_of_its_time_column(site):
    table = Table(site, "OFFLINE REALTIME")
    table.push(rows("ts", [START + 7]))
    table.append(rows("ts", [None], [START + DAY]), commit=True)
    table.await_rows("count(*)", [[3]])
    reply = table.set_default("dateTime", START - 9 * DAY)
    table.expect("count(*)", [[3]])
    assert reply.status == 400 and "rows without a time" in reply.text, reply


def with_former_future_time(site):
    """Row 3 was more than a day ahead at its push, and no longer is."""
    soon, margin = 0, 0.5
    # A push that outlasts the margin is repeated with a larger one.
    while time.time() >= soon:
        table = Table(site, "OFFLINE REALTIME")
        table.append(rows("id ts", (4, START + 5 * DAY)), commit=True)
        soon, margin = time.time() + margin, 2 * margin
        table.push(rows("id ts", (1, START + 7), (2, START + 9), (3, int(soon * 1000) + 1 + DAY)))
    table.await_rows("count(*)", [[4]])
    eventually(lambda: time.time() > soon + 0.001, True)
    return table


def test_a_later_push_does_not_let_a_future_time_move_the_boundary(site):
    table = with_former_future_time(site)
    table.push(rows("id ts", (5, START + 11), (6, START + 90_000 * DAY)))
    table.await_rows("id", [[6]], "WHERE id = 6")
    table.expect("id", [[n] for n in range(1, 7)], "ORDER BY 1")


def test_a_rewrite_does_not_let_a_future_time_move_the_boundary(site):
    table = with_former_future_time(site)
    site.wait(table.delete("id = 1", 1))
    table.expect("id", [[2], [3], [4]], "ORDER BY 1")


def test_an_undelete_does_not_let_a_future_time_move_the_boundary(site):
    table = with_former_future_time(site)
    [name] = table.segments()
    for _ in range(2):
        site.call("DELETE", f"/segments/{table}_OFFLINE?segments={name}").ok()
        site.call("POST", f"/deleted/segments/{table}_OFFLINE/undelete?segments={name}").ok()
        table.await_rows("id", [[1], [2], [3], [4]], "ORDER BY 1")


def test_a_restore_does_not_let_a_future_time_move_the_boundary(site, tmp_path):
    table = with_former_future_time(site)
    site.controller.gamay("backup", tmp_path, "--table", table.name)
    site.controller.gamay("restore", tmp_path, "--replace")
    table.await_rows("id", [[1], [2], [3], [4]], "ORDER BY 1")


def test_a_restore_replaces_a_table_whose_moved_segment_has_only_null_times(site, tmp_path):
    table, ids = Table(site, "OFFLINE REALTIME"), [[1], [2], [3]]
    table.append(rows("id ts", (1, None), (2, START), (3, START + DAY)), commit=True)
    table.run(MOVE, {"bufferTimePeriod": "0d"})
    assert site.rows(f"SELECT DISTINCT $totalDocs FROM {table}_OFFLINE WHERE ts IS NULL") == [[1]]
    site.controller.gamay("backup", tmp_path, "--table", table.name)
    site.controller.gamay("restore", tmp_path, "--replace")
    table.await_rows("id", ids, "ORDER BY 1")


@pytest.mark.parametrize("pushed", [None, START + 9000 * DAY])
def test_an_offline_half_with_only_null_or_future_times_is_visible(site, pushed):
    table, ids = Table(site), [[n] for n in range(1, 6)]
    table.push(rows("id ts", (1, pushed)))
    table.add_half("REALTIME")
    table.append(rows("id ts", (1, pushed), (2, START), (3, START + DAY)), commit=True)
    table.append(rows("id ts", (4, START)))
    table.push(rows("id ts", (5, pushed)))
    table.await_rows("id", ids, "ORDER BY 1")
    table.run(MOVE, {"bufferTimePeriod": "0d"})
    table.expect("id", ids, "ORDER BY 1")


@pytest.mark.parametrize("not_null", [False, True])
def test_pushed_null_times_with_an_earlier_default_are_visible(site, not_null):
    table = Table(site)
    table.schema["enableColumnBasedNullHandling"] = table.schema["dateTimeFieldSpecs"][0]["notNull"] = not_null
    table.set_default("dateTime", START + 9 * DAY).ok()
    table.push(rows("id ts", (1, None), (2, START + 7)))
    table.set_default("dateTime", 0).ok()
    table.add_half("REALTIME")
    table.append(rows("id ts", (3, START + DAY)))
    table.await_rows("id", [[1], [2], [3]], "ORDER BY 1")


@pytest.mark.parametrize("default", [0, START + 2, START + 9 * DAY])
def test_undeleted_null_times_with_an_earlier_default_are_visible_and_moved(site, default):
    table = Table(site, "REALTIME", routing={"segmentPrunerTypes": ["time"]})
    replaced = rows("id ts", (2, START + 1), (3, START + 3), (4, START + 7))
    table.set_default("dateTime", default).ok()
    table.append(rows("id ts", (1, None)) + replaced[:2], commit=True)
    table.append(replaced[2:], commit=True)
    undelete = delete_segment(table, 1)
    table.set_default("dateTime", 5).ok()
    table.add_half("OFFLINE")
    undelete().ok()
    table.push(replaced + rows("id ts", (5, START + 2 * DAY + 7)))
    table.append(rows("id ts", (6, START + 3 * DAY)), commit=True)
    ids = [[n] for n in range(1, 7)]
    table.await_rows("id", ids, "ORDER BY 1")
    table.expect("count(*), count(ts)", [[6, 5]])
    # Of the two replaced segments, only the one without a null time is pruned.
    assert site.answer(f"SELECT id FROM {table}")["numSegmentsPrunedByBroker"] == 1
    table.run(MOVE, {"bufferTimePeriod": "0d"})
    table.expect("id", ids, "ORDER BY 1")
    table.expect("ts", [[default]], f"WHERE id = 1 {AS_DEFAULTS}")
    assert site.rows(f"SELECT id FROM {table}_OFFLINE ORDER BY 1") == ids


@pytest.mark.parametrize("option", ["", AS_DEFAULTS])
def test_a_star_tree_applies_the_boundary_and_the_filter_on_the_time(site, option):
    table = Table(site, "OFFLINE REALTIME", **TIME_TREE)
    table.append(rows("ts", [None], *([START + day * DAY] for day in range(3))) * 100, commit=True)
    table.run(MOVE, {"bufferTimePeriod": "0d"})
    table.expect("count(*)", [[200]], f"WHERE ts BETWEEN {START} AND {START + DAY} {option}")
    table.expect("count(*)", [[400]], option)


def test_a_star_tree_counts_null_times_with_an_earlier_default_once(site):
    table = Table(site, "REALTIME", **TIME_TREE)
    table.set_default("dateTime", START + 9 * DAY).ok()
    table.append(rows("ts", [None], [START], [START + DAY]) * 100, commit=True)
    table.set_default("dateTime", 0).ok()
    table.add_half("OFFLINE")
    table.run(MOVE, {"bufferTimePeriod": "0d"})
    table.expect("count(*)", [[300]])


def test_the_watermark_remembers_a_limited_number_of_deletions(site, tmp_path):
    table = Table(site, "OFFLINE REALTIME")
    for row in rows("id ts", (1, START), (2, START + DAY), (3, START + DAY)):
        table.append([row], commit=True)
    table.run(MOVE, {"bufferTimePeriod": "0d"})
    site.controller.gamay("backup", tmp_path, "--table", table.name)
    manifest = json.loads((tmp_path / "backup.json").read_text())
    ends = [[2**50 + n, START + n] for n in range(3000)]
    manifest["checkpoints"][table.name]["watermark"]["moved"]["endsAtDeletion"] = ends
    (tmp_path / "backup.json").write_text(json.dumps(manifest))
    site.controller.gamay("restore", tmp_path, "--replace")
    undelete = delete_segment(table, 2)
    table.run(MOVE, {"bufferTimePeriod": "0d"})
    kept = site.get(f"/tables/{table}/checkpoint?watermark=true")["watermark"]["moved"]["endsAtDeletion"]
    assert kept == [[ends[1000][0], START], *ends[1001:]], len(kept)
    assert "would stay hidden" in undelete().text


def test_an_undeleted_offline_half_ignores_the_moves_to_its_successor(site):
    table = Table(site, "OFFLINE REALTIME")
    table.push(rows("id ts", (1, START + 7)))
    table.append(rows("id ts", (2, START + 3 * DAY)), commit=True)
    site.call("DELETE", f"/tables/{table}_OFFLINE").ok()
    [first] = (of["id"] for of in site.get("/deleted/tables") if of["name"] == f"{table}_OFFLINE")
    table.add_half("OFFLINE")
    table.run(MOVE, {"bufferTimePeriod": "0d"})
    site.call("DELETE", f"/tables/{table}_OFFLINE").ok()
    site.call("POST", f"/deleted/tables/{table}_OFFLINE/undelete?id={first}").ok()
    table.await_rows("id", [[1], [2]], "ORDER BY 1")
