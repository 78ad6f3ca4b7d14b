"""JSON paths, top-N per key, windows, funnels, and multi-value and time keys on every kind of table, against DuckDB."""

import contextlib
import itertools
import json
import re
import subprocess
import sys
import tempfile
from pathlib import Path

import duckdb
from bench import answers, deployment, engines, serving_data
from bench.application_dialects import ZONES, DuckDb, Gamay
from harness import request, wait_for

PERF = Path(__file__).resolve().parents[4] / "perf"
ROWS, DAY = 40_000, 86_400_000
# From 2024-03-01 to 2024-04-10, when clocks change in three of the zones.
START, STEP = 1_709_251_200_000, 40 * DAY // ROWS
TYPES = {"id": "LONG", "usr": "LONG", "g": "STRING", "v": "INT", "action": "STRING", "device": "STRING"}
TYPES |= {"trace": "STRING", "doc": "JSON", "tags": "STRING"}
# Documents lack keys, have nulls, escapes and white space, and repeat a name at another depth.
EVENTS = f"""SELECT i AS id, (hash(i, 1) % 3000 * (hash(i, 2) % 3000) // 3000)::BIGINT AS usr,
    CASE WHEN i % 11 > 0 THEN 'group ' || hash(i, 3) % 40 END AS g,
    CASE WHEN i % 13 > 0 THEN (hash(i, 4) % 600)::INT - 300 END AS v,
    ['view', 'view', 'cart', 'buy'][1 + (hash(i, 5) % 4)::INT] AS action,
    ['ios', 'web'][1 + (hash(i, 6) % 2)::INT] AS device, md5((i % 30000)::VARCHAR) || md5('x') AS trace,
    '{{"inner":{{"n":-1,"s":"no"}}, "n" : ' || CASE WHEN i % 7 = 0 THEN 'null' ELSE (hash(i, 7) % 90)::VARCHAR END
        || CASE WHEN i % 5 > 0 THEN ',"s":"a\\"\\u00e9' || hash(i, 8) % 9 || '"' ELSE '' END
        || ',"list":[{{"x":' || (i % 8) / 4 || '}}],"own":"secret-' || i || '"}}' AS doc,
    list_transform(range(1 + (hash(i, 9) % 3)::INT), lambda n: 'tag' || hash(i, n) % (5 + i // 4000)) AS tags,
    {START} + i * {STEP} AS ts FROM range({ROWS}) AS t(i)"""


def path(e, name, kind, default):
    if isinstance(e, DuckDb):
        return f"coalesce({e.json(name, kind)}, {default})"
    return f"jsonExtractScalar(doc, '$.{name}', '{kind}', {default})"


def json_queries(e):
    n, s, x = path(e, "n", "LONG", -7), path(e, "s", "STRING", "'none'"), e.json("list[0].x", "DOUBLE")
    yield f"SELECT {s}, count(*), sum({n}), max({x}), count(DISTINCT {n}) FROM events GROUP BY 1"
    yield f"SELECT id, {s}, {x} FROM events WHERE {n} = 17 AND v > 0"
    yield f"SELECT id, {n} FROM events WHERE {e.json('own')} IN ('secret-5', 'secret-{ROWS - 1}')"


def ranking_queries(_e):
    functions = itertools.cycle((("row_number", 1), ("rank", 3), ("dense_rank", 2)))
    orders = [("g", "v DESC NULLS FIRST"), ("action", "usr DESC"), ("device, g", "trace"), ("v", "g NULLS LAST")]
    for (key, order), (function, n) in zip([*orders, ("usr", "ts DESC"), *orders], functions, strict=False):
        ranks = f"{function}() OVER (PARTITION BY {key} ORDER BY {order})"
        inner = f"SELECT {key}, {order.split()[0]}, {ranks} AS n FROM events WHERE action <> 'buy'"
        yield f"SELECT * FROM ({inner}) AS r WHERE n <= {n}"


def window_queries(_e):
    for key in ("usr", "g", "v, device"):
        over = f"OVER (PARTITION BY {key} ORDER BY ts"
        calls = f"lag(v) {over}) AS a, lead(ts, 2) {over}) AS b, sum(v) {over} ROWS UNBOUNDED PRECEDING) AS c"
        inner = f"SELECT id, {calls}, count(g) {over} ROWS UNBOUNDED PRECEDING) AS d FROM events"
        sums = f"sum(a * id), sum((b - {START}) % 997 * id), sum(c * id), count(c), sum(d * id)"
        yield f"SELECT {sums} FROM ({inner}) AS w"


def join_queries(_e):
    few = "(SELECT id, g FROM events WHERE id < 3000 AND v > 250) AS f"
    for key in ("usr", "g"):
        # A filter may pass the first window, whose partitions are the keys, and not the second.
        ranked = f"SELECT usr, row_number() OVER (PARTITION BY {key} ORDER BY ts) AS n FROM events"
        yield f"SELECT count(*), sum(n) FROM {few} JOIN ({ranked}) AS r ON r.usr = f.id"
    pairs = "SELECT a.usr, b.ts FROM events AS a JOIN events AS b ON a.id = b.id"
    yield f"SELECT count(*), sum(usr) FROM {few} JOIN ({pairs} ORDER BY b.ts DESC LIMIT 500) AS t ON t.usr = f.id"
    buys = "(SELECT usr, id FROM events WHERE action = 'buy' AND v > 200) AS b"
    for kind in ("LEFT", "RIGHT", "FULL"):
        for key in ("a.usr", "b.usr", "coalesce(b.usr, 7)"):
            low = "(SELECT usr FROM events WHERE v < -200) AS a"
            pairs = f"SELECT {key} AS k, b.id FROM {low} {kind} JOIN {buys} ON a.usr = b.usr"
            yield f"SELECT count(*), count(p.id), sum(p.id) FROM {few} JOIN ({pairs}) AS p ON p.k = f.id"
        yield f"SELECT count(*), count(f.id), sum(b.id) FROM {few} {kind} JOIN {buys} ON b.usr = f.id"


def key_queries(e):
    tag, tagged = e.by_tag()
    yield f"SELECT {tag}, device, count(*), sum(v), count(DISTINCT usr) FROM {tagged} WHERE v > -100 GROUP BY 1, 2"
    yield f"SELECT {tag}, count(*) FROM {tagged} GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 3"
    yield f"SELECT g, count(*) FROM events WHERE {e.has_tag('tag9')} GROUP BY 1"
    yield f"SELECT {e.formatted_hour()}, {e.bucket(300_000)}, count(*) FROM events WHERE v > 280 GROUP BY 1, 2"
    for zone in ZONES:
        for key in (e.formatted_day(zone), e.start_of_day(zone), e.hour(zone)):
            yield f"SELECT {key}, count(*), sum(v) FROM events GROUP BY 1"


def aggregate_queries(e):
    steps = [f"action = '{action}'" for action in ("view", "cart", "buy")]
    for window in (DAY, 9 * DAY):
        yield f"SELECT * FROM ({e.funnel_steps(steps, window, 'id >= 100')}) AS f WHERE reached > 0"
    yield e.funnel_counts(steps, "v > 200")
    yield "SELECT device, count(DISTINCT trace) FROM events GROUP BY 1"
    for score in ("count(*)", "sum(id)", "sum(DISTINCT id)", "avg(DISTINCT id)"):
        yield f"SELECT usr, {score} FROM events GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 5"
    yield "SELECT usr, count(*) FROM events GROUP BY 1 ORDER BY 1 DESC LIMIT 5"
    # Large enough to be compressed between nodes.
    yield "SELECT id, trace, sum(v) FROM events WHERE id % 8 = 0 GROUP BY 1, 2"


KINDS = (json_queries, ranking_queries, window_queries, join_queries, key_queries, aggregate_queries)


class Tables:
    """The same rows in DuckDB and in a table of each layout."""

    def __init__(self, node, folder, layouts):
        self.node, self.folder, self.layouts, self.oracle = node, folder, layouts, duckdb.connect()
        self.oracle.sql(f"CREATE TABLE events AS {EVENTS}")
        for layout in layouts:
            self.create(layout)
            node.await_rows(layout, ROWS)

    def create(self, table):
        schema = serving_data.schema(table, primary_key=table == "upserted")
        fields = [{"name": name, "dataType": kind, "singleValueField": name != "tags"} for name, kind in TYPES.items()]
        schema |= {"dimensionFieldSpecs": fields, "enableColumnBasedNullHandling": True}
        serving_data.post(self.node, "/schemas", schema)
        config = {"tableName": table, "segmentsConfig": {"timeColumnName": "ts"}}
        if table in ("loaded", "hybrid"):
            serving_data.post(self.node, "/tables", {**config, "tableType": "OFFLINE"})
            file = self.folder / "rows.parquet"
            self.oracle.table("events").filter("id < 25000" if table == "hybrid" else "true").write_parquet(str(file))
            self.node.ingest(table, file, "--rows-per-segment=6000")
        if table != "loaded":
            stream = {"streamType": "http", "realtime.segment.flush.threshold.rows": "9000"}
            config |= {"tableType": "REALTIME", "tableIndexConfig": {"streamConfigs": stream}}
            if table == "upserted":
                config["upsertConfig"] = {"mode": "FULL"}
            serving_data.post(self.node, "/tables", config)
            if table == "upserted":
                older = """ts - 1 AS ts, 999 AS v, '{"n":999,"list":[{"x":9}],"own":"secret-5"}' AS doc"""
                self.append(table, f"SELECT * REPLACE ({older}) FROM events WHERE id % 9 = 0")
            self.append(table, f"FROM events WHERE id >= {20000 if table == 'hybrid' else 0}")

    def append(self, table, rows):
        lines = self.oracle.sql(f"SELECT to_json(r) FROM ({rows}) AS r ORDER BY ts").fetchall()
        for at in range(0, len(lines), 5000):
            body = "\n".join(line for (line,) in lines[at : at + 5000]).encode()
            self.node.call("POST", f"/tables/{table}/rows", body, "application/x-ndjson")

    def check(self, kind):
        with self.node.client() as client:
            for sql, reference in zip(kind(Gamay()), kind(DuckDb()), strict=True):
                expected = answers.rows(self.oracle.sql(reference).fetchall())
                for layout in self.layouts:
                    statement = f"SET enableNullHandling = true; {sql.replace('events', layout)}"
                    try:
                        problem = answers.difference(expected, client.ask(statement)[1], "LIMIT" in sql)
                    except engines.Failed as failure:
                        problem = failure
                    assert not problem, f"{problem}: {statement}"

    def explain(self, sql):
        with self.node.client() as client:
            return str(client.ask(f"EXPLAIN ANALYZE {sql.replace('events', self.layouts[0])}")[1])

    def metric(self, name):
        return float(re.search(rf"^gamay_{name} (\S+)", request("GET", f"{self.node.broker}/metrics").text, re.M)[1])


@contextlib.contextmanager
def tables(gamay, layouts, servers=0):
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name, "nodes")
        with (
            deployment.playground(gamay, folder, servers) if servers else deployment.single_node(gamay, folder) as node
        ):
            yield Tables(node, Path(name), layouts)


def test_one_node(args):
    with tables(args.gamay, ["loaded", "streamed", "upserted", "hybrid"]) as made:
        # Keys have global dictionaries the second time.
        for kind in (*KINDS, key_queries):
            made.check(kind)
        assert "top-N per key" in made.explain(next(ranking_queries(Gamay())))


def test_a_cluster(args):
    with tables(args.gamay, ["loaded", "hybrid"], servers=2) as made:
        for kind in KINDS:
            made.check(kind)


def test_hidden_columns_follow_appends_and_deletes(args):
    with tables(args.gamay, ["streamed"]) as made:

        def reads_hidden_columns():
            before = made.metric("hidden_column_scans_total")
            made.check(json_queries)
            return made.metric("hidden_column_scans_total") == before + 3

        wait_for("hidden columns", reads_hidden_columns)
        # A few rows, and then enough to commit a segment.
        for rows in (3, 7000):
            [(end,)] = made.oracle.sql("SELECT count(*) FROM events").fetchall()
            later = f"SELECT * REPLACE (id + {end} AS id, ts + {end * STEP} AS ts) FROM events WHERE id < {rows}"
            made.append("streamed", later)
            made.oracle.sql(f"INSERT INTO events {later}")
            made.node.await_rows("streamed", end + rows)
            wait_for("hidden columns for new rows", reads_hidden_columns)

        def delete(condition):
            with made.node.client() as client:
                [[*_, job]] = client.ask(f"DELETE FROM streamed WHERE {condition}")[1]
            made.oracle.sql(f"DELETE FROM events WHERE {condition}")
            made.check(json_queries)
            wait_for("the erasure", lambda: json.loads(made.node.call("GET", f"/jobs/{job}"))["status"] == "DONE")

        delete("id % 4 > 0")
        wait_for("hidden columns for rewritten segments", reads_hidden_columns)
        assert made.metric("hidden_column_bytes") > 0
        delete("id % 4 = 0")
        wait_for("all values to be freed", lambda: made.metric("hidden_column_bytes") == 0, 30)
        assert made.metric("hidden_column_failures_total") == 0


def test_a_path_that_fails_for_one_row_fails_only_where_it_is_read(args):
    with tables(args.gamay, ["loaded"]) as made, made.node.client() as client:
        # Every fifth document has no such key, and the others have no number there.
        sql = "SELECT count(DISTINCT jsonExtractScalar(doc, '$.s', 'INT')) FROM loaded WHERE id % 5 "

        def is_abandoned():
            assert client.ask(sql + "= 0")[1] == [[0]]
            return made.metric("hidden_column_failures_total") > 0

        wait_for("the build to be abandoned", is_abandoned)
        assert is_abandoned()
        try:
            raise AssertionError(client.ask(sql + "> 0"))
        except engines.Failed as failure:
            assert "INT" in str(failure), failure


def test_long_json_numbers_keep_their_digits(args):
    with tables(args.gamay, []) as made, made.node.client() as client:
        for number, kind in (("-123456789012345678901", "STRING"), ("1234567890.123456789", "BIG_DECIMAL")):
            value = f"""jsonExtractScalar('{{"n":{number}}}', '$.n', '{kind}')"""
            assert client.ask(f"SELECT 'n=' || CAST({value} AS VARCHAR)")[1] == [[f"n={number}"]]


def test_the_benchmark_measures_and_checks_its_queries(args):
    with tempfile.TemporaryDirectory() as folder:
        command = [sys.executable, PERF / "applications.py", "--gamay", args.gamay, "--cache", folder]
        command += "--scale 0.005 --runs 1 --only orders-*,json-* --no-chdb --no-gate --json".split()
        done = subprocess.run(command, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
    assert len(json.loads(done.stdout)["queries"]) == 9
