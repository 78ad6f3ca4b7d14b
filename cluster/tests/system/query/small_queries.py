"""Small queries on many segments, on streams and on a cluster, checked against DuckDB."""

import contextlib
import itertools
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


def small_joins(draw):
    """Each kind of join, with null keys, repeated keys and rows without a partner."""
    left, right = (
        f"(SELECT nullif(shop % 7, {null}) AS k, kind, cents FROM {{t}} WHERE usr = {draw.user()}) {name}"
        for name, null in (("a", 2), ("b", 3))
    )
    on = "a.k = b.k AND a.kind = b.kind"
    kinds = ("INNER", "LEFT", "RIGHT", "FULL")
    joins = [f"SELECT a.cents, b.cents, b.k FROM {left} {kind} JOIN {right} ON {on}" for kind in kinds]
    exists = f"EXISTS (SELECT 1 FROM {right} WHERE {on})"
    return joins + [f"SELECT cents FROM {left} WHERE {no} {exists}" for no in ("", "NOT")]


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
            check(small_joins(draw))

        user = pc.mode(data.events["usr"])[0]["mode"].as_py()
        lookups = [f"SELECT count(*), sum(cents) FROM {{t}} WHERE usr = {user}"] * 16
        check(lookups)
        clients.rows(send([f"DELETE FROM {table} WHERE usr = {user}"])[0])
        oracle.connection.execute(f"DELETE FROM events WHERE usr = {user}")
        oracle.known.clear()
        check(lookups)
        assert is_fast() and totals("server", "key_index_failures") == [0, 0, 0]

        # Each time is in one segment, so the broker learns which servers to leave out.
        times = itertools.cycle(data.events["ts"].to_pylist()[::97])

        def lookup():
            return f"SELECT count(*), sum(cents), min(sku) FROM {{t}} WHERE ts = {next(times)}"

        def pruned(where):
            bodies = send([f"SELECT count(*) FROM {table} WHERE {where}"] * 8)
            return max(json.loads(body)["numSegmentsPrunedByBroker"] for body in bodies)

        def prunes():
            before = totals("broker", "leaf_calls_pruned")
            check([lookup() for _ in range(100)])
            return totals("broker", "leaf_calls_pruned")[0] >= before[0] + 50 and pruned("ts = 7") == 40

        wait_for("pruning by key", prunes)
        either = " OR ".join(f"ts IN ({next(times)}, 7)" for _ in range(9))
        conditions = ("ts = 7", either, f"ts = 7 OR usr = {user + 1}")
        check([f"SELECT usr, ts FROM {{t}} WHERE {where}" for where in conditions])
        clients.rows(send([f"DELETE FROM {table} WHERE ts = {next(times)}"])[0])
        assert pruned("ts = 7") == 0
        # This column differs between the replicas of a segment.
        assert not any(pruned("$hostName = 'elsewhere'") for _ in range(40))
