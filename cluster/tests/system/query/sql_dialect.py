"""The Pinot dialect, and the types MAP, UUID and BIG_DECIMAL."""

import subprocess
import tempfile
from pathlib import Path

import duckdb
from harness import Node, call, eventually

from system.query.sql_tables import Database
from system.streams.stream_tables import shared_node

PINOT = "SET dialect = 'pinot';"
LIKE = "SELECT 'Apple' LIKE 'app%'"
UUID = "0f8fad5b-d9cb-469f-a165-70867728950e"


def ingest_parquet(args, node, table, select):
    with tempfile.TemporaryDirectory() as folder:
        file = Path(folder, "rows.parquet")
        duckdb.execute(f"COPY ({select}) TO '{file}'")
        command = [args.gamay, "ingest", file, "--table", table, "--controller", node.controller]
        done = subprocess.run(command, capture_output=True, text=True, timeout=120)
        assert done.returncode == 0, done.stderr


def test_query_option(args):
    with Database(shared_node(args.gamay)) as db:
        db.create("fruit", {"name": "STRING", "id": "INT", "code": "STRING"}, [("A_b", 1, "10"), ("axb", None, "9")])
        for sql, ours, pinot in [
            ("SELECT * FROM fruit WHERE id = 1", [["A_b", 1, "10"]], [["10", 1, "A_b"]]),
            ("SELECT * FROM (SELECT name, id FROM fruit) WHERE id = 1", [["A_b", 1]], [["A_b", 1]]),
            ("SELECT count(*) FROM fruit WHERE name LIKE 'a_b'", [[1]], [[2]]),
            (r"SELECT name FROM fruit WHERE name LIKE 'A\_b'", [], [["A_b"]]),
            ("SELECT count(*) FROM fruit WHERE 'AXB' LIKE name", [[0]], [[2]]),
            ("SELECT id FROM fruit WHERE code = '9'", [[None]], [[-(2**31)]]),
            ("SET enableNullHandling = true; SELECT id FROM fruit WHERE code = '9'", [[None]], [[None]]),
            ("SELECT sum(id) FROM fruit WHERE id = 5", [[None]], [[None]]),
            ("SET useMultistageEngine = false; SELECT sum(id) FROM fruit WHERE id = 5", [[None]], [[0]]),
            ("SELECT code FROM fruit WHERE code < 2", [], [["10"]]),
            ("SELECT code FROM fruit WHERE code < 1", [], []),
            ("SELECT count(*) FROM fruit WHERE code > id", "cannot compare", [[2]]),
            ("SELECT CASE WHEN id = 1 THEN id ELSE name END FROM fruit ORDER BY 1", "mix types", [["1"], ["axb"]]),
            ("SET useMultistageEngine = false; SELECT 2000000000 * 2, substr('ab', 2 - 1)", "overflow", [[4e9, "b"]]),
            ("SELECT intDiv(-7, 2), -7 / 2", [[-3, -3]], [[-4, -3]]),
        ]:
            db.check((sql, ours), (PINOT + sql, pinot))
        names = db.response(f"{PINOT} SELECT id, id + 1 FROM fruit")["resultTable"]["dataSchema"]["columnNames"]
        assert names == ["id", "EXPR$1"], names
        db.check(("SET dialect = 'mysql'; SELECT 1", "use gamay, pinot or postgres"))


def test_flag_cluster_config_and_ingestion(args):
    columns = {"a": "INT", "b": "FLOAT", "c": "BOOLEAN", "d": "LONG[]"}
    rows = [(-1.9, 16777217, 2, [1.5, True]), (2**32 + 5, True, 0.0, [3])]
    stored = [[-1, 16777216, True, [1, 1]], [5, 1, False, [3]]]
    with Node(args.gamay, "start", ["--dialect", "pinot", "--postgres-port", "0", "--flight-port", "0"]) as node:
        db = Database(node)
        db.check((LIKE, [[True]]), (f"SET dialect = gamay; {LIKE}", [[False]]))
        for name in ("files", "messages"):
            db.create(name, columns, rows, realtime=name == "messages")
            db.check((f"SELECT * FROM {name} ORDER BY a", stored))
        assert db.load("files", [{"a": "many"}])[0] == 400
        db.admin("POST", "/schemas", {**db.admin("GET", "/schemas/files"), "schemaName": "typed"})
        ingest_parquet(args, node, "typed", "SELECT 4294967301 AS a, [2.5::DOUBLE] AS d")
        db.check(("SELECT a, d FROM typed", [[5, [2]]]))

        assert call("POST", node.controller + "/cluster/configs", {"gamay.dialect": "other"})[0] == 400
        assert db.admin("POST", "/cluster/configs", {"gamay.dialect": "gamay"})["unusedSettings"] == []
        eventually(lambda: db.query(LIKE), [[False]])
        db.create("exact", columns)
        assert db.load("exact", [{"a": 1.5}])[0] == 400
        db.admin("PUT", "/tables/files", {"tableName": "files", "tableType": "OFFLINE"})
        assert db.load("files", [{"a": 1.5}])[0] == 200
        db.admin("POST", "/cluster/configs", {"gamay.dialect": "pinot"})
        eventually(lambda: db.query(LIKE), [[True]])


def test_map_and_uuid_columns(args):
    columns = {"id": "INT", "u": "UUID", "counts": "MAP<LONG>", "labels": "MAP<STRING>"}
    rows = [
        (1, UUID.upper(), {"a": 2**60 + 1, "it's.b": 2}, {"key": "a", "q": '"'}),
        (2, "0" * 31 + "1", {"a": 5.0, "c": None}, {}),
        (3, None, None, None),
    ]
    for realtime in (True, False):
        with Database(shared_node(args.gamay)) as db:
            db.create("maps", columns, rows, realtime)
            db.check(
                (
                    "SELECT counts['a'], m.labels['q'] FROM maps m ORDER BY id",
                    [[2**60 + 1, '"'], [5, None], [None] * 2],
                ),
                ("SELECT counts[labels['key']] - 1 FROM maps WHERE counts['it''s.b'] = 2", [[2**60]]),
                ("WITH w AS (SELECT counts AS c FROM maps) SELECT min(c['a']), count(c['c']) FROM w", [[5, 0]]),
                ("SELECT labels['key'], count(*) FROM maps GROUP BY labels['key'] ORDER BY 1", [["a", 1], [None, 2]]),
                (f"{PINOT} SELECT labels['x'], counts['x'], labels FROM maps WHERE id = 3", [["null", -(2**63), "{}"]]),
                (f"SELECT u FROM maps WHERE u = '{UUID.upper()}'", [[UUID]]),
                (f"SELECT id FROM maps WHERE u = '{'0' * 31}1'", [[2]]),
                (f"SELECT id FROM maps WHERE u IN ('{UUID.upper()}', '{'f' * 32}')", [[1]]),
                (f"SELECT id FROM maps WHERE u IN ('{'0' * 31}1', '{'f' * 32}')", [[2]]),
                (f"SELECT CAST(X'{UUID.replace('-', '')}' AS UUID), TRY_CAST('x' AS UUID)", [[UUID, None]]),
                ("SELECT id FROM maps WHERE u = 'x'", "cannot cast 'x' to UUID"),
            )
            if realtime:
                continue
            for row, reason in [
                ({"u": "x"}, "not a UUID"),
                ({"counts": [1]}, "not a MAP"),
                ({"counts": {"a": "x"}}, "LONG"),
            ]:
                assert reason in db.load("maps", [row])[1]["error"], row
            ingest_parquet(args, db.node, "maps", f"SELECT 4 AS id, '{UUID}'::UUID AS u, MAP {{'a': 7}} AS counts")
            db.check(("SELECT u, counts['a'] FROM maps WHERE id = 4", [[UUID, 7]]))


def test_decimals_beyond_the_range_of_double(args):
    columns = {"id": "INT", "n": "BIG_DECIMAL", "d": "DOUBLE", "f": "FLOAT"}
    rows = [(1, "1E+400", 1e300, 1), (2, "-1e500", -1e300, 1), (3, "2.5", 2.5, 2.5), (4, "1E-400", 1, 1)]
    with Database(shared_node(args.gamay)) as db:
        db.create("wide", columns, rows)
        conditions = {
            "n = 1e3": [],
            "n = 1E+400": [1],
            "n = 1e-400": [4],
            "n < -1e450": [2],
            "n > d AND n > f AND n > id": [1],
            "+n IS NOT DISTINCT FROM f AND id IS DISTINCT FROM n": [3],
            "n IN (d, f)": [3],
            "n IN (SELECT d FROM wide)": [3],
            "d < 1e400 AND d > -1e400": [1, 2, 3, 4],
            "id = CAST(3 AS FLOAT)": [3],
        }
        db.check(
            *((f"SELECT id FROM wide WHERE {c} ORDER BY 1", [[n] for n in ids]) for c, ids in conditions.items()),
            ("SELECT lag(n, 1, 7) OVER (ORDER BY id) FROM wide WHERE id > 2 ORDER BY id", [["7"], ["2.5"]]),
            ("SELECT max(n) / 1e398 FROM wide", [["100"]]),
            ("SELECT a.id FROM wide a JOIN wide b ON a.n = b.d", [[3]]),
        )


def test_delete_keeps_the_dialect_it_was_written_in(args):
    with Node(args.gamay, "start", ["--dialect", "pinot", "--postgres-port", "0", "--flight-port", "0"]) as node:
        db = Database(node)
        db.create("names", {"name": "STRING"}, [("Apple",), ("apple",), ("pear",)])
        assert db.query("DELETE FROM names WHERE name LIKE 'app%'")[0][0] == 2
        eventually(lambda: db.query("SET dialect = gamay; SELECT name FROM names"), [["pear"]])
