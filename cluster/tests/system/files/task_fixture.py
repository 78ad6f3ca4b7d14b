"""A single node and a cluster with a minion, for the tests of tasks and DELETE."""

import contextlib
import functools
import json
import threading
import time
import uuid

from harness import eventually

from system.security.secure_node import SecureNode

DAY = 86_400_000
START = 19_000 * DAY
STREAM = {"ingestionConfig": {"streamIngestionConfig": {"streamConfigMaps": [{"streamType": "http"}]}}}


class Site:
    def __init__(self, controller, others=None):
        self.controller, self.nodes = controller, {"controller": controller, **(others or {})}
        self.worker, self.broker = (self.nodes.get(role, controller) for role in ("minion", "broker"))

    def call(self, method, path, body=None):
        return self.controller.call(self.controller.admin, method, path, body)

    def get(self, path):
        return self.call("GET", path).ok()

    def answer(self, sql):
        return self.broker.sql(self.controller.admin, sql)

    def rows(self, sql):
        answer = self.answer(sql)
        return answer["exceptions"] or answer["resultTable"]["rows"]

    def wait(self, job, status="DONE"):
        show = functools.partial(self.get, f"/jobs/{job}")
        eventually(lambda: show()["status"] in ("RUNNING", "CANCELLING"), False, show)
        assert show()["status"] == status, show()
        return show()["message"]

    def await_message(self, job, text):
        show = functools.partial(self.get, f"/jobs/{job}")
        eventually(lambda: text in show()["message"], True, show)

    def restart(self, node, crash_point=""):
        """After kill -9. The node kills itself again at `crash_point`."""
        node.kill()
        node.start(GAMAY_CRASH_POINT=crash_point)

    @contextlib.contextmanager
    def unchanged(self, sql):
        """Every answer to `sql` during the block must be the same."""
        expected, others, stop = self.rows(sql), [], threading.Event()
        assert isinstance(expected[0], list), expected

        def ask():
            while not stop.wait(0.02):
                others.append(self.rows(sql))

        thread = threading.Thread(target=ask)
        thread.start()
        try:
            yield
            assert thread.is_alive()
        finally:
            stop.set()
            thread.join()
        wrong = [rows for rows in [*others, self.rows(sql)] if rows != expected]
        assert not wrong, (expected, wrong[0])


@contextlib.contextmanager
def deployed(gamay, clustered=False, shared_store=False):
    with contextlib.ExitStack() as stack:
        flags = ["--zone", "a", "--host-id", "first"] if clustered else []
        first = stack.enter_context(SecureNode(gamay, "--secure", *flags, shared_store=shared_store))
        roles = ("server", "broker", "minion") if clustered else ()
        site = Site(first, {role: stack.enter_context(first.joiner(role)) for role in roles})
        try:
            yield site
        except Exception:
            for name, node in site.nodes.items():
                print(f"--- {name}", *node.log.read_text().splitlines()[-8:], sep="\n")
            raise


def run_checks(site, *checks):
    for check in checks:
        started = time.monotonic()
        check(site)
        print(f"     {check.__name__} ({time.monotonic() - started:.1f} s)", flush=True)


def row(key, name="a", day=0, n=1, **others):
    return {"id": key, "name": name, "n": n, "peak": key, "ts": START + int(day * DAY), **others}


class Events:
    """A table with the given halves. `tasks` and `config` go to the last one."""

    def __init__(self, site, *halves, tasks=None, metrics=(), **config):
        self.site, self.name = site, f"t{uuid.uuid4().hex[:8]}"
        dimensions = {"id": "LONG", "name": "STRING", "gone": "BOOLEAN"}
        metrics = {"n": "LONG", "peak": "INT", **dict(metrics)}
        schema = {
            "schemaName": self.name,
            "primaryKeyColumns": ["id"],
            "dimensionFieldSpecs": [{"name": name, "dataType": kind} for name, kind in dimensions.items()]
            + [{"name": "tags", "dataType": "STRING", "singleValueField": False}],
            "metricFieldSpecs": [{"name": name, "dataType": kind} for name, kind in metrics.items()],
            "dateTimeFieldSpecs": [{"name": "ts", "dataType": "LONG", "format": "EPOCH", "granularity": "1:SECONDS"}],
        }
        site.call("POST", "/schemas", schema).ok()
        config |= {"task": {"taskTypeConfigsMap": tasks}} if tasks else {}
        for half in halves:
            segments = {"timeColumnName": "ts", "replication": "2" if "server" in site.nodes else "1"}
            table = {"tableName": self.name, "tableType": half, "segmentsConfig": segments}
            table |= (STREAM if half == "REALTIME" else {}) | (config if half == halves[-1] else {})
            self.created = site.call("POST", "/tables", table).ok()

    def __str__(self):
        return self.name

    def push(self, rows):
        path = f"/ingestFromFile?tableNameWithType={self}_OFFLINE&batchConfigMapStr=%7B%22inputFormat%22:%22json%22%7D"
        self.site.call("POST", path, "\n".join(map(json.dumps, rows))).ok()

    def append(self, rows, commit=False):
        added = self.site.call("POST", f"/tables/{self}/rows", "\n".join(map(json.dumps, rows))).ok()
        if commit:
            offset = f"SELECT min(current_offset) FROM system.partitions WHERE table_name LIKE '{self}%'"
            eventually(lambda: self.site.rows(offset), [[added["firstOffset"] + len(rows)]])
            job = self.site.call("POST", f"/tables/{self}/forceCommit").ok()["forceCommitJobId"]
            eventually(lambda: self.site.get(f"/tables/forceCommitStatus/{job}")["numberOfSegmentsYetToBeCommitted"], 0)

    def expect(self, columns, expected, rest=""):
        found = self.site.rows(f"SELECT {columns} FROM {self} {rest}")
        assert found == expected, (columns, rest, found)

    def await_rows(self, columns, expected, rest=""):
        eventually(lambda: self.site.rows(f"SELECT {columns} FROM {self} {rest}"), expected)

    def segments(self):
        return self.site.get(f"/segments/{self}?type=OFFLINE")[0]["OFFLINE"]

    def execute(self, kind, settings=None):
        body = {"taskType": kind, "tableName": self.name, "taskConfigs": settings}
        return self.site.call("POST", "/tasks/execute", body)

    def start(self, kind, settings=None):
        """The task's name, or None if there is nothing to do."""
        return next(iter(self.execute(kind, settings).ok().values()), None)

    def run(self, kind, settings=None):
        return self.site.wait(self.start(kind, settings))

    def delete(self, condition, expected):
        """Returns the job."""
        result = self.site.rows(f"DELETE FROM {self} WHERE {condition}")
        assert isinstance(result[0], list) and result[0][0] == expected, result
        return result[0][3]
