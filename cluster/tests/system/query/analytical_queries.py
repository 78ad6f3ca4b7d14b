"""TPC-H and generated queries at a small scale, checked against DuckDB."""

import json
import re
import subprocess
import sys
import tempfile
from pathlib import Path

import duckdb
from bench import deployment, streaming, tpch, workload

from system.streams.realtime_operations import DAY, START, documents

PERF = Path(__file__).resolve().parents[4] / "perf"


def test_tpch_answers_equal_duckdb(args):
    with tempfile.TemporaryDirectory() as folder, deployment.single_node(args.gamay, Path(folder, "node")) as node:
        suite = tpch.workload(0.01, Path(folder))
        assert len(suite.queries) == 22
        workload.load(node, suite.tables)
        wrong = list(workload.mismatches(node, suite.tables, suite.queries))
        assert not wrong, wrong


def test_generated_queries_are_measured_and_correct_in_every_case(args):
    with tempfile.TemporaryDirectory() as folder:
        command = [sys.executable, PERF / "analytics.py", "generated", "--gamay", args.gamay, "--cache", folder]
        command += "--scale 0.0005 --per-shape 1 --draws 1 --runs 1 --rate 200 --seconds 1 --commit-seconds 0.5".split()
        done = subprocess.run([*command, "--no-hyper", "--no-gate", "--json"], capture_output=True, text=True)
    assert done.stdout, done.stderr
    (run,) = json.loads(done.stdout)["runs"]
    assert done.returncode == 0, [query["problem"] for query in run["queries"] if query["problem"]]
    assert run["ingested"]["rows"] > 0
    for means in run["geometric_mean_ratios"].values():
        assert list(means) == ["first", "new", "repeated", "ingesting"]


def test_a_large_runtime_filter_reaches_real_time_and_hybrid_tables(args):
    # So little memory makes the node scan a table in several portions.
    flags, rows = ["--query-memory-mib=32"], 240_000
    with tempfile.TemporaryDirectory() as folder, deployment.single_node(args.gamay, Path(folder), flags) as node:
        oracle = duckdb.connect()
        columns = f"i AS id, (i % 50)::INT AS k, {START} + i // 20000 * {DAY} AS ts"
        oracle.sql(f"CREATE TABLE facts AS SELECT {columns} FROM range({rows}) AS t(i)")

        def load(table, condition):
            oracle.table("facts").filter(condition).write_parquet(f"{folder}/rows.parquet")
            node.ingest(table, Path(folder, "rows.parquet"), "--rows-per-segment=30000")

        def append(table, condition):
            lines = oracle.sql(f"SELECT to_json(facts) || chr(10) FROM facts WHERE {condition}").fetchall()
            streaming.produce(node, table, (line.encode() for (line,) in lines), 100_000)

        for table in ("dimension", "events", "hybrid"):
            config = documents(table, {"streamType": "http"})
            config["offline"] = {"tableName": table, "tableType": "OFFLINE", "segmentsConfig": {"timeColumnName": "ts"}}
            if table != "hybrid":
                del config["realtime"]
            node.call("POST", "/tableConfigs", json.dumps(config).encode())
            load(table, "true" if table == "dimension" else "id < 230000")
        streaming.make_realtime(node, "events", streaming.segment_names(node, "events"), 4000)
        append("events", "id >= 230000")
        append("hybrid", "id >= 200000")

        with node.client() as client:
            for table in ("events", "hybrid"):
                node.await_rows(table, rows)
                sql = "SELECT count(*), sum(f.id + d.k) FROM {} f JOIN {} d ON f.id = d.id WHERE d.k < 15"
                expected = oracle.sql(sql.format("facts", "facts")).fetchall()
                sql = sql.format(table, "dimension")
                assert list(map(tuple, client.ask(sql)[1])) == expected, table
                plan = str(client.ask(f"EXPLAIN ANALYZE {sql}")[1])
                portions, scanned = map(int, re.search(rf"table={table} portions=(\d+) rows=(\d+)", plan).groups())
                assert portions > 1 and scanned == expected[0][0] > 65_536, (table, portions, scanned)
