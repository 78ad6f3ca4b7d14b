"""A playground that is operated through the CLI, and checked load on it that includes two Kafka tables."""

import contextlib
import http.client
import itertools
import json
import operator
import shlex
import subprocess
import threading
import time

from harness import Playground, wait_for

from system.cluster.checked_load import ROWS, CheckedLoad, value

PARTITIONS, KEYS = 3, 20
DASHBOARD = [("SELECT sum(id * v) FROM fixed", sum(row * value(row) for row in range(ROWS)))]
QUERIES_PER_OBSERVATION = 200
RUNS_TO_WARM_UP = 20


def small_queries():
    """Each has a plan of its own, and they scan similar numbers of rows."""
    terms = {"id": lambda row: row, "v": value, "id + v": lambda row: row + value(row)}
    terms |= {"id - v": lambda row: row - value(row), "id * v": lambda row: row * value(row)}
    for function, term, (sign, compare) in itertools.product(
        (sum, min, max), terms, {"<": operator.lt, "<=": operator.le, ">": operator.gt, ">=": operator.ge}.items()
    ):
        rows = [row for row in range(ROWS) if compare(value(row), 50)]
        yield f"SELECT {function.__name__}({term}) FROM fixed WHERE v {sign} 50", function(map(terms[term], rows))


class Fleet(Playground):
    def __init__(self, gamay, **options):
        # A dozen processes share the machine.
        super().__init__(gamay, flags=["--shards=1"], **options)

    def manage(self, *arguments):
        super().manage(*arguments)
        self.env["GAMAY_CONTROLLER"] = ",".join(self.nodes[name]["url"] for name in self.named("controller"))

    def up(self):
        super().up()
        self.call("/cluster/configs", {"gamay.server.releaseDelay": "1s"})

    def named(self, role):
        return [name for name, node in self.nodes.items() if name.startswith(role) and node["pid"]]

    def instances(self, *names):
        return [self.nodes[name]["instance"] for name in names]

    def call(self, path, body=None, method=None):
        return self.request(self.named("controller")[-1], path, body, method)

    def json(self, *arguments):
        return json.loads(self.gamay(*arguments, "--json"))

    def refusal(self, *arguments):
        """The output of a command that must fail."""
        done = subprocess.run([self.binary, *arguments], env=self.env, capture_output=True, text=True, timeout=300)
        assert done.returncode, f"{arguments} succeeded: {done.stdout}"
        return done.stdout + done.stderr

    def step(self, action):
        """A value for --exec."""
        return f"{shlex.join([self.binary, 'playground', '--dir', str(self.folder), '--json'])} {action}"

    def metric(self, node, name):
        lines = self.request(node, "/metrics").splitlines()
        return sum(float(line.split()[-1]) for line in lines if line.startswith(f"gamay_{name}"))


class FleetLoad(CheckedLoad):
    """Picks brokers as a load balancer does, by their readiness. No query is retried, and no failure is excused."""

    def __init__(self, cluster, kafka):
        super().__init__(cluster)
        self.kafka, self.topic, self.producer = kafka, kafka.create_topic(PARTITIONS), kafka.producer()
        self.produced, self.ready = 0, cluster.named("broker")
        # If set, the only queries, each with its result.
        self.repeated = []
        self.threads += [threading.Thread(target=self.keep_producing), threading.Thread(target=self.watch_brokers)]

    def __enter__(self):
        self.produce(KEYS)
        self.create("events", {})
        routing = {"instanceSelectorType": "strictReplicaGroup"}
        self.create("latest", {"upsertConfig": {"mode": "FULL", "comparisonColumns": ["seq"]}, "routing": routing})
        self.await_rows()
        return super().__enter__()

    def create(self, table, settings):
        ts = {"name": "ts", "dataType": "LONG", "format": "1:MILLISECONDS:EPOCH", "granularity": "1:MILLISECONDS"}
        columns = [{"name": name, "dataType": "LONG"} for name in ("p", "k", "seq")]
        fields = {"dimensionFieldSpecs": columns, "dateTimeFieldSpecs": [ts], "primaryKeyColumns": ["p", "k"]}
        self.cluster.call("/schemas", {"schemaName": table, **fields})
        stream = self.kafka.stream_configs(self.topic, {"realtime.segment.flush.threshold.rows": "500"})
        config = {
            "segmentsConfig": {"replication": "3", "timeColumnName": "ts"},
            "ingestionConfig": {"streamIngestionConfig": {"streamConfigMaps": [stream]}},
        }
        self.cluster.call("/tables", {"tableName": table, "tableType": "REALTIME", **config, **settings})

    def produce(self, count):
        numbers = range(self.produced, self.produced + count)
        for p in range(PARTITIONS):
            rows = [{"p": p, "k": seq % KEYS, "seq": seq, "ts": 1_800_000_000_000 + seq} for seq in numbers]
            self.kafka.produce(self.topic, rows, p, self.producer)
        self.produced += count

    def keep_producing(self):
        while not self.done.wait(0.25):
            self.produce(10)

    def keep_writing(self):
        while not self.done.wait(3):
            with contextlib.suppress(OSError, http.client.HTTPException):
                self.write(self.cluster.named("controller")[-1], timeout=5)

    def watch_brokers(self):
        def is_ready(name):
            with contextlib.suppress(OSError, http.client.HTTPException):
                return self.cluster.request(name, "/health/readiness", timeout=5)

        while not self.done.wait(0.5):
            if len(list(self.cluster.folder.glob("*.log"))) != len(self.cluster.nodes):
                self.cluster.manage("status")
            ready = [name for name in self.cluster.nodes if name.startswith("broker") and is_ready(name)]
            self.ready = ready or self.ready

    def alive(self, role):
        return self.ready if role == "broker" else super().alive(role)

    def draw(self, rng):
        if repeated := self.repeated:
            sql, result = rng.choice(repeated)
            return sql, lambda: [[[result]]]
        if rng.randrange(4):
            return super().draw(rng)
        prefix = Prefix(rng.choice(["events", "latest"]), KEYS)
        return prefix.sql, lambda: prefix

    @contextlib.contextmanager
    def dashboard(self):
        """Repeats one query, and yields an observation time that gives enough samples on this machine."""
        self.repeated, started = DASHBOARD, time.monotonic()
        goal = self.queries + 3 * QUERIES_PER_OBSERVATION
        wait_for("enough queries for a baseline", lambda: self.queries >= goal, 300)
        yield f"--observe-seconds={max(2, round((time.monotonic() - started) / 3))}"
        self.repeated = []

    @contextlib.contextmanager
    def many_plans(self):
        """Repeats so many different queries that a new broker needs seconds to learn that they are small."""
        self.repeated = list(small_queries())
        goal = self.queries + RUNS_TO_WARM_UP * len(self.repeated) * len(self.ready)
        wait_for("the brokers to warm up", lambda: self.queries >= goal, 300)
        yield
        self.repeated = []

    def await_rows(self):
        for prefix in [Prefix(table, self.produced) for table in ("events", "latest")]:
            wait_for(f"all rows of {prefix.table}", lambda p=prefix: self.rows(self.ready[0], p.sql) in p)


class Prefix:
    """Contains the results that reflect each partition's first n messages exactly once, for any n >= `at_least`."""

    def __init__(self, table, at_least):
        self.table, self.at_least = table, at_least
        self.sql = f"SELECT p, max(seq) + 1, count(*), sum(seq) FROM {table} GROUP BY p ORDER BY p"

    def __contains__(self, rows):
        def is_correct(end, count, total):
            visible = range(int(end) - KEYS if self.table == "latest" else 0, int(end))
            return end >= self.at_least and [count, total] == [len(visible), sum(visible)]

        return [row[0] for row in rows] == list(range(PARTITIONS)) and all(is_correct(*row[1:]) for row in rows)
