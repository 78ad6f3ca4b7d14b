#!/usr/bin/env python3
"""Measures scans of tables that do not fit in memory, over HTTP. Needs a disk that supports O_DIRECT.

The scans alternate with a direct read of the segment files. A scan is disk-bound if the disk needs longer for its
bytes than the query takes in memory. Then small queries run at a fixed rate, alternately alone and beside scans.
Exit code 1: an answer from disk differs from that in memory, a query failed, or a target is missed.
"""

import argparse
import contextlib
import glob
import mmap
import os
import statistics
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
from bench import answers, clients, engines, gate, suites
from bench.engines import Http
from harness import Node

MIB = 1 << 20
DEPTH = 16
DISK_SHARE_TARGET, P99_TARGET = 0.9, 2
SMALL, SMALL_ROWS = "small", 500_000
QUERIES = {
    "numbers": "SELECT SUM(lo_extendedprice), SUM(lo_revenue), SUM(lo_supplycost), SUM(lo_ordtotalprice) "
    "FROM lineorder_flat WHERE lo_quantity <> 7",
    "groups": "SELECT c_nation, SUM(lo_revenue), SUM(lo_supplycost) FROM lineorder_flat WHERE lo_quantity < 40 "
    "GROUP BY c_nation ORDER BY 2 DESC",
    "keys": "SELECT COUNT(*), SUM(lo_custkey), SUM(lo_partkey), SUM(lo_orderkey) FROM lineorder_flat "
    "WHERE lo_discount > 0",
    "text": "SELECT COUNT(*), SUM(load_ms), SUM(bytes_sent), SUM(user_id % 1000) FROM hits "
    "WHERE url <> '' AND referer <> 'none'",
    "like": "SELECT COUNT(*), SUM(bytes_sent) FROM hits WHERE title LIKE '%map%'",
    "rows": "SELECT event_time, url, title FROM hits WHERE user_id > 0 ORDER BY load_ms DESC, view_id LIMIT 10",
}
SMALL_QUERY = (
    "SELECT kind, COUNT(*), SUM(amount) FROM small WHERE id BETWEEN {} * 100 AND {} * 100 + 5000 "
    "GROUP BY kind ORDER BY kind"
)


def load(args: argparse.Namespace, scratch: str) -> None:
    def ingest(name: str, file: str, sort: tuple[str, ...], segments: int) -> None:
        table = {"name": name, "file": file, "rows": pq.read_metadata(file).num_rows, "sort": sort}
        engines.load_gamay(args.gamay, args.data, [table], f"{scratch}/node.log", segments)

    random = np.random.default_rng(1)
    small = {
        "id": np.arange(SMALL_ROWS, dtype=np.int32),
        "amount": random.integers(0, 10_000, SMALL_ROWS, dtype=np.int32),
        "kind": pa.array(random.integers(0, 20, SMALL_ROWS)).cast(pa.string()),
    }
    pq.write_table(pa.table(small), f"{scratch}/small.parquet")
    # The small table comes first, because a node keeps in memory what it opens first.
    ingest(SMALL, f"{scratch}/small.parquet", ("id",), 1)
    for suite, scale in (("ssb", args.rows / 6e6), ("hits", args.rows / 2 / 5e6)):
        table = suites.SUITES[suite].tables[0]
        ingest(table.name, suites.parquet(table, scale, str(args.cache), print), table.sort, 12)


def from_disk(pid: int) -> int:
    return int(Path(f"/proc/{pid}/io").read_text().partition("read_bytes:")[2].split()[0])


@contextlib.contextmanager
def node(args: argparse.Namespace, *flags: str) -> Iterator[tuple[int, str]]:
    """Yields the process id and the broker's URL."""
    profile = ["--profile", args.profile] if args.profile else []
    with Node(args.gamay, "start", [*flags, *profile], args.data, env={"GAMAY_LOG": "error"}) as started:
        yield started.process.pid, started.broker


def disk_rate(files: list[str]) -> float:
    with contextlib.ExitStack() as stack:
        blocks: list[tuple[int, int]] = []
        for file in files:
            descriptor = os.open(file, os.O_RDONLY | os.O_DIRECT)
            stack.callback(os.close, descriptor)
            blocks += [(descriptor, offset) for offset in range(0, os.path.getsize(file), MIB)]
        memory = mmap.mmap(-1, DEPTH * MIB, mmap.MAP_PRIVATE)
        memory.madvise(mmap.MADV_HUGEPAGE)
        memory.write(bytes(DEPTH * MIB))

        def read(slot: int) -> int:
            buffer = memoryview(memory)[slot * MIB : (slot + 1) * MIB]
            return sum(os.preadv(descriptor, [buffer], offset) for descriptor, offset in blocks[slot::DEPTH])

        pool, started = stack.enter_context(ThreadPoolExecutor(DEPTH)), time.perf_counter()
        return sum(pool.map(read, range(DEPTH))) / (time.perf_counter() - started)


def scans(args: argparse.Namespace) -> Iterator[str]:
    """Prints the figures and yields the missed targets, as `beside` does."""
    with node(args) as (_, broker):
        client = Http(broker)
        expected = {name: client.ask(sql)[1] for name, sql in QUERIES.items()}
        warm = {name: min(client.ask(sql)[0] for _ in range(4)) for name, sql in QUERIES.items()}
    files = glob.glob(f"{args.data}/segments/*/*.seg")
    with node(args, "--residency", "streamed", "--memory-mib", str(args.memory_mib)) as (pid, broker):
        client = Http(broker)
        runs: dict[str, list[tuple[float, float, float]]] = {name: [] for name in QUERIES}
        for _ in range(args.runs):
            disk = disk_rate(files)
            # Taking turns, the queries evict each other's pages.
            for name, sql in QUERIES.items():
                before, (milliseconds, rows) = from_disk(pid), client.ask(sql)
                if problem := answers.difference(expected[name], rows, ordered=True):
                    raise engines.Failed(f"INCORRECT {name}: {problem}")
                runs[name].append((from_disk(pid) - before, milliseconds, disk))
    for name, samples in runs.items():
        read, milliseconds, disk = map(statistics.median, zip(*samples, strict=True))
        disk_ms = read / disk * 1000
        print(
            f"{name:8}{read / 1e6:6.0f} MB in {milliseconds:6.1f} ms = {disk_ms / milliseconds:4.0%} of "
            f"{disk / 1e9:.2f} GB/s; {warm[name]:.1f} ms in memory, "
            f"{'disk' if disk_ms > warm[name] else 'CPU'}-bound",
            flush=True,
        )
        if disk_ms < DISK_SHARE_TARGET * milliseconds:
            yield f"{name}: {DISK_SHARE_TARGET:.0%} of the disk's bandwidth"


def small_queries(broker: str, rate: int) -> list[float]:
    """One second of latencies in ms. A query that is sent late because of the previous one counts that wait.

    Requests are encoded before that second and responses parsed after it. Otherwise the client would use more CPU than
    the node, and measure its own backlog.
    """
    with contextlib.closing(clients.Clients(broker, 1)) as client:
        requests = [client.encode(SMALL_QUERY.format(n, n)) for n in range(rate)]
        started, latencies, responses = time.perf_counter(), [], []
        for n, request in enumerate(requests):
            early = started + n / rate - time.perf_counter()
            time.sleep(max(0, early))
            sent = time.perf_counter()
            responses += client.exchange([request])
            latencies.append((time.perf_counter() - sent + max(0, -early)) * 1000)
    assert all(map(clients.rows, responses)), "a small query returned no rows"
    return latencies


def repeat_scans(client: Http, stop: threading.Event) -> None:
    while not stop.is_set():
        for name in ("numbers", "text", "keys"):
            client.ask(QUERIES[name])


def beside(args: argparse.Namespace) -> Iterator[str]:
    with node(args, "--memory-mib", str(args.memory_mib)) as (pid, broker), ThreadPoolExecutor(1) as pool:
        client = Http(broker)
        held = client.ask(f"SELECT DISTINCT residency FROM system.segments WHERE table_name = '{SMALL}'")[1][0][0]
        small_queries(broker, args.rate)
        alone, loaded, before = [], [], from_disk(pid)
        for _ in range(args.runs):
            alone += small_queries(broker, args.rate)
            stop = threading.Event()
            scanning = pool.submit(repeat_scans, Http(broker), stop)
            try:
                loaded += small_queries(broker, args.rate)
            finally:
                stop.set()
            scanning.result()
        idle, busy = (statistics.quantiles(latencies, n=100) for latencies in (alone, loaded))
        print(
            f"small queries ({held}) beside scans of {(from_disk(pid) - before) / 1e9:.1f} GB: "
            f"p50 {idle[49]:.2f} -> {busy[49]:.2f} ms, "
            f"p99 {idle[98]:.2f} -> {busy[98]:.2f} ms = {busy[98] / idle[98]:.1f}x"
        )
    if busy[98] > P99_TARGET * idle[98]:
        yield f"p99 within {P99_TARGET}x beside scans"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--gamay", default="target/release/gamay")
    parser.add_argument("--cache", type=Path, default=Path.home() / ".cache/gamay/bench", help="on the disk to measure")
    parser.add_argument("--data", help="keep the loaded tables in this data directory for the next run")
    parser.add_argument("--profile")
    parser.add_argument("--rows", type=int, default=12_000_000)
    parser.add_argument("--memory-mib", type=int, default=160)
    parser.add_argument("--runs", type=int, default=15)
    parser.add_argument("--rate", type=int, default=500, help="small queries per second, on one connection")
    parser.add_argument("--part", choices=("scans", "beside"), help="default: both")
    gate.add_flag(parser)
    args = parser.parse_args()
    args.cache.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=args.cache) as scratch:
        args.data = args.data or f"{scratch}/data"
        if not os.path.exists(args.data):
            load(args, scratch)
        missed = [line for part in (scans, beside) if args.part in (None, part.__name__) for line in part(args)]
    return gate.exit_code(args, missed)


if __name__ == "__main__":
    sys.exit(main())
