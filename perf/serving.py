#!/usr/bin/env python3
"""Measures small queries over HTTP beside DuckDB, and checks every answer.

  perf/serving.py                                  everything, gated against the targets
  perf/serving.py production                       throughput and latency while a stream adds rows and segments
  perf/serving.py layouts --data-dir DIR           CPU time on each table layout; the next run reuses DIR
  perf/serving.py forms --seed 7 --only 'join*'    some forms of the lookup

Every statement has new literals. Times are those of all Gamay processes, as the median of the rounds, which the cases
take in turns. Exit code 1: an answer is wrong, a query failed, or a target is missed.
"""

import argparse
import contextlib
import fnmatch
import itertools
import json
import os
import shutil
import statistics
import sys
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from pathlib import Path

import duckdb
from bench import answers, clients, deployment, engines, gate, production, serving_data, serving_queries, usage
from bench.deployment import Deployment
from bench.serving_data import Data
from bench.serving_queries import Draw, Part

PARTS = ("production", "layouts", "forms", "cluster")
BASE = "segments_4"
# The most that the mix may cost, as a multiple of its cost on `BASE`.
LAYOUTS = {BASE: 1, "segments_1000": 2, "segments_5000": 3, "realtime": 2, "consuming": 2, "upsert": 2, "hybrid": 2}
STREAMED = ("realtime", "consuming", "upsert", "hybrid")
CLUSTER_LAYOUTS, CLUSTER_TARGET, SERVERS, REPLICATION, CLIENTS = (BASE, "segments_1000"), 2.5, 3, 2, 32
FORM_TARGET = 3
# A table with a stream gets a row after this many queries, so that no snapshot lasts.
QUERIES_PER_APPEND = 25
# Lets the work that an append or the warm-up started end outside the measurement.
APPEND_SECONDS, SETTLE_SECONDS = 0.003, 1.0
# Key indexes are built only after some hundred lookups.
WARM_UP_PASSES = 4


@dataclass
class Case:
    name: str
    table: str
    statement: Part
    # The case that it is compared with, and the highest ratio to it.
    base: str
    target: float
    clients: int = 1
    on_cluster: bool = False
    micros: list[float] = field(default_factory=list)
    wrong: str | None = None


class Oracle:
    """DuckDB on the same rows."""

    def __init__(self, data: Data) -> None:
        self.connection = duckdb.connect(config={"threads": len(os.sched_getaffinity(0))})
        for name, table in (("events", data.events), ("users", data.users), ("shops", data.shops)):
            self.connection.register("input", table)
            self.connection.execute(f"CREATE TABLE {name} AS SELECT * FROM input")
        for macro in (*serving_queries.MACROS, "CREATE TEMP MACRO regexp_like(s, p) AS regexp_matches(s, p)"):
            self.connection.execute(macro)
        self.known: dict[str, tuple[list[list[object]], float]] = {}

    def ask(self, template: str) -> tuple[list[list[object]], float]:
        """The rows, and the microseconds of CPU time."""
        if template not in self.known:
            before = time.process_time()
            rows = self.connection.execute(template.format(t="events")).fetchall()
            self.known[template] = (answers.rows(rows), (time.process_time() - before) * 1e6)
        return self.known[template]


def say(text: str) -> None:
    print(text, file=sys.stderr, flush=True)


def is_chosen(name: str, args: argparse.Namespace) -> bool:
    return any(fnmatch.fnmatch(name, pattern) for pattern in args.only.split(","))


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("parts", nargs="*", help=f"some of {', '.join(PARTS)} (default: all)")
    add("--gamay", type=Path, default="target/release/gamay", help="the binary to measure")
    add("--data-dir", type=Path, help="keep the tables of all parts but production here; later runs start from a copy")
    add("--rows", type=int, default=2_000_000)
    add("--seed", type=int, default=0, help="of the literals and of the combined forms")
    add("--queries", type=int, default=400, help="of the mix in each round; a form gets a tenth")
    add("--rounds", type=int, default=5)
    add("--segments", type=int, default=500, help="production: how many the stream cuts the rows into")
    add("--rate", type=int, default=1000, help="production: rows per second that arrive during the queries")
    add("--seconds", type=float, default=8, help="production: of each round, for each number of clients")
    add("--combinations", type=int, default=8, help="forms that combine several features")
    add("--only", default="*", help="names or patterns of cases, such as upsert,having*")
    gate.add_flag(parser)
    add("--json", action="store_true", help="print JSON instead of tables")
    args = parser.parse_args()
    if unknown := set(args.parts) - set(PARTS):
        parser.error(f"no part is called {', '.join(sorted(unknown))}")
    if min(args.rows, args.queries, args.rounds) < 1 or args.combinations < 0:
        parser.error("--rows, --queries and --rounds must be positive, and --combinations not negative")
    if min(args.segments, args.rate, args.seconds) <= 0:
        parser.error("--segments, --rate and --seconds must be positive")
    if not os.access(args.gamay, os.X_OK):
        parser.error(f"{args.gamay} is not there: run make build, or pass --gamay")
    args.parts = args.parts or PARTS
    args.production = "production" in args.parts and is_chosen("production", args)
    return args


@contextlib.contextmanager
def running(
    start: Callable[[Path], contextlib.AbstractContextManager[Deployment]],
    load: Callable[[Deployment], None],
    kept: Path,
    scratch: Path,
) -> Iterator[Deployment]:
    """A deployment on a copy of `kept`, which is loaded first if it is not there."""
    if not kept.exists():
        say(f"loading {kept.name}")
        with start(scratch / "loading") as node:
            load(node)
        kept.parent.mkdir(parents=True, exist_ok=True)
        shutil.move(scratch / "loading", kept)
    with start(shutil.copytree(kept, scratch / f"copy-{kept.name}")) as node:
        yield node


def choose(args: argparse.Namespace) -> list[Case]:
    cases, mix = [], serving_queries.mix
    if "layouts" in args.parts:
        cases += [Case(layout, layout, mix, BASE, target) for layout, target in LAYOUTS.items()]
    if "forms" in args.parts:
        forms = serving_queries.forms(args.seed, args.combinations)
        cases += [Case(name, "realtime", form, "plain", FORM_TARGET) for name, form in forms.items()]
    for layout in CLUSTER_LAYOUTS if "cluster" in args.parts else ():
        base = f"node-{layout}"
        cases.append(Case(base, layout, mix, base, 1, CLIENTS))
        cases.append(Case(f"cluster-{layout}", layout, mix, base, CLUSTER_TARGET, CLIENTS, on_cluster=True))
    chosen = [case for case in cases if is_chosen(case.name, args)]
    if not chosen and not args.production:
        raise SystemExit(f"--only matches none of {', '.join(case.name for case in cases) or 'production'}")
    return [case for case in cases if case in chosen or any(case.name == other.base for other in chosen)]


def deploy(args: argparse.Namespace, cases: list[Case], data: Data, stack: contextlib.ExitStack) -> list[Deployment]:
    """Where each case runs."""
    scratch = Path(stack.enter_context(tempfile.TemporaryDirectory()))
    kept = args.data_dir or scratch

    def needed(layouts: Iterable[str]) -> list[str]:
        # A kept directory serves later runs of any cases.
        return [layout for layout in layouts if args.data_dir or any(case.table == layout for case in cases)]

    def load_node(node: Deployment) -> None:
        serving_data.load_dimensions(node, data)
        for layout in needed(LAYOUTS):
            serving_data.load_events(node, layout, data.events)

    def load_cluster(cluster: Deployment) -> None:
        for layout in needed(CLUSTER_LAYOUTS):
            serving_data.load_events(cluster, layout, data.events, REPLICATION)

    def start_node(folder: Path) -> contextlib.AbstractContextManager[Deployment]:
        return deployment.single_node(args.gamay, folder)

    def start_cluster(folder: Path) -> contextlib.AbstractContextManager[Deployment]:
        return deployment.playground(args.gamay, folder, SERVERS)

    node = cluster = stack.enter_context(running(start_node, load_node, kept / f"node-{args.rows}", scratch))
    if any(case.on_cluster for case in cases):
        cluster = stack.enter_context(running(start_cluster, load_cluster, kept / f"cluster-{args.rows}", scratch))
    nodes = [cluster if case.on_cluster else node for case in cases]
    for case, where in zip(cases, nodes, strict=True):
        where.await_rows(case.table, args.rows)
    return nodes


def run_round(case: Case, node: Deployment, templates: list[str], appended: Iterator[int]) -> tuple[float, list[bytes]]:
    """Microseconds of CPU time per query, and the responses."""
    is_streamed = case.table in STREAMED
    step = QUERIES_PER_APPEND if is_streamed else len(templates)
    spent, bodies = 0.0, []
    with contextlib.closing(clients.Clients(node.broker, case.clients)) as client:
        requests = [client.encode(template.format(t=case.table)) for template in templates]
        # Accepting the connections is not measured.
        client.exchange([client.encode("SELECT 1")] * case.clients)
        for first in range(0, len(requests), step):
            if is_streamed:
                row = serving_data.unrelated_row(next(appended))
                node.call("POST", f"/tables/{case.table}/rows", row, "application/x-ndjson")
                time.sleep(APPEND_SECONDS)
            before = usage.cpu_ms(node.pids.values())
            bodies += client.exchange(requests[first : first + step])
            spent += usage.cpu_ms(node.pids.values()) - before
    return spent * 1000 / len(templates), bodies


def check(case: Case, templates: list[str], bodies: list[bytes], oracle: Oracle) -> None:
    for template, body in zip(templates, bodies, strict=True):
        try:
            problem = answers.difference(oracle.ask(template)[0], clients.rows(body), answers.is_ordered(template))
        except engines.Failed as failure:
            problem = str(failure)
        if problem:
            case.wrong = case.wrong or f"{problem}: {template.format(t=case.table)}"


def measure(args: argparse.Namespace, cases: list[Case], nodes: list[Deployment], data: Data) -> dict[str, float]:
    """Fills in the cases, and returns DuckDB's microseconds of CPU time per query of each."""
    oracle, appended = Oracle(data), itertools.count()
    duckdb_micros: dict[str, list[float]] = {case.name: [] for case in cases}
    # Round 0 warms up.
    for number in range(args.rounds + 1):
        say(f"round {number} of {args.rounds}")
        answered = []
        for case, node in zip(cases, nodes, strict=True):
            # Cases with the same statements get the same literals, so DuckDB answers them once.
            draw = Draw(args.seed * 1000 + number, len(data.users))
            count = args.queries if case.statement is serving_queries.mix else max(args.queries // 10, 1)
            templates = [case.statement(draw) for _ in range(count)]
            for _ in range(1 if number else WARM_UP_PASSES):
                micros, bodies = run_round(case, node, templates, appended)
            case.micros += [micros] if number else []
            answered.append((case, templates, bodies))
        for case, templates, bodies in answered:
            check(case, templates, bodies, oracle)
            duckdb_micros[case.name].append(statistics.mean(oracle.ask(template)[1] for template in templates))
        time.sleep(0 if number else SETTLE_SECONDS)
    return {name: statistics.median(micros) for name, micros in duckdb_micros.items()}


def main() -> int:
    args = arguments()
    cases, data = choose(args), Data.generate(args.rows)
    served = production.measure(args, data, say) if args.production else {}
    if not args.json:
        print(f"seed {args.seed}, {args.rows:,} rows", production.text(served) if served else "", sep="\n", flush=True)
    with contextlib.ExitStack() as stack:
        duckdb_micros = measure(args, cases, deploy(args, cases, data, stack), data) if cases else {}
    micros = {case.name: statistics.median(case.micros) for case in cases}
    ratios = {case.name: micros[case.name] / micros[case.base] for case in cases}
    missed = [case.name for case in cases if ratios[case.name] > case.target]
    wrong = {case.name: case.wrong for case in cases if case.wrong}
    if args.json:
        figures = {"production": served, "cpu_micros": micros, "duckdb_cpu_micros": duckdb_micros, "ratios": ratios}
        print(json.dumps({"rows": args.rows, "seed": args.seed, **figures, "missed": missed, "wrong": wrong}, indent=1))
    elif cases:
        width = max(len(case.name) for case in cases)
        print(f"\n{'':{width}}  CPU µs  DuckDB's over it   ratio  target  to")
        for case in cases:
            name = case.name
            line = f"{name:{width}}  {micros[name]:6.0f}  {duckdb_micros[name] / micros[name]:16.1f}"
            comparison = f"  {ratios[name]:6.2f}  {case.target:6g}  {case.base}" if name != case.base else ""
            print(line + comparison + ("  MISSED" if name in missed else ""))
        for name, problem in wrong.items():
            print(f"INCORRECT {name}: {problem}")
    return 1 if wrong or args.gate and missed else 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except engines.Failed as failure:
        sys.exit(str(failure))
