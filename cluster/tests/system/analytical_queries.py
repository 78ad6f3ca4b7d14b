"""TPC-H and generated queries at a small scale, checked against DuckDB."""

import json
import subprocess
import sys
import tempfile
from pathlib import Path

PERF = Path(__file__).resolve().parents[3] / "perf"
sys.path.append(str(PERF))

from bench import deployment, tpch, workload  # noqa: E402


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
