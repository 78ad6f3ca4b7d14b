"""Times a workload on Gamay and its peers in each case, and checks every answer that is timed at rest.

first      the first execution of a query after the node has started
new        the same query with literals that the node has not seen
repeated   the same statement again
ingesting  that statement while rows arrive; the peers stay at rest
"""

import itertools
import statistics
import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field, replace
from pathlib import Path

import pyarrow.parquet as pq

from . import answers, engines, streaming, usage, workload
from .deployment import Deployment
from .workload import Query, Rows, Workload

GAMAY, DUCKDB = "gamay", "duckdb"
# After this many milliseconds on one statement, an engine does not repeat it again.
REPEAT_MS = 3000


@dataclass(frozen=True)
class Sample:
    ms: float
    cpu_ms: float
    peak_mib: float


@dataclass
class Result:
    query: Query
    # Gamay's first wrong answer or failure.
    problem: str | None = None
    # By case, then by engine.
    samples: dict[str, dict[str, Sample]] = field(default_factory=dict)
    # Why a peer other than DuckDB has no samples.
    skipped: dict[str, str] = field(default_factory=dict)


@dataclass(frozen=True)
class Ingestion:
    rate: int
    seconds: float
    commit_seconds: float


Run = Callable[[str], tuple[Sample, Rows]]


def gamay_runner(deployment: Deployment, client: engines.Http) -> Run:
    pids = list(deployment.pids.values())

    def run(sql: str) -> tuple[Sample, Rows]:
        usage.reset_peak(pids)
        before = usage.cpu_ms(pids)
        ms, rows = client.ask(sql)
        return Sample(ms, usage.cpu_ms(pids) - before, usage.peak_mib(pids)), rows

    return run


def peer_runner(peer: engines.Process) -> Run:
    pids = usage.family(peer.process.pid)

    def run(sql: str) -> tuple[Sample, Rows]:
        usage.reset_peak(pids)
        ms, rows = peer.ask(sql)
        return Sample(ms, peer.cpu_ms, usage.peak_mib(pids)), rows

    return run


def summary(samples: Sequence[Sample]) -> Sample:
    """Median times and the largest peak."""
    ms, cpu_ms = statistics.median(s.ms for s in samples), statistics.median(s.cpu_ms for s in samples)
    return Sample(ms, cpu_ms, max(s.peak_mib for s in samples))


def at_rest(query: Query, deployment: Deployment, peers: dict[str, engines.Process], runs: int) -> Result:
    """The engines take turns. The statement that is repeated is the first one."""
    result = Result(query)
    schedule = [("first", query.statements[0]), *(("new", sql) for sql in query.statements[1:])]
    schedule += [("repeated", query.statements[0])] * runs
    samples: dict[tuple[str, str], list[Sample]] = {}
    expected: dict[str, Rows] = {}
    with deployment.client() as client:
        # DuckDB goes first, because the others are checked against it.
        runners = {DUCKDB: peer_runner(peers[DUCKDB]), GAMAY: gamay_runner(deployment, client)}
        runners |= {name: peer_runner(peer) for name, peer in peers.items() if name != DUCKDB}
        # Gamay reads its segments when it starts, and a peer on first use. That read is not timed.
        for case, sql in [("warm-up", query.statements[-1]), *schedule]:
            for engine, run in list(runners.items()):
                taken = samples.setdefault((case, engine), [])
                if (case, engine) == ("warm-up", GAMAY) or case == "repeated" and sum(s.ms for s in taken) > REPEAT_MS:
                    continue
                try:
                    sample, rows = run(sql)
                except engines.Failed as error:
                    if engine == DUCKDB:
                        raise
                    problem = f"failed: {error}"
                else:
                    taken.append(sample)
                    if engine == DUCKDB:
                        expected[sql] = rows
                    if engine == GAMAY:
                        wrong = workload.difference(query, sql, expected[sql], rows, peers[DUCKDB])
                    elif engine == DUCKDB or query.any_rows:
                        continue
                    else:
                        tolerance = engines.TOLERANCES.get(engine, answers.TOLERANCE)
                        wrong = answers.difference(expected[sql], rows, answers.is_ordered(sql), tolerance)
                    if not wrong:
                        continue
                    problem = f"wrong: {wrong}"
                del runners[engine]
                if engine == GAMAY:
                    result.problem = f"{problem}: {sql}"
                    return result
                result.skipped[engine] = problem
    for (case, engine), taken in samples.items():
        if case != "warm-up" and engine in runners:
            result.samples.setdefault(case, {})[engine] = summary(taken)
    return result


def during_ingestion(
    suite: Workload, deployment: Deployment, results: list[Result], ingestion: Ingestion, folder: Path
) -> dict[str, float]:
    """Adds the case to the results, and returns the rows that were sent and their rate.

    The queries run in turn, in whole rounds. Their answers are checked when the last row has arrived.
    """
    assert suite.later_rows
    table, later = suite.tables[0], suite.later_rows(int(ingestion.rate * ingestion.seconds) + 1)
    streaming.write_lines(later, folder / "later.jsonl")
    lines = (folder / "later.jsonl").read_bytes().splitlines(keepends=True)
    segments = streaming.segment_names(deployment, table.name)
    streaming.make_realtime(deployment, table.name, segments, max(1, int(ingestion.rate * ingestion.commit_seconds)))
    deployment.await_rows(table.name, table.rows)
    samples: dict[str, list[Sample]] = {result.query.name: [] for result in results}
    stopped = threading.Event()
    with deployment.client() as client, ThreadPoolExecutor(1) as pool:
        run = gamay_runner(deployment, client)

        def one_round() -> None:
            for result in (result for result in results if not result.problem):
                try:
                    samples[result.query.name].append(run(result.query.statements[0])[0])
                except engines.Failed as error:
                    result.problem = f"failed during ingestion: {error}: {result.query.statements[0]}"

        # The table is new, so its caches are as cold as they were in the first case.
        one_round()
        for taken in samples.values():
            taken.clear()
        started = time.monotonic()
        stream = itertools.takewhile(lambda _: not stopped.is_set(), itertools.cycle(lines))
        producer = pool.submit(streaming.produce, deployment, table.name, stream, ingestion.rate)
        try:
            one_round()
            while time.monotonic() < started + ingestion.seconds and not all(result.problem for result in results):
                one_round()
        finally:
            stopped.set()
        sent = producer.result()
    deployment.await_rows(table.name, table.rows + sent)
    rate = sent / (time.monotonic() - started)

    pq.write_table(later, folder / "later.parquet")
    pq.write_table(later.slice(0, sent % len(lines)), folder / "rest.parquet")
    added = [replace(table, file=folder / name) for name in ["later.parquet"] * (sent // len(lines)) + ["rest.parquet"]]
    measured = [result for result in results if not result.problem]
    queries = [replace(result.query, statements=result.query.statements[:1]) for result in measured]
    problems = dict(workload.mismatches(deployment, [*suite.tables, *added], queries))
    for result in measured:
        if problem := problems.get(result.query.name):
            result.problem = f"after ingestion, {problem}"
        else:
            result.samples["ingesting"] = {**result.samples["repeated"], GAMAY: summary(samples[result.query.name])}
    return {"rows": sent, "rows_per_second": rate}
