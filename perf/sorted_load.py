#!/usr/bin/env python3
"""Measures a sorted load with three long string columns, and how its CPU time grows from a tenth of the rows."""

import argparse
import os
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq
from bench import gate
from harness import Node

BATCH_ROWS = 500_000
SITES = 5_000
TARGET_ROWS_PER_SECOND = 600_000
TARGET_CPU_GROWTH = 11
SYLLABLES = [consonant + vowel for consonant in "bdfgklmnprstvz" for vowel in "aeiou"]


def write(path: Path, rows: int, wanted: int) -> None:
    """The first `wanted` of `rows` page views, whose string columns have a fifth to a tenth as many distinct values."""
    random = np.random.default_rng(1)
    words = pa.array(["".join(random.choice(SYLLABLES, random.integers(2, 6))) for _ in range(SITES)])

    def strings(template: str, distinct: int) -> pa.Array:
        parts: list[object] = []
        for text in template.split("{}"):
            parts += [text, words.take(random.integers(0, len(words), distinct))]
        return pc.binary_join_element_wise(*parts[:-1], "")

    pools = {
        "url": strings("https://www.{}.example/{}/{}-{}-{}.html?from={}", rows // 5),
        "title": strings("{} {} {} {} {} - {} {}", rows // 10),
        "referer": strings("https://find.example/search?language=en&q={}+{}+{}&page={}", rows // 8),
    }
    writer = None
    for first in range(0, wanted, BATCH_ROWS):
        count = min(BATCH_ROWS, wanted - first)
        columns = {
            "event_time": pa.array(1_700_000_000_000 + np.arange(first, first + count) * 50, pa.timestamp("ms")),
            "site_id": random.integers(0, SITES, count, dtype=np.int32),
            "user_id": random.integers(0, rows // 20, count) * 0x9E3779B97,
            "country": words.take(random.integers(0, 40, count)),
            "load_ms": random.integers(0, 60_000, count, dtype=np.int32),
            "revenue": random.integers(0, 100_000, count) / 100,
        }
        columns |= {name: pool.take(random.integers(0, len(pool), count)) for name, pool in pools.items()}
        table = pa.table(columns)
        writer = writer or pq.ParquetWriter(path, table.schema, compression="zstd")
        writer.write_table(table)
    if writer:
        writer.close()


def cpu_seconds(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rsplit(") ", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def load(gamay: str, file: Path, rows: int) -> tuple[float, float]:
    """Loads the file into a new node. Returns the seconds until it is queryable, and the CPU seconds of both sides."""
    with Node(gamay, "start") as node:
        flags = ["--table=t", "--sort=site_id", "--json", f"--controller={node.controller}"]
        started, before = time.monotonic(), cpu_seconds(node.process.pid)
        with subprocess.Popen([gamay, "ingest", str(file), *flags], stdout=subprocess.DEVNULL) as loader:
            _, status, usage = os.wait4(loader.pid, 0)
        seconds, in_node = time.monotonic() - started, cpu_seconds(node.process.pid) - before
        if status or node.rows("SELECT count(*) FROM t") != [[rows]]:
            sys.exit(f"the load of {file} failed")
    cpu = usage.ru_utime + usage.ru_stime + in_node
    print(
        f"{rows:,} rows in {seconds:.1f} s; CPU: loader {usage.ru_utime:.1f} s user and {usage.ru_stime:.1f} s system,"
        f" node {in_node:.1f} s; the loader's peak RSS {usage.ru_maxrss >> 10} MiB",
        flush=True,
    )
    return seconds, cpu


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--gamay", default="target/release/gamay")
    parser.add_argument("--rows", type=int, default=10_000_000)
    parser.add_argument("--cache", type=Path, help="keeps the generated files for the next run")
    gate.add_flag(parser)
    args = parser.parse_args()
    results = []
    with tempfile.TemporaryDirectory() as folder:
        for rows in (args.rows // 10, args.rows):
            file = (args.cache or Path(folder)) / f"sorted-load-{rows}-of-{args.rows}.parquet"
            if not file.exists():
                file.parent.mkdir(parents=True, exist_ok=True)
                # A child's peak RSS starts at its parent's, so this process must stay small.
                with ProcessPoolExecutor(1) as pool:
                    pool.submit(write, file.with_suffix(".part"), args.rows, rows).result()
                file.with_suffix(".part").rename(file)
            results.append(load(args.gamay, file, rows))
    (_, small_cpu), (seconds, cpu) = results
    speed, growth = args.rows / seconds, cpu / small_cpu
    print(f"{speed:,.0f} rows/s (target: at least {TARGET_ROWS_PER_SECOND:,} on two cores)")
    print(f"ten times the rows took {growth:.1f} times the CPU (target: at most {TARGET_CPU_GROWTH})")
    missed = {"rows per second": speed < TARGET_ROWS_PER_SECOND, "growth of CPU time": growth > TARGET_CPU_GROWTH}
    return gate.exit_code(args, [name for name in missed if missed[name]])


if __name__ == "__main__":
    sys.exit(main())
