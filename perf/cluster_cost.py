#!/usr/bin/env python3
"""Measures what a cluster costs beside one node: lookup latency, CPU per query, and idle CPU and memory."""

import argparse
import json
import os
import statistics
import subprocess
import tempfile
import time
from pathlib import Path

from bench import usage
from bench.deployment import Deployment, playground, single_node

HERE = Path(__file__).resolve().parent
# Suite, table and sort order.
SUITES = (("ssb", "lineorder_flat", "lo_orderdate"), ("hits", "hits", "user_id,event_time"))
ROUNDS, LOOKUPS, IDLE_SECONDS = 5, 2000, 5


def cpu_ms(deployment: Deployment) -> dict[str, float]:
    return {name: usage.cpu_ms([pid]) for name, pid in deployment.pids.items()}


def cpu_ms_since(deployment: Deployment, before: dict[str, float]) -> dict[str, float]:
    return {name: now - before[name] for name, now in cpu_ms(deployment).items()}


def measure(args: argparse.Namespace, deployment: Deployment, backup: Path) -> dict[str, float]:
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
        for suite, table, order in SUITES:
            gamay("ingest", getattr(args, suite), "-t", table, "--sort", order, f"--rows-per-segment={args.rows}")
        lookup = backup.with_name("lookup.csv")
        lookup.write_text("id,v\n" + "".join(f"{row // 10},{row}\n" for row in range(10 * LOOKUPS)))
        gamay("ingest", str(lookup), "-t", "lookup", "--sort", "id")
        gamay("backup", str(backup), "--broker", deployment.broker)
    lookups = [f"SELECT count(*), sum(v) FROM lookup WHERE id = {key}" for key in range(LOOKUPS)]
    figures["lookup p50, ms"] = statistics.median(deployment.run(lookups))
    for suite, _, _ in SUITES:
        queries = [line for line in (HERE / f"queries/{suite}.sql").read_text().splitlines() if line.startswith("/*")]
        for case, rounds in (("first", 1), ("warm-up", ROUNDS), ("repeated", ROUNDS)):
            before = cpu_ms(deployment)
            deployment.run(queries * rounds)
            spent = {name: ms / rounds / len(queries) for name, ms in cpu_ms_since(deployment, before).items()}
            if case != "warm-up":
                figures[f"{suite} {case}, CPU ms per query"] = sum(spent.values())
        servers = [ms for name, ms in spent.items() if name.startswith("server")]
        figures[f"{suite} repeated, per server"] = statistics.mean(servers)
    return figures


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--gamay", default="target/release/gamay")
    parser.add_argument("--ssb", required=True, help="Parquet file from perf/data/gen_ssb.py")
    parser.add_argument("--hits", required=True, help="Parquet file from perf/data/gen_hits.py")
    parser.add_argument("--rows", type=int, default=250_000, help="rows per segment")
    parser.add_argument("--json", action="store_true")
    args = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        setups = {"one node": single_node(args.gamay, Path(folder, "single"))}
        setups.update({f"{n} server(s)": playground(args.gamay, Path(folder, str(n)), n) for n in (1, 3, 6)})
        results = {}
        for name, setup in setups.items():
            with setup as deployment:
                results[name] = measure(args, deployment, Path(folder, "backup"))
    if args.json:
        print(json.dumps(results, indent=1))
        return
    print(f"{'':36}", *(f"{name:>12}" for name in results))
    for figure in results["one node"]:
        print(f"{figure:36}", *(f"{figures[figure]:12.2f}" for figures in results.values()))


if __name__ == "__main__":
    main()
