#!/usr/bin/env python3
"""Runs the benchmark suites on a deployed cluster, and compares the times with the baseline of its servers' SKU.

It reads GAMAY_CONTROLLER, GAMAY_BROKER, GAMAY_CA_FILE and GAMAY_TOKEN as the CLI does. The tables go into a new
database and are dropped at the end. Exit code 1 means a regression, or a result that differs from DuckDB's.
"""

import argparse
import contextlib
import json
import math
import statistics
import sys
import time
import uuid
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path
from typing import Any

import duckdb
from bench import answers, remote, suites

ROUNDS = 5
SEGMENTS_PER_SERVER = 2
# A time may exceed its baseline by this share, or by this many standard deviations of the baseline's rounds.
TOLERANCE, DEVIATIONS = 0.1, 5

# Milliseconds in each round, by query name.
Times = dict[str, list[float]]


def progress(message: str) -> None:
    print(message, file=sys.stderr, flush=True)


def queries_per_second(broker: str, database: str, queries: list[str], seconds: float) -> float:
    """One client. It runs whole passes, so that every measurement has the same mix of queries."""
    with contextlib.closing(remote.Broker(broker, database)) as client:
        started, count = time.perf_counter(), 0
        while time.perf_counter() - started < seconds:
            count += len([client.query(sql) for sql in queries])
        return count / (time.perf_counter() - started)


def measure(args: argparse.Namespace, suite: suites.Suite, tenant: remote.Tenant) -> Times:
    database, queries, brokers = f"bench_{uuid.uuid4().hex[:8]}", dict(suite.statements()), remote.brokers()
    times: Times = {}
    with contextlib.ExitStack() as stack:
        client = stack.enter_context(contextlib.closing(remote.Broker(brokers[0], database)))
        with duckdb.connect() as reference:
            reference.execute("CREATE MACRO regexp_like(text, pattern) AS regexp_matches(text, pattern)")
            for table in suite.tables:
                file = suites.parquet(table, args.scale, args.cache, progress)
                rows = len(reference.read_parquet(file).create_view(table.name))
                size = math.ceil(rows / SEGMENTS_PER_SERVER / tenant.servers)
                progress(f"loading {database}.{table.name}")
                stack.enter_context(tenant.table(f"{database}.{table.name}", file, table.sort, size))
                for url in brokers:
                    with contextlib.closing(remote.Broker(url, database)) as broker:
                        broker.await_rows(table.name, rows)
            for name, sql in queries.items():
                expected = answers.rows(reference.execute(sql).fetchall())
                if wrong := answers.difference(expected, answers.rows(client.query(sql)[1]), answers.is_ordered(sql)):
                    sys.exit(f"{suite.name} {name}: the result differs from DuckDB's: {wrong}")
        pool = stack.enter_context(ProcessPoolExecutor(args.clients))
        for number in range(ROUNDS + 1):
            progress(f"{suite.name}: round {number} of {ROUNDS}" if number else f"{suite.name}: warming up")
            for name, sql in queries.items():
                times.setdefault(name, []).append(statistics.median(client.query(sql)[0] for _ in range(args.runs)))
            client.close()
            work = (database, list(queries.values()), args.seconds)
            rates = [pool.submit(queries_per_second, brokers[n % len(brokers)], *work) for n in range(args.clients)]
            times.setdefault(f"{args.clients} clients", []).append(1000 / sum(rate.result() for rate in rates))
    return {name: rounds[1:] for name, rounds in times.items()}


def compare(rounds: list[float], baseline: list[float] | None) -> dict[str, Any]:
    """The best round counts: a regression shows in every round, and a disturbance does not."""
    result = {"ms": statistics.median(rounds), "baselineMs": None, "regressed": False}
    if baseline:
        median = statistics.median(baseline)
        deviation = 1.4826 * statistics.median(abs(value - median) for value in baseline)
        limit = median + max(TOLERANCE * median, DEVIATIONS * deviation)
        result.update(baselineMs=median, regressed=min(rounds) > limit)
    return result


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("--gamay", default="gamay", help="the CLI")
    parser.add_argument("--tenant", default="DefaultTenant", help="its servers must have one SKU")
    parser.add_argument("--suites", default="ssb,hits", help=f"any of {','.join(suites.SUITES)}")
    parser.add_argument("--scale", type=float, default=1.0, help="1 is 6 M rows of SSB and 5 M hits")
    parser.add_argument("--runs", type=int, default=9, help="runs of each query in a round")
    parser.add_argument("--clients", type=int, default=8, help="concurrent clients, up to 256")
    parser.add_argument("--seconds", type=float, default=5.0, help="how long they run in a round")
    parser.add_argument("--cache", default=str(Path.home() / ".cache/gamay/bench"), help="where generated data is kept")
    parser.add_argument(
        "--baselines", type=Path, default=Path(__file__).parent / "baselines", help="has a folder per SKU"
    )
    parser.add_argument("--save-baseline", action="store_true", help="make this run the baseline")
    parser.add_argument("--json", action="store_true", help="print JSON")
    args = parser.parse_args()
    if not set(args.suites.split(",")) <= set(suites.SUITES):
        parser.error(f"--suites takes any of {','.join(suites.SUITES)}")
    if min(args.scale, args.runs, args.seconds) <= 0 or not 1 <= args.clients <= 256:
        parser.error("--scale, --runs and --seconds must be positive, and --clients from 1 to 256")
    return args


def main() -> int:
    args, results = arguments(), {}
    tenant = remote.Tenant(args.gamay, args.tenant)
    for suite in args.suites.split(","):
        times = measure(args, suites.SUITES[suite], tenant)
        path = args.baselines / tenant.sku / f"{suite}-scale-{args.scale:g}-{tenant.servers}-servers.json"
        if args.save_baseline:
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(json.dumps(times, indent=1) + "\n")
        baseline = json.loads(path.read_text()) if path.exists() else {}
        progress(f"baseline: {path}" if baseline else f"nothing was compared; --save-baseline writes {path}")
        results[suite] = {name: compare(rounds, baseline.get(name)) for name, rounds in times.items()}
        if not args.json:
            print(f"{suite + ', ms per query':32}{'now':>10}{'baseline':>10}")
            for name, result in results[suite].items():
                before = f"{result['baselineMs']:.2f}" if result["baselineMs"] else "none"
                print(f"{name:32}{result['ms']:10.2f}{before:>10}{'  REGRESSION' * result['regressed']}")
    if args.json:
        print(json.dumps({"sku": tenant.sku, "servers": tenant.servers, "suites": results}, indent=1))
    return int(any(result["regressed"] for suite in results.values() for result in suite.values()))


if __name__ == "__main__":
    try:
        sys.exit(main())
    except (remote.ClusterError, OSError) as error:
        sys.exit(f"error: {error}")
