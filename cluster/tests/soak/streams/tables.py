"""One real-time table: its writer, its operations, and the checks of its answers."""

import collections
import contextlib
import json
import random
import threading
import time

from harness import request

from soak.nodes import REQUEST_ERRORS
from soak.streams.model import BASE, DAY_MS, STEP_MS, TTL, VISIBLE_DAYS, Partition
from soak.streams.sources import SOURCES
from soak.tables import WRITE_TIMEOUT, Flagged

FLUSH = {"realtime.segment.flush.threshold.rows": "150", "realtime.segment.flush.threshold.time": "20s"}
CONFIGS = {
    "upsert": {"upsertConfig": {"mode": "FULL", "deleteRecordColumn": "gone", "metadataTTL": TTL * STEP_MS}},
    "partial": {"upsertConfig": {"mode": "PARTIAL", "partialUpsertStrategies": {"n": "INCREMENT"}}},
    "dedup": {"dedupConfig": {"metadataTTL": TTL * STEP_MS}},
}
AT_ONCE = {"bufferTimePeriod": "0s"}
UPSERT_TASKS = [("UpsertCompactionTask", AT_ONCE), ("UpsertCompactMergeTask", AT_ONCE | {"maxNumSegmentsPerTask": 4})]
MOVE = {"bufferTimePeriod": "1d", "mergeType": "rollup", "roundBucketTimePeriod": "1h"}
TASKS = {"upsert": UPSERT_TASKS, "partial": UPSERT_TASKS, "hybrid": [("RealtimeToOfflineSegmentsTask", MOVE)]}
# By name, with their weights.
OPERATIONS = {"commit": 2, "task": 6, "retention": 3, "expire_topic": 2, "delete_old": 1, "reload": 1, "pause": 1}
# Another broker, or one that has restarted, may lack the rows that became visible this recently.
STALENESS_MAX = 20
# For a node to hear of a pause once it is back, and for replicas to read on after its end.
CATCH_UP_SECONDS = 5
# By then every replica that was healthy has read a visible row, so that the topic may lose it.
REPLICATION_SECONDS = 3


class StreamTable:
    """An operation raises OSError unless it is acknowledged."""

    def __init__(self, kind, source, workload, rng):
        self.name, self.kind, self.services = f"{kind}_{source}", kind, workload.services
        self.cluster, self.timeline = workload.cluster, workload.timeline
        self.rng, self.replication = random.Random(rng.random()), rng.choice([2, 2, 3])
        self.source, self.now_ms = SOURCES[source](self), int(time.time() * 1000)
        numbers = range(self.source.partitions)
        self.partitions = [Partition(kind, number, random.Random(rng.random()), self.now_ms) for number in numbers]
        self.lock, self.acknowledged = threading.Lock(), [0 for _ in numbers]
        # The longest prefixes that each broker process has shown, and when the longest of all grew.
        self.shown = collections.defaultdict(lambda: [0 for _ in numbers])
        self.history = [(float("-inf"), [0 for _ in numbers])]
        # What each key of a partial upsert table has inherited.
        self.bases = {}
        self.may_be_paused = False
        # The same as `history`, without the answers of brokers that were cut off and could not hear of a pause.
        self.connected_history = list(self.history)
        # Infinite while a pause may be in effect.
        self.paused_until = float("-inf")

    def violate(self, check, text):
        self.timeline.violate(check, text, self.name)

    def any_controller(self):
        return self.rng.choice(self.cluster.having("controller")).url("controller")

    def call(self, method, path, body=None):
        return request(method, self.any_controller() + path, body, timeout=WRITE_TIMEOUT).checked().ok()

    def create(self):
        columns = {"id": "LONG", "part": "LONG", "seq": "LONG", "base": "LONG", "gone": "BOOLEAN"}
        schema = {
            "schemaName": self.name,
            "primaryKeyColumns": ["id"],
            "dimensionFieldSpecs": [{"name": name, "dataType": kind} for name, kind in columns.items()],
            "metricFieldSpecs": [{"name": "n", "dataType": "LONG"}],
            "dateTimeFieldSpecs": [{"name": "ts", "dataType": "LONG", "format": "EPOCH", "granularity": "1:SECONDS"}],
        }

        def half(kind, days):
            segments = {"timeColumnName": "ts", "replication": str(self.replication)}
            segments |= {"retentionTimeUnit": "DAYS", "retentionTimeValue": str(days)}
            return {"tableName": self.name, "tableType": kind, "segmentsConfig": segments}

        index = {"streamConfigs": self.source.settings | FLUSH, "sortedColumn": self.rng.choice([[], ["id"]])}
        realtime = half("REALTIME", 7) | {"tableIndexConfig": index} | CONFIGS.get(self.kind, {})
        offline = {"offline": half("OFFLINE", VISIBLE_DAYS)} if self.kind == "hybrid" else {}
        self.call("POST", "/tableConfigs", {"tableName": self.name, "schema": schema, "realtime": realtime} | offline)

    def send(self, make_message, count, done):
        messages = [make_message(self.rng.choice(self.partitions)) for _ in range(count)]
        if self.source.send(messages, done):
            self.acknowledged = [partition.count for partition in self.partitions]

    def write(self, done, stop):
        """Starts with old rows, and now and then tries to give some more a segment of their own."""
        sends_old = self.kind != "hybrid"
        while not (stop.is_set() or done.wait(self.rng.uniform(0.1, 0.5))):
            if sends_old:
                self.try_to_commit(done)
                self.send(Partition.old_message, 12, done)
                self.try_to_commit(done)
            self.send(Partition.live_message, self.rng.randint(1, 12), done)
            sends_old = self.kind != "hybrid" and self.rng.random() < 0.02

    def try_to_commit(self, done):
        done.wait(0.3)
        with contextlib.suppress(*REQUEST_ERRORS):
            self.commit()
        done.wait(0.3)

    def commit(self):
        self.call("POST", f"/tables/{self.name}/forceCommit")

    def task(self):
        kind, settings = self.rng.choice(TASKS[self.kind])
        body = {"taskType": kind, "tableName": f"{self.name}_REALTIME", "taskConfigs": settings}
        if self.call("POST", "/tasks/execute", body):
            self.timeline.count(f"{kind} started")

    def retention(self):
        if not self.call("POST", f"/tables/{self.name}/retention")["status"].startswith("0 "):
            self.timeline.count(f"retention deleted segments of {self.kind}")

    def expire_topic(self):
        self.source.expire(self.visible_before(time.monotonic() - REPLICATION_SECONDS))

    def delete_old(self):
        response = self.call("POST", "/sql", {"sql": f"DELETE FROM {self.name} WHERE id < 0"})
        if response["exceptions"]:
            raise Flagged(json.dumps(response["exceptions"]))

    def reload(self):
        self.call("POST", f"/segments/{self.name}/reload?forceDownload=true")

    def pause(self):
        self.may_be_paused, self.paused_until = True, float("inf")
        self.call("POST", f"/tables/{self.name}/pauseConsumption")
        time.sleep(self.rng.uniform(0, 1))
        self.resume()

    def resume(self):
        self.call("POST", f"/tables/{self.name}/resumeConsumption")
        self.paused_until = min(self.paused_until, time.monotonic() + CATCH_UP_SECONDS)

    def visible_before(self, moment):
        with self.lock:
            history = self.connected_history if time.monotonic() < self.paused_until else self.history
            return next(lengths for since, lengths in reversed(history) if since <= moment)

    def query(self, broker, timeout):
        """Checks one answer, and returns the length of each partition's prefix. Raises OSError if it is flagged."""
        process, visible = broker.process, self.visible_before(time.monotonic() - STALENESS_MAX)
        with self.lock:
            least = list(map(max, self.shown[process], visible, strict=True))
        oldest = self.now_ms - VISIBLE_DAYS * DAY_MS
        sql = f"SELECT part, id, seq, n, base = {BASE} FROM {self.name} WHERE ts > {oldest} LIMIT 1000000"
        response = request("POST", broker.url("broker") + "/query/sql", {"sql": sql}, timeout=timeout).checked().ok()
        if response["exceptions"] or response["partialResult"]:
            raise Flagged(json.dumps(response["exceptions"]))
        if broker.process is not process:
            raise ConnectionError("the broker was restarted")

        answer, lengths = response["resultTable"]["rows"], list(least)
        for number, partition in enumerate(self.partitions):
            rows = [tuple(row[1:4]) for row in answer if row[0] == number]
            try:
                lengths[number] = partition.prefix(rows, least[number])
            except ValueError as error:
                self.violate("wrong stream answer", f"{broker} returned for partition {number} {error}")
        with self.lock:
            self.shown[process] = list(map(max, self.shown[process], lengths, strict=True))
            now = time.monotonic()
            self.history.append((now, list(map(max, self.history[-1][1], lengths, strict=True))))
            if broker.cut_off_until < now - CATCH_UP_SECONDS:
                _, previous = self.connected_history[-1]
                self.connected_history.append((now, list(map(max, previous, lengths, strict=True))))
            changed = [key for _, key, _, _, base in answer if self.bases.setdefault(key, base) != base]
        if changed:
            self.violate("wrong stream answer", f"{broker} returned other inherited values for the keys {changed[:5]}")
        return lengths

    def require_rows(self, broker, acknowledged, timeout=12):
        """Raises OSError unless the broker has the rows of these prefixes."""
        lengths = self.query(broker, timeout)
        for partition, length, wanted in zip(self.partitions, lengths, acknowledged, strict=True):
            if any(added or removed for added, removed in partition.changes[length:wanted]):
                raise OSError(f"{self.name} has {length} of {wanted} messages of partition {partition.number}")
