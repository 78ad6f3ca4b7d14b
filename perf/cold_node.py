#!/usr/bin/env python3
"""The scans of cold.py against `gamay start` over HTTP, to compare binaries or hardware profiles.

The scans alternate with a direct read of the segment files. A scan is disk-bound if the disk needs longer for its
bytes than the query takes in memory. Then small queries run at a fixed rate, alternately alone and beside scans.
"""
import argparse
import contextlib
import glob
import mmap
import os
import statistics
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import cold
from bench import clients
from bench.engines import Http
from harness import Node

MIB = 1 << 20
DEPTH = 16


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
            buffer = memoryview(memory)[slot * MIB:(slot + 1) * MIB]
            return sum(os.preadv(descriptor, [buffer], offset) for descriptor, offset in blocks[slot::DEPTH])

        pool, started = stack.enter_context(ThreadPoolExecutor(DEPTH)), time.perf_counter()
        return sum(pool.map(read, range(DEPTH))) / (time.perf_counter() - started)


def scans(args: argparse.Namespace) -> None:
    with node(args) as (_, broker):
        client = Http(broker)
        warm = {name: min(client.ask(sql)[0] for _ in range(4)) for name, sql in cold.QUERIES.items()}
    files = glob.glob(f"{args.data}/segments/*/*.seg")
    with node(args, "--residency", "streamed", "--memory-mib", str(args.memory_mib)) as (pid, broker):
        client = Http(broker)
        runs: dict[str, list[tuple[float, float, float]]] = {name: [] for name in cold.QUERIES}
        for _ in range(args.runs):
            disk = disk_rate(files)
            # Taking turns, the queries evict each other's pages.
            for name, sql in cold.QUERIES.items():
                before, milliseconds = cold.from_disk(pid), client.ask(sql)[0]
                runs[name].append((cold.from_disk(pid) - before, milliseconds, disk))
    for name, samples in runs.items():
        read, milliseconds, disk = map(statistics.median, zip(*samples, strict=True))
        disk_ms = read / disk * 1000
        print(f"{name:8}{read / 1e6:6.0f} MB in {milliseconds:6.1f} ms = {disk_ms / milliseconds:4.0%} of "
              f"{disk / 1e9:.2f} GB/s; {warm[name]:.1f} ms in memory, "
              f"{'disk' if disk_ms > warm[name] else 'CPU'}-bound", flush=True)


def small_queries(broker: str, rate: int) -> list[float]:
    """One second of latencies in ms. A query that is sent late because of the previous one counts that wait.

    Requests are encoded before that second and responses parsed after it. Otherwise the client would use more CPU than
    the node, and measure its own backlog.
    """
    with contextlib.closing(clients.Clients(broker, 1)) as client:
        requests = [client.encode(cold.SMALL_QUERY.format(n, n)) for n in range(rate)]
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
            client.ask(cold.QUERIES[name])


def beside(args: argparse.Namespace) -> None:
    with node(args, "--memory-mib", str(args.memory_mib)) as (pid, broker), ThreadPoolExecutor(1) as pool:
        client = Http(broker)
        held = client.ask(f"SELECT DISTINCT residency FROM system.segments WHERE table_name = '{cold.SMALL}'")[1][0][0]
        small_queries(broker, args.rate)
        alone, loaded, before = [], [], cold.from_disk(pid)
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
        print(f"small queries ({held}) beside scans of {(cold.from_disk(pid) - before) / 1e9:.1f} GB: "
              f"p50 {idle[49]:.2f} -> {busy[49]:.2f} ms, "
              f"p99 {idle[98]:.2f} -> {busy[98]:.2f} ms = {busy[98] / idle[98]:.1f}x")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--gamay", default="target/release/gamay")
    parser.add_argument("--data", required=True, help="a data directory, which the first run fills")
    parser.add_argument("--profile")
    parser.add_argument("--rows", type=int, default=12_000_000)
    parser.add_argument("--memory-mib", type=int, default=160)
    parser.add_argument("--runs", type=int, default=15)
    parser.add_argument("--rate", type=int, default=500, help="small queries per second, on one connection")
    parser.add_argument("--part", choices=("scans", "beside"), help="default: both")
    args = parser.parse_args()
    if not os.path.exists(args.data):
        cold.make(args.gamay, args.data, args.rows)
    for part in (scans, beside):
        if args.part in (None, part.__name__):
            part(args)


if __name__ == "__main__":
    main()
