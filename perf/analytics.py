#!/usr/bin/env python3
"""Runs a suite on a gamay binary over HTTP, beside DuckDB and Hyper, and checks every answer against DuckDB's.

  perf/analytics.py tpch --scale 1                           all cases, gated against the targets
  perf/analytics.py tpch --queries q1,q5 --no-ingestion --draws 1 --runs 1 --data-dir DIR
                                                             a quick look; the next run reuses DIR
  perf/analytics.py generated --seed 7                       generated queries on 10 million rows
  perf/analytics.py ssb --shards 1,2                         scaling from one shard to two

A ratio is Gamay's time over the peer's, so lower is better. CPU time and peak resident memory are those of the engine's
processes. Exit code 1: an answer is wrong, a query failed, or a target is missed.
"""

import argparse
import contextlib
import dataclasses
import fnmatch
import json
import os
import shlex
import shutil
import sys
import tempfile
import zlib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from bench import cases, deployment, engines, gate, generated, scorecard, suites, tpch, workload
from bench.cases import DUCKDB, Result
from bench.deployment import Deployment
from bench.workload import Query, Table, Workload


def say(text: str) -> None:
    print(text, file=sys.stderr, flush=True)


def counts(text: str) -> list[int]:
    return [int(count) for count in text.split(",")]


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("suite", choices=["tpch", "generated", *suites.SUITES], help="only the first two have targets and new literals")
    add("--gamay", type=Path, default="target/release/gamay", help="the binary to measure")
    add("--cache", type=Path, default=Path.home() / ".cache/gamay/bench", help="folder for generated data")
    add("--data-dir", type=Path, help="keep Gamay's loaded tables here; later runs, of any binary, start from a copy")
    add("--scale", type=float, default=1.0, help="1 is TPC-H scale factor 1, or 10 million generated rows")
    add("--double", action="store_true", help="TPC-H with DOUBLE instead of DECIMAL columns")
    add("--seed", type=int, default=0, help="of queries and literals; 0 starts with TPC-H's validation parameters")
    add("--data-seed", type=int, help="of the generated tables (default: 0)")
    add("--per-shape", type=int, help="generated queries of each shape (default: 2)")
    add("--queries", default="*", help="names or patterns, such as q1,q2? or group-*")
    add("--draws", type=int, default=3, help="executions with new literals")
    add("--runs", type=int, default=5, help="repeated executions; fewer if they take over 3 s")
    add("--shards", type=counts, default=[len(os.sched_getaffinity(0))], help="and peer threads; 1,2 reports scaling")
    add("--servers", type=int, default=0, help="run a cluster with this many servers instead of one node")
    add("--node-flags", type=shlex.split, default=[], help="for gamay start, as in --node-flags='--memory-mib 4096'")
    add("--no-hyper", dest="hyper", action="store_false", help="leave Hyper out even if it is installed")
    add("--no-ingestion", dest="ingestion", action="store_false", help="leave the case during ingestion out")
    add("--rate", type=int, default=20_000, help="rows per second during ingestion")
    add("--seconds", type=float, default=35, help="least duration of the ingestion")
    add("--commit-seconds", type=float, default=10)
    add("--clock", choices=["wall", "cpu"], default="wall", help="the time that is ranked and gated")
    gate.add_flag(parser)
    add("--json", action="store_true", help="print JSON instead of tables")
    args = parser.parse_args()
    if min(args.scale, args.runs, args.rate, args.seconds, args.commit_seconds, *args.shards) <= 0:
        parser.error("sizes, rates, times, --runs and --shards must be positive")
    if min(args.draws, args.servers, args.seed, args.data_seed or 0) < 0:
        parser.error("--draws, --servers and seeds must not be negative")
    if args.per_shape is not None and args.per_shape < 1:
        parser.error("--per-shape must be positive")
    if args.suite != "generated" and (args.data_seed, args.per_shape) != (None, None):
        parser.error("--data-seed and --per-shape apply only to generated")
    if args.double and args.suite != "tpch":
        parser.error("--double applies only to tpch")
    if not os.access(args.gamay, os.X_OK):
        parser.error(f"{args.gamay} is not there: run make build, or pass --gamay")
    args.cache = args.cache.resolve()
    return args


def make_workload(args: argparse.Namespace) -> Workload:
    if args.suite == "tpch":
        suite = tpch.workload(args.scale, args.cache, double=args.double, seed=args.seed, statements=1 + args.draws)
    elif args.suite == "generated":
        options = {"data_seed": args.data_seed or 0, "seed": args.seed, "per_shape": args.per_shape or 2}
        suite = generated.workload(args.scale, args.cache, statements=1 + args.draws, **options)
    else:
        fixed = suites.SUITES[args.suite]
        cache = str(args.cache)
        tables = (Table(t.name, Path(suites.parquet(t, args.scale, cache, say)), t.sort) for t in fixed.tables)
        queries = (Query(name, (sql,)) for name, sql in fixed.statements())
        suite = Workload(f"{args.suite}-{args.scale:g}", tuple(tables), tuple(queries))
    names, chosen = [query.name for query in suite.queries], set()
    for pattern in args.queries.split(","):
        if not (matches := fnmatch.filter(names, pattern)):
            raise SystemExit(f"--queries: {pattern} matches none of {', '.join(names)}")
        chosen.update(matches)
    return dataclasses.replace(suite, queries=tuple(query for query in suite.queries if query.name in chosen))


def node_flags(args: argparse.Namespace, shards: int) -> list[str]:
    return [f"--shards={shards}", *args.node_flags]


def start(args: argparse.Namespace, folder: Path, shards: int) -> contextlib.AbstractContextManager[Deployment]:
    if args.servers:
        return deployment.playground(args.gamay, folder, args.servers, node_flags(args, shards))
    return deployment.single_node(args.gamay, folder, node_flags(args, shards))


def load_once(args: argparse.Namespace, suite: Workload, parent: Path, shards: int) -> Path:
    """A folder under `parent` with the loaded tables. An earlier run may have made it."""
    folder = parent / suite.key
    if args.servers:
        # A playground keeps the flags that it was created with.
        flags = zlib.crc32(shlex.join(node_flags(args, shards)).encode())
        folder = parent / f"{suite.key}-{args.servers}-servers-{flags:08x}"
    if folder.exists():
        say(f"reusing the segments that {(folder / 'built-by').read_text()} built; delete {folder} to load them again")
        return folder
    say(f"loading {suite.key} into Gamay")
    parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=parent) as scratch:
        loading = Path(scratch, "loading")
        with start(args, loading, shards) as node:
            workload.load(node, suite.tables)
        (loading / "built-by").write_text(str(args.gamay.resolve()))
        return loading.rename(folder)


@contextlib.contextmanager
def start_peers(args: argparse.Namespace, suite: Workload, threads: int) -> Iterator[dict[str, engines.Process]]:
    tables = [{"name": table.name, "file": str(table.file), "sort": table.sort} for table in suite.tables]
    config = {"tables": tables, "cache": str(args.cache), "threads": threads, "key": suite.key}
    with contextlib.ExitStack() as stack:
        peers = {}
        for name in (DUCKDB, "hyper") if args.hyper else (DUCKDB,):
            try:
                # The process that loads the tables is not measured, because it keeps memory from the load.
                engines.peer(name, config).close()
            except engines.Missing as error:
                if name == DUCKDB:
                    raise
                say(f"{name} is left out: {error}")
                continue
            peers[name] = stack.enter_context(contextlib.closing(engines.peer(name, config)))
        yield peers


def measure(args: argparse.Namespace, suite: Workload, loaded: Path, shards: int) -> tuple[list[Result], Any]:
    """The results, and the amount and rate of ingestion."""
    with tempfile.TemporaryDirectory(dir=args.cache) as scratch:
        folder = Path(scratch, "nodes")
        if args.data_dir or shards != args.shards[-1]:
            # Ingestion changes the tables, and a newer binary may upgrade the directory.
            shutil.copytree(loaded, folder)
        else:
            loaded.rename(folder)
        with start(args, folder, shards) as node:
            for table in suite.tables:
                node.await_rows(table.name, table.rows)
            results = []
            with start_peers(args, suite, shards) as peers:
                for query in suite.queries:
                    say(f"{shards} shard(s): {query.name}")
                    results.append(cases.at_rest(query, node, peers, args.runs))
            if not (args.ingestion and suite.later_rows):
                return results, None
            say(f"{shards} shard(s): during ingestion")
            ingestion = cases.Ingestion(args.rate, args.seconds, args.commit_seconds)
            return results, cases.during_ingestion(suite, node, results, ingestion, Path(scratch))


def groups(args: argparse.Namespace, results: list[Result]) -> list[tuple[str, list[Result], scorecard.Target | None]]:
    """The sets of queries that have a geometric mean and a target of their own."""
    if args.suite == "generated":
        return [
            ("single-table queries", [result for result in results if not result.query.joins], scorecard.SINGLE_TABLE),
            ("joins", [result for result in results if result.query.joins], scorecard.JOINS),
        ]
    return [(args.suite, results, scorecard.JOINS if args.suite == "tpch" else None)]


def report(args: argparse.Namespace, shards: int, results: list[Result], ingested: Any) -> dict[str, Any]:
    """Prints the tables unless JSON is wanted, and returns the run's JSON."""
    clock, lines, missed = "cpu_ms" if args.clock == "cpu" else "ms", [], []
    for name, members, target in groups(args, results):
        if not members:
            continue
        lines += [f"\n== {name}, {shards} shard(s), seed {args.seed}", *scorecard.text(members)]
        missed += [f"{name}, {line}" for line in scorecard.missed(members, target, clock)] if target else []
    if ingested:
        lines.append(f"\ningested {ingested['rows']:,} rows at {ingested['rows_per_second']:,.0f} rows/s")
        if ingested["rows_per_second"] < 0.9 * args.rate:
            missed.append(f"ingestion fell behind {args.rate:,} rows/s")
    lines += [f"\n-- worst ratios to DuckDB, {args.clock} time", *scorecard.worst(results, clock), ""]
    lines += [f"MISSED {line}" for line in missed]
    lines += [f"INCORRECT {result.query.name}: {result.problem}" for result in results if result.problem]
    if not args.json:
        print("\n".join(lines), flush=True)
    return {
        "shards": shards,
        "queries": [dataclasses.asdict(result) for result in results],
        "geometric_mean_ratios": {name: scorecard.means(members) for name, members, _ in groups(args, results)},
        "ingested": ingested,
        "missed": missed,
        "incorrect": [result.query.name for result in results if result.problem],
    }


def main() -> int:
    args = arguments()
    args.cache.mkdir(parents=True, exist_ok=True)
    suite, runs, results = make_workload(args), [], {}
    with tempfile.TemporaryDirectory(dir=args.cache) as scratch:
        for shards in args.shards:
            loaded = load_once(args, suite, args.data_dir or Path(scratch), shards)
            results[shards], ingested = measure(args, suite, loaded, shards)
            runs.append(report(args, shards, results[shards], ingested))
    if args.json:
        print(json.dumps({"data": suite.key, "seed": args.seed, "servers": args.servers, "runs": runs}, indent=1))
    else:
        fewest, *others = sorted(results)
        for shards in others:
            print(f"\n== speed-up of repeated queries from {fewest} to {shards} shards")
            print(scorecard.scaling(results[fewest], results[shards]))
    return 1 if any(run["incorrect"] or args.gate and run["missed"] for run in runs) else 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except (engines.Failed, engines.Missing, FileNotFoundError) as failure:
        sys.exit(str(failure))
