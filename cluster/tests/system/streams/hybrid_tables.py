"""A hybrid table has the same rows before, during and after tasks, pushes and retention."""

import collections
import contextlib
import json
import signal
import time
import uuid
from datetime import UTC, datetime

import pytest
from harness import eventually

from system.files.task_fixture import DAY, Events, deployed, run_checks
from system.streams.kafka_fixture import shared_kafka

MOVE, MERGE = "RealtimeToOfflineSegmentsTask", "MergeRollupTask"
HOUR = DAY // 24
START = (int(time.time() * 1000) // DAY - 20) * DAY
WEEK = {"retentionTimeUnit": "DAYS", "retentionTimeValue": "7"}
FLUSH_ROWS = "realtime.segment.flush.threshold.rows"
ROLLUP = {"mergeType": "rollup", "eraseDimensionValues": "id"}
# The type and format of a time column, and its value for a time.
MILLIS = ("LONG", "EPOCH|MILLISECONDS", lambda ms: ms)
TIMESTAMP = ("TIMESTAMP", "TIMESTAMP", lambda ms: ms)
MICROS = ("LONG", "EPOCH|MICROSECONDS", lambda ms: ms * 1000 + 999)
DAYS = ("INT", "EPOCH|DAYS", lambda ms: ms // DAY)
DATES = ("STRING", "SIMPLE_DATE_FORMAT|yyyy-MM-dd", lambda ms: f"{datetime.fromtimestamp(ms / 1000, UTC):%Y-%m-%d}")


def hours(first, end, step=HOUR):
    return range(START + first * HOUR, START + end * HOUR, step)


class Hybrid(Events):
    """Each row has `n` = 1, so `sum(n)` counts events even after a rollup."""

    def __init__(self, site, column=MILLIS, stream=None):
        self.site, self.name = site, f"t{uuid.uuid4().hex[:8]}"
        kind, form, self.value = column
        schema = {
            "schemaName": self.name,
            "dimensionFieldSpecs": [{"name": "id", "dataType": "LONG"}],
            "metricFieldSpecs": [{"name": "n", "dataType": "LONG"}],
            "dateTimeFieldSpecs": [{"name": "ts", "dataType": kind, "format": form, "granularity": "1:MILLISECONDS"}],
        }
        table = {"tableName": self.name, "segmentsConfig": {"timeColumnName": "ts"}}
        realtime = {
            "tableName": self.name,
            "tableType": "REALTIME",
            "segmentsConfig": table["segmentsConfig"] | WEEK,
            "tableIndexConfig": {"streamConfigs": stream or {"streamType": "http"}},
        }
        body = {"tableName": self.name, "schema": schema, "offline": table | {"tableType": "OFFLINE"}}
        site.call("POST", "/tableConfigs", body | {"realtime": realtime}).ok()

    def rows(self, times):
        return [{"id": at, "n": 1, "ts": None if ms is None else self.value(ms)} for at, ms in enumerate(times)]

    def stream(self, times, commit=True):
        self.append(self.rows(times), commit)

    def load(self, times):
        self.push(self.rows(times))

    def events(self, half=""):
        answer = self.site.answer(f"SELECT coalesce(sum(n), 0) FROM {self}{half}")
        return answer["exceptions"] or answer["resultTable"]["rows"][0][0]

    def committed(self):
        half = f"name = '{self}' AND type = 'REALTIME'"
        return self.site.rows(f'SELECT "rows", segments FROM system.tables WHERE {half}')

    @contextlib.contextmanager
    def keeps(self, events):
        """Both the scan of both halves at once, and one scan for each."""
        eventually(self.events, events)
        rows = f"SELECT n FROM {self} ORDER BY ts LIMIT 100000"
        with self.site.unchanged(f"SELECT sum(n) FROM {self} UNION ALL SELECT sum(n) FROM ({rows}) AS r"):
            yield

    def drain(self, kind=MOVE, settings=None):
        """Runs a task until it has nothing to do, and returns the number of runs."""
        for runs in range(20):
            if (job := self.start(kind, settings)) is None:
                return runs
            self.site.wait(job)
        raise AssertionError(f"{kind} does not finish")

    def merge(self, half, settings):
        body = {"taskType": MERGE, "tableName": f"{self}_{half}", "taskConfigs": settings}
        self.site.wait(*self.site.call("POST", "/tasks/execute", body).ok().values())

    def expire(self):
        """Returns how many segments were deleted."""
        return int(self.site.call("POST", f"/tables/{self}/retention").ok()["status"].split()[0])

    def status(self):
        return [line for line in self.site.controller.gamay("status").splitlines() if self.name in line]

    def drop(self):
        self.site.call("DELETE", f"/tableConfigs/{self}").ok()


def test_a_quiet_partition_loses_no_rows_to_the_move_or_retention(args):
    kafka = shared_kafka()
    topic = kafka.create_topic(2)
    with deployed(args.gamay) as site:
        table = Hybrid(site, stream=kafka.stream_configs(topic, {FLUSH_ROWS: "48"}))
        kafka.produce(topic, table.rows(hours(0, 96, HOUR // 2)), partition=0)
        kafka.produce(topic, table.rows(hours(0, 96, 12 * HOUR)), partition=1)
        eventually(table.committed, [[192, 4]])
        with table.keeps(200):
            assert (table.drain(), table.expire(), table.events("_OFFLINE")) == (3, 3, 144)
            site.controller.gamay("stream", "commit", table.name)
            assert (table.expire(), table.drain(), table.events("_OFFLINE")) == (0, 1, 150)
            assert (table.drain(MOVE, {"bufferTimePeriod": "0d"}), table.expire()) == (1, 2)
        assert (table.events("_OFFLINE"), table.events("_REALTIME")) == (200, 0)


def retention_waits_for_the_copy(site):
    table = Hybrid(site)
    for day in range(4):
        table.stream(hours(day * 24, day * 24 + 24))
    table.stream(hours(19 * 24, 20 * 24))
    with table.keeps(120):
        assert table.expire() == 0
        table.run(MOVE)
        assert table.expire() == 1
        assert f"degraded    retention keeps 3 expired segments of `{table}`" in "\n".join(table.status())
        metric = f'gamay_table_retention_waiting_segments{{table="{table}_REALTIME"}} 3'
        eventually(lambda: metric in site.call("GET", "/metrics").text, True)
        assert table.drain() == 3
        assert not any("retention" in line for line in table.status())
        assert table.expire() == 3
        site.call("POST", f"/deleted/segments/{table}_REALTIME/undelete?all=true").ok()
        assert (table.events("_REALTIME"), table.drain()) == (120, 0)


def undeletes_fail_no_query(site):
    """Unlike a push, an undelete makes segments visible before a server has loaded them."""
    table = Hybrid(site)
    table.stream(hours(0, 24))
    table.run(MOVE, {"bufferTimePeriod": "0d"})
    with table.keeps(24), contextlib.ExitStack() as readers:
        for _ in range(3):
            readers.enter_context(site.unchanged(f"SELECT count(*) FROM {table}_REALTIME WHERE n = 2"))
        for _ in range(8):
            assert table.expire() == 1
            site.call("POST", f"/deleted/segments/{table}_REALTIME/undelete?all=true").ok()


def rounded_rollups_and_late_rows(site):
    for column, period in ((MILLIS, "1h"), (TIMESTAMP, "1d"), (MICROS, "7h"), (DAYS, "2d"), (DATES, "1d")):
        table, settings = Hybrid(site, column), ROLLUP | {"roundBucketTimePeriod": period}
        table.stream([*hours(0, 72, HOUR // 4), START + 2 * DAY - 1, None])
        with table.keeps(290):
            assert table.drain(MOVE, settings) == 2
        table.stream([START + 5, START + 2 * DAY - 1, None], commit=False)
        with table.keeps(293):
            site.controller.gamay("stream", "commit", table.name)
            assert (table.expire(), table.drain(MOVE, settings), table.expire()) == (0, 1, 1)
        assert table.events("_OFFLINE") == 197, column
        table.drop()


def many_copied_segments(site):
    """Enough of them that a scan looks their names up in a set."""
    table = Hybrid(site, stream={"streamType": "http", FLUSH_ROWS: "1"})
    table.stream([*hours(0, 22, HOUR // 3), START + DAY], commit=False)
    eventually(table.committed, [[67, 67]])
    with table.keeps(67):
        assert (table.drain(), table.events("_OFFLINE")) == (1, 66)
    table.stream([START], commit=False)
    eventually(table.events, 68)


def merges_keep_clear_of_the_boundary(site):
    level = {"day.bucketTimePeriod": "1d", "day.bufferTimePeriod": "1d", "day.maxNumParallelBuckets": "9"}
    rollup = level | {f"day.{key}": value for key, value in (ROLLUP | {"roundBucketTimePeriod": "1d"}).items()}
    pushed = Hybrid(site)
    pushed.stream(hours(0, 120))
    for first, end in ((0, 24), (24, 48), (48, 72), (72, 84)):
        pushed.load(hours(first, end))
    with pushed.keeps(120):
        pushed.merge("OFFLINE", rollup)
        assert site.rows(f"SELECT count(*) FROM {pushed}_OFFLINE") == [[2 + 24 + 12]]
        # The boundary would fall back into the rolled-up days.
        newest = site.rows(f'SELECT DISTINCT "$segmentName" FROM {pushed}_OFFLINE WHERE ts >= {START + 2 * DAY}')
        site.call("DELETE", f"/segments/{pushed}_OFFLINE?" + "&".join(f"segments={name}" for [name] in newest)).ok()

    moved = Hybrid(site)
    for times in (hours(0, 12), hours(12, 36), hours(36, 40)):
        moved.stream(times)
    moved.run(MOVE)
    for times in (hours(3, 5), hours(5, 7), hours(50, 51)):
        moved.stream(times)
    with moved.keeps(45):
        moved.merge("REALTIME", rollup)
        assert (moved.drain(), moved.events("_OFFLINE")) == (1, 44)


def the_stream_lacks_the_last_pushed_day(site):
    for column in (MILLIS, TIMESTAMP, MICROS, DAYS, DATES):
        table = Hybrid(site, column)
        table.load(hours(0, 72))
        table.stream(hours(72, 100), commit=False)
        eventually(table.events, 100)
        table.drop()

    table = Hybrid(site)
    table.stream(hours(60, 100))
    table.load(hours(0, 72))
    with table.keeps(100):
        # A second copy of an old event does not make the stream complete.
        table.stream([START])
        assert (table.drain(), table.events("_OFFLINE")) == (2, 96)


def rolled_up(times, unit):
    counts = collections.Counter(ms - ms % unit for ms in times)
    return [{"id": 0, "n": count, "ts": ms} for ms, count in counts.items()]


def a_stream_begins_within_a_rounded_day(site):
    """The rows cannot tell whether the batch job stopped at hour 60 or at hour 72."""

    def is_noted():
        return any("if the push includes those events" in line for line in table.status())

    def is_flagged(sql):
        answer = site.answer(sql)
        return answer["partialResult"] and "may count twice" in answer["exceptions"][0]["message"]

    def undecided(streamed, pushed):
        table = Hybrid(site)
        table.stream(streamed)
        table.push(rolled_up(pushed, DAY))
        eventually(lambda: is_flagged(f"SELECT sum(n) FROM {table}"), True)
        assert "may count twice" in table.execute(MOVE).text
        return table

    table, day = undecided(hours(60, 120), hours(0, 72)), START + 2 * DAY
    assert is_noted()
    site.call("POST", "/cluster/configs", {"gamay.routing.connectors": "true"}).ok()
    route = site.broker.call(site.controller.admin, "GET", f"/debug/routingTable/{table}", port="broker")
    assert "may count twice" in route.text
    for sql in (
        "SELECT count(*) FROM {0} WHERE ts {1}",
        "SELECT count(*) FROM {0}_REALTIME a JOIN {0} b ON a.id = b.id WHERE a.n < 7 AND b.ts {1}",
    ):
        flags = [is_flagged(sql.format(table, f"{op} {day + ms}")) for op in "<>" for ms in (-1, 0, 1)]
        assert flags == [False, False, True, True, False, False], sql
    assert is_flagged(f"SELECT count(*) FROM {table}")
    assert is_flagged(f"SELECT n FROM {table} WHERE ts IN (SELECT max(ts) FROM {table}_OFFLINE)")
    table.push(rolled_up(hours(72, 96), DAY))
    eventually(lambda: (table.events(), is_noted()), (120, False))

    # Both halves have the same sum for that day.
    table = undecided(hours(60, 120), hours(0, 60))
    site.call("POST", f"/tables/{table}/timeBoundary").ok()
    with table.keeps(120):
        table.drain(MOVE, {"bufferTimePeriod": "0d"})
        site.call("DELETE", f"/tables/{table}/timeBoundary").ok()

    # A first rollup has an event that the stream lacks.
    table = undecided(hours(1, 48), hours(0, 24))
    assert not (errors := site.answer(f"DELETE FROM {table}_REALTIME WHERE ts < {START + DAY}")["exceptions"]), errors
    eventually(table.events, 48)

    for pushed in (hours(0, 60), [START + 60 * HOUR - 77]):
        table = Hybrid(site)
        table.stream(hours(60, 120))
        table.load(pushed)
        eventually(table.events, 60 + len(pushed))
        assert not is_noted()


def no_event_counts_twice_before_the_flag(site):
    for column in (MILLIS, TIMESTAMP, MICROS):
        table = Hybrid(site, column)
        table.push([row | {"ts": table.value(row["ts"])} for row in rolled_up(hours(0, 72), DAY)])
        table.stream(hours(72, 80), commit=False)
        eventually(table.events, 80)
        table.stream(hours(60, 72), commit=False)
        deadline = time.monotonic() + 30
        while (events := table.events()) == 80:
            assert time.monotonic() < deadline
        assert "may count twice" in str(events), events
        table.drop()


def a_first_rollup_changes_no_answer(site):
    table = Hybrid(site)
    table.stream(hours(0, 120))
    with table.keeps(120):
        table.push(rolled_up(hours(0, 72), DAY))
        assert table.events() == 120


def test_rounded_pushes_are_right_or_flagged_at_once(args):
    with deployed(args.gamay) as site:
        run_checks(site, no_event_counts_twice_before_the_flag, a_first_rollup_changes_no_answer)


def test_a_connector_can_route_right_after_a_push(args):
    with deployed(args.gamay) as site:
        site.call("POST", "/cluster/configs", {"gamay.routing.connectors": "true"}).ok()
        table = Hybrid(site)
        table.stream(hours(0, 240))
        for day in range(8):
            table.load(hours(day * 24, day * 24 + 24))
            site.broker.call(site.controller.admin, "GET", f"/debug/routingTable/{table}", port="broker").ok()


def assert_right_or_flagged(table, late_times, right):
    """Queries between the arrival of rows and the next survey."""
    table.events()
    streamed = table.events("_REALTIME")
    table.stream(late_times, commit=False)
    deadline, has_arrived = time.monotonic() + 30, False
    while not has_arrived:
        assert time.monotonic() < deadline
        has_arrived = table.events("_REALTIME") == streamed + len(late_times)
        assert (events := table.events()) == right or "may count twice" in str(events), events


def a_rollup_with_one_row_in_its_last_period(site):
    table, times = Hybrid(site), [ms + 77 for ms in hours(0, 48)]
    table.stream(times[:1])
    table.push(rolled_up(times, DAY))
    assert_right_or_flagged(table, times[1:], 48)


def a_late_row_in_the_last_rounded_second(site):
    table, times = Hybrid(site), range(START + 77, START + 20_000, 500)
    table.stream([START + 30_077, START + 31_077])
    table.push(rolled_up(times, 1000))
    assert_right_or_flagged(table, times[-1:], 42)


def a_job_begins_to_round(site):
    for offset, unit in ((77, 1000), (3000, 10_000)):
        table, times = Hybrid(site), [ms + 20_000 + offset for ms in hours(0, 120)]
        table.stream(times)
        table.load(times[:48])
        with table.keeps(120):
            table.push(rolled_up(times[48:96], unit))
            assert table.events() == 120


@pytest.mark.parametrize(
    "check", [a_rollup_with_one_row_in_its_last_period, a_late_row_in_the_last_rounded_second, a_job_begins_to_round]
)
def test_small_and_fine_rollups_count_once(args, check):
    with deployed(args.gamay) as site:
        check(site)


def test_rounding_is_found_when_a_late_stream_catches_up(args):
    with deployed(args.gamay) as site:
        table, times = Hybrid(site), [ms + 77 for ms in hours(0, 72)]
        table.stream(times[:1])
        table.push(rolled_up(times[:48], DAY))
        # Waits for the first survey, for which one row is too few.
        table.events()
        table.stream(times[1:])
        eventually(table.events, 72)


def rounded_pushes(site):
    """A batch job rolls the same events up, as in Pinot's manual."""
    step = HOUR // 6
    for unit, stream_start in ((HOUR, 0), (DAY, 0), (HOUR, 60), (DAY, 30)):
        table = Hybrid(site)
        table.stream(hours(stream_start, 120, step))
        table.push(rolled_up(hours(0, 72, step), unit))
        with table.keeps(720):
            table.push(rolled_up(hours(72, 96, step), unit))
            site.call("POST", f"/tables/{table}/timeBoundary").ok()
            table.drain(MOVE, {"bufferTimePeriod": "0d"})
        assert table.events("_OFFLINE") == 720
        # The task has taken the earlier pushes out of sight, and this one may have a single time.
        table.stream(hours(120, 168, step))
        table.push(rolled_up(hours(120, 144, step), unit))
        site.call("POST", f"/tables/{table}/timeBoundary").ok()
        eventually(table.events, 1008)
        table.drop()

    # The first run of a daily job, and a stream that began a moment after midnight.
    for days in (1, 2):
        table, times = Hybrid(site), [ms + 77 for ms in hours(0, 96)]
        table.stream(times)
        table.push(rolled_up(times[: days * 24], DAY))
        with table.keeps(96):
            table.drain(MOVE, {"bufferTimePeriod": "0d"})
        assert table.events("_OFFLINE") == 96

    # One row at midnight, and then other events of that day.
    table = Hybrid(site)
    table.stream(hours(1, 48))
    table.load([START])
    site.call("POST", f"/tables/{table}/timeBoundary").ok()
    with table.keeps(48):
        table.drain(MOVE, {"bufferTimePeriod": "0d"})

    for is_fixed in (False, True):
        table = Hybrid(site)
        table.push(rolled_up(hours(0, 72, step), HOUR))
        if is_fixed:
            site.call("POST", f"/tables/{table}/timeBoundary").ok()
        eventually(table.events, 432)
        table.stream(hours(60, 120, step), commit=False)
        assert (events := table.events()) in (432, 720) or "may count twice" in str(events), events
        eventually(table.events, 720)


def pushes_beside_the_move(site):
    table = Hybrid(site, DAYS)
    table.load(hours(0, 36))
    table.stream(hours(0, 168))
    with table.keeps(168):
        assert "push the rest" in table.execute(MOVE).text
        table.load(hours(36, 48))
        table.run(MOVE)
        table.run(MOVE)
        table.load(hours(96, 120))
        site.call("POST", f"/tables/{table}/timeBoundary").ok()
        table.load(hours(120, 144))
        table.run(MOVE)
        assert "fixed time boundary" in table.execute(MOVE, {"bufferTimePeriod": "0d"}).text
        site.call("DELETE", f"/tables/{table}/timeBoundary").ok()
        assert (table.drain(MOVE, {"bufferTimePeriod": "0d"}), table.expire()) == (2, 1)
    assert (table.events("_OFFLINE"), table.events("_REALTIME")) == (168, 0)


def absurd_times(site):
    future = START + 9000 * DAY
    pushed = Hybrid(site)
    pushed.load([*hours(0, 72), future, 2**63 - 1])
    pushed.stream([*hours(24, 100), future, future + 1, None])
    with pushed.keeps(104):
        assert (pushed.drain(), pushed.events("_OFFLINE")) == (3, 103)
    assert any(f"`{pushed}_OFFLINE` has future times in 1 segment" in line for line in pushed.status())

    forecast = Hybrid(site)
    forecast.load([START, *range(future, future + 32)])
    eventually(forecast.events, 33)
    forecast.load([future + 32])
    eventually(lambda: "different future times" in str(forecast.events()), True)
    eventually(lambda: forecast.events(f" WHERE ts < {future}"), 1)

    streamed = Hybrid(site)
    for times in ([1, *hours(0, 24)], [*hours(24, 30), future], [None], hours(30, 72)):
        streamed.stream(times)
    with streamed.keeps(75):
        assert (streamed.drain(), streamed.expire(), streamed.events("_OFFLINE")) == (4, 2, 74)


def rows_after_a_push(site):
    table = Hybrid(site)
    table.stream(hours(0, 120))
    table.run(MOVE)
    table.load(hours(24, 96))
    table.stream([START + 30 * HOUR, START + 31 * HOUR, None])
    with table.keeps(121):
        warning = "pushed segments hide 2 rows that arrived after the push"
        eventually(lambda: any(warning in line for line in table.status()), True)
        metric = f'gamay_realtime_late_rows_hidden_total{{table="{table}_REALTIME",partition="0"}} 2'
        assert metric in site.call("GET", "/metrics").text
        # The row without a time keeps the second segment until it is copied.
        assert table.expire() == 0
        assert (table.drain(MOVE, {"bufferTimePeriod": "0d"}), table.expire()) == (2, 2)


def with_late_rows(site):
    table = Hybrid(site)
    table.stream(hours(0, 72, HOUR // 2))
    table.run(MOVE, {"roundBucketTimePeriod": "1h"})
    table.stream(hours(0, 6))
    return table


def backup_and_restore(site):
    table = with_late_rows(site)
    assert "watermark" not in site.get(f"/tables/{table}/checkpoint")
    site.controller.gamay("backup", "backup", "--table", table.name)
    manifest = json.loads((site.controller.folder / "backup/backup.json").read_text())
    assert "watermark" in manifest["checkpoints"][table.name]
    table.run(MOVE)
    site.controller.gamay("restore", "backup", "--replace")
    with table.keeps(150):
        assert (table.events("_OFFLINE"), table.drain(), table.events("_OFFLINE")) == (48, 1, 102)


def test_hybrid_tables_keep_their_rows_through_tasks_and_retention(args):
    with deployed(args.gamay) as site:
        run_checks(site, retention_waits_for_the_copy, rounded_rollups_and_late_rows, many_copied_segments)
        run_checks(site, merges_keep_clear_of_the_boundary, backup_and_restore, undeletes_fail_no_query)


def test_hybrid_tables_count_pushed_rows_once(args):
    with deployed(args.gamay) as site:
        run_checks(site, the_stream_lacks_the_last_pushed_day, pushes_beside_the_move, absurd_times, rows_after_a_push)
        run_checks(site, rounded_pushes, a_stream_begins_within_a_rounded_day)


def test_a_minion_dies_while_it_moves_late_rows(args):
    with deployed(args.gamay, clustered=True, shared_store=True) as site:
        table = with_late_rows(site)
        join = f"SET runInBroker = false; SELECT sum(a.n) FROM {table} a JOIN {table} b ON a.n = b.n AND b.id = 100"
        with table.keeps(150), site.unchanged(join):
            assert site.rows(join) == [[150]]
            site.restart(site.worker, "replace.loaded")
            job = table.start(MOVE)
            assert site.worker.process.wait(90) == -signal.SIGKILL
            site.restart(site.worker)
            site.wait(job)
        assert table.events("_OFFLINE") == 102
