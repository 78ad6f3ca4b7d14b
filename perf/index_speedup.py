#!/usr/bin/env python3
"""Compares each side index with a scan, for a filter that passes 0.1 % of the rows. The matching rows are scattered.

Times are medians over HTTP, in milliseconds. The column has no dictionary, so no predicate is cached.
  scan       the same table with skipIndexes, which evaluates the predicate on every row
  unindexed  the table before it has the index; only a timestamp filter differs, because it becomes a range
Building the vector index takes most of the time.
Exit code 1: an index is less than 20 times faster than the scan, a result differs, or vector recall is under 0.95.
"""

import argparse
import re
import statistics
import subprocess
import sys
import tempfile
import time
from contextlib import closing
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq
from bench import engines, gate
from bench.deployment import Deployment, single_node
from harness import Node

TARGET, RECALL = 20, 0.95
VALUES, SEGMENTS, DIMENSIONS, DAY = 1000, 4, 16, 86_400_000
VECTOR = {"vectorDimension": DIMENSIONS, "vectorDistanceFunction": "COSINE", "maxCon": 8, "beamWidth": 32}
# The column's type and the index's options.
KINDS: dict[str, tuple[str, dict[str, Any]]] = {
    "json": ("STRING", {}),
    "text": ("STRING", {}),
    "timestamp": ("TIMESTAMP", {"granularities": ["DAY"]}),
    "h3": ("BYTES", {"resolutions": [8]}),
    "vector": ("FLOAT", VECTOR),
}


def embeddings(count: int, seed: int) -> Any:
    """Like real embeddings, these have fewer degrees of freedom (6) than dimensions."""
    basis = np.random.default_rng(0).normal(size=(6, DIMENSIONS)).astype(np.float32)
    return np.random.default_rng(seed).standard_normal((count, 6), np.float32) @ basis


def column(kind: str, rows: int) -> Any:
    random = np.random.default_rng(1)
    if kind == "timestamp":
        return pa.array(random.integers(15_000 * DAY, (15_000 + VALUES) * DAY, rows), pa.timestamp("ms"))
    if kind == "vector":
        return pa.ListArray.from_arrays(np.arange(rows + 1, dtype=np.int32) * DIMENSIONS, embeddings(rows, 1).ravel())
    if kind == "h3":
        points = np.empty(rows, [("type", "u1"), ("position", ">f8", 2)])
        points["type"], points["position"] = 0x80, random.uniform(-5, 5, (rows, 2))
        return pa.Array.from_buffers(pa.binary(17), rows, [None, pa.py_buffer(points.tobytes())]).cast(pa.binary())
    a, b, c = (pa.array(random.integers(0, VALUES, rows)).cast(pa.string()) for _ in range(3))
    if kind == "json":
        return pc.binary_join_element_wise('{"user":{"city":', a, '},"items":[', b, ",", c, "]}", "")
    return pc.binary_join_element_wise("Request to host", a, " failed with code ", b, " after ", c, " ms", "")


def predicate(kind: str, run: int, rows: int) -> str:
    return {
        "json": f"""JSON_MATCH(v, '"$.user.city" = {run}')""",
        "text": f"TEXT_MATCH(v, 'host{run}')",
        "timestamp": f"$v$DAY = {(15_500 + run) * DAY}",
        "h3": f"ST_Distance(v, ST_Point({run % 80 / 10 - 4}, 0, 1)) < 19840",
        "vector": f"VECTOR_SIMILARITY(v, ARRAY{embeddings(1, run + 2)[0].round(3).tolist()}, "
        f"{max(1, rows // VALUES // SEGMENTS)})",
    }[kind]


def load(args: argparse.Namespace, kind: str, controller: str, file: Path) -> dict[str, Any]:
    """Returns the table's config."""
    pq.write_table(pa.table({"v": column(kind, args.rows)}), file, use_dictionary=False)
    field = {"name": "v", "dataType": KINDS[kind][0], "singleValueField": kind != "vector"}
    config = {"tableName": "t", "fieldConfigList": [{"name": "v", "encodingType": "RAW"}]}
    Node.text("POST", f"{controller}/schemas", {"schemaName": "t", "dimensionFieldSpecs": [field]})
    Node.text("POST", f"{controller}/tables", config)
    flags = ["--table=t", f"--controller={controller}", f"--rows-per-segment={-(-args.rows // SEGMENTS)}", "--json"]
    subprocess.run([args.gamay, "ingest", file, *flags], check=True, stdout=subprocess.DEVNULL)
    return config


def await_build(controller: str) -> float:
    """Returns the size of the indexes."""
    while True:
        metrics = Node.text("GET", f"{controller}/metrics")
        gauges = {k: float(v) for k, v in re.findall(r"(?m)^gamay_side_(\w+)\S* (\S+)", metrics)}
        if gauges["indexes_failed"]:
            sys.exit("an index build failed")
        if gauges["index_bytes"] and not gauges["indexes_pending"]:
            return gauges["index_bytes"]
        time.sleep(0.2)


def measure(args: argparse.Namespace, kind: str, folder: Path, node: Deployment) -> bool:
    def run(select: str, runs: int, skip: str = "none") -> list[tuple[float, Any]]:
        head = f"SET skipIndexes='v={skip}'; SET timeoutMs=100000; SELECT {select} FROM t WHERE "
        statements = [head + predicate(kind, n, args.rows) for n in range(runs)]
        with closing(engines.Http(node.broker)) as engine:
            # Planning takes longer than some lookups, so it is done beforehand if the run is short.
            results = []
            for sql in statements:
                first = engine.ask(sql)
                results.append(engine.ask(sql) if first[0] < 100 else first)
            return results

    def median(runs: int, skip: str = "none") -> float:
        return statistics.median(ms for ms, _ in run("count(*)", runs, skip))

    config = load(args, kind, node.controller, folder / "t.parquet")
    unindexed = f"{median(21):.2f}" if kind == "timestamp" else "-"
    config["fieldConfigList"][0]["indexes"] = {kind: KINDS[kind][1]}
    started = time.monotonic()
    Node.text("PUT", f"{node.controller}/tables/t", config)
    size, seconds = await_build(node.controller), time.monotonic() - started
    scan, index = median(3, kind), median(21)
    expected, found = (
        {(n, *row) for n, (_, rows) in enumerate(run("$segmentName, $docId", 2, skip)) for row in rows}
        for skip in (kind, "none")
    )
    recall = len(expected & found) / len(expected)
    is_fast, is_correct = scan / index >= TARGET, recall >= RECALL if kind == "vector" else found == expected
    print(
        f"{kind:9} {len(expected) // 2:7} {scan:9.2f} {unindexed:>9} {index:7.2f} {scan / index:7.1f} {recall:6.3f}"
        f" {seconds:7.1f} {size / args.rows:9.1f}{'' if is_fast else '  MISSED'}{'' if is_correct else '  INCORRECT'}",
        flush=True,
    )
    return is_correct and (is_fast or not args.gate)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--gamay", default="target/release/gamay")
    parser.add_argument("--rows", type=int, default=5_000_000)
    parser.add_argument("--kinds", nargs="+", choices=list(KINDS), default=list(KINDS))
    gate.add_flag(parser)
    args = parser.parse_args()
    print("index     matches      scan unindexed   index speedup recall build s bytes/row")
    passed = True
    for kind in args.kinds:
        with tempfile.TemporaryDirectory() as folder, single_node(args.gamay, Path(folder)) as node:
            passed &= measure(args, kind, Path(folder), node)
    sys.exit(not passed)


if __name__ == "__main__":
    main()
