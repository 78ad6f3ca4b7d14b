"""Clients that never retry: readers compare each result with a model, and a writer remembers what was acknowledged."""

import collections
import contextlib
import http.client
import itertools
import random
import threading
import time

from harness import wait_for

ROWS = 6000
QUERIES_PER_FAULT = 200
RUN_SECONDS_MAX = 1800
PUSH = "/ingestFromFile?tableNameWithType=pushed_OFFLINE&batchConfigMapStr=%7B%22inputFormat%22:%22csv%22%7D"


def value(row):
    return row * 7919 % 101


class CheckedLoad:
    """Table `fixed` never changes, `replaced` is replaced as a whole, and `pushed` gets one segment per write."""

    def __init__(self, cluster):
        self.cluster, self.done = cluster, threading.Event()
        self.queries, self.slowest, self.problems = 0, 0, []
        self.acknowledged, self.numbers = [], itertools.count(1)
        # The versions of `replaced` that were last acknowledged and last attempted.
        self.version = self.attempted = 0
        # Nodes that clients avoid, and how often each was taken down.
        self.dead, self.deaths = set(), collections.Counter()
        self.threads = [threading.Thread(target=self.read, args=(seed,)) for seed in range(2)]
        self.threads.append(threading.Thread(target=self.keep_writing))

    def __enter__(self):
        self.ingest("fixed", [(row, value(row)) for row in range(ROWS)])
        self.ingest("pushed", [(0, 0)])
        self.replace()
        self.deadline = time.monotonic() + RUN_SECONDS_MAX
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, failure, *_):
        self.done.set()
        for thread in self.threads:
            thread.join()
        assert not self.problems, self.problems[:5]

    def ingest(self, table, rows):
        (self.cluster.folder / f"{table}.csv").write_text("id,v\n" + "".join(f"{a},{b}\n" for a, b in rows))
        flags = ["--replace", "--replication=3", "--rows-per-segment=500"]
        controller = self.cluster.nodes[self.alive("controller")[0]]["url"]
        self.cluster.gamay("ingest", f"{table}.csv", "--table", table, "--controller", controller, *flags)

    def replace(self):
        self.attempted += 1
        self.ingest("replaced", [(row, self.attempted) for row in range(ROWS)])
        self.version = self.attempted

    def alive(self, role):
        return [name for name in self.cluster.named(role) if name not in self.dead]

    def rows(self, broker, sql, timeout=60):
        response = self.cluster.request(broker, "/query", {"sql": sql}, timeout=timeout)
        if response["exceptions"] or response["partialResult"]:
            raise OSError(response["exceptions"])
        return response["resultTable"]["rows"]

    def draw(self, rng):
        """A query, and a function that returns its correct results."""
        low, oldest = rng.randrange(ROWS // 2), self.version
        ids = range(low, rng.randrange(low + 10, ROWS) + 1)
        where = f"WHERE id BETWEEN {ids[0]} AND {ids[-1]}"
        match rng.randrange(4):
            case 0:
                rows = [[len(ids), sum(map(value, ids)), len(set(map(value, ids)))]]
                return f"SELECT count(*), sum(v), count(DISTINCT v) FROM fixed {where}", lambda: [rows]
            case 1:
                groups = collections.Counter(map(value, ids)).items()
                rows = sorted(map(list, groups), key=lambda row: (-row[1], row[0]))[:5]
                return f"SELECT v, count(*) FROM fixed {where} GROUP BY v ORDER BY 2 DESC, 1 LIMIT 5", lambda: [rows]
            case 2:
                rows = sorted([value(row), row] for row in ids)[:7]
                return f"SELECT v, id FROM fixed {where} ORDER BY v, id LIMIT 7", lambda: [rows]
        sql = f"SELECT v, count(*) FROM replaced {where} GROUP BY v"
        return sql, lambda: [[[version, len(ids)]] for version in range(oldest, self.attempted + 1)]

    def read(self, seed):
        rng = random.Random(seed)
        while not self.done.wait(0.01) and time.monotonic() < self.deadline:
            (sql, correct), deaths = self.draw(rng), self.deaths.copy()
            broker, started = rng.choice(self.alive("broker")), time.monotonic()
            try:
                if (rows := self.rows(broker, sql)) not in correct():
                    self.problems.append(f"wrong result from {broker}: {sql}: {rows}")
            except Exception as error:
                if self.deaths[broker] == deaths[broker]:
                    self.problems.append(f"failed on {broker}: {sql}: {error!r}")
            if self.deaths[broker] == deaths[broker]:
                self.queries += 1
                self.slowest = max(self.slowest, time.monotonic() - started)

    def write(self, controller, timeout=60):
        number = next(self.numbers)
        self.cluster.request(controller, PUSH, f"id,v\n{number},0\n".encode(), timeout=timeout)
        self.acknowledged.append(number)
        return True

    def keep_writing(self):
        rng = random.Random(0)
        while not self.done.wait(0.5) and time.monotonic() < self.deadline:
            # A write that was not acknowledged may or may not be there.
            with contextlib.suppress(OSError, http.client.HTTPException):
                self.write(rng.choice(self.cluster.named("controller")), timeout=5)

    def avoid(self, names):
        self.dead |= set(names)
        self.deaths.update(names)
        if any(name.startswith("broker") for name in names):
            # Both readers could be waiting for a frozen broker.
            self.threads.append(threading.Thread(target=self.read, args=(len(self.threads),)))
            self.threads[-1].start()

    def endure(self, writable=True):
        """Keeps the present fault for enough queries, and checks that the cluster still accepts writes."""
        goal = self.queries + QUERIES_PER_FAULT
        if writable:
            wait_for("a write to succeed", lambda: self.write(self.alive("controller")[0]))
        wait_for("enough queries", lambda: self.queries >= goal or self.problems)
        assert not self.problems, self.problems[:5]

    @contextlib.contextmanager
    def fault(self, name):
        """The body injects a fault, calls `endure` and repairs the fault."""
        queries, self.slowest = self.queries, 0
        yield
        self.cluster.await_health()
        self.dead = set()
        acknowledged = set(self.acknowledged)

        def complete(broker):
            ids = [row[0] for row in self.rows(broker, "SELECT id FROM pushed")]
            assert len(ids) == len(set(ids)), f"a push was applied twice: {ids}"
            return acknowledged <= set(ids)

        wait_for("every acknowledged push", lambda: all(map(complete, self.cluster.named("broker"))))
        assert not self.problems, self.problems[:5]
        counts = f"{self.queries - queries} correct queries, slowest {self.slowest:.2f} s"
        print(f"     {name}: {counts}; all {len(acknowledged)} acknowledged pushes present", flush=True)
