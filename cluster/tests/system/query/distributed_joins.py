"""Joins on three servers: answers beside DuckDB's, inputs larger than memory, cancellation and dead servers.

python -m system.query.distributed_joins --gamay target/release/gamay [--only TEXT]

Run by itself, it also prints how soon memory and spill files were freed.
"""

import argparse
import contextlib
import json
import os
import random
import signal
import time
from concurrent.futures import ThreadPoolExecutor

import duckdb
from bench import answers, tpch, workload
from bench.deployment import Deployment
from harness import Playground, request, wait_for

from system.query import random_sql
from system.streams.realtime_operations import DAY, FLUSH_ROWS, START, UPSERT, documents

ON_SERVERS = "runInBroker=false"
QUERY_MEMORY = 32 << 20
PARTITIONS = 6


class Joins(Playground):
    def __init__(self, args, *flags):
        super().__init__(args.gamay, flags, shape={"controller": 1, "broker": 1, "server": 3})
        self.duckdb = duckdb.connect()

    def deployment(self):
        return Deployment(self.binary, self.nodes["controller-1"]["url"], self.nodes["broker-1"]["url"])

    def response(self, sql, options=ON_SERVERS, trace=False):
        body = {"sql": sql, "queryOptions": f"useMultistageEngine=true;timeoutMs=240000;{options}", "trace": trace}
        return self.request("broker-1", "/query/sql", body, timeout=300)

    def rows(self, sql, options=ON_SERVERS):
        response = self.response(sql, options)
        assert not response["exceptions"], (sql, response["exceptions"])
        return response["resultTable"]["rows"]

    def profile(self, sql, options=ON_SERVERS):
        return "\n".join(str(row[-1]) for row in self.rows(f"EXPLAIN ANALYZE {sql}", options))

    def strategies(self, sql, options=ON_SERVERS):
        lines = self.profile(sql, options).splitlines()
        return [line.split("JoinStrategy: ")[1].split(",")[0] for line in lines if "JoinStrategy: " in line]

    def check(self, sql, options=ON_SERVERS):
        expected, got = answers.rows(self.duckdb.sql(sql).fetchall()), answers.rows(self.rows(sql, options))
        wrong = answers.difference(expected, got, answers.is_ordered(sql))
        assert not wrong, (sql, wrong)

    def create(self, name, select, segments, replication=1, partitioned=False, key=None):
        """A table in both engines."""
        self.duckdb.sql(f"CREATE TABLE {name} AS {select}")
        kinds = {"BIGINT": "LONG", "INTEGER": "INT", "DOUBLE": "DOUBLE", "VARCHAR": "STRING"}
        columns = self.duckdb.sql(f"DESCRIBE {name}").fetchall()
        fields = [{"name": column[0], "dataType": kinds[column[1]]} for column in columns]
        schema = {"schemaName": name, "dimensionFieldSpecs": fields, "enableColumnBasedNullHandling": True}
        config = {"tableName": name, "tableType": "OFFLINE", "segmentsConfig": {"replication": str(replication)}}
        if key:
            schema["primaryKeyColumns"], config["isDimTable"] = [key], True
        if partitioned:
            by_key = {"columnPartitionMap": {"k": {"functionName": "Modulo", "numPartitions": PARTITIONS}}}
            groups = {"replicaGroupBased": True, "numReplicaGroups": 1, "numInstancesPerPartition": 1}
            groups |= {"partitionColumn": "k", "numPartitions": PARTITIONS}
            config["tableIndexConfig"] = {"segmentPartitionConfig": by_key}
            config["instanceAssignmentConfigMap"] = {
                "OFFLINE": {
                    "partitionSelector": "MIRROR_SERVER_SET_PARTITION_SELECTOR",
                    "replicaGroupPartitionConfig": groups,
                }
            }
        self.request("controller-1", "/schemas", schema)
        self.request("controller-1", "/tables", config)
        rows = self.duckdb.table(name).shape[0]
        for at, condition in enumerate(
            [f"k % {PARTITIONS} = {n}" for n in range(PARTITIONS)] if partitioned else ["true"]
        ):
            file = self.folder / f"{name}-{at}.parquet"
            self.duckdb.table(name).filter(condition).write_parquet(str(file))
            self.deployment().ingest(name, file, f"--rows-per-segment={rows // segments}")
        self.deployment().await_rows(name, rows)

    def append(self, table, rows):
        url, lines = f"{self.nodes['controller-1']['url']}/tables/{table}/rows", "\n".join(map(json.dumps, rows))
        headers = {"Content-Type": "application/x-ndjson"}
        wait_for(f"{table} to take rows", lambda: request("POST", url, lines, headers).checked())

    def spill_files(self, server):
        return [name for _, _, names in os.walk(self.folder / server / "work/queries") for name in names]

    def allocated(self):
        """Bytes by server; None for one that does not respond."""
        nodes = dict(self.rows("SELECT name, memory_used_bytes FROM system.nodes", ""))
        return {name: nodes.get(self.nodes[name]["instance"]) for name in self.named("server")}


def test_tpch_equals_duckdb(args):
    with Joins(args) as cluster:
        suite = tpch.workload(0.01, cluster.folder / "tpch")
        workload.load(cluster.deployment(), suite.tables)
        used = set()
        with workload.oracle(suite.tables) as oracle, cluster.deployment().client() as gamay:
            gamay.options += f";{ON_SERVERS}"
            for query in suite.queries:
                sql = query.statements[0]
                wrong = workload.difference(query, sql, oracle.ask(sql)[1], gamay.ask(sql)[1], oracle)
                assert not wrong, (query.name, wrong)
                profile = cluster.profile(sql)
                assert ("Distributed: servers=3" in profile) == query.joins, (query.name, profile)
                used |= {name for name in ("hash-partitioned", "broadcast") if f"JoinStrategy: {name}" in profile}
        assert len(suite.queries) == 22 and len(used) == 2, used
        assert cluster.strategies(suite.queries[2].statements[0], "") == [], "small joins stay on the broker"


def generated(rows, keys, seed, nulls=True):
    """Keys repeat, some have no partner in other tables, and some are NULL."""
    key = f"(hash(i + {seed}000000) % {keys})::BIGINT + {seed}"
    key = f"CASE WHEN i % 17 <> 0 THEN {key} END" if nulls else key
    return (
        f"SELECT i AS id, {key} AS k, (hash(i * {seed}) % 7)::INT AS g, 's' || hash(i + {seed}) % 40 AS s "
        f"FROM range({rows}) AS t(i)"
    )


def random_join(rng):
    x, y, z = (rng.choice(["a", "b", "tiny", "p", "q"]) for _ in range(3))

    def source(table):
        return rng.choice(
            [
                table,
                table,
                f"(SELECT * FROM {table} WHERE g < {rng.randint(0, 6)})",
                f"(SELECT k, min(id) AS id, max(g) AS g, min(s) AS s FROM {table} GROUP BY k)",
                f"(SELECT k, g, count(*) AS id, max(s) AS s FROM {table} GROUP BY k, g HAVING min(id) > 9)",
                f"(SELECT * FROM {table} ORDER BY id LIMIT 40)",
            ]
        )

    def join(left, table, right):
        kind = rng.choice(["INNER", "INNER", "LEFT", "RIGHT", "FULL"])
        more = rng.choice(["", "", f" AND {left}.g = {right}.g", f" AND {left}.s < {right}.s"])
        return f"{kind} JOIN {source(table)} {right} ON {left}.k = {right}.k{more}"

    tables = f"{source(x)} x {join('x', y, 'y')}"
    third = rng.choice(
        [
            "",
            join(rng.choice("xy"), z, "z"),
            f"WHERE {rng.choice(['', 'NOT '])}EXISTS (SELECT 1 FROM {z} z WHERE z.k = y.k AND z.g > x.g)",
            f"WHERE y.id {rng.choice(['', 'NOT '])}IN (SELECT k FROM {z} WHERE k IS NOT NULL)",
        ]
    )
    key = rng.choice(["x.k", "y.k", "x.g", "y.s"])
    return rng.choice(
        [
            f"SELECT count(*), sum(x.id + y.id), count(DISTINCT y.s) FROM {tables} {third}",
            f"SELECT {key}, count(*), sum(x.id - y.g), max(x.s) FROM {tables} {third} GROUP BY 1",
            f"SELECT x.id, y.id, y.s FROM {tables} {third} ORDER BY 1 NULLS LAST, 2 NULLS LAST, 3 NULLS LAST LIMIT 50",
        ]
    )


STRATEGIES = {
    "SELECT a.id, b.id FROM a JOIN b ON a.k = b.k": ["hash-partitioned"],
    "SELECT a.id, b.id FROM a FULL JOIN b ON a.s = b.s AND a.k + 1 = b.k": ["hash-partitioned"],
    "SELECT a.id, tiny.id FROM a LEFT JOIN tiny ON a.k = tiny.k": ["broadcast"],
    "SELECT a.id, tiny.id FROM tiny LEFT JOIN a ON a.k = tiny.k": ["hash-partitioned"],
    "SELECT a.id, tiny.id FROM a JOIN tiny ON a.id + 15 < tiny.id": ["broadcast"],
    "SELECT p.id, q.id FROM p FULL JOIN q ON p.k = q.k": ["colocated"],
    "SELECT p.id, n FROM p JOIN (SELECT k, count(*) AS n FROM q GROUP BY k) t ON p.k = t.k": ["colocated"],
    "SELECT p.id, q.id FROM p JOIN q ON p.id = q.k": ["hash-partitioned"],
    "SELECT p.id, b.id FROM p JOIN b ON p.k = b.k": ["hash-partitioned"],
}
OTHER_SHAPES = [
    "SELECT count(*) FROM a JOIN b ON a.k IS NOT DISTINCT FROM b.k WHERE a.id < b.id",
    "SELECT a.id FROM a JOIN b ON a.id = b.id WHERE a.k NOT IN (SELECT k FROM tiny)",
    "SELECT a.id FROM a JOIN b ON a.id = b.id WHERE a.k NOT IN (SELECT k FROM tiny WHERE id BETWEEN 1 AND 16)",
    "SELECT a.id FROM a JOIN b ON a.k = b.k WHERE a.g + b.g > (SELECT avg(p.g + q.g) FROM p JOIN q ON p.k = q.k)",
    "SELECT a.id, b.id, rank() OVER (PARTITION BY a.g ORDER BY b.id) FROM a JOIN b ON a.k = b.k",
    "SELECT a.g, b.g, count(*), sum(a.id * b.id) FROM a JOIN b ON a.k = b.k GROUP BY ROLLUP (a.g, b.g)",
    "SELECT a.id FROM a JOIN b ON a.k = b.k UNION ALL SELECT p.id FROM p JOIN q ON p.k = q.k",
    "SELECT a.id, t.id FROM a JOIN (SELECT id, k FROM b UNION ALL SELECT id, k FROM tiny) t ON a.k = t.k",
    "SELECT k, g FROM a INTERSECT SELECT k, g FROM b",
    "SELECT k FROM p EXCEPT SELECT k FROM q",
    "SELECT count(*) FROM (SELECT a.id FROM a JOIN b ON a.k = b.k LIMIT 77) t",
    "SELECT count(*) FROM a, tiny WHERE a.g <> 3",
]
# A constant that the outer join pads with NULL. The servers sort and group by it.
PADDED = "(SELECT p.k, 1 AS c FROM p JOIN q ON p.k = q.k) t {} JOIN q ON t.k = q.k"
PADDED_CONSTANTS = [
    query.format(PADDED.format(kind))
    for kind in ("RIGHT", "FULL")
    for query in (
        "SELECT c FROM {} ORDER BY c NULLS FIRST",
        "SELECT c FROM {} ORDER BY c NULLS LAST LIMIT 900",
        "SELECT c, count(*) FROM {} GROUP BY c",
        "SELECT c, q.k, count(*) FROM {} GROUP BY c, q.k",
    )
]


def test_every_strategy_and_kind_of_join(args):
    with Joins(args) as cluster:
        cluster.create("a", generated(3000, 2000, 1), 6)
        cluster.create("b", generated(2500, 2000, 300), 5, replication=2)
        cluster.create("tiny", generated(30, 60, 5), 2)
        cluster.create("p", generated(3000, 1500, 7, nulls=False), 12, partitioned=True)
        cluster.create("q", generated(2000, 1500, 200, nulls=False), 12, partitioned=True)
        for sql, expected in STRATEGIES.items():
            assert [name.split()[0] for name in cluster.strategies(sql)] == expected, cluster.profile(sql)
            cluster.check(sql)
        assert cluster.strategies(next(iter(STRATEGIES)), "runInBroker=true") == []
        rng = random.Random(args.seed if "seed" in args else 1)
        for sql in OTHER_SHAPES + [random_join(rng) for _ in range(args.queries if "queries" in args else 40)]:
            cluster.check(sql)
        for sql in PADDED_CONSTANTS:
            for partitions in (1, 3):
                cluster.check(sql, f"{ON_SERVERS};stageParallelism={partitions}")
        profile = cluster.profile(PADDED_CONSTANTS[2], f"{ON_SERVERS};stageParallelism=3")
        assert "input_partitions=3" in profile and "input_partitions=1" not in profile, profile

        [failure] = cluster.response("SELECT a.id / (b.g - a.g) FROM a JOIN b ON a.k = b.k")["exceptions"]
        assert "zero" in failure["message"], failure
        statistics = cluster.response("SELECT a.id, b.id FROM a FULL JOIN b ON a.k = b.k")
        assert [statistics[name] for name in ("numServersQueried", "numDocsScanned")] == [3, 5500], statistics

        cluster.gamay("sql", "--broker", cluster.nodes["broker-1"]["url"], "DELETE FROM a WHERE g = 2")
        cluster.duckdb.sql("DELETE FROM a WHERE g = 2")
        cluster.check("SELECT a.id, b.id FROM a JOIN b ON a.k = b.k")


def test_servers_join_with_their_own_copy_of_a_dimension_table(args):
    with Joins(args) as cluster:
        cluster.create("a", generated(3000, 200, 1), 6)
        cluster.create("d", generated(300, 150, 9, nulls=False), 3, key="k")
        cluster.create("e", generated(5, 5, 3), 1, key="id")
        cluster.duckdb.sql("CREATE MACRO rand() AS random()")
        on_each = "SELECT a.id, d.id FROM a JOIN d ON a.k = d.k"
        wait_for("all copies", lambda: cluster.strategies(on_each)[0].startswith("replicated"))
        for sql, expected in {
            on_each: ["replicated"],
            "SELECT a.id, d.s FROM a LEFT JOIN d ON a.k = d.k AND d.g > 2": ["replicated"],
            "SELECT a.id FROM a WHERE NOT EXISTS (SELECT 1 FROM d WHERE d.k = a.k AND d.g > a.g)": ["replicated"],
            "SELECT a.id, d.id FROM d LEFT JOIN a ON a.k = d.k": ["hash-partitioned"],
            "SELECT a.id, d.id FROM a FULL JOIN d ON a.k = d.k": ["hash-partitioned"],
            "SELECT a.id, t.id FROM a LEFT JOIN (SELECT id FROM d WHERE rand() < 2) t ON a.k = t.id": ["broadcast"],
            "SELECT d.id, e.id FROM d FULL JOIN e ON d.k = e.k": ["hash-partitioned"],
        }.items():
            assert [name.split()[0] for name in cluster.strategies(sql)] == expected, (sql, cluster.profile(sql))
            cluster.check(sql)

        # Keys repeat in `d`, and the last row of each counts.
        lookups = "SELECT id, lookUp('d', 'id', 'k', k), lookUp('e', 's', 'id', g) FROM a ORDER BY id"
        last = "(SELECT max(d.id) FROM d WHERE d.k = a.k)"
        expected = cluster.duckdb.sql(f"SELECT id, {last}, (SELECT s FROM e WHERE e.id = a.g) FROM a ORDER BY id")
        expected, profile = [list(row) for row in expected.fetchall()], cluster.profile(lookups)
        assert profile.count("JoinStrategy: replicated") == 2 and "Broadcast" not in profile, profile
        for options in (ON_SERVERS, f"{ON_SERVERS};stageParallelism=3", ""):
            assert cluster.rows(lookups, options) == expected, options


def test_random_queries_over_every_type_survive_encoding(args):
    compared, _, differences = random_sql.run(args.gamay, seed=5000, queries=150, options=ON_SERVERS)
    assert not differences and compared > 110, (compared, differences)


def test_real_time_upsert_and_hybrid_tables(args):
    with Joins(args) as cluster:
        stream = {"streamType": "http", FLUSH_ROWS: "40"}
        rows = [{"id": n, "k": n % 50, "ts": START + n // 30 * DAY + n} for n in range(300)]
        hybrid = documents("hybrid", stream)
        hybrid["offline"] = {"tableName": "hybrid", "tableType": "OFFLINE", "segmentsConfig": {"timeColumnName": "ts"}}
        for table in (documents("events", stream), documents("latest", stream, **UPSERT), hybrid):
            cluster.request("controller-1", "/tableConfigs", table)
            cluster.append(table["tableName"], rows)
        (file := cluster.folder / "rows.jsonl").write_text("\n".join(map(json.dumps, rows)))
        cluster.duckdb.sql(f"CREATE TABLE events AS FROM '{file}'; CREATE TABLE hybrid AS FROM events")
        cluster.duckdb.sql("CREATE TABLE latest AS FROM events WHERE id >= 250")
        file.write_text("\n".join(map(json.dumps, rows[:200])))
        cluster.deployment().ingest("hybrid", file, "--rows-per-segment=50")
        for table, count in {"events": 300, "latest": 50, "hybrid": 300, "hybrid_OFFLINE": 200}.items():
            cluster.deployment().await_rows(table, count)
        wait_for("the last upsert", lambda: cluster.rows("SELECT min(id) FROM latest") == [[250]])
        for sql in (
            "SELECT e.id, l.id FROM events e JOIN latest l ON e.k = l.k",
            "SELECT h.id, e.id FROM hybrid h FULL JOIN events e ON h.id = e.id + 20",
            "SELECT l.id, n FROM latest l JOIN (SELECT k, sum(id) AS n FROM hybrid GROUP BY k) h ON l.k = h.k",
        ):
            assert cluster.strategies(sql), sql
            cluster.check(sql)
        all_versions = "SELECT l.id, e.id FROM latest l JOIN events e ON l.id = e.id"
        response = cluster.response(all_versions, f"{ON_SERVERS};skipUpsert=true")
        assert len(response["resultTable"]["rows"]) == 300 and response["minConsumingFreshnessTimeMs"] > 0, response


# Each side of a join has a key and four texts of 32 bytes.
BIG_ROWS = 4 * QUERY_MEMORY // (8 + 4 * 32) + 1
ALL_TEXTS = "(x.a < y.a OR x.b < y.b OR x.c < y.c OR x.d < y.d)"
# The keys match 10^9 pairs, so this runs until it is stopped.
ENDLESS = f"SELECT count(*) FROM big x JOIN big y ON x.k = y.k AND {ALL_TEXTS}"


@contextlib.contextmanager
def spilling(cluster, options):
    """Runs the endless join until every server has spill files. Yields its future response."""
    with ThreadPoolExecutor(1) as pool:
        response = pool.submit(cluster.response, ENDLESS, f"{options};clientQueryId=endless")
        try:
            wait_for("spill files", lambda: response.done() or all(map(cluster.spill_files, cluster.named("server"))))
            assert not response.done(), response.result()
            yield response
        finally:
            with contextlib.suppress(OSError):
                cluster.request("broker-1", "/clientQuery/endless", method="DELETE")


def await_release(cluster, idle, what):
    started = time.monotonic()
    # The query would hold them for minutes more.
    wait_for(f"no spill files after {what}", lambda: not any(map(cluster.spill_files, idle)), 10)
    files = time.monotonic() - started

    def is_free():
        # Live nodes answer at once, but the broker waits for a dead one.
        asked, now = time.monotonic(), cluster.allocated()
        return all(now[server] and now[server] < idle[server] + QUERY_MEMORY // 8 for server in idle) and asked

    memory = wait_for(f"free memory after {what}", is_free, 10) - started
    if __name__ == "__main__":
        print(f"after {what}: no spill files in {files:.2f} s, memory free in {memory:.2f} s")


def test_a_join_beyond_memory_cancelled_and_with_a_dead_server(args):
    with Joins(args, f"--query-memory-mib={QUERY_MEMORY >> 20}") as cluster:
        texts = ", ".join(f"md5((i + {n})::VARCHAR) AS {name}" for n, name in enumerate("abcd"))
        cluster.create("big", f"SELECT i AS id, i % 1000 AS k, {texts} FROM range({BIG_ROWS}) AS t(i)", 240)
        cluster.create("copied", generated(3000, 2000, 1), 6, replication=2)
        large = f"SELECT count(*), sum(x.id), max(y.a) FROM big x JOIN big y ON x.id = y.id + 7 AND {ALL_TEXTS}"
        # Without an option, its size sends it to the servers.
        response = cluster.response(large, "", trace=True)
        assert not response["exceptions"], response["exceptions"]
        assert response["resultTable"]["rows"] == [list(cluster.duckdb.sql(large).fetchall()[0])]
        assert "sorted and merged" in json.dumps(response["stageStats"]), response["stageStats"]
        assert "hash-partitioned" in json.dumps(response["stageStats"]), response["stageStats"]
        assert cluster.strategies(f"{large} AND y.k = 5", "") == [], "a selective join stays on the broker"

        # Rows that are too wide for a batch make all nodes start again with smaller ones.
        cluster.create("wide", "SELECT i AS id, repeat(md5(i::VARCHAR), 200) AS text FROM range(90) AS t(i)", 3)
        cluster.check("SELECT count(*), max(w.text) FROM wide w JOIN copied c ON w.id = c.g AND w.text < c.s")

        idle = cluster.allocated()
        with spilling(cluster, ON_SERVERS) as response:
            cluster.request("broker-1", "/clientQuery/endless", method="DELETE")
            await_release(cluster, idle, "a cancel")
            assert [failure["errorCode"] for failure in response.result()["exceptions"]] == [503]

        with spilling(cluster, ON_SERVERS) as response:
            cluster.signal(["server-3"], signal.SIGKILL)
            del idle["server-3"]
            await_release(cluster, idle, "a kill")
            assert [failure["errorCode"] for failure in response.result()["exceptions"]] == [427]
            assert not response.result().get("resultTable")
        partial = cluster.response("SELECT count(*) FROM big x JOIN copied y ON x.id = y.id", "")
        assert partial["partialResult"] and partial["exceptions"][0]["errorCode"] == 305, partial

        # The broker still takes the server for live when this query starts.
        cluster.start(["server-3"])
        replicated = "SELECT x.id, y.id FROM copied x JOIN copied y ON x.k = y.k"
        wait_for("three servers", lambda: cluster.response(replicated)["numServersQueried"] == 3)
        cluster.signal(["server-2"], signal.SIGKILL)
        cluster.check(replicated)


if __name__ == "__main__":
    parser = argparse.ArgumentParser()
    parser.add_argument("--gamay", required=True, type=os.path.abspath)
    parser.add_argument("--only", default="")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--queries", type=int, default=40)
    arguments = parser.parse_args()
    for name, test in list(globals().items()):
        if name.startswith("test_") and arguments.only in name:
            began = time.monotonic()
            test(arguments)
            print(f"ok {name} ({time.monotonic() - began:.1f} s)", flush=True)
