"""Small queries on many segments, on streams and on a cluster, checked against DuckDB."""

import contextlib
import json
import re
import subprocess
import sys
import tempfile
from pathlib import Path

import pyarrow.compute as pc
import serving
from bench import answers, clients, deployment, serving_data, serving_queries
from harness import Playground, request, wait_for

PERF = Path(__file__).resolve().parents[4] / "perf"


def test_the_serving_benchmark_measures_and_checks_its_cases(args):
    command = [sys.executable, PERF / "serving.py", "layouts", "--gamay", args.gamay, "--only", "consuming,hybrid"]
    command += "--rows 6000 --queries 50 --rounds 1 --no-gate --json".split()
    done = subprocess.run(command, capture_output=True, text=True)
    assert done.stdout, done.stderr
    report = json.loads(done.stdout)
    assert (done.returncode, report["wrong"]) == (0, {})
    assert list(report["ratios"]) == ["segments_4", "consuming", "hybrid"] and min(report["ratios"].values()) > 0


def test_a_cluster_batches_lookups_through_key_indexes_and_forgets_deleted_rows(args):
    data, table = serving_data.Data.generate(24_000), "segments_40"
    draw, oracle = serving_queries.Draw(1, len(data.users)), serving.Oracle(data)
    with contextlib.ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        cluster = stack.enter_context(Playground(args.gamay, shape={"controller": 1, "server": 3}, folder=folder))
        node = deployment.Deployment(args.gamay, cluster.nodes["controller-1"]["url"], cluster.nodes["broker-1"]["url"])
        serving_data.load_dimensions(node, data)
        serving_data.load_events(node, table, data.events, replication=2)
        client = stack.enter_context(contextlib.closing(clients.Clients(node.broker, 8)))

        def send(statements):
            return client.exchange([client.encode(f"SET timeoutMs = 120000; {sql}") for sql in statements])

        def check(templates):
            bodies = send(template.format(t=table) for template in templates)
            for template, body in zip(templates, bodies, strict=True):
                expected, ordered = oracle.ask(template)[0], answers.is_ordered(template)
                assert not answers.difference(expected, clients.rows(body), ordered), template

        def totals(role, metric):
            pages = [request("GET", f"{n['url']}/metrics").text for name, n in cluster.nodes.items() if role in name]
            return [float(re.search(rf"^gamay_{metric}_total (\S+)", page, re.M)[1]) for page in pages]

        def is_fast():
            check([serving_queries.mix(draw) for _ in range(100)])
            return min(totals("server", "key_index_lookups") + totals("broker", "leaf_batches")) > 0

        wait_for("batches and key indexes on every server", is_fast)
        # A plan is made, then found in the cache, and then run inline.
        for _ in range(3):
            check([serving_queries.form(shape)(draw) for shape in serving_queries.SHAPES])

        user = pc.mode(data.events["usr"])[0]["mode"].as_py()
        lookups = [f"SELECT count(*), sum(cents) FROM {{t}} WHERE usr = {user}"] * 16
        check(lookups)
        clients.rows(send([f"DELETE FROM {table} WHERE usr = {user}"])[0])
        oracle.connection.execute(f"DELETE FROM events WHERE usr = {user}")
        oracle.known.clear()
        check(lookups)
        assert is_fast() and totals("server", "key_index_failures") == [0, 0, 0]
