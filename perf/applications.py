#!/usr/bin/env python3
"""Measures the CPU time of application queries beside DuckDB and ClickHouse (chdb), and checks every answer.

  perf/applications.py                                     everything, gated against the targets
  perf/applications.py --only 'json-*' --data-dir DIR      some queries; the next run reuses DIR

Every execution has new literals. A ratio is Gamay's median CPU time over that of the better peer.
Exit code 1: an answer is wrong, a query failed, or a target is missed.
"""

import argparse
import contextlib
import fnmatch
import json
import math
import os
import shutil
import statistics
import sys
import tempfile
import time
from dataclasses import asdict, dataclass
from pathlib import Path

from bench import answers, application_queries, cases, deployment, engines, gate, usage
from bench import application_dialects as dialects
from bench.application_data import TABLES
from bench.application_queries import QUERIES, Draw
from bench.deployment import Deployment

DIALECTS = {"gamay": dialects.Gamay(), "duckdb": dialects.DuckDb(), "chdb": dialects.ClickHouse()}
BYTES_TARGET = 1.2
# For the geometric mean of the ratios, and for each of them.
MEAN_TARGET, EACH_TARGET = 1 / 3, 1.0
# Gamay builds dictionaries and columns for what is queried often. These runs are checked, and the first is reported.
WARM_UP_RUNS = 3
# After each of them, the node must use at most so much CPU in one interval.
IDLE_CPU_MS, IDLE_SECONDS, IDLE_INTERVALS_MAX = 5, 0.1, 600


@dataclass
class Result:
    name: str
    cpu_ms: dict[str, float]
    first_cpu_ms: dict[str, float]
    wrong: list[str]

    @property
    def ratio(self) -> float:
        return self.cpu_ms["gamay"] / min(ms for engine, ms in self.cpu_ms.items() if engine != "gamay")


def say(text: str) -> None:
    print(text, file=sys.stderr, flush=True)


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("--gamay", type=Path, default="target/release/gamay", help="the binary to measure")
    add("--cache", type=Path, default=Path.home() / ".cache/gamay/bench", help="folder for generated data")
    add("--data-dir", type=Path, help="keep the loaded tables here; later runs, of any binary, start from a copy")
    add("--scale", type=float, default=1.0, help="1 is 9 million rows in five tables")
    add("--seed", type=int, default=0, help="of the literals")
    add("--runs", type=int, default=5, help="measured executions of each query")
    add("--only", default="*", help="names or patterns of queries, such as json-*,top-latest")
    add(
        "--no-chdb",
        dest="peers",
        action="store_const",
        const=["duckdb"],
        default=["duckdb", "chdb"],
        help="DuckDB only",
    )
    gate.add_flag(parser)
    add("--json", action="store_true", help="print JSON instead of a table")
    args = parser.parse_args()
    if min(args.scale, args.runs) <= 0:
        parser.error("--scale and --runs must be positive")
    if not os.access(args.gamay, os.X_OK):
        parser.error(f"{args.gamay} is not there: run make build, or pass --gamay")
    args.names = [name for name in QUERIES if any(fnmatch.fnmatch(name, one) for one in args.only.split(","))]
    if not args.names:
        parser.error(f"--only matches none of {', '.join(QUERIES)}")
    args.cache = args.cache.resolve()
    return args


def start_gamay(args: argparse.Namespace, stack: contextlib.ExitStack) -> Deployment:
    scratch = Path(stack.enter_context(tempfile.TemporaryDirectory()))
    kept = (args.data_dir or scratch) / f"applications-{args.scale:g}"
    if not kept.exists():
        say("loading Gamay")
        with deployment.single_node(args.gamay, scratch / "loading") as node:
            for table in TABLES:
                table.load(node, table.file(args.cache, args.scale), scratch)
        kept.parent.mkdir(parents=True, exist_ok=True)
        shutil.move(scratch / "loading", kept)
    node = stack.enter_context(deployment.single_node(args.gamay, shutil.copytree(kept, scratch / "node")))
    for table in TABLES:
        node.await_rows(table.name, table.count(args.scale))
    return node


def start_peer(name: str, args: argparse.Namespace, stack: contextlib.ExitStack) -> engines.Process:
    tables = [
        {"name": t.name, "file": str(t.file(args.cache, args.scale)), "sort": t.order, "json": t.json_columns}
        for t in TABLES
    ]
    threads, key = len(os.sched_getaffinity(0)), f"applications-{args.scale:g}"
    say(f"starting {name}")
    config = {"tables": tables, "cache": str(args.cache), "threads": threads, "key": key}
    peer: engines.Process = engines.peer(name, config)
    stack.callback(peer.close)
    return peer


def await_idle(node: Deployment) -> None:
    """Keeps background builds out of later samples."""
    for _ in range(IDLE_INTERVALS_MAX):
        before = usage.cpu_ms(node.pids.values())
        time.sleep(IDLE_SECONDS)
        if usage.cpu_ms(node.pids.values()) - before <= IDLE_CPU_MS:
            return
    raise engines.Failed("the node stays busy without a query")


def measure(name: str, args: argparse.Namespace, node: Deployment, runners: dict[str, cases.Run]) -> Result:
    samples: dict[str, list[float]] = {engine: [] for engine in runners}
    wrong, is_approximate = [], application_queries.is_approximate(name)
    for run in range(WARM_UP_RUNS + args.runs):
        seed, found = f"{args.seed} {name} {run}", {}
        statements = {engine: QUERIES[name](Draw(seed, args.scale), DIALECTS[engine]) for engine in runners}
        for engine, runner in runners.items():
            try:
                sample, found[engine] = runner(statements[engine])
            except engines.Failed as failure:
                raise engines.Failed(f"{engine}: {failure}: {statements[engine]}") from None
            samples[engine].append(sample.cpu_ms)
        expected, tolerance, checked = found["duckdb"], answers.TOLERANCE, sorted(runners.keys() - {"duckdb"})
        if is_approximate:
            expected = runners["duckdb"](QUERIES[name](Draw(seed, args.scale), dialects.Exact()))[1]
            tolerance, checked = application_queries.SKETCH_TOLERANCE, ["gamay"]
            found["gamay"] = [[key, float(estimate)] for key, estimate in found["gamay"]]
        for engine in checked:
            if problem := answers.difference(
                expected, found[engine], answers.is_ordered(statements[engine]), tolerance
            ):
                wrong.append(f"{engine}: {problem}: {' '.join(statements[engine].split())}")
        if run < WARM_UP_RUNS:
            await_idle(node)
    medians = {engine: statistics.median(times[WARM_UP_RUNS:]) for engine, times in samples.items()}
    return Result(name, medians, {engine: times[0] for engine, times in samples.items()}, wrong)


def bytes_ratios(args: argparse.Namespace, node: Deployment) -> dict[str, float]:
    """The size of the segments over that of zstd Parquet, for each table and for all together."""
    with node.client() as client:
        own = dict(client.ask("SELECT name, bytes FROM system.tables")[1])
    parquet = {table.name: table.zstd_parquet_bytes(table.file(args.cache, args.scale)) for table in TABLES}
    ratios = {name: own[name] / size for name, size in parquet.items()}
    return ratios | {"all": sum(own[name] for name in parquet) / sum(parquet.values())}


def main() -> int:
    args, results = arguments(), []
    with contextlib.ExitStack() as stack:
        node = start_gamay(args, stack)
        runners = {peer: cases.peer_runner(start_peer(peer, args, stack)) for peer in args.peers}
        runners["gamay"] = cases.gamay_runner(node, stack.enter_context(node.client()))
        for name in args.names:
            say(name)
            results.append(measure(name, args, node, runners))
        sizes = bytes_ratios(args, node)
    mean = statistics.geometric_mean(result.ratio for result in results)
    missed = [result.name for result in results if result.ratio > EACH_TARGET]
    missed += ["geometric mean"] if mean > MEAN_TARGET else []
    missed += ["bytes"] if sizes["all"] > BYTES_TARGET else []
    if args.json:
        queries = [{**asdict(result), "ratio": result.ratio} for result in results]
        figures = {"queries": queries, "geometric_mean": mean, "bytes_over_parquet": sizes}
        print(json.dumps({"seed": args.seed, **figures, "missed": missed}, indent=1))
    else:
        print(f"seed {args.seed}, CPU ms\n{'':24} Gamay first    Gamay   DuckDB     chdb   ratio")
        for result in results:
            times = "".join(f" {result.cpu_ms.get(engine, math.nan):8.1f}" for engine in DIALECTS)
            print(f"{result.name:24} {result.first_cpu_ms['gamay']:11.1f}{times} {result.ratio:7.2f}")
        print(f"geometric mean {mean:.2f}, target {MEAN_TARGET:.2f}")
        print("bytes over zstd Parquet:", *(f"{name} {ratio:.2f}," for name, ratio in sizes.items()), end=" ")
        print(f"target {BYTES_TARGET}")
        print(*(f"MISSED {name}" for name in missed), sep="\n")
        print(*(f"INCORRECT {result.name} on {result.wrong[0]}" for result in results if result.wrong), sep="\n")
    return 1 if any(result.wrong for result in results) or args.gate and missed else 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except (engines.Failed, engines.Missing) as failure:
        sys.exit(str(failure))
