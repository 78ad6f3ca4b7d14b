#!/usr/bin/env python3
"""Measures small queries from 32 clients, alone and beside a query of seconds that repeats.

Exit code 1: an answer differs from DuckDB's before the load, or a query fails under it.
"""

import argparse
import json
import subprocess
import sys
import tempfile
from pathlib import Path

from bench import deployment, gate, load, show, suites, workload
from bench.workload import Query, Table

TABLES = (
    suites.SUITES["ssb"].tables[0],
    suites.Table("slow", ("id",), lambda scale: ["gen_slow.py", "--rows", str(int(6e6 * scale))]),
)
SMALL = "SELECT lo_discount, COUNT(*), SUM(lo_revenue) FROM lineorder_flat WHERE lo_orderdate = {} GROUP BY lo_discount"
DATES = range(19940101, 19940129)
SLOW = (
    "SELECT COUNT(*) FROM slow WHERE REGEXP_LIKE(text, 'm[a-z]+ .*o[a-z]k .*(fir|elm) p')",
    "SELECT name, COUNT(*), MAX(text) FROM slow GROUP BY name ORDER BY COUNT(*) DESC, name LIMIT 10",
    "SELECT COUNT(*), MAX(a.v - b.v) FROM slow a JOIN slow b ON a.name = b.name WHERE a.v < 500 AND b.v >= 500",
)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--gamay", type=Path, default="target/release/gamay", help="with gamay-perf beside it")
    parser.add_argument("--cache", default=str(Path.home() / ".cache/gamay/bench"), help="folder for generated data")
    parser.add_argument("--scale", type=float, default=1.0, help="1 is 6 million rows in each table")
    parser.add_argument("--seconds", type=float, default=5, help="of each run")
    gate.add_flag(parser)
    args = parser.parse_args()
    tables = [Table(t.name, Path(suites.parquet(t, args.scale, args.cache, print)), t.sort) for t in TABLES]
    with tempfile.TemporaryDirectory() as folder, deployment.single_node(args.gamay, Path(folder)) as node:
        workload.load(node, tables)
        queries = [Query("small", tuple(map(SMALL.format, DATES))), Query("slow", SLOW)]
        wrong = [problem for _, problem in workload.mismatches(node, tables, queries)]
        options = [f"--broker={node.broker}", "--clients=32", "--shares=0.25,0.5", f"--seconds={args.seconds}"]
        options += [f"--sql={SMALL}", f"--range={DATES.start}..{DATES.stop}", *(f"--slow={sql}" for sql in SLOW)]
        runs = json.loads(subprocess.check_output([args.gamay.with_name("gamay-perf"), "load", *options]))["runs"]
    for sql in (None, *SLOW):
        chosen = [run for run in runs if run.get("beside", {}).get("sql") == sql]
        print(f"\nbeside {sql} ({chosen[0]['beside']['median_ms']:.0f} ms)" if sql else "alone")
        print(show.load_table({"runs": chosen}))
    behind = [f"the node fell behind {run['rate']:.0f} queries/s" for run in runs if run["errors"] and "rate" in run]
    return gate.exit_code(args, behind, wrong + load.failures(runs))


if __name__ == "__main__":
    sys.exit(main())
