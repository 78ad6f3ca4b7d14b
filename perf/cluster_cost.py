#!/usr/bin/env python3
"""Measures what a cluster costs beside one node: lookup latency, CPU per query, and idle CPU and memory."""

import argparse
import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
from functools import partial
from pathlib import Path

from bench import engines, gate, suites, usage, workload
from bench.deployment import Deployment, playground, single_node
from bench.workload import Query, Table

SUITES = ("ssb", "hits")
HOP_MS_TARGET = 0.25
IDLE_TARGETS = {"idle, busiest node, % of a core": 1, "idle, largest node, MiB": 100}
ROUNDS, LOOKUPS, IDLE_SECONDS = 5, 2000, 5
# Long enough for the background builds that repeated queries start.
WARM_UP_SECONDS = 8


def cpu_ms(deployment: Deployment) -> dict[str, float]:
    return {name: usage.cpu_ms([pid]) for name, pid in deployment.pids.items()}


def cpu_ms_since(deployment: Deployment, before: dict[str, float]) -> dict[str, float]:
    return {name: now - before[name] for name, now in cpu_ms(deployment).items()}


def measure(args: argparse.Namespace, deployment: Deployment, tables: list[Table], backup: Path) -> dict[str, float]:
    def gamay(*arguments: str) -> None:
        subprocess.check_output([args.gamay, *arguments, "--controller", deployment.controller])

    before = cpu_ms(deployment)
    time.sleep(IDLE_SECONDS)
    pages = max(int(Path(f"/proc/{pid}/statm").read_text().split()[1]) for pid in deployment.pids.values())
    figures = {
        "idle, busiest node, % of a core": max(cpu_ms_since(deployment, before).values()) / IDLE_SECONDS / 10,
        "idle, largest node, MiB": pages * os.sysconf("SC_PAGE_SIZE") / 2**20,
    }
    if backup.exists():
        gamay("restore", str(backup))
    else:
        for table in tables:
            deployment.ingest(
                table.name, table.file, f"--sort={','.join(table.sort)}", f"--rows-per-segment={args.rows}"
            )
        lookup = backup.with_name("lookup.csv")
        lookup.write_text("id,v\n" + "".join(f"{row // 10},{row}\n" for row in range(10 * LOOKUPS)))
        gamay("ingest", str(lookup), "-t", "lookup", "--sort", "id")
        gamay("backup", str(backup), "--broker", deployment.broker)
    lookups = [f"SELECT count(*), sum(v) FROM lookup WHERE id = {key}" for key in range(LOOKUPS)]
    expected = [[[10, 100 * key + 45]] for key in range(LOOKUPS)]
    figures["lookup p50, ms"] = statistics.median(deployment.run(lookups, expected))
    for suite in SUITES:
        queries = [sql for _, sql in suites.SUITES[suite].statements()]
        for case, warm_up, rounds in (("first", 0, 1), ("repeated", WARM_UP_SECONDS, ROUNDS)):
            end = time.monotonic() + warm_up
            while time.monotonic() < end:
                deployment.run(queries)
            before = cpu_ms(deployment)
            deployment.run(queries * rounds)
            spent = {name: ms / rounds / len(queries) for name, ms in cpu_ms_since(deployment, before).items()}
            figures[f"{suite} {case}, CPU ms per query"] = sum(spent.values())
        servers = [ms for name, ms in spent.items() if name.startswith("server")]
        figures[f"{suite} repeated, per server"] = statistics.mean(servers)
        for _, problem in workload.mismatches(deployment, tables, [Query(suite, tuple(queries))]):
            raise engines.Failed(f"INCORRECT {problem}")
    return figures


def missed(results: dict[str, dict[str, float]]) -> list[str]:
    limits = {**IDLE_TARGETS, "lookup p50, ms": results["one node"]["lookup p50, ms"] + HOP_MS_TARGET}
    return [
        f"{name}: {figure} is over {limit:.3g}"
        for name, figures in results.items()
        for figure, limit in limits.items()
        if figures[figure] > limit
    ]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--gamay", default="target/release/gamay")
    parser.add_argument("--cache", default=str(Path.home() / ".cache/gamay/bench"), help="folder for generated data")
    parser.add_argument("--scale", type=float, default=0.5, help="1 is 6 M rows of SSB and 5 M of web analytics")
    parser.add_argument("--rows", type=int, default=250_000, help="rows per segment")
    parser.add_argument("--json", action="store_true")
    gate.add_flag(parser)
    args = parser.parse_args()
    say, fixed = partial(print, file=sys.stderr), (suites.SUITES[suite].tables[0] for suite in SUITES)
    tables = [Table(t.name, Path(suites.parquet(t, args.scale, args.cache, say)), t.sort) for t in fixed]
    with tempfile.TemporaryDirectory() as folder:
        setups = {"one node": single_node(args.gamay, Path(folder, "single"))}
        setups.update({f"{n} server(s)": playground(args.gamay, Path(folder, str(n)), n) for n in (1, 3, 6)})
        results = {}
        for name, setup in setups.items():
            with setup as deployment:
                results[name] = measure(args, deployment, tables, Path(folder, "backup"))
    if args.json:
        print(json.dumps(results, indent=1))
        return 1 if args.gate and missed(results) else 0
    print(f"{'':36}", *(f"{name:>12}" for name in results))
    for figure in results["one node"]:
        print(f"{figure:36}", *(f"{figures[figure]:12.2f}" for figures in results.values()))
    return gate.exit_code(args, missed(results))


if __name__ == "__main__":
    sys.exit(main())
