#!/usr/bin/env python3
"""Compares `gamay import-pinot --data` from a running Pinot with `gamay ingest` of the same rows from Parquet."""

import argparse
import statistics
import subprocess
import sys
import time
from pathlib import Path
from random import Random

import pyarrow as pa
import pyarrow.parquet as pq
from bench import gate
from harness import Node, wait_for
from system.fleet.pinot_fixture import VERSIONS, Pinot, isolate

TARGET = 0.5
DIMENSIONS = {"user_id": "LONG", "country": "STRING", "device": "STRING", "url": "STRING", "status": "INT"}
METRICS = {"bytes_sent": "LONG", "latency": "INT", "revenue": "DOUBLE"}
TOTALS = "SELECT count(*), sum(bytes_sent), distinctcount(url) FROM page_views"


def page_views(first: int, count: int) -> list[dict[str, object]]:
    random = Random(first)
    return [
        {
            "ts": 1_700_000_000_000 + 50 * number,
            "user_id": random.randrange(1_000_000),
            "country": f"country {int(random.expovariate(0.05))}",
            "device": random.choice(["phone", "tablet", "desktop"]),
            "url": f"https://shop.example/products/{int(random.expovariate(1e-4))}",
            "status": random.choice([200, 200, 200, 304, 404]),
            "bytes_sent": random.randrange(100_000),
            "latency": int(random.expovariate(0.01)),
            "revenue": random.randrange(10_000) / 100,
        }
        for number in range(first, first + count)
    ]


def fill(pinot: Pinot, folder: Path, segments: int, rows: int) -> None:
    """Uploads the segments, and keeps them in `folder` beside Parquet files of the same rows."""
    roles = {"dimensionFieldSpecs": DIMENSIONS, "metricFieldSpecs": METRICS}
    schema = {role: [{"name": name, "dataType": kind} for name, kind in of.items()] for role, of in roles.items()}
    pinot.table("page_views", schema=schema, tableIndexConfig={"noDictionaryColumns": list(METRICS)})
    folder.mkdir(parents=True, exist_ok=True)
    for number in range(segments):
        archive = folder / f"part_{number}.tar.gz"
        if archive.exists():
            pinot.push(pinot.url, "page_views", [archive])
            continue
        records = page_views(number * rows, rows)
        pq.write_table(pa.Table.from_pylist(records), folder / f"part_{number}.parquet")
        archive.write_bytes(pinot.upload("page_views", f"part_{number}", records).read_bytes())
    wait_for("all rows", lambda: pinot.rows("SELECT count(*) FROM page_views") == [[segments * rows]])


def load_seconds(gamay: str, pinot: Pinot, files: Path | None) -> float:
    """Into a new node with Pinot's table config: the files, or else Pinot's segments."""
    with Node(gamay, "start") as node:
        copy = [gamay, "import-pinot", "--controller", pinot.url, "--to", node.controller]
        ingest = [gamay, "ingest", str(files), "--table", "page_views", "--controller", node.controller]
        subprocess.run(copy, check=True, capture_output=True)
        started = time.perf_counter()
        subprocess.run(ingest if files else [*copy, "--data"], check=True, capture_output=True)
        seconds = time.perf_counter() - started
        assert node.rows(TOTALS) == pinot.rows(TOTALS)
        return seconds


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--gamay", required=True)
    parser.add_argument("--cache", required=True, type=Path)
    parser.add_argument("--segments", type=int, default=8)
    parser.add_argument("--rows", type=int, default=500_000, help="of each segment")
    parser.add_argument("--runs", type=int, default=5)
    gate.add_flag(parser)
    args = parser.parse_args()
    isolate(VERSIONS[-1:])
    folder = args.cache.absolute() / f"pinot-{args.segments}x{args.rows}"
    ways = {"ingest Parquet": folder / "*.parquet", "ingest segments": folder / "*.tar.gz", "import-pinot": None}
    with Pinot(VERSIONS[-1]) as pinot:
        fill(pinot, folder, args.segments, args.rows)
        runs = [{way: load_seconds(args.gamay, pinot, files) for way, files in ways.items()} for _ in range(args.runs)]
    medians = {way: statistics.median(run[way] for run in runs) for way in ways}
    for way, seconds in medians.items():
        speed, ratio = args.segments * args.rows / seconds, medians["ingest Parquet"] / seconds
        print(f"{way:16}{seconds:7.2f} s {speed:12,.0f} rows/s {ratio:6.2f}x the speed of Parquet")
    is_slow = medians["ingest Parquet"] / medians["import-pinot"] < TARGET
    return gate.exit_code(args, [f"an import at {TARGET}x the speed of Parquet"] if is_slow else [])


if __name__ == "__main__":
    sys.exit(main())
