"""Moves tables out of a running Pinot into a cluster while Kafka keeps producing, for `make test-import`."""

import argparse
import contextlib
import json
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from random import Random

from harness import Playground, request, wait_for

from system.fleet.pinot_fixture import COLUMNS, VERSIONS, Pinot, isolate
from system.streams.kafka_fixture import Kafka

DAY = 86_400_000
START = 19_700 * DAY
# The stream's times advance by this much with each message.
STEP = DAY // 500
# The last one has no committed segment when the import starts.
PARTITIONS = 3
STREAM_TABLES = ["dedup", "events", "hybrid", "latest", "partial"]
SCHEMA = {
    "dimensionFieldSpecs": [
        *COLUMNS["dimensionFieldSpecs"],
        {"name": "seq", "dataType": "INT"},
        {"name": "score", "dataType": "FLOAT"},
        {"name": "gone", "dataType": "BOOLEAN"},
        {"name": "tags", "dataType": "STRING", "singleValueField": False},
    ],
    "metricFieldSpecs": [{"name": "visits", "dataType": "LONG"}, {"name": "price", "dataType": "DOUBLE"}],
}
QUERIES = """
SET enableNullHandling = false;
SELECT name, count(*), sum(price) FROM hybrid GROUP BY name ORDER BY name LIMIT 100;
SELECT id, visits, tags FROM "partial" ORDER BY visits DESC, id LIMIT 20;
SELECT distinctcount(id), max(ts) FROM latest WHERE tags = 'a';
"""


class Migration:
    def __init__(self, pinot, kafka, cluster, seed):
        self.pinot, self.kafka, self.cluster, self.random = pinot, kafka, cluster, Random(seed)
        self.controller = cluster.nodes["controller-1"]["url"]
        self.command = [cluster.binary, "import-pinot", "--controller", pinot.url, "--to", self.controller]
        self.topic, self.producer, self.sent = kafka.create_topic(PARTITIONS), kafka.producer(), 0

    def row(self, seq, ts):
        random = self.random
        return {
            "id": random.randrange(100 + seq // 2),
            "seq": seq,
            "name": random.choice(["ann", "bé", "cy", None]),
            "score": random.choice([None, 0.1, 7.5]),
            "gone": random.random() < 0.05,
            "tags": random.sample("abcd", random.randint(1, 3)),
            "visits": random.randint(1, 9),
            "price": random.uniform(-50, 50),
            "ts": ts,
        }

    def produce(self, count):
        """Times tie and arrive out of order."""
        for seq in range(self.sent, self.sent + count):
            row = self.row(seq, START + max(0, seq // 50 * 50 - self.random.choice([0, 0, 50, 400])) * STEP)
            self.producer.produce(self.topic, json.dumps(row), partition=row["id"] % 2 if row["id"] else 2)
        assert self.producer.flush(60) == 0
        self.sent += count

    @contextlib.contextmanager
    def producing(self):
        def run():
            while not stop.wait(0.1):
                self.produce(5)

        stop = threading.Event()
        with ThreadPoolExecutor() as pool:
            future = pool.submit(run)
            try:
                yield
            finally:
                stop.set()
                future.result()

    def day(self, day, count=100):
        return [self.row(seq, START + day * DAY + seq * (DAY // count)) for seq in range(count)]

    def fill_pinot(self):
        pinot, is_old = self.pinot, self.pinot.version == "0.11.0"
        self.produce(3000)
        indexing = {"nullHandlingEnabled": True, "streamConfigs": pinot.stream_configs(self.kafka, self.topic, 750)}
        realtime = {"kind": "REALTIME", "schema": SCHEMA, "tableIndexConfig": indexing}
        keyed = realtime | {
            "schema": SCHEMA | {"primaryKeyColumns": ["id"]},
            "routing": {"instanceSelectorType": "strictReplicaGroup"},
        }
        # A function of a field that segments do not keep must not be applied to them again.
        derived = {"transformConfigs": [{"columnName": "doubled", "transformFunction": "times(visits, 2)"}]}
        doubled = SCHEMA | {"metricFieldSpecs": [{"name": "doubled", "dataType": "DOUBLE"}]}
        sorted_raw = indexing | {"sortedColumn": ["id"], "noDictionaryColumns": ["name", "seq"]}
        pinot.table("events", "REALTIME", doubled, tableIndexConfig=sorted_raw, ingestionConfig=derived)
        pinot.table("dedup", **keyed, dedupConfig={"dedupEnabled": True, "hashFunction": "NONE"})
        full = {"mode": "FULL"} | ({} if is_old else {"deleteRecordColumn": "gone"})
        pinot.table("latest", **keyed | {"tableIndexConfig": sorted_raw}, upsertConfig=full)
        increment = {"mode": "PARTIAL", "partialUpsertStrategies": {"visits": "INCREMENT"}}
        pinot.table("partial", **keyed, upsertConfig=increment)
        pinot.table("hybrid", **realtime)
        for table, days in (("hybrid", range(-2, 3)), ("batch", range(6))):
            pinot.table(table, schema=SCHEMA)
            for day in days:
                pinot.upload(table, f"day_{day}", self.day(day))
        for table in STREAM_TABLES:
            wait_for(f"commits of {table}", lambda table=table: min(self.committed(table)[:2]) > 300, pause=1)

        # From here on, these messages exist only in Pinot's segments.
        for partition in range(2):
            self.kafka.delete_records(self.topic, 300, partition)

    def committed(self, table):
        ends = [0] * PARTITIONS
        for name, metadata in self.pinot.segments(table).items():
            partition = int(name.split("__")[1])
            ends[partition] = max(ends[partition], int(metadata["segment.realtime.startOffset"]))
        return ends

    def run(self, *flags, code=0):
        done = subprocess.run([*self.command, *flags], env=self.cluster.env, capture_output=True, text=True)
        assert done.returncode == code, (done.stdout, done.stderr)
        return json.loads(done.stdout) if "--json" in flags else done.stdout

    def copy(self, *flags):
        entries = self.run("--data", "--json", *flags)["entries"]
        return {table["table"]: table for entry in entries for table in entry.get("data", [])}

    def kill_and_resume(self):
        assert self.copy("--dry-run")["batch_OFFLINE"]["rows"] == 600
        assert self.cluster.request("controller-1", "/schemas") == []
        command = [*self.command, "--data", "--parallel=1"]
        with subprocess.Popen(command, env=self.cluster.env, stderr=subprocess.PIPE, text=True) as process:
            assert any(line.startswith("latest_REALTIME: 1 of") for line in process.stderr)
            process.kill()

        # Pinot's offsets move on between the two runs.
        before = self.committed("latest")
        wait_for("another commit", lambda: self.committed("latest") != before, pause=1)
        resumed = self.copy()
        latest = resumed["latest_REALTIME"]
        assert latest["copied"] and latest["unchanged"] and len(latest["startOffsets"]) == PARTITIONS, resumed
        assert resumed["batch_OFFLINE"]["unchanged"] == 6 and resumed["events_REALTIME"]["alreadyStarted"], resumed
        print(f"ok   killed and resumed: {latest}")

    def catch_up(self):
        pinot = self.pinot
        refreshed, deleted, *merged, pending, _ = sorted(pinot.segments("batch", "OFFLINE"))
        pinot.upload("batch", refreshed, self.day(0))
        pinot.post("/segments/batch_OFFLINE/delete", [deleted])
        # Pinot keeps both sides of a replacement, and its queries read one.
        for name, inputs in (("merged", merged), ("unfinished", [pending])):
            names = {"segmentsFrom": inputs, "segmentsTo": [name]}
            entry = pinot.post("/segments/batch/startReplaceSegments?type=OFFLINE", names)["segmentLineageEntryId"]
            pinot.upload("batch", name, self.day(2, 150))
            if name == "merged":
                pinot.post(f"/segments/batch/endReplaceSegments?type=OFFLINE&segmentLineageEntryId={entry}")
        outside = pinot.build(*pinot.definitions["hybrid", "OFFLINE"], "day_3", self.day(3))
        pinot.push(pinot.url, "hybrid", [outside], "metadata")

        assert self.run("--verify", "--tables=batch", "--json", code=1)["tables"][0]["status"] == "differs"
        changes = {name: (table["copied"], table["deleted"]) for name, table in self.copy().items()}
        assert changes == dict.fromkeys(changes, (0, 0)) | {"batch_OFFLINE": (2, 3), "hybrid_OFFLINE": (1, 0)}, changes
        assert not any(table["copied"] or table["deleted"] for table in self.copy().values())
        until = datetime.fromtimestamp((START + 3 * DAY) / 1000, UTC).isoformat()
        self.run("--verify", "--tables=events,hybrid", "--until", until)
        self.run("--verify", "--tables=events", "--until=1999-01-01T00:00:00Z", code=1)
        print("ok   caught up with a refresh, a deletion, two replacements and a metadata push")

    def rows(self, sql):
        # Unlike Pinot, Gamay shows the nulls of a table with nullHandlingEnabled by default.
        query = {"sql": sql, "queryOptions": "enableNullHandling=false"}
        response = self.cluster.request("broker-1", "/query/sql", query)
        return response["exceptions"] or response["resultTable"]["rows"]

    def compare_rows(self, table):
        sql, unequal = f'SELECT * FROM "{table}" LIMIT 1000000', None

        def is_equal():
            nonlocal unequal
            pinot, gamay = (sorted(map(json.dumps, rows)) for rows in (self.pinot.rows(sql), self.rows(sql)))
            unequal = len(pinot), len(gamay), sorted({*pinot} - {*gamay})[:4], sorted({*gamay} - {*pinot})[:4]
            return pinot == gamay and len(pinot)

        return wait_for(lambda: f"equal rows in {table}: {unequal}", is_equal, 60, pause=1)

    def compare(self):
        count = "SELECT count(*), distinctcount(seq) FROM events"
        wait_for("each message once", lambda: self.rows(count) == [[self.sent] * 2])
        print("ok   equal rows:", {table: self.compare_rows(table) for table in ["batch", *STREAM_TABLES]})
        for table in ("events", "partial"):
            nulls = f'SELECT seq FROM "{table}" WHERE name IS NULL ORDER BY seq LIMIT 100000'
            assert self.rows("SET enableNullHandling = true; " + nulls) == self.pinot.rows(nulls) != []

    def verify(self):
        queries = self.cluster.folder / "queries.sql"
        queries.write_text(QUERIES)
        print(self.run("--verify", "--queries", queries))
        queries.write_text("SELECT count(*) FROM batch; SELECT sum(visits) FROM batch; SELECT absent FROM batch")
        # The same number of rows with other values, in Gamay only.
        other = self.pinot.build(
            *self.pinot.definitions["batch", "OFFLINE"],
            "merged",
            [row | {"visits": 0, "score": row["score"] and 99} for row in self.day(2, 150)],
        )
        self.pinot.push(self.controller, "batch", [other])
        brokers = ["--broker", self.pinot.broker, "--to-broker", self.cluster.nodes["broker-1"]["url"]]
        report = self.run("--verify", "--tables=batch", "--queries", queries, *brokers, "--json", code=1)
        (unequal,) = (each for each in report["tables"][0]["ranges"] if each["status"] != "equal")
        assert unequal["pinotRows"] == unequal["gamayRows"] == 150 and "sum(score)" in str(unequal), report
        assert [query["status"] for query in report["queries"]] == ["equal", "differs", "failed"], report

    def restart_servers(self):
        """The key indexes are rebuilt from imported and consumed segments."""
        for table in STREAM_TABLES:
            self.cluster.gamay("stream", "commit", table, "--controller", self.controller)
        for name in self.cluster.named("server"):
            self.cluster.manage("restart", name)
        self.produce(300)

    def push_with_pinots_jobs(self):
        pinot, count = self.pinot, "SELECT count(*) FROM batch"
        allowed = {"gamay.controller.push.allowedUriPrefixes": pinot.dir.as_uri()}
        self.cluster.request("controller-1", "/cluster/configs", allowed)
        jobs = [(mode, {}) for mode in ("tar", "uri", "metadata")]
        if pinot.version != "0.11.0":
            jobs += [("metadata", {"batchSegmentUpload": True}), ("tar", {"consistent": True})]
        for number, (mode, options) in enumerate(jobs):
            [[before]] = self.rows(count)
            segment = pinot.build(*pinot.definitions["batch", "OFFLINE"], f"pushed_{number}", self.day(9, 10))
            pinot.push(self.controller, "batch", [segment], mode, **options)
            expected = 10 if "consistent" in options else before + 10
            wait_for(f"the {mode} push", lambda expected=expected: self.rows(count) == [[expected]], 10)
        assert "did not come from Pinot" in self.run("--data", "--tables=batch", code=1)
        print(f"ok   Pinot's own push code: {jobs}")

    def refuse_gaps(self):
        def drop():
            request("DELETE", self.controller + "/tables/events?retention=0d").ok()

        drop()
        self.run("--tables=events", "--consume")
        assert "started without the rows" in self.run("--data", "--tables=events", code=1)
        drop()
        self.kafka.delete_records(self.topic, self.kafka.end_offset(self.topic, 2), 2)
        assert "partition 2 has offsets" in self.run("--data", "--tables=events", code=1)
        print("ok   refused a table that had started, and offsets that Kafka has deleted")

    def refuse_removed_keys(self):
        """Late rows that lost against those of the deleted segment stay hidden in Pinot."""
        request("DELETE", self.controller + "/tables/latest?retention=0d").ok()
        oldest = [name for name in self.pinot.segments("latest") if name.startswith(("latest__0__0", "latest__1__0"))]
        self.pinot.post("/segments/latest_REALTIME/delete", oldest)
        wait_for("the deletion", lambda: oldest[-1] not in str(self.pinot.get("/segments/latest")))
        assert "--allow-removed-keys" in self.run("--data", "--tables=latest", code=1)
        assert "could return" in self.run("--data", "--tables=latest", "--allow-removed-keys")
        print("ok   refused an upsert table that has lost segments")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--gamay", required=True)
    parser.add_argument("--version", choices=VERSIONS, action="append")
    parser.add_argument("--seed", type=int, default=int(time.time()))
    args = parser.parse_args()
    isolate(args.version or VERSIONS)
    shape = {"controller": 1, "broker": 1, "server": 2}
    with Kafka() as kafka:
        for version in args.version or VERSIONS:
            print(f"Pinot {version}, seed {args.seed}", flush=True)
            with Pinot(version) as pinot, Playground(args.gamay, shape=shape) as cluster:
                cluster.request("controller-1", "/cluster/configs", {"gamay.dialect": "pinot"})
                migration = Migration(pinot, kafka, cluster, args.seed)
                migration.fill_pinot()
                with migration.producing():
                    migration.kill_and_resume()
                    migration.catch_up()
                migration.compare()
                migration.restart_servers()
                migration.compare()
                migration.verify()
                migration.push_with_pinots_jobs()
                migration.refuse_removed_keys()
                migration.refuse_gaps()
    print("ok   pinot_migration")


if __name__ == "__main__":
    main()
