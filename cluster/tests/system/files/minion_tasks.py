"""Minion tasks. Run as a script, it kills the worker at every step of every task type, and repeats all on a cluster."""

import contextlib
import json
import os
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

from harness import SeaweedFS, eventually, wait_for

from system.files import row_deletes
from system.files.task_fixture import DAY, START, Events, deployed, row, run_checks

MERGE, MOVE, LOAD = "MergeRollupTask", "RealtimeToOfflineSegmentsTask", "SegmentGenerationAndPushTask"
COMPACT, PURGE = "UpsertCompactionTask", "PurgeTask"
DAILY = {"day.bucketTimePeriod": "1d", "day.bufferTimePeriod": "1d", "day.maxNumParallelBuckets": "9"}
LOCAL_FILES = {"controller.ingestFromURI.allowLocalFileSystem": "true"}


def merge_levels(site):
    tens = {"bucketTimePeriod": "10d", "bufferTimePeriod": "1d", "mergeType": "rollup", "roundBucketTimePeriod": "10d"}
    settings = DAILY | {f"ten.{key}": value for key, value in tens.items()}
    settings |= {"peak.aggregationType": "max", "ten.eraseDimensionValues": "id", "typo": "1"}
    table = Events(site, "OFFLINE", tasks={MERGE: settings})
    unused = [setting["key"] for setting in table.created["unusedSettings"] if setting["key"].startswith("task")]
    assert unused == [f"task.taskTypeConfigsMap.{MERGE}.typo"], unused
    for part in range(3):
        table.push([row(part * 10 + n, ["a", None][n % 2], n / 5, 2**53 + 1, tags=["x", "y"]) for n in range(10)])
    first = table.segments()[0]
    table.push([row(99, "future", 99_000)])
    assert "would run 1 subtask\n" in site.controller.gamay("task", "run", MERGE, table.name, "--dry-run")
    with site.unchanged(f"SELECT name, sum(n), max(peak) FROM {table} GROUP BY 1 ORDER BY 1"):
        assert "30 rows of 3 segments became 30 rows in 2" in site.controller.gamay("task", "run", MERGE, table.name)
        assert table.run(MERGE) == "30 rows of 2 segments became 2 rows in 1"
    table.expect("ts, tags, n", [[START, ["x", "y"], 15 * (2**53 + 1)]], "WHERE name IS NULL AND id IS NULL")
    assert table.start(MERGE) is None
    assert "count twice" in site.call("POST", f"/deleted/segments/{table}/undelete?segments={first}").text
    table.push([row(50, tags=["x", "y"])])
    table.run(MERGE)
    assert table.run(MERGE) == "3 rows of 2 segments became 2 rows in 1"


def merge_remembers_every_file(site):
    table, files = Events(site, "OFFLINE", tasks={MERGE: DAILY}), 10_200
    with tempfile.TemporaryDirectory() as folder:
        parts = [Path(folder, name) for name in "abc"]
        for number in range(files):
            parts[number % 3].mkdir(exist_ok=True)
            (parts[number % 3] / f"{number}.json").write_text(json.dumps(row(number)))

        def load():
            for part in parts:
                site.controller.gamay("ingest", str(part), "--table", table.name, "--skip-loaded")
            table.expect("count(*)", [[files]])

        load()
        site.controller.gamay("task", "run", MERGE, table.name)
        load()
    assert len(table.segments()) == 2 and table.start(MERGE) is None


def sketch_rollup(site):
    builders = {
        "distinctCountHLL": "distinctCountRawHLL(x)",
        "distinctCountHLLPlus": "distinctCountRawHLLPlus(x)",
        "distinctCountULL": "toULL(max(x))",
        "distinctCountThetaSketch": "toThetaSketch(max(x))",
        "distinctCountCPCSketch": "toCpcSketch(max(x))",
        "distinctCountTupleSketch": "toIntegerSumTupleSketch(max(x), 1)",
        "percentileKLL": "fromBase64(percentileRawKLL(x, 50))",
    }
    table = Events(site, "OFFLINE", metrics=dict.fromkeys(builders, "BYTES"))
    sketches = site.rows(f"SELECT {', '.join(builders.values())} FROM (VALUES (1), (3), (9)) AS v(x) GROUP BY x")
    assert len(sketches) == 3, sketches
    table.push([row(1, **dict(zip(builders, values, strict=True))) for values in sketches])
    table.run(MERGE, DAILY | {f"{name}.aggregationType": name for name in builders} | {"day.mergeType": "rollup"})
    calls = [f"{name}({name}{', 50' * ('KLL' in name)})" for name in builders]
    table.expect("count(*), " + ", ".join(calls), [[1] + [3] * len(builders)])


def schedule_and_routes(site):
    settings = DAILY | {"schedule": "* * * * * ?", "day.mergeType": "dedup", "day.maxNumRecordsPerSegment": "2"}
    site.controller.gamay("task", "stop", MERGE)
    table = Events(site, "OFFLINE", tasks={MERGE: settings})
    table.push([row(1), row(2)])
    table.push([row(2), row(3)])
    task = site.call("POST", f"/tasks/schedule?tableName={table}").ok()[MERGE]
    assert site.get(f"/tasks/{MERGE}/{table}_OFFLINE/state") == {task: "STOPPED"}
    assert site.get("/tasks/summary")["totalWaitingTasks"] == 1
    assert table.execute(MERGE).status == site.call("DELETE", f"/tasks/task/{task}").status == 409
    names = {"taskType": MERGE, "taskName": task, "tableNameWithType": f"{table}_OFFLINE"}
    for path, methods in site.get("/openapi.json")["paths"].items():
        if path.startswith(("/tasks", "/minions")) and "get" in methods:
            site.get(path.format(**names) + f"?tableName={table}&taskType={MERGE}")
    site.call("POST", f"/jobs/{task}/cancel").ok()
    site.wait(task, "CANCELLED")
    assert site.get(f"/tasks/subtask/{task}/state") == {f"{task}_0": "TASK_ABORTED"}
    site.controller.gamay("task", "resume", MERGE)
    table.await_rows("count(*), count(DISTINCT $segmentName)", [[3, 2]])
    assert table.name in site.controller.gamay("task", "schedules")
    assert task in site.controller.gamay("task", "list") and "ABORTED" in site.controller.gamay("task", "show", task)
    site.call("PUT", f"/tasks/{MERGE}/cleanup").ok()
    assert task not in site.get(f"/tasks/{MERGE}/tasks")
    site.call("DELETE", f"/tables/{table}").ok()


def bad_settings(site):
    table = Events(site, "OFFLINE")
    for kind, settings, message in [
        (MERGE, {}, "define a level"),
        (MERGE, DAILY | {"day.bucketTimePeriod": "0d"}, "longer than 0"),
        (MERGE, DAILY | {"day.mergeType": "rollup", "peek.aggregationType": "max"}, "not a metric"),
        (MERGE, DAILY | {"peak.aggregationtype": "max"}, "did you mean `aggregationType`"),
        (MERGE, DAILY | {"dya.mergeType": "rollup"}, "not a merge level"),
        (MERGE, DAILY | {"colour": "red"}, "not a setting"),
        (MOVE, {}, "REALTIME"),
        (COMPACT, {}, "upsertConfig"),
        (PURGE, {"where": "nothing = 1"}, "nothing"),
        (LOAD, {"inputDirURI": str(site.worker.folder)}, "allowLocalFileSystem"),
        ("RefreshSegmentTask", {}, "use one of"),
    ]:
        reply = table.execute(kind, settings)
        assert reply.status in (400, 404) and message in reply.text, reply
    table.push([row(2**31 - 1), row(2**31 - 1)])
    assert "peak" in site.wait(table.start(MERGE, DAILY | {"day.mergeType": "rollup"}), "FAILED")
    table.expect("count(*)", [[2]])


# Each of these yields a function that starts a task, and then checks the table.


def merge(site):
    table = Events(site, "REALTIME")
    for part in range(3):
        table.append([row(part)], commit=True)
    yield lambda: table.start(MERGE, DAILY)
    table.await_rows("count(*), sum(id), count(DISTINCT $segmentName)", [[3, 3, 2]])


def move(site):
    table = Events(site, "OFFLINE", "REALTIME")
    table.push([row(1, day=0.25)])
    table.append([row(1, day=0.25), row(2, day=0.5), row(3, day=0.75), row(4, day=1.5)], commit=True)
    yield lambda: table.start(MOVE)
    assert site.rows(f"SELECT id FROM {table}_OFFLINE ORDER BY 1") == [[1], [2], [3]]
    table.await_rows("count(*), sum(id)", [[4, 10]])
    assert site.get(f"/tasks/{MOVE}/{table}_REALTIME/metadata")["simpleFields"]["watermarkMs"] == str(START + DAY)
    assert table.start(MOVE) is None, "the second day may continue in the consuming segment"


def load(site):
    site.call("POST", "/cluster/configs", LOCAL_FILES).ok()
    folder = site.worker.folder / "input"
    folder.mkdir(exist_ok=True)
    for key, name in enumerate(["skipped.txt", "a.json", "b.json"]):
        (folder / name).write_text(json.dumps(row(key)))
    source = {"inputDirURI": folder.as_uri(), "includeFileNamePattern": "glob:**/*.json", "inputFormat": "json"}
    table = Events(site, "OFFLINE", ingestionConfig={"batchIngestionConfig": {"batchConfigMaps": [source]}})
    yield lambda: table.start(LOAD)
    table.expect("count(*), sum(id)", [[2, 3]])
    assert table.start(LOAD) is None
    site.call("DELETE", f"/tasks/{LOAD}/{table}_OFFLINE/metadata").ok()
    table.run(LOAD, {"tableMaxNumTasks": "1"})
    table.expect("count(*), sum(id)", [[2, 3]])


def compact(site):
    upsert = {"mode": "PARTIAL", "partialUpsertStrategies": {"n": "INCREMENT"}, "deleteRecordColumn": "gone"}
    table = Events(site, "REALTIME", upsertConfig=upsert, tableIndexConfig={"sortedColumn": ["id"]})
    for rows in ([row(3), row(2), row(1)], [row(1)], [row(1), row(2, gone=True)]):
        table.append(rows, commit=True)
    assert table.start(COMPACT, {"bufferTimePeriod": "36500d"}) is None
    yield lambda: table.start(COMPACT)
    table.await_rows("count(*)", [[3]], "OPTION(skipUpsert=true)")
    table.append([row(3), row(2, day=-1)])
    table.await_rows("id, n", [[1, 3], [3, 2]], "ORDER BY 1")


def purge(site):
    table = Events(site, "OFFLINE", tasks={PURGE: {"where": "name = 'b'"}})
    table.push([row(1), row(2, "b"), row(3)])
    yield lambda: table.start(PURGE)
    table.expect("id, $docId", [[1, 0], [3, 1]], "ORDER BY 1")


def run_task(site, scenario, crash_point=None):
    for start in scenario(site):
        if crash_point:
            site.restart(site.worker, crash_point)
            # A single node may die before it has answered.
            with contextlib.suppress(OSError):
                start()
            assert site.worker.process.wait(90) == -signal.SIGKILL
            site.restart(site.worker)
        site.wait(site.get("/jobs")["jobs"][0]["jobId"] if crash_point else start())
    eventually(lambda: list(site.worker.data.glob("work/task-*")), [])


def every_type(site):
    for scenario in (merge, move, load, compact, purge):
        run_task(site, scenario)


def load_from_s3(site, weed):
    s3, table = SeaweedFS(weed), Events(site, "OFFLINE")
    endpoint = s3.env["AWS_ENDPOINT"]
    upload = ["curl", "-sfm", "10", "--noproxy", "*", "--aws-sigv4", "aws:amz:us-east-1:s3", "-u", "test:testsecret"]
    upload += ["-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD", "-H", "Content-Type: text/csv", "-X", "PUT"]
    upload += ["--data-binary", "id|ts\n7|1\n", f"{endpoint}/gamay/in/a.csv"]
    store = {"endpoint": endpoint, "region": "us-east-1", "accessKey": "test", "secretKey": "testsecret"}
    settings = {f"input.fs.prop.{key}": value for key, value in store.items()}
    try:
        s3.start()
        wait_for("the upload", lambda: subprocess.call(upload) == 0)
        task = table.start(LOAD, settings | {"inputDirURI": "s3://gamay/in/", "recordReader.prop.delimiter": "|"})
        site.wait(task)
    finally:
        s3.kill()
    table.expect("id", [[7]])
    assert "testsecret" not in str(site.get(f"/tasks/task/{task}/debug?verbosity=1"))


def pause_during_a_move(site):
    """Stops the minion after it has read 4,000 rows and before it publishes them. Returns the table and the task."""
    table, segments = Events(site, "OFFLINE", "REALTIME"), 200
    table.append([*map(row, range(4000)), row(0, day=3)], commit=True)
    task = table.start(MOVE, {"maxNumRecordsPerSegment": str(4000 // segments)})

    def built():
        return len(list(site.worker.data.glob("work/task-*/*")))

    # A segment takes as little as 2 ms to build, so the usual polling interval could miss a small task.
    wait_for("the first segment of the move", built, pause=0.002)
    site.worker.process.send_signal(signal.SIGSTOP)
    assert 0 < built() < segments, "the move was not stopped while it built its segments"
    return table, task


def delete_during_a_task(site):
    """The task has read the row before the DELETE, and must not publish its copy."""
    table, task = pause_during_a_move(site)
    job = table.delete("id = 7", 1)
    site.worker.process.send_signal(signal.SIGCONT)
    assert site.wait(task).startswith("3999 rows")
    site.wait(job)
    assert site.rows(f"SELECT count(*) FROM {table}_OFFLINE") == [[3999]]


def stalled_minion(site):
    """Another minion takes over, and the first one changes nothing when it wakes up."""
    table, task = pause_during_a_move(site)
    with site.controller.joiner("minion"):
        site.wait(task)
        site.worker.process.send_signal(signal.SIGCONT)
        eventually(lambda: any(site.worker.data.glob("work/task-*")), False)
    assert site.rows(f"SELECT count(*), count(DISTINCT id) FROM {table}_OFFLINE") == [[4000, 4000]]


def test_tasks_on_a_single_node(args):
    with deployed(args.gamay) as site:
        run_checks(site, bad_settings, merge_levels, schedule_and_routes, every_type, sketch_rollup)
        run_task(site, move, "replace.loaded")


def test_a_minion_in_a_cluster(args):
    with deployed(args.gamay, clustered=True, shared_store=True) as site:
        run_task(site, compact, "push.stored")
        assert '"participant": "Minion_' in json.dumps(site.get(f"/tasks/{COMPACT}/debug?verbosity=1"))
        run_checks(site, row_deletes.no_file_keeps_the_value)


def main(gamay, weed, *points):
    for clustered in (False, True):
        with deployed(gamay, clustered) as site:
            for point in points or ("task.built", "push.stored", "replace.loaded", "task.committed"):
                for scenario in (merge, move, load, compact, purge):
                    run_task(site, scenario, point)
                    print(f"ok   {scenario.__name__} killed at {point}, {clustered=}", flush=True)
            load_from_s3(site, os.path.abspath(weed))
            run_checks(site, merge_remembers_every_file, *row_deletes.LONG_CHECKS)
            if clustered:
                run_checks(site, merge_levels, *row_deletes.CHECKS, row_deletes.server_down)
                run_checks(site, delete_during_a_task, stalled_minion)


if __name__ == "__main__":
    main(os.path.abspath(sys.argv[1]), *sys.argv[2:])
