"""One real-time table of each kind, with writers, an operator and readers that run during the whole test."""

import functools
import random
import threading
import time
import traceback

from harness import request, wait_for

from soak.faults import dropped
from soak.nodes import PLANES, REQUEST_ERRORS
from soak.streams.model import KINDS
from soak.streams.sources import SOURCES, Embedded
from soak.streams.tables import OPERATIONS, TASKS, StreamTable

READERS = 2
CATCH_UP_SECONDS = 60
# An append may first go to a faulty controller a few times.
APPEND_SECONDS = 30


class StreamWorkload:
    def __init__(self, cluster, timeline, seed, services, sources):
        """`services` may be None if `sources` has only the embedded stream."""
        self.cluster, self.timeline, self.seed, self.services = cluster, timeline, seed, services
        rng = random.Random(f"{seed} streams")
        # Consecutive seeds give each kind every source.
        order = [name for name in SOURCES if name in sources]
        self.tables = [StreamTable(kind, order[(seed + at) % len(order)], self, rng) for at, kind in enumerate(KINDS)]
        self.done, self.stop_writing = threading.Event(), threading.Event()
        self.writers = [self.thread(table.write, self.done, self.stop_writing) for table in self.tables]
        self.writers += [self.thread(self.operate, table) for table in self.tables]
        self.readers = [self.thread(self.read, random.Random(rng.random())) for _ in range(READERS)]

    def __enter__(self):
        for table in self.tables:
            table.create()
        for thread in self.writers + self.readers:
            thread.start()
        return self

    def __exit__(self, *_):
        self.stop_writing.set()
        self.done.set()
        for thread in self.writers + self.readers:
            thread.join()
        for table in self.tables:
            table.source.close()

    def thread(self, loop, *arguments):
        def guarded():
            try:
                loop(*arguments)
            except Exception:
                self.timeline.violate("test error", traceback.format_exc(limit=-2))

        return threading.Thread(target=guarded)

    def operate(self, table):
        rng = random.Random(f"{self.seed} {table.name}")
        weights = {name: weight for name, weight in OPERATIONS.items() if name != "task" or table.kind in TASKS}
        while not self.stop_writing.wait(rng.uniform(1, 4)):
            (name,) = rng.choices(list(weights), list(weights.values()))
            started = time.monotonic()
            try:
                getattr(table, name)()
                outcome, details = "acknowledged", ""
            except REQUEST_ERRORS as error:
                outcome, details = "failed", f"({type(error).__name__}: {error})"
            self.timeline.note(f"{name} in {time.monotonic() - started:.1f} s: {outcome} {details}", table.name)
            self.timeline.count(f"stream {name} {outcome}")

    def read(self, rng):
        while not self.done.wait(0.2):
            if brokers := self.cluster.having("broker"):
                try:
                    rng.choice(self.tables).query(rng.choice(brokers), timeout=4)
                    self.timeline.count("stream queries checked")
                except REQUEST_ERRORS:
                    self.timeline.count("stream queries flagged or failed")

    def acknowledged(self):
        return [table.acknowledged for table in self.tables]

    def append_failure(self):
        """Which embedded streams take no more appends, or None."""
        before = {table: table.acknowledged for table in self.tables if isinstance(table.source, Embedded)}
        deadline = time.monotonic() + APPEND_SECONDS
        while stuck := [table.name for table, acknowledged in before.items() if table.acknowledged == acknowledged]:
            if time.monotonic() > deadline:
                return f"appends to {', '.join(stuck)} fail for {APPEND_SECONDS} s"
            time.sleep(0.1)
        return None

    def require_healed(self, acknowledged):
        """Raises OSError unless every broker has these rows, and every replica and copy of a log is in step."""
        for table, wanted in zip(self.tables, acknowledged, strict=True):
            # A pause that was not acknowledged may take effect at any time.
            if table.may_be_paused:
                table.resume()
            for broker in self.cluster.having("broker"):
                table.require_rows(broker, wanted)
        behind = "system.partitions WHERE state NOT IN ('consuming', 'paused')"
        if found := self.system_rows(f"SELECT table_name, server, state, error FROM {behind}"):
            raise OSError(f"replicas are not consuming: {found[:3]}")
        if found := self.system_rows("SELECT * FROM system.stream_events"):
            self.timeline.violate("lost offsets", f"system.stream_events has {found[:3]}")
        catalog = {table["name"]: table for table in self.tables[0].call("GET", "/cluster/catalog")["tables"]}
        for table in self.tables:
            log = catalog[f"{table.name}_REALTIME"].get("streamLog")
            if log and len(log["inSyncFollowers"]) < table.replication - 1:
                raise OSError(f"the log of {table.name} lacks followers: {log}")

    def system_rows(self, sql):
        url = self.cluster.having("broker")[0].url("broker") + "/query/sql"
        response = request("POST", url, {"sql": sql}, timeout=12).checked().ok()
        if response["exceptions"]:
            raise OSError(str(response["exceptions"]))
        return response["resultTable"]["rows"]

    def compare_replicas(self):
        """Ends the writing. Each replica then answers alone, because the query ports of the others are blocked."""
        self.stop_writing.set()
        for thread in self.writers:
            thread.join(CATCH_UP_SECONDS)
            assert not thread.is_alive(), "a write does not finish on a healthy cluster"
        acknowledged = self.acknowledged()
        self.await_rows("every replica to catch up", lambda: self.require_healed(acknowledged))

        servers = self.cluster.having("server")
        for server in servers:
            for replication, blocked in (2, [server]), (3, [other for other in servers if other is not server]):
                broker = next(node for node in self.cluster.having("broker") if node not in blocked)
                with dropped(self.cluster.members, blocked, PLANES["query"]):
                    for table in self.tables:
                        if table.replication == replication:
                            what = f"{table.name} without {', '.join(map(str, blocked))}"
                            self.await_rows(what, functools.partial(table.require_rows, broker, table.acknowledged, 4))
                            self.timeline.count("final answers of single replicas")

    def await_rows(self, what, check):
        try:
            wait_for(what, lambda: check() or True, CATCH_UP_SECONDS, REQUEST_ERRORS, pause=0.3)
        except AssertionError as error:
            self.timeline.violate("replica differs", str(error))
